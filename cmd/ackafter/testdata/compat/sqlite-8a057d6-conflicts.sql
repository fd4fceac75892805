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
INSERT INTO inbox VALUES('','billing','A','done',X'0139a1aa323d6223469dfac5b8ab28250d363eff54fb87b69add5186efb79149','orders#1','kafka:orders/0',3,1714964400000000,'fixture','',1,NULL,NULL,1798889297424000,1798889305424000,NULL,NULL);
INSERT INTO inbox VALUES('','billing','B','done',X'58ae7c5f92d6f1fc03c553ef2ce222dbcaf1244a60bdafe64f75222df3c23ec5','orders#2','kafka:orders/0',4,1714968000000000,'fixture','',1,NULL,NULL,1798889297450000,1798889305450000,NULL,NULL);
INSERT INTO inbox VALUES('','billing','C','done',X'8702461aa1530f6ff468745674a30bc37e9dad55bade1e754ad65908e561062c','orders#5','kafka:orders/0',5,1714971600000000,'fixture','',1,NULL,NULL,1798889297531000,1798889305531000,NULL,NULL);
INSERT INTO inbox VALUES('','refunds','D','done',X'81cacc8de20234f36ef588b3b5d8dd8e8ef21918f388262ec1a02152aa44b6da','orders#1','kafka:orders/0',9,1714986000000000,'fixture','',1,NULL,NULL,1798889297657000,4952489297657000,NULL,NULL);
INSERT INTO inbox VALUES('','refunds','E','done',X'9c2e6759c132afdbe641a014fa089e82811a0ec61f9ab0366f98e4d17d6f6fa3','orders#2','kafka:orders/0',10,1714989600000000,'fixture','',1,NULL,NULL,1798889297685000,4952489297685000,NULL,NULL);
CREATE TABLE inbox_consumers (
    consumer       text    primary key,
    key_definition text    not null,
    retention_us   integer,              -- microseconds; null: for ever
    first_seen_at  integer not null,
    last_seen_at   integer not null
) without rowid;
INSERT INTO inbox_consumers VALUES('billing','json:id;v1',8000000,1798889288029000,1798889307396000);
INSERT INTO inbox_consumers VALUES('refunds','json:id;v1',3153600000000000,1798889288339000,1798889307864000);
CREATE TABLE inbox_horizons (
    consumer   text    not null,
    source     text    not null,
    position   integer,
    event_time integer,
    updated_at integer not null,
    primary key (consumer, source)
) without rowid;
INSERT INTO inbox_horizons VALUES('billing','kafka:orders/0',NULL,NULL,1798889288055000);
INSERT INTO inbox_horizons VALUES('refunds','kafka:orders/0',8,1714982400000000,1798889297686000);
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
INSERT INTO inbox_schema VALUES(1,7,11,'68314d7e482bcad2755fa93b24cb84fb');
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
INSERT INTO inbox_parked VALUES(1,'','billing','A',X'367accef8dae7f59c8f8d0976ce16b0defc4bc1b8b74db50942ace130bb0d6d8',X'6f72646572732f6b61666b613a6f72646572732f30','dead','conflict','the key was handled before with another body (fingerprint 367accef8dae7f59, the first one''s is 0139a1aa323d6223); if both are the same event, set Config.Fingerprint to ignore what differs','715c125cac57e2dd',0,0,'orders#3','kafka:orders/0',1,NULL,X'5b7b226e223a226447567559573530222c2276223a2259574e745a513d3d227d2c7b226e223a22636d4633222c2276223a224150383d227d2c7b226e223a2259574e7259575a305a584974596d566f6157356b4c576876636d6c366232343d222c2276223a2264484a315a513d3d227d5d',X'7b226964223a2241222c227061796d656e74223a225031227d',1714957200000000,1714957200000000,'fixture',NULL,NULL,NULL,1798889297482000,1798889297482000,1798889297482000,NULL,NULL);
INSERT INTO inbox_parked VALUES(2,'','billing','B',X'49419369caa2b807c83ac2e8b1fd5269f4a2409bd10b446b010e3ad3ef80bf69',X'6f72646572732f6b61666b613a6f72646572732f30','dead','outside window','the message is behind the horizon: its key may have been handled and forgotten','37c950122ffd9806',0,0,'orders#4','kafka:orders/0',2,NULL,X'5b7b226e223a226447567559573530222c2276223a2259574e745a513d3d227d2c7b226e223a22636d4633222c2276223a224150383d227d2c7b226e223a2259574e7259575a305a584974596d566f6157356b4c576876636d6c366232343d222c2276223a2264484a315a513d3d227d5d',X'7b226964223a2242222c227061796d656e74223a225032227d',1714960800000000,1714960800000000,'fixture',NULL,NULL,1798889307093000,1798889307252000,1798889297519000,1798889307252000,NULL,NULL);
INSERT INTO inbox_parked VALUES(3,'','billing','C',X'd36d5408f963111650adf93f5c3b0a08c5cdb15455ffb39da01131bb5b805006',X'6f72646572732f6b61666b613a6f72646572732f30','dead','conflict','the key was handled before with another body (fingerprint d36d5408f9631116, the first one''s is 8702461aa1530f6f); if both are the same event, set Config.Fingerprint to ignore what differs','715c125cac57e2dd',0,0,'orders#6','kafka:orders/0',6,NULL,X'5b7b226e223a226447567559573530222c2276223a2259574e745a513d3d227d2c7b226e223a22636d4633222c2276223a224150383d227d5d',X'7b226964223a2243222c227061796d656e74223a225036227d',1714975200000000,1714975200000000,'fixture',NULL,NULL,NULL,1798889297554000,1798889297554000,1798889297554000,NULL,NULL);
INSERT INTO inbox_parked VALUES(4,'','refunds','D',X'4ed5b53b491cf337ab22b69a257166a68ddd756aaefd5e9c41308c0bbc122d6d',X'6f72646572732f6b61666b613a6f72646572732f30','dead','conflict','the key was handled before with another body (fingerprint 4ed5b53b491cf337, the first one''s is 81cacc8de20234f3); if both are the same event, set Config.Fingerprint to ignore what differs','715c125cac57e2dd',0,0,'orders#3','kafka:orders/0',7,NULL,X'5b7b226e223a226447567559573530222c2276223a2259574e745a513d3d227d2c7b226e223a22636d4633222c2276223a224150383d227d2c7b226e223a2259574e7259575a305a584974596d566f6157356b4c576876636d6c366232343d222c2276223a2264484a315a513d3d227d5d',X'7b226964223a2244222c227061796d656e74223a225037227d',1714978800000000,1714978800000000,'fixture',NULL,NULL,NULL,1798889297712000,1798889297712000,1798889297712000,NULL,NULL);
INSERT INTO inbox_parked VALUES(5,'','refunds','E',X'ad22cfe7f72ab29e83f6afa12bc264d90de3ac4f3692f6f6807d18f028b3952b',X'6f72646572732f6b61666b613a6f72646572732f30','dead','outside window','the message is behind the horizon: its key may have been handled and forgotten','37c950122ffd9806',0,0,'orders#4','kafka:orders/0',8,NULL,X'5b7b226e223a226447567559573530222c2276223a2259574e745a513d3d227d2c7b226e223a22636d4633222c2276223a224150383d227d2c7b226e223a2259574e7259575a305a584974596d566f6157356b4c576876636d6c366232343d222c2276223a2264484a315a513d3d227d5d',X'7b226964223a2245222c227061796d656e74223a225038227d',1714982400000000,1714982400000000,'fixture',NULL,NULL,1798889307686000,1798889307699000,1798889297733000,1798889307699000,NULL,NULL);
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
INSERT INTO inbox_marks VALUES(1,253370764800000000,253370764800000000,NULL);
INSERT INTO inbox_marks VALUES(2,253370764800000000,253370764800000000,NULL);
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
INSERT INTO inbox_instances VALUES('billing','','CAU76UPUPT6SOSSXQJ4UCVNC3M','fixture','{"endpoints":["memory:orders"],"state":"working","state_ms":503,"lag":0,"pause":"unseen"}','[]',1,1798889306873000,1798889307293000);
INSERT INTO inbox_instances VALUES('refunds','','ZMVFTQT2IUGWQU3LC5X54GN64I','fixture','{"endpoints":["memory:orders"],"state":"idle","state_ms":288,"lag":0,"settings":["Key=json:payment;v1","PreviousKey=json:id;v1"],"pause":"unseen"}','[]',1,1798889307485000,1798889307777000);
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
INSERT INTO inbox_goose_version VALUES(1,0,1,'2027-01-02 11:28:07');
INSERT INTO inbox_goose_version VALUES(2,1,1,'2027-01-02 11:28:07');
INSERT INTO inbox_goose_version VALUES(3,2,1,'2027-01-02 11:28:07');
INSERT INTO inbox_goose_version VALUES(4,3,1,'2027-01-02 11:28:07');
INSERT INTO inbox_goose_version VALUES(5,4,1,'2027-01-02 11:28:07');
INSERT INTO inbox_goose_version VALUES(6,5,1,'2027-01-02 11:28:07');
INSERT INTO inbox_goose_version VALUES(7,6,1,'2027-01-02 11:28:07');
INSERT INTO inbox_goose_version VALUES(8,7,1,'2027-01-02 11:28:07');
INSERT INTO inbox_goose_version VALUES(9,8,1,'2027-01-02 11:28:07');
INSERT INTO inbox_goose_version VALUES(10,9,1,'2027-01-02 11:28:07');
INSERT INTO inbox_goose_version VALUES(11,10,1,'2027-01-02 11:28:07');
INSERT INTO inbox_goose_version VALUES(12,11,1,'2027-01-02 11:28:07');
CREATE TABLE charges (body varchar(100) not null);
INSERT INTO charges VALUES('{"id":"A","payment":"P1"}');
INSERT INTO charges VALUES('{"id":"B","payment":"P2"}');
INSERT INTO charges VALUES('{"id":"D","payment":"P7"}');
INSERT INTO charges VALUES('{"id":"E","payment":"P8"}');
INSERT INTO charges VALUES('{"id":"A","payment":"P3"}');
INSERT INTO charges VALUES('{"id":"B","payment":"P4"}');
INSERT INTO charges VALUES('{"id":"C","payment":"P5"}');
INSERT INTO charges VALUES('{"id":"D","payment":"P9"}');
INSERT INTO charges VALUES('{"id":"E","payment":"P10"}');
DELETE FROM sqlite_sequence;
INSERT INTO sqlite_sequence VALUES('inbox_goose_version',12);
INSERT INTO sqlite_sequence VALUES('inbox_parked',5);
INSERT INTO sqlite_sequence VALUES('inbox_marks',2);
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
