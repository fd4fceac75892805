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
INSERT INTO inbox VALUES('','billing','K1','done',X'b157b0623b4302489de8d0d52bb802e4351fb5094b515c6b25cb2d8a8e8cbfbb','orders/0/0','kafka:orders/0',0,1799130233371000,'fixture','',1,NULL,NULL,1799130233755000,NULL,NULL,NULL);
INSERT INTO inbox VALUES('','checkout','k1|POST|/checkout','processing',X'0139a31c2bea2a66586aaeb77fec77b648f89a0d2f6bb95461654c287139e24548cf3898bb','','http:checkout',NULL,NULL,'fixture','',1,NULL,NULL,1799130233783000,NULL,1799130233790000,8121213962254206794);
INSERT INTO inbox VALUES('','partner','partner|Q1','done',X'2bfd14f43d17fc7cea24e0917a8879b4b2f880b8baeec1b9d90fbaad655e71bd','Q1','webhook:partner',NULL,NULL,'fixture','',1,NULL,NULL,1799130233798000,NULL,NULL,NULL);
INSERT INTO inbox VALUES('ann','payments','k1|POST|/payments','done',X'0139a31c2bea2a66586aaeb77fec77b648f89a0d2f6bb95461654c287139e24548cf3898bb','','http:payments',NULL,NULL,'fixture','',1,X'7b22737461747573223a3230312c22626f6479223a2270616964222c22747261696c6572223a7b22436865636b73756d223a5b22616263225d7d2c22747261696c65725f626173653634223a7b22526177223a5b22576d2f72225d7d7d',NULL,1799130233553000,NULL,NULL,NULL);
CREATE TABLE inbox_consumers (
    consumer       text    primary key,
    key_definition text    not null,
    retention_us   integer,              -- microseconds; null: for ever
    first_seen_at  integer not null,
    last_seen_at   integer not null
) without rowid;
INSERT INTO inbox_consumers VALUES('billing','json:id;v1',NULL,1799130233525000,1799130233854000);
INSERT INTO inbox_consumers VALUES('checkout','header:idempotency-key,method,path,query;v1',NULL,1799130233604000,1799130233604000);
INSERT INTO inbox_consumers VALUES('partner','header:ackafter-endpoint,ackafter-event;v1',NULL,1799130233515000,1799130233846000);
INSERT INTO inbox_consumers VALUES('payments','header:idempotency-key,method,path,query;v1',NULL,1799130233493000,1799130233493000);
CREATE TABLE inbox_horizons (
    consumer   text    not null,
    source     text    not null,
    position   integer,
    event_time integer,
    updated_at integer not null,
    primary key (consumer, source)
) without rowid;
INSERT INTO inbox_horizons VALUES('billing','kafka:orders/0',NULL,NULL,1799130233724000);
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
, applied integer, outbox_identity text);
INSERT INTO inbox_schema VALUES(1,7,13,'6094eff717fce920dd983f8e2bea5123');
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
INSERT INTO inbox_parked VALUES(1,'','partner','partner|Q2',X'363379742f80b51bdb9206579af7754911543079b9399cb3fc315fb199f476e8',X'','dead','permanent error','no such customer','3cc6872d511c7871',1,0,'Q2','webhook:partner',NULL,NULL,X'5b7b226e223a225932397564475675644331306558426c222c2276223a225958427762476c6a5958527062323476616e4e7662673d3d227d2c7b226e223a226157526c625842766447567559336b7461325635222c2276223a22617a453d227d2c7b226e223a2263326c6e626d463064584a6c222c2276223a224e474533593255335a44526b4f54526c4e474d7a5a6d49344e6d4d315a6d45345a6a4e6c4e324e694d4463345a474532597a5a6d4e6a45314d474d314d4451785a5455774e7a6b774d446379597a6b794e6a41344e673d3d227d2c7b226e223a2259574e7259575a305a5849746358566c636e6b746157513d222c2276223a225554493d227d2c7b226e223a2259574e7259575a305a5849745a57356b63473970626e513d222c2276223a22634746796447356c63673d3d227d2c7b226e223a2259574e7259575a305a5849745a585a6c626e513d222c2276223a225554493d227d5d',X'7b226e223a327d',NULL,NULL,'fixture',NULL,NULL,NULL,1799130233819000,1799130233819000,1799130233819000,NULL,NULL);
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
INSERT INTO inbox_purges VALUES(1,NULL,1799130233436000,'idempotency:F6A5J235GGOVMDR3BQTQXEW7W7',NULL,1799130233480000);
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
INSERT INTO inbox_instances VALUES('billing','','IL23S7BYRU4EUO62DCKDJTAJPJ','fixture','{"endpoints":["kafka:orders"],"group":"billing","state":"working","state_ms":255,"lag":1,"pause":"unseen","intake":"{\"lanes\":\"key\",\"longest_ns\":40200000000,\"polls\":true,\"process\":\"20da73d246a3acbb:22853\",\"partitions\":[{\"group\":\"billing\",\"endpoint\":\"kafka:orders\",\"count\":1,\"own\":[0]}]}"}','[]',1,1799130233573000,1799130233829000);
INSERT INTO inbox_instances VALUES('partner','','HIYOZHV3WQVPFQGUDNUYBFQPFB','fixture','{"state":"idle","state_ms":333,"lag":-1,"pause":"unseen","intake":"{\"lanes\":\"none\",\"longest_ns\":40200000000,\"polls\":true,\"process\":\"20da73d246a3acbb:22853\"}"}','[]',1,1799130233771000,1799130233833000);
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
CREATE TABLE inbox_checkpoints (
    name     text    not null primary key,
    position integer not null,  -- the first unacked offset, or a time of the process in microseconds
    saved_at integer not null
);
INSERT INTO inbox_checkpoints VALUES('identity:kafka:orders/0 group="billing" topic-id=ca1f5ce59d4cdab860530cda17127406',29391404,1799130233667000);
INSERT INTO inbox_checkpoints VALUES('kafka:orders/0 group="billing" topic-id=ca1f5ce59d4cdab860530cda17127406',1,1799130233843000);
INSERT INTO inbox_checkpoints VALUES('process:XB6ONM4BBXLAHVOMYEYODPO2F4',1799130233837995,1799130233843000);
INSERT INTO inbox_checkpoints VALUES('started:kafka:orders/0 group="billing"',0,1799130233667000);
CREATE TABLE inbox_losses (
    id       text    not null primary key,
    consumer text    not null,
    found_at integer not null,
    report   text    not null  -- JSON
);
CREATE TABLE inbox_notices (
    id             text    not null primary key,
    consumer       text    not null,
    step           text    not null,
    correlation_id text    not null,
    started_at     integer not null
);
CREATE TABLE inbox_goose_version (id integer primary key autoincrement, version_id integer not null, is_applied integer not null, tstamp timestamp default (datetime('now')));
INSERT INTO inbox_goose_version VALUES(1,0,1,'2027-01-05 06:23:53');
INSERT INTO inbox_goose_version VALUES(2,1,1,'2027-01-05 06:23:53');
INSERT INTO inbox_goose_version VALUES(3,2,1,'2027-01-05 06:23:53');
INSERT INTO inbox_goose_version VALUES(4,3,1,'2027-01-05 06:23:53');
INSERT INTO inbox_goose_version VALUES(5,4,1,'2027-01-05 06:23:53');
INSERT INTO inbox_goose_version VALUES(6,5,1,'2027-01-05 06:23:53');
INSERT INTO inbox_goose_version VALUES(7,6,1,'2027-01-05 06:23:53');
INSERT INTO inbox_goose_version VALUES(8,7,1,'2027-01-05 06:23:53');
INSERT INTO inbox_goose_version VALUES(9,8,1,'2027-01-05 06:23:53');
INSERT INTO inbox_goose_version VALUES(10,9,1,'2027-01-05 06:23:53');
INSERT INTO inbox_goose_version VALUES(11,10,1,'2027-01-05 06:23:53');
INSERT INTO inbox_goose_version VALUES(12,11,1,'2027-01-05 06:23:53');
INSERT INTO inbox_goose_version VALUES(13,12,1,'2027-01-05 06:23:53');
INSERT INTO inbox_goose_version VALUES(14,13,1,'2027-01-05 06:23:53');
DELETE FROM sqlite_sequence;
INSERT INTO sqlite_sequence VALUES('inbox_goose_version',14);
INSERT INTO sqlite_sequence VALUES('inbox_parked',1);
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
