-- ackafter inbox for SQLite, version 8: the outbox. Releases that know only version 7 keep working.

-- One row per message that the broker has not confirmed yet.
create table inbox_outbox (
    tenant      text    not null default '',
    id          integer primary key autoincrement,  -- the order within a lane
    destination text    not null,
    lane        integer not null,                   -- hash of the ordering key, or random; not negative
    message_id  text    not null,
    broker_key  blob,
    headers     blob,
    consumer    text    not null default '',        -- with message_key: the message that caused this one
    message_key text    not null default '',
    created_at  integer not null,
    attempts    integer not null default 0,         -- how often the broker refused it
    error       text    not null default '',
    retry_at    integer,                            -- while set, the row holds its lane
    body        blob                                -- last, so that reading the other columns skips it
);

create index inbox_outbox_queue on inbox_outbox (destination, id) where retry_at is null;
create index inbox_outbox_held on inbox_outbox (destination, lane) where retry_at is not null;
-- The condition on attempts only keeps the planner from using this index in place of the previous one.
create index inbox_outbox_due on inbox_outbox (destination, retry_at) where retry_at is not null and attempts > 0;

-- A relay leases a bucket of lanes (lane % 16) while it publishes a batch.
create table inbox_outbox_leases (
    destination text    not null,
    bucket      integer not null,
    token       integer not null,
    lease_until integer not null,
    primary key (destination, bucket)
) without rowid;

-- Column version stays at 7, because the first release starts only with that value.
alter table inbox_schema add column applied integer;
update inbox_schema set applied = 8;
