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
INSERT INTO inbox VALUES('','billing','A1|paid','done',X'0cca94dd79016f2f0ec1eeb1aa22f53f163e93aa9826fecae5a55bf1fba96713','orders#1','memory:orders',0,1798709945371039,'fixture','',1,X'7b226279746573223a34387d',NULL,1798709945429000,NULL,NULL,NULL);
INSERT INTO inbox VALUES('','billing','Zoë\|\\|2.5','done',X'92af74d2ad13438b59946c34fb4709380d90357c8fa9d538eaa5d25da61a5a3c','orders#3','memory:orders',2,1798709945466346,'fixture','',1,X'7b226279746573223a33387d',NULL,1798709945473000,NULL,NULL,NULL);
INSERT INTO inbox VALUES('','billing','xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx…sha256:8d6a5fff3d6486553e1a52b81d91c210ad4c431674ed67736137e2907b724d24','done',X'8e29cc56af63a3399180249aa6e975e620c70fef0d0868b1482752c7365d52d8','orders#4','memory:orders',3,1798709945489259,'fixture','',1,X'7b226279746573223a3633337d',NULL,1798709945490000,NULL,NULL,NULL);
INSERT INTO inbox VALUES('','fulfil','P1','processing',X'dd143ad7d74e9868047ebf35776b9fdb325c70de9702fd4989c24b906964f089','','',NULL,NULL,'fixture','',1,NULL,NULL,1798709947641000,NULL,NULL,NULL);
INSERT INTO inbox VALUES('','payments','pay-1|POST|/payments','done',X'0139a31c2bea2a66586aaeb77fec77b648f89a0d2f6bb95461654c287139e24548cf3898bb','','http:payments',NULL,NULL,'fixture','',1,X'7b22737461747573223a3230312c22686561646572223a7b224c6f636174696f6e223a5b222f7061796d656e74732f31225d7d2c22626f6479223a227b5c2269645c223a317d227d',NULL,1798709947669000,NULL,NULL,NULL);
INSERT INTO inbox VALUES('acme','accounts','T1','done',X'01259f21969cf08e9c0758f66e0df0a0fdd03e35dd00e51ee0468235b410359dedcf389559a561ede9','','',NULL,NULL,'fixture','',1,X'7b226279746573223a32327d',NULL,1798709945661000,NULL,NULL,NULL);
CREATE TABLE inbox_consumers (
    consumer       text    primary key,
    key_definition text    not null,
    retention_us   integer,              -- microseconds; null: for ever
    first_seen_at  integer not null,
    last_seen_at   integer not null
) without rowid;
INSERT INTO inbox_consumers VALUES('accounts','json:id;v1',NULL,1798709945654000,1798709945654000);
INSERT INTO inbox_consumers VALUES('audit','json:id;v1',1000000,1798709945674000,1798709945674000);
INSERT INTO inbox_consumers VALUES('billing','json:orderId,eventType;v1',NULL,1798709945377000,1798709945631000);
INSERT INTO inbox_consumers VALUES('fulfil','json:orderId;v1',NULL,1798709947635000,1798709947635000);
INSERT INTO inbox_consumers VALUES('payments','header:idempotency-key,method,path,query;v1',NULL,1798709947663000,1798709947663000);
CREATE TABLE inbox_horizons (
    consumer   text    not null,
    source     text    not null,
    position   integer,
    event_time integer,
    updated_at integer not null,
    primary key (consumer, source)
) without rowid;
INSERT INTO inbox_horizons VALUES('audit','',NULL,1714979289000000,1798709946999000);
INSERT INTO inbox_horizons VALUES('audit','kafka:audit/0',41,1714979289000000,1798709946999000);
INSERT INTO inbox_horizons VALUES('billing','memory:orders',NULL,NULL,1798709945418000);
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
INSERT INTO inbox_steps VALUES('','fulfil','P1','charge','started',NULL,1,'5b25b181-4115-80b7-a5b4-4218bf872c6e',1798709947650000,1798709947653000,'call',X'7b226669727374223a747275657d','timeout');
INSERT INTO inbox_steps VALUES('','fulfil','P1','reserve','done',X'227265732d3122',1,'',1798709947647000,1798709947647000,'tx',NULL,'');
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
, applied integer, outbox_identity text);
INSERT INTO inbox_schema VALUES(1,7,11,'e4a7b6a1562574551b70a675ce35000c');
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
INSERT INTO inbox_parked VALUES(1,'','billing','D1|paid',X'69f192eb0db1838304ed609f6995d661b2190c3f5256b7c914bed449b9c5eb7b',X'6f72646572732f4431','dead','permanent error','no such customer','3cc6872d511c7871',1,0,'orders#5','memory:orders',4,X'4431',X'5b7b226e223a226447567559573530222c2276223a2259574e745a513d3d227d2c7b226e223a22636d4633222c2276223a224150383d227d5d',X'7b226f726465724964223a224431222c226576656e7454797065223a2270616964227d',1798709945508424,1798709945508424,'fixture',NULL,NULL,NULL,1798709945514000,1798709945514000,1798709945514000,NULL,NULL);
INSERT INTO inbox_parked VALUES(2,'','billing','A1|paid',X'54f591ef1a4752c041c83e2c0164a71516e2a397ba49041d048825db80673d66',X'6f72646572732f4131','dead','conflict','the key was handled before with another body (fingerprint 54f591ef1a4752c0, the first one''s is 0cca94dd79016f2f); if both are the same event, set Config.Fingerprint to ignore what differs','715c125cac57e2dd',0,0,'orders#6','memory:orders',5,X'4131',X'5b7b226e223a226447567559573530222c2276223a2259574e745a513d3d227d2c7b226e223a22636d4633222c2276223a224150383d227d5d',X'7b226f726465724964223a224131222c226576656e7454797065223a2270616964222c22616d6f756e74223a3939397d',1798709945530864,1798709945530864,'fixture',NULL,NULL,NULL,1798709945559000,1798709945559000,1798709945559000,NULL,NULL);
INSERT INTO inbox_parked VALUES(3,'','billing','R1|paid',X'b738e11f18b2fc65577cf9eabe51c2cc755d17aed19e437fc9da0d9198991f46',X'6f72646572732f5231','retry','attempt failed','the ledger is busy (retry after 1h0m0s)','a841b410af6b2358',1,0,'orders#7','memory:orders',6,X'5231',X'5b7b226e223a226447567559573530222c2276223a2259574e745a513d3d227d2c7b226e223a22636d4633222c2276223a224150383d227d5d',X'7b226f726465724964223a225231222c226576656e7454797065223a2270616964227d',1798709945573261,1798709945573261,'fixture',1798153260000000,NULL,NULL,NULL,1798709945578000,1798709945578000,NULL,NULL);
INSERT INTO inbox_parked VALUES(4,'','billing','R1|shipped',X'b16274117853d608fe56cd3f1b0db81d417b9522c879d0865d3f3db9e444856b',X'6f72646572732f5231','waiting','waits for its lane','','',0,0,'orders#8','memory:orders',7,X'5231',X'5b7b226e223a226447567559573530222c2276223a2259574e745a513d3d227d2c7b226e223a22636d4633222c2276223a224150383d227d5d',X'7b226f726465724964223a225231222c226576656e7454797065223a2273686970706564227d',1798709945593459,1798709945593459,'fixture',9223372036854775807,NULL,NULL,NULL,1798709945600000,1798709945600000,NULL,NULL);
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
INSERT INTO inbox_purges VALUES(1,1798709946710000,1798709947305000,'',1798709957618000,1798709947618000);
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
INSERT INTO inbox_replays VALUES('','billing','A1|paid',1798709945429000,1,1798709945466472,'memory:orders',1);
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
INSERT INTO inbox_instances VALUES('billing','','BYYAILQJJDZZV6SXFEANFQCP5Q','fixture','{"endpoints":["memory:orders"],"state":"working","state_ms":92,"lag":1,"in_flight":1,"pause":"unseen"}','[]',1,1798709945536000,1798709945610000);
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
CREATE TABLE inbox_goose_version (id integer primary key autoincrement, version_id integer not null, is_applied integer not null, tstamp timestamp default (datetime('now')));
INSERT INTO inbox_goose_version VALUES(1,0,1,'2026-12-31 09:39:05');
INSERT INTO inbox_goose_version VALUES(2,1,1,'2026-12-31 09:39:05');
INSERT INTO inbox_goose_version VALUES(3,2,1,'2026-12-31 09:39:05');
INSERT INTO inbox_goose_version VALUES(4,3,1,'2026-12-31 09:39:05');
INSERT INTO inbox_goose_version VALUES(5,4,1,'2026-12-31 09:39:05');
INSERT INTO inbox_goose_version VALUES(6,5,1,'2026-12-31 09:39:05');
INSERT INTO inbox_goose_version VALUES(7,6,1,'2026-12-31 09:39:05');
INSERT INTO inbox_goose_version VALUES(8,7,1,'2026-12-31 09:39:05');
INSERT INTO inbox_goose_version VALUES(9,8,1,'2026-12-31 09:39:05');
INSERT INTO inbox_goose_version VALUES(10,9,1,'2026-12-31 09:39:05');
INSERT INTO inbox_goose_version VALUES(11,10,1,'2026-12-31 09:39:05');
INSERT INTO inbox_goose_version VALUES(12,11,1,'2026-12-31 09:39:05');
DELETE FROM sqlite_sequence;
INSERT INTO sqlite_sequence VALUES('inbox_goose_version',12);
INSERT INTO sqlite_sequence VALUES('inbox_parked',4);
INSERT INTO sqlite_sequence VALUES('inbox_marks',1);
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
