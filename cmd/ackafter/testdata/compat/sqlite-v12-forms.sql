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
INSERT INTO inbox VALUES('','audit','H1','done',X'c5d28ebdf324f62451958cd9c6bfe70109f14beb6883714e7d1bf5306a7342f0','','memory:audit',NULL,1778051289000000,'fixture','',1,NULL,NULL,1798987945336000,4164187945336000,NULL,-168592089000000);
INSERT INTO inbox VALUES('','billing','R1','done',X'd28831731a936f1b46bc1fc4793d817d32c2d4e4f2357097b734b396cfaf51f8','orders#1','memory:orders',0,1798987942493488,'fixture','',1,NULL,NULL,1798987942518000,NULL,NULL,NULL);
INSERT INTO inbox VALUES('','partner','/list|L1','done',X'0150e37afaa1f4506132906a9b0fa8b3bc325754b016f9ad0cec4b98e9f3b98fd0cf3898bba5610318','L1','webhook:/list',NULL,NULL,'fixture','',1,NULL,NULL,1798987942079000,NULL,NULL,NULL);
INSERT INTO inbox VALUES('','partner','/single|W1','done',X'011e873523f59772e0823056bd4042888952064dffd7f744081e73e1ed20959edccf3898bba5613931','W1','webhook:/single',NULL,NULL,'fixture','',1,NULL,NULL,1798987942063000,NULL,NULL,NULL);
INSERT INTO inbox VALUES('','refunds','C1','done',X'fd5a5d7e73e61835fb2cb050892893c99e46fdc3a473fc287803336025956c6f','','memory:refunds',NULL,1778051289000000,'fixture [corrected]','',1,NULL,NULL,1798987942288000,4164187942288000,NULL,NULL);
INSERT INTO inbox VALUES('','refunds','C2','done',X'49096504cf3f11ddfd89ddf165e96e623827d17082c7f2c35df8e0a2f74b8da0','','memory:refunds',NULL,1778051289000000,'fixture [corrected]','',1,NULL,NULL,1798987942288000,4164187942288000,NULL,NULL);
INSERT INTO inbox VALUES('','refunds','C3','done',X'16c427a2b5949e3b17a8b19093aebc80e6f7c2755f8af0846290962b47da0e79','','memory:refunds',NULL,1778051289000000,'fixture','',1,NULL,NULL,1798987942334000,4164187942334000,NULL,NULL);
INSERT INTO inbox VALUES('','sms','Së 1|sent','done',X'299911fc28f0e6b86b68502e9d07bf7cf7ef710c1e503a270cce48d5c1bb74d9','','',NULL,NULL,'fixture','',1,NULL,NULL,1798987942125000,NULL,NULL,NULL);
CREATE TABLE inbox_consumers (
    consumer       text    primary key,
    key_definition text    not null,
    retention_us   integer,              -- microseconds; null: for ever
    first_seen_at  integer not null,
    last_seen_at   integer not null
) without rowid;
INSERT INTO inbox_consumers VALUES('audit','json:id;v1',2365200000000000,1798987942788000,1798987945323000);
INSERT INTO inbox_consumers VALUES('billing','json:id;v1',NULL,1798987942401000,1798987942746000);
INSERT INTO inbox_consumers VALUES('partner','header:ackafter-endpoint,ackafter-event;v1',NULL,1798987942053000,1798987942053000);
INSERT INTO inbox_consumers VALUES('refunds','json:id;v1',2365200000000000,1798987942131000,1798987942323000);
INSERT INTO inbox_consumers VALUES('sms','form:sid,data[status];v1',NULL,1798987942109000,1798987942109000);
CREATE TABLE inbox_horizons (
    consumer   text    not null,
    source     text    not null,
    position   integer,
    event_time integer,
    updated_at integer not null,
    primary key (consumer, source)
) without rowid;
INSERT INTO inbox_horizons VALUES('audit','memory:audit',NULL,NULL,1798987942798000);
INSERT INTO inbox_horizons VALUES('billing','memory:orders',NULL,NULL,1798987942494000);
INSERT INTO inbox_horizons VALUES('refunds','memory:refunds',NULL,NULL,1798987942149000);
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
INSERT INTO inbox_schema VALUES(1,7,12,'cf2aa6d02eab7f72fbef6d73a511ae6d');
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
INSERT INTO inbox_parked VALUES(1,'','partner','/single|W2',X'0199b594c103d20e532154c78ac681f6c58889b007cc4a7586dcc8fbbe5ef29fddcf3898bba561ea9f',X'','retry','not tried yet','','',0,0,'W2','webhook:/single',NULL,NULL,X'5b7b226e223a225932397564475675644331306558426c222c2276223a225958427762476c6a5958527062323476616e4e7662673d3d227d2c7b226e223a2259574e7259575a305a5849745a57356b63473970626e513d222c2276223a224c334e70626d64735a513d3d227d2c7b226e223a2259574e7259575a305a5849745a585a6c626e513d222c2276223a22567a493d227d2c7b226e223a2259574e7259575a305a5849745a6d6c755a32567963484a70626e513d222c2276223a22515670744d57784e525551775a7a565553565a5553476c7a595549356331644a61574a42534870466344466f6448704a4b7a63315a5468774c325236656d6c5a64545a5761445a774f413d3d227d5d',X'7b226964223a225732222c22617474656d7074223a312c22616d6f756e74223a3130307d',NULL,NULL,'fixture',1798987942073000,NULL,NULL,NULL,1798987942073000,1798987942073000,NULL,NULL);
INSERT INTO inbox_parked VALUES(2,'','partner','/list|sha256:454f57dbc792a32cae4b7baed59844ff1dc71b3f68d505aeb22c0eaa092b3cb2',X'019e7601221f13b5d7a3a188bae0e07ca6fc41a7af24fa7fabf0daa88d5fdefb59cf389559edb474f9',X'','dead','permanent error','webhook: id of the event: keyfunc: json "id": is missing; a retry runs the event with the hash of its body as its id','ed252697ff07cf8e',1,0,'sha256:454f57dbc792a32cae4b7baed59844ff1dc71b3f68d505aeb22c0eaa092b3cb2','webhook:/list',NULL,NULL,X'5b7b226e223a225932397564475675644331306558426c222c2276223a225958427762476c6a5958527062323476616e4e7662673d3d227d2c7b226e223a2259574e7259575a305a5849745a57356b63473970626e513d222c2276223a224c3278706333513d227d2c7b226e223a2259574e7259575a305a5849745a585a6c626e513d222c2276223a22633268684d6a55324f6a51314e4759314e325269597a63354d6d457a4d6d4e685a5452694e324a685a5751314f5467304e475a6d4d57526a4e7a46694d3259324f4751314d4456685a5749794d6d4d775a5746684d446b79596a4e6a596a493d227d2c7b226e223a2259574e7259575a305a5849745a6d6c755a32567963484a70626e513d222c2276223a2251566f314d6b465453575a464e316859627a5a48535856315247646d533249345557466c646b7051634339784c30526863556b785a6a4e3264467036656d6c57563255794d47525161773d3d227d5d',X'7b226e6f7465223a226e6f206964222c22616d6f756e74223a357d',NULL,NULL,'fixture',NULL,NULL,NULL,1798987942095000,1798987942095000,1798987942095000,NULL,NULL);
INSERT INTO inbox_parked VALUES(5,'','refunds','C1',X'feeb6a3a37347b062415e7f6bea36eedb76224b4dbd903e681d1a1b23ac035f4',X'','dead','conflict','the key was handled before with another body (fingerprint feeb6a3a37347b06, the first one''s is fd5a5d7e73e61835); if both are the same event, set Config.Fingerprint to ignore what differs','715c125cac57e2dd',0,0,'','memory:refunds',NULL,NULL,X'5b7b226e223a2259574e7259575a305a584974625746354c576868646d5574636e5675222c2276223a2264484a315a513d3d227d5d',X'7b226964223a224331222c2263757272656e6379223a22455552222c226174223a22323032362d30352d30365430373a30383a30395a227d',NULL,1778051289000000,'fixture',NULL,NULL,NULL,1798987942357000,1798987942357000,1798987942357000,NULL,NULL);
INSERT INTO inbox_parked VALUES(6,'','refunds','C3',X'eebedd6f372bf900465a5295b8607c50d0a855c95cc39b3ca4071a226197cd3e',X'','dead','conflict','the key was handled before with another body (fingerprint eebedd6f372bf900, the first one''s is 16c427a2b5949e3b); if both are the same event, set Config.Fingerprint to ignore what differs','715c125cac57e2dd',0,0,'','memory:refunds',NULL,NULL,NULL,X'7b226964223a224333222c2263757272656e6379223a22455552222c226174223a22323032362d30352d30365430373a30383a30395a227d',NULL,1778051289000000,'fixture',NULL,NULL,NULL,1798987942381000,1798987942381000,1798987942381000,NULL,NULL);
INSERT INTO inbox_parked VALUES(8,'','billing','R2',X'83bc52ac4d6e12830d1516cb3dfbb2b6cb40408f0414c28e692a7bb524ae9cb0',X'6f72646572732f41','dead','permanent error','replay 743f0e71f977: no such customer','3cc6872d511c7871',1,0,'','memory:orders',NULL,X'41',X'5b7b226e223a2259574e7259575a305a584974636d5677624746355a57513d222c2276223a224d6a41794e7930774d5330774d3151784e446f314d6a6f794d6934314e5451344e6a49794e7a5a61227d5d',X'7b226964223a225232227d',NULL,NULL,'fixture',NULL,NULL,NULL,1798987942686000,1798987942686000,1798987942686000,NULL,NULL);
INSERT INTO inbox_parked VALUES(9,'','billing','invalid:743f0e71f97700000000000000000000',X'584f414b46584c3259364a4737413335364c4347355733465735',X'6f72646572732f41','retry','not tried yet','replay 743f0e71f977: not tried yet','',0,0,'','memory:orders',NULL,X'41',X'5b7b226e223a2259574e7259575a305a584974636d5677624746355a57513d222c2276223a224d6a41794e7930774d5330774d3151784e446f314d6a6f794d6934314e5451344e6a49794e7a5a61227d5d',X'7b226964223a225233227d',NULL,NULL,'',1798987942778000,NULL,NULL,NULL,1798987942758000,1798987942758000,NULL,NULL);
INSERT INTO inbox_parked VALUES(10,'','billing','invalid:743f0e71f97700000000000000000000',X'4b3333415556414454414843324f5a534c4f4652344e4e4b4545',X'6f72646572732f41','retry','not tried yet','replay 743f0e71f977: not tried yet','',0,0,'','memory:orders',NULL,X'41',X'5b7b226e223a2259574e7259575a305a584974636d5677624746355a57513d222c2276223a224d6a41794e7930774d5330774d3151784e446f314d6a6f794d6934314e5451344e6a49794e7a5a61227d5d',X'7b226964223a225231227d',NULL,NULL,'',1798987942778000,NULL,NULL,NULL,1798987942760000,1798987942760000,NULL,NULL);
INSERT INTO inbox_parked VALUES(11,'','billing','invalid:743f0e71f97700000000000000000000',X'5a414d37584e58504f4f58364b4b4d4557554333584f4f4a3635',X'6f72646572732f41','retry','not tried yet','replay 743f0e71f977: not tried yet','',0,0,'','memory:orders',NULL,X'41',X'5b7b226e223a2259574e7259575a305a584974636d5677624746355a57513d222c2276223a224d6a41794e7930774d5330774d3151784e446f314d6a6f794d6934314e5451344e6a49794e7a5a61227d5d',X'7b226964223a225231222c22616d6f756e74223a357d',NULL,NULL,'',1798987942778000,NULL,NULL,NULL,1798987942761000,1798987942761000,NULL,NULL);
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
INSERT INTO inbox_instances VALUES('refunds','','G2TWMWDBUVI3FBGHEQLAEPNTHS','fixture','{"state":"idle","state_ms":72,"lag":-1,"settings":["EventTime"],"pause":"unseen","intake":"{\"lanes\":\"none\",\"longest_ns\":40200000000,\"polls\":true}"}','[]',1,1798987942237000,1798987942307000);
INSERT INTO inbox_instances VALUES('billing','','IFQAR3DWNJMKN5BDWH3OLPUBYY','fixture','{"endpoints":["memory:orders"],"state":"idle","state_ms":276,"lag":0,"pause":"unseen","intake":"{\"lanes\":\"key\",\"longest_ns\":40200000000,\"polls\":true}"}','[]',1,1798987942457000,1798987942724000);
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
INSERT INTO inbox_actions VALUES(1,1798987942169000,4952587942166672,'fixture','correct','a fixture','','','refunds','C1','',3,'permanent error','no such currency',1,X'7b226964223a224331222c2263757272656e6379223a224555524f222c226174223a22323032362d30352d30365430373a30383a30395a227d');
INSERT INTO inbox_actions VALUES(2,1798987942207000,4952587942204314,'fixture','correct','a fixture','','','refunds','C2','',4,'permanent error','no such currency',1,X'7b226964223a224332222c2263757272656e6379223a224555524f222c226174223a22323032362d30352d30365430373a30383a30395a227d');
INSERT INTO inbox_actions VALUES(3,1798987942554862,4952587942555970,'fixture','replay','a fixture','replay 743f0e71f977: from file:orders, selection b8f8b3a4573a, unfinished','','billing','','',0,'','',0,NULL);
CREATE TABLE inbox_checkpoints (
    name     text    not null primary key,
    position integer not null,  -- the first unacked offset, or a time of the process in microseconds
    saved_at integer not null
);
CREATE TABLE inbox_losses (
    id       text    not null primary key,
    consumer text    not null,
    found_at integer not null,
    report   text    not null  -- JSON
);
CREATE TABLE inbox_goose_version (id integer primary key autoincrement, version_id integer not null, is_applied integer not null, tstamp timestamp default (datetime('now')));
INSERT INTO inbox_goose_version VALUES(1,0,1,'2027-01-03 14:52:22');
INSERT INTO inbox_goose_version VALUES(2,1,1,'2027-01-03 14:52:22');
INSERT INTO inbox_goose_version VALUES(3,2,1,'2027-01-03 14:52:22');
INSERT INTO inbox_goose_version VALUES(4,3,1,'2027-01-03 14:52:22');
INSERT INTO inbox_goose_version VALUES(5,4,1,'2027-01-03 14:52:22');
INSERT INTO inbox_goose_version VALUES(6,5,1,'2027-01-03 14:52:22');
INSERT INTO inbox_goose_version VALUES(7,6,1,'2027-01-03 14:52:22');
INSERT INTO inbox_goose_version VALUES(8,7,1,'2027-01-03 14:52:22');
INSERT INTO inbox_goose_version VALUES(9,8,1,'2027-01-03 14:52:22');
INSERT INTO inbox_goose_version VALUES(10,9,1,'2027-01-03 14:52:22');
INSERT INTO inbox_goose_version VALUES(11,10,1,'2027-01-03 14:52:22');
INSERT INTO inbox_goose_version VALUES(12,11,1,'2027-01-03 14:52:22');
INSERT INTO inbox_goose_version VALUES(13,12,1,'2027-01-03 14:52:22');
DELETE FROM sqlite_sequence;
INSERT INTO sqlite_sequence VALUES('inbox_goose_version',13);
INSERT INTO sqlite_sequence VALUES('inbox_parked',11);
INSERT INTO sqlite_sequence VALUES('inbox_actions',3);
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
