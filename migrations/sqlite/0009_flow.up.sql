-- ackafter inbox for SQLite, version 9: stored pauses and scheduled outbox messages. Older releases keep working, and ignore both.

-- One row per paused consumer or outbox destination, and per process that has paused by itself.
create table inbox_pauses (
    worker      text    not null,  -- '': an operator's pause, which applies to all processes
    consumer    text    not null,  -- either this or destination is ''
    destination text    not null,
    reason      text    not null,
    note        text    not null,
    paused_at   integer not null,
    until       integer,           -- null: until it is resumed
    primary key (worker, consumer, destination)
) without rowid;

-- One row per outbox message that is not due yet. A relay moves it to inbox_outbox, which has the same columns.
-- It is a table of its own, because a relay of an older release sends every row of that one.
create table inbox_scheduled (
    tenant      text    not null default '',
    id          integer primary key autoincrement,  -- the order among rows with the same due_at
    destination text    not null,
    lane        integer not null,
    message_id  text    not null,
    broker_key  blob,
    headers     blob,
    consumer    text    not null default '',
    message_key text    not null default '',
    created_at  integer not null,
    due_at      integer not null,
    body        blob                                -- last, so that reading the other columns skips it
);

create index inbox_scheduled_due on inbox_scheduled (destination, due_at, id);
create index inbox_scheduled_message on inbox_scheduled (tenant, message_id);

update inbox_schema set applied = 9;
