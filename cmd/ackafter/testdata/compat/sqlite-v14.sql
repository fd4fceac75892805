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
    token        integer, repaired_with text, corrected_at integer, first_fingerprint blob,              -- leased claims only
    primary key (tenant, consumer, message_key)
) without rowid;
INSERT INTO inbox VALUES('','audit','V1','done',X'713512841e5c6a825208fa0558a9983cb646b6e061a813fe521a3e4b715bd27a','visits/0/0','kafka:visits/0',0,1799407706063000,'fixture','',1,NULL,NULL,1799407706131000,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO inbox VALUES('','fulfil','P1','processing',X'7f5afda4cf6e8892d22c7f1a8bfd8580beb0229ab41fd4b1cecacea31755b395','parcels#1','memory:parcels',0,1799407708650392,'fixture','',1,NULL,NULL,1799407708656000,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO inbox VALUES('','ledger','C1','done',X'3fe9af2b04f58dc57e625f296b6041c09eae2b6f4d18af0a06065abea37cac01','entries#1','kafka:entries/0',0,1799407708459344,'fixture','',1,NULL,NULL,1799407708569000,NULL,NULL,NULL,'fix',1715040000000000,X'0026fde188c49ffc8ea04ce9fea47c7708a437c44506484018b4a6f162816ae2');
INSERT INTO inbox VALUES('','ledger','C2','done',X'9b96eb4ccd72a99277d146775ba734b48d2375cf90106ae3a53bda669c9b725b','entries#2','kafka:entries/0',1,1799407708459344,'fixture','',1,NULL,NULL,1799407708464000,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO inbox VALUES('','partner','partner|W1','done',X'1925b7e666d0e807af8eea57f0845e9d4c8093349be7ed7953f4b6a907a0b44b','W1','webhook:partner',NULL,NULL,'fixture','',1,NULL,NULL,1799407708703000,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO inbox VALUES('','partner.tokens','sha256:c23268125cddfb75a28f6c171df4b58caa1358d56e5044700218ca349720f0e1','done',X'91576f2fdfdfb73dbb7f5991b05866e0bed8e5b01a205b2b912f8c439582e470','','',NULL,NULL,'fixture','',0,NULL,NULL,1799407708709000,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO inbox VALUES('','partner.tokens','sha256:f436b92350554c19f08937a0a79eb1c9604f63221d627abd07bef83852c7ff76','done',X'a2b0c5a8d1516ae7561fb291348d83e892d43ecd9f3b23fbd57644eca354f6ac','','',NULL,NULL,'fixture','',0,NULL,NULL,1799407708681000,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO inbox VALUES('','payments','k1|POST|/payments','done',X'34cf9177898bdd2357842c69c65ed5ddfe66303753eae555fe5f90dfa7bc69a7','','http:payments',NULL,NULL,'fixture:25586','',1,X'7b22737461747573223a3230312c22726571756573745f626f64795f66696e6765727072696e74223a224165524c3154347354776e3063506377743554793175626276694d77436749476b42562b36725951714275427a7a695975305a755a78553d227d',NULL,1799407708731000,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO inbox VALUES('acme','billing','R1','done',X'd28831731a936f1b46bc1fc4793d817d32c2d4e4f2357097b734b396cfaf51f8','orders#3','kafka:orders/0',3,1714979289000000,'fixture','',1,NULL,NULL,1799407708414000,4164607708414000,NULL,NULL,'fix',NULL,NULL);
INSERT INTO inbox VALUES('acme','billing','R2','done',X'83bc52ac4d6e12830d1516cb3dfbb2b6cb40408f0414c28e692a7bb524ae9cb0','orders#4','kafka:orders/0',4,1714979289000000,'fixture','',1,NULL,NULL,1799407708449000,4164607708449000,NULL,NULL,NULL,NULL,NULL);
INSERT INTO inbox VALUES('acme','billing','R3','done',X'3c8def8293ada02e2df12634cde56d8fb7c920cdf74914ebc9901f4844ddccd1','orders#5','kafka:orders/0',5,1714979289000000,'fixture','',1,NULL,NULL,1799407708449000,4164607708449000,NULL,NULL,NULL,NULL,NULL);
INSERT INTO inbox VALUES('acme','billing','later','done',X'49fda0ae5756266ec1914f4ca273fa22c93ea8518996b430dd8daac037cb018e','orders#2','kafka:orders/0',2,1714979289000000,'fixture','',1,NULL,NULL,1799407708287000,4164607708287000,NULL,NULL,NULL,NULL,NULL);
CREATE TABLE inbox_consumers (
    consumer       text    primary key,
    key_definition text    not null,
    retention_us   integer,              -- microseconds; null: for ever
    first_seen_at  integer not null,
    last_seen_at   integer not null
, is_new boolean not null default false, caught_up_at integer) without rowid;
INSERT INTO inbox_consumers VALUES('audit','json:id;v1',NULL,1799407706077000,1799407706167000,1,NULL);
INSERT INTO inbox_consumers VALUES('billing','json:id;v1',2365200000000000,1799407706261000,1799407708783000,1,1799407706261000);
INSERT INTO inbox_consumers VALUES('checkout','header:idempotency-key,method,path,query;v1',86400000000,1799407705805000,1799407706234000,1,NULL);
INSERT INTO inbox_consumers VALUES('fulfil','json:id;v1',NULL,1799407706275000,1799407708832000,1,NULL);
INSERT INTO inbox_consumers VALUES('ledger','json:id;v1',NULL,1799407705728000,1799407708796000,1,NULL);
INSERT INTO inbox_consumers VALUES('partner','header:ackafter-endpoint,ackafter-event;v1',NULL,1799407705679000,1799407708803000,1,NULL);
INSERT INTO inbox_consumers VALUES('payments','header:idempotency-key,method,path,query;v1',NULL,1799407705750000,1799407706198000,1,NULL);
INSERT INTO inbox_consumers VALUES('quotes','header:ackafter-endpoint,ackafter-event;v1',NULL,1799407708866000,1799407708888000,1,NULL);
INSERT INTO inbox_consumers VALUES('reminders','header:ackafter-id;v1',NULL,1799407706175000,1799407708810000,1,NULL);
CREATE TABLE inbox_horizons (
    consumer   text    not null,
    source     text    not null,
    position   integer,
    event_time integer,
    updated_at integer not null,
    primary key (consumer, source)
) without rowid;
INSERT INTO inbox_horizons VALUES('audit','kafka:visits/0',NULL,NULL,1799407706118000);
INSERT INTO inbox_horizons VALUES('billing','kafka:orders/0',NULL,NULL,1799407706329000);
INSERT INTO inbox_horizons VALUES('checkout','',NULL,NULL,1799407708844000);
INSERT INTO inbox_horizons VALUES('checkout','http:checkout',NULL,NULL,1799407708844000);
INSERT INTO inbox_horizons VALUES('fulfil','memory:parcels',NULL,NULL,1799407708651000);
INSERT INTO inbox_horizons VALUES('ledger','kafka:entries/0',NULL,NULL,1799407708460000);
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
    finished_at    integer, kind text not null default '', request blob, error text not null default '', result_types text,
    primary key (tenant, consumer, message_key, step)
) without rowid;
INSERT INTO inbox_steps VALUES('','fulfil','P1','reserve','done',X'7b226e756d626572223a393030373139393235343734303939337d',1,'',1799407708662000,1799407708662000,'tx',NULL,'','int64');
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
INSERT INTO inbox_schema VALUES(1,13,14,'7b10d8358a7f2d121cabc1ac1ed60d34');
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
    updated_at      integer not null, copy_at integer, copied_at integer, overtaken boolean not null default false,
    unique (tenant, consumer, message_key, fingerprint)
);
INSERT INTO inbox_parked VALUES(1,'acme','billing','dead',X'ec55afcfcb2b487c33a47c5dd739ab52e47b9d3c066e5a1a0c2ce1d8a817f85b',X'6f72646572732f41','dead','permanent error','no such customer','3cc6872d511c7871',1,0,'orders#1','kafka:orders/0',1,X'41',NULL,X'7b226964223a2264656164227d',1714979289000000,1714979289000000,'fixture',NULL,NULL,NULL,1799407708172000,1799407708172000,1799407708172000,NULL,NULL,1);
INSERT INTO inbox_parked VALUES(5,'','ledger','C1',X'1141b74870ae82ea987de5ccc026130943bf847350bd9847a4374fcc431816ba',X'656e74726965732f4331','dead','conflict','the key was handled before with another body (fingerprint 1141b74870ae82ea, the first one''s is 3fe9af2b04f58dc5); if both are the same event, set Config.Fingerprint to ignore what differs','715c125cac57e2dd',0,0,'entries#4','kafka:entries/0',3,X'4331',X'5b7b226e223a2259574e7259575a305a5849746157513d222c2276223a224d444535596a686b4e3255744d574d774d4330334d4441774c5467774d4441744d4441774d4441774d4441774d474d78227d2c7b226e223a2259574e7259575a305a584974636d567759576c795a57513d222c2276223a224d6a41794e4330774e5330774e6c51774d446f774d446f774d466f3d227d5d',X'7b226964223a224331222c22616d6f756e74223a337d',1799407708599577,1799407708599577,'fixture',NULL,NULL,NULL,1799407708602000,1799407708602000,1799407708602000,NULL,NULL,0);
INSERT INTO inbox_parked VALUES(6,'','ledger','C2',X'3da63efb4bc8d4a4f48b6fcdda23f630261505710d5901f01393567d28ca716e',X'656e74726965732f4332','dead','conflict','the key was handled before with another body (fingerprint 3da63efb4bc8d4a4, the first one''s is 9b96eb4ccd72a992); if both are the same event, set Config.Fingerprint to ignore what differs','715c125cac57e2dd',0,0,'entries#5','kafka:entries/0',4,X'4332',X'5b7b226e223a2259574e7259575a305a5849746157513d222c2276223a224d444535596a686b4e3255744d574d774d4330334d4441774c5467774d4441744d4441774d4441774d4441774d474d79227d2c7b226e223a2259574e7259575a305a584974636d567759576c795a57513d222c2276223a224d6a41794e4330774e5330774e3151774d446f774d446f774d466f3d227d5d',X'7b226964223a224332222c22616d6f756e74223a327d',1799407708599577,1799407708599577,'fixture',NULL,NULL,NULL,1799407708603000,1799407708603000,1799407708603000,NULL,NULL,0);
INSERT INTO inbox_parked VALUES(7,'','fulfil','P1',X'7f5afda4cf6e8892d22c7f1a8bfd8580beb0229ab41fd4b1cecacea31755b395',X'','dead','permanent error','no such customer','3cc6872d511c7871',1,0,'parcels#1','memory:parcels',0,NULL,NULL,X'7b226964223a225031227d',1799407708650392,1799407708650392,'fixture',NULL,NULL,NULL,1799407708669000,1799407708669000,1799407708669000,NULL,NULL,0);
INSERT INTO inbox_parked VALUES(8,'','partner','partner|dead',X'26999eaf745a8089106782434771709d5766fcb6476cf8c0a31fa6f6132c2ceb',X'','dead','permanent error','no such customer','3cc6872d511c7871',1,0,'dead','webhook:partner',NULL,NULL,X'5b7b226e223a225932397564475675644331306558426c222c2276223a225958427762476c6a5958527062323476616e4e7662673d3d227d2c7b226e223a226157526c625842766447567559336b7461325635222c2276223a22617a453d227d2c7b226e223a2263326c6e626d463064584a6c222c2276223a225a545a6a5a4463774e6d4d785a574d305a6d55795a5749784e4459794d6a5535597a6777597a6b784e7a6b33596d45304f545a6b4d474977595459795a54526c4d6a49774e5752694d6a526d59574d314d6a526b4d773d3d227d2c7b226e223a2259574e7259575a305a5849745a57356b63473970626e513d222c2276223a22634746796447356c63673d3d227d2c7b226e223a2259574e7259575a305a5849745a585a6c626e513d222c2276223a225a4756685a413d3d227d5d',X'7b22746f6b656e223a227432222c226576656e74223a7b226964223a2264656164227d7d',NULL,NULL,'fixture',NULL,NULL,NULL,1799407708715000,1799407708715000,1799407708715000,NULL,NULL,0);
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
, swept_to integer);
INSERT INTO inbox_purges VALUES(1,1799404108836450,1799407708847000,'',1799407718850000,1799407708850000,NULL);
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
INSERT INTO inbox_outbox VALUES('acme',1,'invoices',1065455269329586701,'018f4cbb-37a8-73b0-81fc-af6f01821672',X'6c61746572',X'5b7b226e223a2259574e7259575a305a5849745a47566b6458427361574e6864476c76626931705a413d3d222c2276223a22526b4a535355685557565a445655465a536b5a4e4d3142425246704f55464a4b5245593d227d5d','billing','later',1799407708287000,0,'',NULL,X'7b226964223a226c61746572227d');
INSERT INTO inbox_outbox VALUES('acme',3,'invoices',6037245964097486994,'018f4cbb-37a8-7938-b5f9-9fd01790b90b',X'5231',X'5b7b226e223a2259574e7259575a305a584974636d567759576c795a57513d222c2276223a224d6a41794e7930774d5330774f4651784d546f794f446f794f43347a4e4449334e544d314d7a6861227d2c7b226e223a2259574e7259575a305a5849745a47566b6458427361574e6864476c76626931705a413d3d222c2276223a2253464659533146545354517953314661546c5644516b4a4a556a5a5a57566c5a4d31413d227d5d','billing','R1',1799407708416000,0,'',NULL,X'7b226964223a225231227d');
INSERT INTO inbox_outbox VALUES('acme',4,'invoices',7721940579697742970,'018f4cbb-37a8-771c-b371-3acc03e051b1',X'5232',X'5b7b226e223a2259574e7259575a305a5849745a47566b6458427361574e6864476c76626931705a413d3d222c2276223a2254314a6151566849544455314d30524d5655395a546b3548546c42545355685a556c6b3d227d5d','billing','R2',1799407708449000,0,'',NULL,X'7b226964223a225232227d');
INSERT INTO inbox_outbox VALUES('acme',5,'invoices',75961663067691102,'018f4cbb-37a8-79c3-ba35-8f8ab583e206',X'5233',X'5b7b226e223a2259574e7259575a305a5849745a47566b6458427361574e6864476c76626931705a413d3d222c2276223a2256566b315430394f54446456516b6c585745525254556f3051564a4956304e5351306b3d227d5d','billing','R3',1799407708451000,0,'',NULL,X'7b226964223a225233227d');
INSERT INTO inbox_outbox VALUES('',7,'invoices',5423167085539816733,'019b8d7e-1c00-7edc-bafa-589f25f14fe0',X'4332',X'5b7b226e223a2259574e7259575a305a5849745a47566b6458427361574e6864476c76626931705a413d3d222c2276223a2251556c52557a524652544e454d306c525256497953555a5656454a614d3031505545633d227d5d','ledger','C2',1799407708467000,0,'',NULL,X'7b226964223a224332222c22616d6f756e74223a317d');
INSERT INTO inbox_outbox VALUES('',8,'invoices',6179799472012138273,'019b8d7e-1c00-7325-9c64-7e1d6b36ccf6',X'4331',X'5b7b226e223a2259574e7259575a305a584974636d567759576c795a57513d222c2276223a224d6a41794e7930774d5330774f4651784d546f794f446f794f4334314d4455324f4467344d7a4661227d2c7b226e223a2259574e7259575a305a5849745a47566b6458427361574e6864476c76626931705a413d3d222c2276223a225456413253464e565531705053564258524568525245705254307330546b31564e6b383d227d5d','ledger','C1',1799407708569000,0,'',NULL,X'7b226964223a224331222c22616d6f756e74223a327d');
INSERT INTO inbox_outbox VALUES('',9,'job:reminders',5736373911603608664,'01a2f50e-aab4-7f0e-8c1e-ed83fcaf2d3e',NULL,NULL,'','',1799407708852000,0,'',NULL,X'2270656e64696e6722');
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
, timer_id text, has_own_id boolean not null default false);
INSERT INTO inbox_scheduled VALUES('acme',1,'invoices',7556701690198757830,'019b8d7e-1c00-7000-8000-000000000001',NULL,NULL,'','',1799407708852000,7258215845000000,NULL,NULL,1);
INSERT INTO inbox_scheduled VALUES('acme',2,'invoices',1428484108573010532,'01a2f50e-aab4-715b-b502-ffd873f14e98',NULL,NULL,'','',1799407708852000,7258215845000000,NULL,NULL,0);
INSERT INTO inbox_scheduled VALUES('',3,'invoices',7792557254498125862,'01a2f50e-aab4-7686-bb6e-366fe6e27e7d',X'747261636564',X'5b7b226e223a2259574e7259575a305a58497462476c7561793130636d466a5a584268636d567564413d3d222c2276223a224d4441744d47466d4e7a59314d546b784e6d4e6b4e444e6b5a4467304e44686c596a49784d574d344d444d784f574d74596a64685a445a694e7a45324f5449774d7a4d7a4d5330774d513d3d227d5d','','',1799407708852000,1799407709852516,NULL,NULL,0);
INSERT INTO inbox_scheduled VALUES('acme',4,'job:reminders',2645066169972328441,'01a2f50e-aab4-7cab-a22e-75363041c8a1',X'5431',NULL,'','',1799407708852000,4953007708852000,X'2264697374616e7422','T1',0);
INSERT INTO inbox_scheduled VALUES('acme',5,'job:reminders',4168316278174144571,'01a2f50e-aab4-7457-99cf-efa8fda60dfe',X'5432',NULL,'','',1799407708852000,1799407709852000,X'2264756522','T2',0);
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
INSERT INTO inbox_instances VALUES('audit','','FDWZNJIRCORN62IUZYQIT7NJWH','fixture','{"endpoints":["kafka:visits"],"group":"audit","state":"idle","state_ms":59,"lag":-1,"pause":"unseen","intake":"{\"lanes\":\"key\",\"longest_ns\":40200000000,\"polls\":true,\"take_backs\":\"fix\",\"process\":\"7633ffc18c216889:25586\",\"partitions\":[{\"group\":\"audit\",\"endpoint\":\"kafka:visits\",\"count\":1,\"own\":[0]}]}"}','[]',1,1799407706096000,1799407706155000);
INSERT INTO inbox_instances VALUES('reminders','','AU3WNCOQJ4M4PKLN4PSAPZXQG3','fixture','{"endpoints":["job:reminders"],"state":"idle","state_ms":2563,"lag":-1,"settings":["Tenant"],"caught_up_ms":2564,"pause":"unseen","intake":"{\"longest_ns\":40200000000,\"polls\":true,\"take_backs\":\"fix\",\"process\":\"7633ffc18c216889:25586\"}"}','[]',1,1799407706217000,1799407708762000);
INSERT INTO inbox_instances VALUES('fulfil','','C65QILWCG5K5QZAG2JF5EK7DOK','fixture','{"endpoints":["kafka:parcels"],"group":"fulfil","state":"idle","state_ms":2460,"lag":0,"caught_up_ms":459,"pause":"unseen","intake":"{\"longest_ns\":40200000000,\"polls\":true,\"leases\":true,\"running\":{},\"take_backs\":\"fix\",\"process\":\"7633ffc18c216889:25586\"}"}','[]',1,1799407706302000,1799407708773000);
INSERT INTO inbox_instances VALUES('billing','','VT5BMK3HZ4AAGPPWOHMXHW337J','fixture','{"endpoints":["kafka:orders"],"group":"billing","state":"idle","state_ms":2438,"lag":0,"settings":["Tenant"],"pause":"unseen","intake":"{\"longest_ns\":40200000000,\"polls\":true,\"take_backs\":\"fix\",\"process\":\"7633ffc18c216889:25586\"}"}','[]',1,1799407706324000,1799407708779000);
INSERT INTO inbox_instances VALUES('','invoices','N6E6OE32IXJEUQQZVRA7EBYOGG','fixture:25586','{"state":"idle","state_ms":2400,"lag":-1,"pause":"unseen"}','[]',1,1799407708176000,1799407708768000);
INSERT INTO inbox_instances VALUES('','job:reminders','N6E6OE32IXJEUQQZVRA7EBYOGG','fixture:25586','{"state":"idle","state_ms":2400,"lag":-1,"pause":"unseen"}','[]',1,1799407708177000,1799407708770000);
INSERT INTO inbox_instances VALUES('ledger','','XYMH5PY4B5X7CQ3J25M3AUOUTU','fixture','{"endpoints":["kafka:entries"],"group":"ledger","state":"idle","state_ms":555,"lag":0,"pause":"unseen","intake":"{\"longest_ns\":40200000000,\"polls\":true,\"take_backs\":\"fix\",\"process\":\"7633ffc18c216889:25586\"}"}','[]',1,1799407708208000,1799407708781000);
INSERT INTO inbox_instances VALUES('partner','','TMHD6PCJIXNG7L7XKADKOVRNOQ','fixture','{"state":"idle","state_ms":543,"lag":-1,"caught_up_ms":543,"pause":"unseen","intake":"{\"lanes\":\"none\",\"longest_ns\":40200000000,\"polls\":true,\"take_backs\":\"fix\",\"process\":\"7633ffc18c216889:25586\"}"}','[]',1,1799407708220000,1799407708775000);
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
INSERT INTO inbox_actions VALUES(1,1799407708360000,1807183708359983,'fixture','repair plan','','repair abb517284e76: from file:events.jsonl, take-back "fix", keys: 1','','billing','','',0,'','',0,NULL);
INSERT INTO inbox_actions VALUES(2,1799407708371000,1807183708368287,'fixture','repair run','','repair abb517284e76: after 0 of 1 key','','billing','','',0,'','',0,NULL);
INSERT INTO inbox_actions VALUES(3,1799407708522000,1807183708521924,'fixture','repair plan','','repair d5a0f6582a0c: from its conflicts, take-back "fix", keys: 1','','ledger','','',0,'','',0,NULL);
INSERT INTO inbox_actions VALUES(4,1799407708533000,1807183708532743,'fixture','repair run','','repair d5a0f6582a0c: after 0 of 1 key','','ledger','','',0,'','',0,NULL);
INSERT INTO inbox_actions VALUES(5,1799407708639000,1807183708639382,'fixture','repair plan','','repair 356b3313c230: from file:events.jsonl, take-back "fix", keys: 2','','billing','','',0,'','',0,NULL);
CREATE TABLE inbox_checkpoints (
    name     text    not null primary key,
    position integer not null,  -- the first unacked offset, or a time of the process in microseconds
    saved_at integer not null
);
INSERT INTO inbox_checkpoints VALUES('group:"audit"',4294967296,1799407706103000);
INSERT INTO inbox_checkpoints VALUES('identity:kafka:visits/0 group="audit" topic-id=acf1051df0f25d0683a8dede32d7e90a',1993227058,1799407706106000);
INSERT INTO inbox_checkpoints VALUES('kafka:visits/0 group="audit" topic-id=acf1051df0f25d0683a8dede32d7e90a',1,1799407706159000);
INSERT INTO inbox_checkpoints VALUES('partitions:visits group="audit"',1,1799407706106000);
INSERT INTO inbox_checkpoints VALUES('process:TT5IRBGH37KJKULUDBH6PTL2YQ',1799407706158636,1799407706159000);
INSERT INTO inbox_checkpoints VALUES('started:kafka:visits/0 group="audit"',0,1799407706106000);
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
CREATE TABLE inbox_bindings (
    consumer    text    not null,  -- either this or destination is ''
    destination text    not null,
    kind        text    not null,
    name        text    not null,
    broker      text    not null,  -- an id or an address of the broker that has the name, or ''
    added_at    integer not null,
    primary key (consumer, destination, kind, name, broker)
);
INSERT INTO inbox_bindings VALUES('','','lock','','',1799407708876000);
INSERT INTO inbox_bindings VALUES('partner','','endpoint','partner','',1799407705702000);
INSERT INTO inbox_bindings VALUES('partner','','tenants','without','',1799407705703000);
INSERT INTO inbox_bindings VALUES('','invoices','target','kafka:invoices','east',1799407705721000);
INSERT INTO inbox_bindings VALUES('ledger','','tenants','without','',1799407705734000);
INSERT INTO inbox_bindings VALUES('ledger','','group','ledger','east',1799407705734000);
INSERT INTO inbox_bindings VALUES('ledger','','topic','kafka:entries','east',1799407705734000);
INSERT INTO inbox_bindings VALUES('payments','','tenants','without','',1799407705753000);
INSERT INTO inbox_bindings VALUES('checkout','','tenants','without','',1799407705815000);
INSERT INTO inbox_bindings VALUES('audit','','tenants','without','',1799407706082000);
INSERT INTO inbox_bindings VALUES('audit','','group','audit','id kfake',1799407706082000);
INSERT INTO inbox_bindings VALUES('audit','','group','audit','127.0.0.1:38725',1799407706082000);
INSERT INTO inbox_bindings VALUES('audit','','topic','kafka:visits','id kfake',1799407706082000);
INSERT INTO inbox_bindings VALUES('audit','','topic','kafka:visits','127.0.0.1:38725',1799407706082000);
INSERT INTO inbox_bindings VALUES('reminders','','tenants','with','',1799407706178000);
INSERT INTO inbox_bindings VALUES('reminders','','queue','job:reminders','',1799407706178000);
INSERT INTO inbox_bindings VALUES('billing','','tenants','with','',1799407706282000);
INSERT INTO inbox_bindings VALUES('billing','','group','billing','east',1799407706282000);
INSERT INTO inbox_bindings VALUES('billing','','topic','kafka:orders','east',1799407706282000);
INSERT INTO inbox_bindings VALUES('fulfil','','tenants','without','',1799407706289000);
INSERT INTO inbox_bindings VALUES('fulfil','','group','fulfil','east',1799407706289000);
INSERT INTO inbox_bindings VALUES('fulfil','','topic','kafka:parcels','east',1799407706289000);
INSERT INTO inbox_bindings VALUES('partner','','route','7a75f3db34932f6f9dffb3732ac631be','',1799407708691000);
INSERT INTO inbox_bindings VALUES('payments','','route','94c64d06d306bd9eb5bfee94337a7bdc','',1799407708724000);
INSERT INTO inbox_bindings VALUES('checkout','','route','321677dbd6a59e9a4485b9a6c8b8ecd2','',1799407708733000);
INSERT INTO inbox_bindings VALUES('quotes','','endpoint','quotes','',1799407708876000);
INSERT INTO inbox_bindings VALUES('quotes','','tenants','without','',1799407708876000);
CREATE TABLE inbox_called_keys (
    consumer   text    not null,
    key_hash   text    not null,  -- of the tenant and the message key
    expires_at integer not null,
    primary key (consumer, key_hash)
) without rowid;
INSERT INTO inbox_called_keys VALUES('checkout','9f2be3d092874ddc21a399c4331ce4c4',1807180108836450);
CREATE TABLE inbox_repairs (
    consumer        text    not null primary key,
    id              text    not null,
    take_back       text    not null,  -- '' if the repair has none
    source          text    not null,
    state           text    not null,  -- planning, planned or started
    key_count       integer not null default 0,
    overtaken_count integer not null default 0,
    planned_at      integer not null
);
INSERT INTO inbox_repairs VALUES('ledger','d5a0f6582a0c','fix','its conflicts','started',1,1,1799407708505688);
INSERT INTO inbox_repairs VALUES('billing','356b3313c230','fix','file:events.jsonl','planned',2,2,1799407708624673);
CREATE TABLE inbox_repair_keys (
    tenant       text    not null,
    consumer     text    not null,
    message_key  text    not null,
    repair_id    text    not null,
    place        blob    not null,  -- its order in the plan; empty until the plan has found its message
    handled_at   integer,  -- processed_at of the key; NULL if it has no row
    take_back    text    not null default '',
    has_write    boolean not null default false,  -- the take-back runs
    fingerprint  blob,
    message_id   text    not null default '',
    source       text    not null default '',
    position     integer,
    message_time integer,
    broker_key   blob,
    headers      blob,
    body         blob,
    lane         blob,
    lane_hash    integer,  -- of the repair and the lane; NULL without a lane
    overtaken    boolean not null default false,
    unsent_ids   text,  -- JSON: the ids of its unsent outbox messages
    conflict_ids text,  -- JSON: the parked rows that the message replaces
    corrected_at integer,  -- the time of the sender's repair that has sent the message
    error        text,  -- why its last run has left it here
    primary key (tenant, consumer, message_key)
);
INSERT INTO inbox_repair_keys VALUES('acme','billing','R2','356b3313c230',X'303030303030303030303031',1799407708449000,'fix',1,NULL,'','kafka:orders/0',4,1714979289000000,X'5232',X'5b7b226e223a2259574e7259575a305a584974636d5677624746355a57513d222c2276223a224d6a41794e7930774d5330774f4651784d546f794f446f794f4334324d6a51324e7a4d784d546461227d2c7b226e223a2259574e7259575a305a584974636d567759576c795a57513d222c2276223a224d6a41794e7930774d5330774f4651784d546f794f446f794f4334324d6a51324e7a4d784d546461227d5d',X'7b226964223a225232227d',X'5232',3433587534802878154,1,'[["018f4cbb-37a8-771c-b371-3acc03e051b1"]]',NULL,NULL,NULL);
INSERT INTO inbox_repair_keys VALUES('acme','billing','R3','356b3313c230',X'303030303030303030303032',1799407708449000,'fix',1,NULL,'','kafka:orders/0',5,1714979289000000,X'5233',X'5b7b226e223a2259574e7259575a305a584974636d5677624746355a57513d222c2276223a224d6a41794e7930774d5330774f4651784d546f794f446f794f4334324d6a51324e7a4d784d546461227d2c7b226e223a2259574e7259575a305a584974636d567759576c795a57513d222c2276223a224d6a41794e7930774d5330774f4651784d546f794f446f794f4334324d6a51324e7a4d784d546461227d5d',X'7b226964223a225233227d',X'5233',3433586985047064049,1,'[["018f4cbb-37a8-79c3-ba35-8f8ab583e206"]]',NULL,NULL,NULL);
CREATE TABLE inbox_goose_version (id integer primary key autoincrement, version_id integer not null, is_applied integer not null, tstamp timestamp default (datetime('now')));
INSERT INTO inbox_goose_version VALUES(1,0,1,'2027-01-08 11:28:25');
INSERT INTO inbox_goose_version VALUES(2,1,1,'2027-01-08 11:28:25');
INSERT INTO inbox_goose_version VALUES(3,2,1,'2027-01-08 11:28:25');
INSERT INTO inbox_goose_version VALUES(4,3,1,'2027-01-08 11:28:25');
INSERT INTO inbox_goose_version VALUES(5,4,1,'2027-01-08 11:28:25');
INSERT INTO inbox_goose_version VALUES(6,5,1,'2027-01-08 11:28:25');
INSERT INTO inbox_goose_version VALUES(7,6,1,'2027-01-08 11:28:25');
INSERT INTO inbox_goose_version VALUES(8,7,1,'2027-01-08 11:28:25');
INSERT INTO inbox_goose_version VALUES(9,8,1,'2027-01-08 11:28:25');
INSERT INTO inbox_goose_version VALUES(10,9,1,'2027-01-08 11:28:25');
INSERT INTO inbox_goose_version VALUES(11,10,1,'2027-01-08 11:28:25');
INSERT INTO inbox_goose_version VALUES(12,11,1,'2027-01-08 11:28:25');
INSERT INTO inbox_goose_version VALUES(13,12,1,'2027-01-08 11:28:25');
INSERT INTO inbox_goose_version VALUES(14,13,1,'2027-01-08 11:28:25');
INSERT INTO inbox_goose_version VALUES(15,14,1,'2027-01-08 11:28:25');
DELETE FROM sqlite_sequence;
INSERT INTO sqlite_sequence VALUES('inbox_goose_version',15);
INSERT INTO sqlite_sequence VALUES('inbox_parked',8);
INSERT INTO sqlite_sequence VALUES('inbox_outbox',9);
INSERT INTO sqlite_sequence VALUES('inbox_actions',5);
INSERT INTO sqlite_sequence VALUES('inbox_marks',1);
INSERT INTO sqlite_sequence VALUES('inbox_scheduled',5);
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
CREATE INDEX inbox_actions_key on inbox_actions (message_key);
CREATE INDEX inbox_actions_expiry on inbox_actions (expires_at);
CREATE INDEX inbox_called_keys_expiry on inbox_called_keys (expires_at);
CREATE UNIQUE INDEX inbox_scheduled_timer on inbox_scheduled (tenant, destination, timer_id);
CREATE INDEX inbox_scheduled_message on inbox_scheduled (message_id, tenant);
CREATE INDEX inbox_repair_keys_order on inbox_repair_keys (repair_id, place);
CREATE INDEX inbox_repair_keys_lanes on inbox_repair_keys (lane_hash, place);
CREATE INDEX inbox_repair_keys_positions on inbox_repair_keys (position);
COMMIT;
