PRAGMA foreign_keys=OFF;
BEGIN TRANSACTION;
CREATE TABLE inbox (
    tenant       text    not null default '',
    consumer     text    not null,
    message_key  text    not null,
    status       text    not null default 'done' check (status in ('processing', 'done')),
    fingerprint  blob,
    message_id   text    not null default '',
    source       text    not null default '',
    position     integer,
    event_time   integer,
    worker       text    not null default '',
    trace_id     text    not null default '',
    attempts     integer not null default 1,
    result       blob,
    result_meta  text,
    processed_at integer not null,
    expires_at   integer,              -- null: kept for ever
    lease_until  integer,              -- leased claims only
    token        integer,              -- leased claims only
    primary key (tenant, consumer, message_key)
) without rowid;
INSERT INTO inbox VALUES('acme','billing','S1|paid','done',X'1e56c3287b84d0f98d07723487c61d4d62df2431494ed802d0d60b1bb1197e9c','','',NULL,NULL,'fixture','',1,NULL,'{"skipped":"a test event"}',1798441628074000,NULL,NULL,NULL);
CREATE TABLE inbox_consumers (
    consumer       text    primary key,
    key_definition text    not null,
    retention_us   integer,              -- microseconds; null: for ever
    first_seen_at  integer not null,
    last_seen_at   integer not null
) without rowid;
INSERT INTO inbox_consumers VALUES('billing','json:orderId,eventType;v1',NULL,1798441628072000,1798441628072000);
CREATE TABLE inbox_horizons (
    consumer   text    not null,
    source     text    not null,
    position   integer,
    event_time integer,
    updated_at integer not null,
    primary key (consumer, source)
) without rowid;
CREATE TABLE inbox_steps (
    tenant         text    not null default '',
    consumer       text    not null,
    message_key    text    not null,
    step           text    not null,
    status         text    not null,
    result         blob,
    attempts       integer not null default 1,
    correlation_id text    not null default '',
    started_at     integer not null,
    finished_at    integer, kind text not null default '', request blob, error text not null default '',
    primary key (tenant, consumer, message_key, step)
) without rowid;
CREATE TABLE inbox_guard_target (
    id integer primary key
);
CREATE TABLE inbox_guard (
    id integer primary key
       references inbox_guard_target (id) deferrable initially deferred
);
CREATE TABLE inbox_schema (
    only_row integer primary key default 1 check (only_row = 1),
    version  integer not null
, applied integer);
INSERT INTO inbox_schema VALUES(1,7,10);
CREATE TABLE inbox_goose_version (id integer primary key autoincrement, version_id integer not null, is_applied integer not null, tstamp timestamp default (datetime('now')));
INSERT INTO inbox_goose_version VALUES(1,0,1,'2026-12-28 07:07:07');
INSERT INTO inbox_goose_version VALUES(2,1,1,'2026-12-28 07:07:07');
INSERT INTO inbox_goose_version VALUES(3,2,1,'2026-12-28 07:07:08');
INSERT INTO inbox_goose_version VALUES(4,3,1,'2026-12-28 07:07:08');
INSERT INTO inbox_goose_version VALUES(5,4,1,'2026-12-28 07:07:08');
INSERT INTO inbox_goose_version VALUES(6,5,1,'2026-12-28 07:07:08');
INSERT INTO inbox_goose_version VALUES(7,6,1,'2026-12-28 07:07:08');
INSERT INTO inbox_goose_version VALUES(8,7,1,'2026-12-28 07:07:08');
INSERT INTO inbox_goose_version VALUES(9,8,1,'2026-12-28 07:07:08');
INSERT INTO inbox_goose_version VALUES(10,9,1,'2026-12-28 07:07:08');
INSERT INTO inbox_goose_version VALUES(11,10,1,'2026-12-28 07:07:08');
CREATE TABLE IF NOT EXISTS "inbox_parked" (
    id              integer primary key autoincrement,
    tenant          text    not null default '',
    consumer        text    not null,
    message_key     text    not null,
    fingerprint     blob    not null default x'',
    lane            blob    not null default x'',
    state           text    not null check (state in ('retry', 'waiting', 'dead', 'discarded')),
    reason          text    not null,
    error           text    not null default '',
    failure         text    not null default '', -- the same for failures that look alike
    attempts        integer not null default 0,
    duplicates      integer not null default 0,
    message_id      text    not null default '',
    source          text    not null default '',
    position        integer,
    broker_key      blob,
    headers         blob,
    body            blob,
    message_time    integer,
    event_time      integer,
    worker          text    not null default '',
    next_attempt_at integer,              -- states retry and waiting
    lease_until     integer,
    token           integer,
    dead_at         integer,              -- states dead and discarded: since when
    parked_at       integer not null,
    updated_at      integer not null, copy_at integer, copied_at integer,
    unique (tenant, consumer, message_key, fingerprint)
);
INSERT INTO inbox_parked VALUES(1,'acme','billing','C1|paid',X'0af30b4028fce95d3f961ede591aee6d29a07d2a0f3fc05240dabc526695be72',X'','retry','permanent error','no such currency','c8b2c78dc7394b02',0,0,'','',NULL,NULL,X'5b7b226e223a2259574e7259575a305a58497459323979636d566a6447566b222c2276223a2264484a315a513d3d227d5d',X'7b226f726465724964223a224331222c226576656e7454797065223a2270616964222c2263757272656e6379223a22455552227d',NULL,NULL,'fixture',1798441628089000,NULL,NULL,NULL,1798441628082000,1798441628089000,NULL,NULL);
CREATE TABLE inbox_runs (
    consumer   text    not null,
    run_id     text    not null,
    worker     text    not null default '',
    host       text    not null default '',
    started_at integer not null,
    beat_at    integer not null,
    primary key (consumer, run_id)
) without rowid;
CREATE TABLE inbox_starts (
    tenant      text    not null default '',
    consumer    text    not null,
    message_key text    not null,
    fingerprint blob    not null default x'',
    starts      integer not null default 1,
    worker      text    not null default '',
    updated_at  integer not null,
    primary key (tenant, consumer, message_key, fingerprint)
) without rowid;
CREATE TABLE inbox_marks (
    id         integer primary key autoincrement,
    expires_at integer not null,       -- of the first row that may be left
    upto       integer not null,
    seen_at    integer
);
CREATE TABLE inbox_purges (
    only_row   integer primary key default 1 check (only_row = 1),
    marked_to  integer,                -- rows that expire up to then are marked
    swept_at   integer,                -- when rows that were passed over were looked for
    worker     text    not null default '',
    busy_until integer,                -- others leave the purge to the worker until then
    updated_at integer not null default 0
);
INSERT INTO inbox_purges VALUES(1,NULL,NULL,'',NULL,0);
CREATE TABLE inbox_replays (
    tenant      text    not null default '',
    consumer    text    not null,
    message_key text    not null,
    handled_at  integer not null,      -- inbox.processed_at of the row that it came again for
    replays     integer not null,
    last_at     integer not null,
    source      text    not null default '',
    position    integer,
    primary key (tenant, consumer, message_key)
) without rowid;
CREATE TABLE inbox_rereads (
    consumer       text    not null,
    source         text    not null,
    id             integer not null,
    first_position integer not null,
    last_position  integer not null,
    handled_to     integer not null,
    replays        integer not null,
    last_at        integer not null,
    expires_at     integer,             -- null: kept for ever
    primary key (consumer, source, id)
) without rowid;
CREATE TABLE inbox_outbox (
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
CREATE TABLE inbox_outbox_leases (
    destination text    not null,
    bucket      integer not null,
    token       integer not null,
    lease_until integer not null,
    primary key (destination, bucket)
) without rowid;
CREATE TABLE inbox_pauses (
    worker      text    not null,  -- '': an operator's pause, which applies to all processes
    consumer    text    not null,  -- either this or destination is ''
    destination text    not null,
    reason      text    not null,
    note        text    not null,
    paused_at   integer not null,
    until       integer,           -- null: until it is resumed
    primary key (worker, consumer, destination)
) without rowid;
CREATE TABLE inbox_scheduled (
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
CREATE TABLE inbox_instances (
    consumer    text        not null,  -- either this or destination is ''
    destination text        not null,
    id          text        not null,
    worker      text        not null,
    report      text        not null,              -- JSON
    running     text        not null,              -- JSON with message keys
    stopped     integer     not null,              -- 1 after a clean stop
    started_at  integer     not null,
    beat_at     integer     not null,
    primary key (consumer, destination, id)
);
INSERT INTO inbox_instances VALUES('billing','','one','fixture','{"endpoints":["kafka:orders"],"group":"shop","state":"stuck","state_ms":3600000,"lag":200,"in_flight":3,"settings":["Tenant"]}','[{"tenant":"acme","key":"H1|paid","ms":7200000}]',0,1798441628091000,1798441628091000);
INSERT INTO inbox_instances VALUES('','mail','two','fixture','{"endpoints":["kafka:mail"],"lag":-1}','[]',1,1798441628092000,1798441628092000);
CREATE TABLE inbox_actions (
    id          integer     primary key autoincrement,
    acted_at    integer     not null,
    expires_at  integer     not null,
    actor       text        not null,
    action      text        not null,
    note        text        not null,
    detail      text        not null,
    tenant      text        not null,
    consumer    text        not null,
    message_key text        not null,
    destination text        not null,
    parked_id   integer     not null default 0,   -- the parked message, and how it had failed
    reason      text        not null default '',
    error       text        not null default '',
    attempts    integer     not null default 0,
    original    blob                              -- the body that a correction replaced
);
INSERT INTO inbox_actions VALUES(1,1798441628089000,4952041628089000,'zoë','correct','typo','','acme','billing','C1|paid','',1,'permanent error','no such currency',1,X'7b226f726465724964223a224331222c226576656e7454797065223a2270616964222c2263757272656e6379223a224555524f227d');
DELETE FROM sqlite_sequence;
INSERT INTO sqlite_sequence VALUES('inbox_goose_version',11);
INSERT INTO sqlite_sequence VALUES('inbox_parked',1);
INSERT INTO sqlite_sequence VALUES('inbox_actions',1);
CREATE INDEX inbox_parked_due on inbox_parked (consumer, (lane = x''), coalesce(next_attempt_at, parked_at))
    where state in ('retry', 'waiting');
CREATE INDEX inbox_parked_lanes on inbox_parked (consumer, lane, id)
    where lane <> x'' and state in ('retry', 'waiting');
CREATE INDEX inbox_parked_dead_lanes on inbox_parked (consumer, lane, id)
    where lane <> x'' and state = 'dead';
CREATE INDEX inbox_parked_dead on inbox_parked (consumer, coalesce(dead_at, parked_at))
    where state in ('dead', 'discarded');
CREATE INDEX inbox_parked_copies on inbox_parked (consumer, copy_at)
    where copy_at is not null and state = 'dead';
CREATE INDEX inbox_expiry on inbox (expires_at) where expires_at is not null;
CREATE INDEX inbox_outbox_queue on inbox_outbox (destination, id) where retry_at is null;
CREATE INDEX inbox_outbox_held on inbox_outbox (destination, lane) where retry_at is not null;
CREATE INDEX inbox_outbox_due on inbox_outbox (destination, retry_at) where retry_at is not null and attempts > 0;
CREATE INDEX inbox_scheduled_due on inbox_scheduled (destination, due_at, id);
CREATE INDEX inbox_scheduled_message on inbox_scheduled (tenant, message_id);
CREATE INDEX inbox_actions_key on inbox_actions (message_key);
CREATE INDEX inbox_actions_expiry on inbox_actions (expires_at);
COMMIT;
