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
INSERT INTO inbox VALUES('','fulfil','step','done',X'66029d6b5148cf8f77a89ae056de4286ceed43c8ddfb1804716b20c7b2183c50','m3','',NULL,1714979289123456,'fixture','',1,NULL,NULL,1798709945053000,1799314745053000,NULL,NULL);
INSERT INTO inbox VALUES('acme','billing','event time','done',X'1e9ca99e59a3c5043d5665be5171efdf2565b2a8f323b8c90a05901a62b597e4','','',NULL,1714521600000000,'fixture','',1,NULL,NULL,1798709944953000,1799314744953000,NULL,NULL);
INSERT INTO inbox VALUES('acme','billing','id','done',X'585cc9741cfde6e833ca1f28630dfd32c1af340cf10fda3492959bb0f023c570','m1','rabbitmq:orders',NULL,1714979289123456,'fixture','',1,NULL,NULL,1798709944795000,1799314744795000,NULL,NULL);
INSERT INTO inbox VALUES('acme','billing','id without a time','done',X'dac02fc89d73f78e75b596a77368c9f0b4503b6c53e185a278c0657466227ff6','m2','rabbitmq:orders',NULL,NULL,'fixture','',1,NULL,NULL,1798709944820000,NULL,NULL,NULL);
INSERT INTO inbox VALUES('acme','billing','outbox','done',X'7f456557c0d4a2189280b38ac163f9355b0be2013d34de38b15ef751023063c4','','',NULL,NULL,'fixture','',1,NULL,NULL,1798709944865000,1799314744865000,NULL,NULL);
INSERT INTO inbox VALUES('acme','billing','position','done',X'5e830c760d921aa748b6054994e7c1500126f40d8da20ae1e782a6e55a6c209b','','kafka:orders/0',7,1714979289123456,'fixture','',1,NULL,NULL,1798709944724000,1799314744724000,NULL,NULL);
INSERT INTO inbox VALUES('acme','billing','webhook','done',X'870ced6d18586f49d4255dc6a5f69f71776f895469b4b765ad605e0fba943e4d','evt_1','webhook:/stripe',NULL,1714979289123456,'fixture','',1,NULL,NULL,1798709944891000,1799314744891000,NULL,NULL);
INSERT INTO inbox VALUES('acme','billing','webhook without a time','done',X'3d9a0e33395e1c6246c5227a36a02da31305a8f740de9a8c12bea7c9ad9b3d74','delivery-1','webhook:/github',NULL,NULL,'fixture','',1,NULL,NULL,1798709944927000,1799314744927000,NULL,NULL);
CREATE TABLE inbox_consumers (
    consumer       text    primary key,
    key_definition text    not null,
    retention_us   integer,              -- microseconds; null: for ever
    first_seen_at  integer not null,
    last_seen_at   integer not null
) without rowid;
INSERT INTO inbox_consumers VALUES('billing','json:id;v1',604800000000,1798709944702000,1798709944939000);
INSERT INTO inbox_consumers VALUES('fulfil','json:id;v1',604800000000,1798709944991000,1798709944991000);
CREATE TABLE inbox_horizons (
    consumer   text    not null,
    source     text    not null,
    position   integer,
    event_time integer,
    updated_at integer not null,
    primary key (consumer, source)
) without rowid;
INSERT INTO inbox_horizons VALUES('billing','kafka:orders/0',NULL,NULL,1798709944709000);
INSERT INTO inbox_horizons VALUES('billing','rabbitmq:orders',NULL,NULL,1798709944777000);
INSERT INTO inbox_horizons VALUES('billing','webhook:/stripe',NULL,NULL,1798709944887000);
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
INSERT INTO inbox_steps VALUES('','fulfil','step','reserve','done',X'74727565',1,'',1798709945041000,1798709945041000,'tx',NULL,'');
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
INSERT INTO inbox_schema VALUES(1,7,11,'675343eb03dd8a6dccd8ef442a3b34c5');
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
INSERT INTO inbox_outbox VALUES('acme',1,'orders',815634507993410282,'018f4cbb-3823-7cb0-846c-35ede4823279',X'4131',X'5b7b226e223a2264486c775a513d3d222c2276223a22634746705a413d3d227d2c7b226e223a2264484a685932567759584a6c626e513d222c2276223a2259573535227d2c7b226e223a22636d4633222c2276223a224150383d227d2c7b226e223a2259574e7259575a305a5849745a47566b6458427361574e6864476c76626931705a413d3d222c2276223a2253315a464d30777957556458566a524e52467052566a4a4d527a5a48515570455130593d227d5d','billing','position',1798709944729000,0,'',NULL,NULL);
INSERT INTO inbox_outbox VALUES('acme',2,'orders',815634507993410282,'018f4cbb-3823-7951-92d6-ae99ecfbe77e',X'4131',X'5b7b226e223a2264486c775a513d3d222c2276223a22634746705a413d3d227d2c7b226e223a2264484a685932567759584a6c626e513d222c2276223a2259573535227d2c7b226e223a22636d4633222c2276223a224150383d227d2c7b226e223a2259574e7259575a305a5849745a47566b6458427361574e6864476c76626931705a413d3d222c2276223a22574531485245684b565456425655524d53317053555578574e7a4e4a547a5a544e6c453d227d5d','billing','position',1798709944730000,0,'',NULL,NULL);
INSERT INTO inbox_outbox VALUES('zeta',3,'mail',4976660621339895373,'018f4cbb-3823-710e-b83c-8f12424f16af',NULL,X'5b7b226e223a2259574e7259575a305a5849745a47566b6458427361574e6864476c76626931705a413d3d222c2276223a22567a5a544e444d3356304e514e5578505444645a5655704e4e304643576b465653306b3d227d5d','billing','position',1798709944731000,0,'',NULL,NULL);
INSERT INTO inbox_outbox VALUES('acme',4,'orders',815634507993410282,'018f4cbb-3823-759b-bc67-0280f758f7f8',X'4131',X'5b7b226e223a2264486c775a513d3d222c2276223a22634746705a413d3d227d2c7b226e223a2264484a685932567759584a6c626e513d222c2276223a2259573535227d2c7b226e223a22636d4633222c2276223a224150383d227d2c7b226e223a2259574e7259575a305a5849745a47566b6458427361574e6864476c76626931705a413d3d222c2276223a22556a4a564e3155334e3170444e4574435354565756556b32556a4a4b574564585255673d227d5d','billing','id',1798709944796000,0,'',NULL,NULL);
INSERT INTO inbox_outbox VALUES('acme',5,'orders',815634507993410282,'018f4cbb-3823-72f3-97f2-aa05d99060f8',X'4131',X'5b7b226e223a2264486c775a513d3d222c2276223a22634746705a413d3d227d2c7b226e223a2264484a685932567759584a6c626e513d222c2276223a2259573535227d2c7b226e223a22636d4633222c2276223a224150383d227d2c7b226e223a2259574e7259575a305a5849745a47566b6458427361574e6864476c76626931705a413d3d222c2276223a22536c644e517a524a52544a5654445a5752454a464e465a5752545a55556c4e53527a553d227d5d','billing','id',1798709944797000,0,'',NULL,NULL);
INSERT INTO inbox_outbox VALUES('zeta',6,'mail',4976660621339895373,'018f4cbb-3823-7064-9226-c04f31d2dcbe',NULL,X'5b7b226e223a2259574e7259575a305a5849745a47566b6458427361574e6864476c76626931705a413d3d222c2276223a22566b684452466443575552615646557a536a524e566b7057566c464653544e425345773d227d5d','billing','id',1798709944801000,0,'',NULL,NULL);
INSERT INTO inbox_outbox VALUES('acme',7,'orders',815634507993410282,'510a6851-f329-7189-8488-ccfe9e04d41d',X'4131',X'5b7b226e223a2264486c775a513d3d222c2276223a22634746705a413d3d227d2c7b226e223a2264484a685932567759584a6c626e513d222c2276223a2259573535227d2c7b226e223a22636d4633222c2276223a224150383d227d2c7b226e223a2259574e7259575a305a5849745a47566b6458427361574e6864476c76626931705a413d3d222c2276223a224e554e5652554e4c553078525131645855466f31575656545755684b574656455356413d227d5d','billing','id without a time',1798709944820000,0,'',NULL,NULL);
INSERT INTO inbox_outbox VALUES('acme',8,'orders',815634507993410282,'307761ee-f254-7aa3-a1ba-cb9e5ce26e12',X'4131',X'5b7b226e223a2264486c775a513d3d222c2276223a22634746705a413d3d227d2c7b226e223a2264484a685932567759584a6c626e513d222c2276223a2259573535227d2c7b226e223a22636d4633222c2276223a224150383d227d2c7b226e223a2259574e7259575a305a5849745a47566b6458427361574e6864476c76626931705a413d3d222c2276223a22557a5256516b4a4d5230517956316449516b744e4e6c6f304e4538334d306450537a493d227d5d','billing','id without a time',1798709944821000,0,'',NULL,NULL);
INSERT INTO inbox_outbox VALUES('zeta',9,'mail',4976660621339895373,'c6ce9a16-4a03-7725-80e3-2b7ed2e8cd82',NULL,X'5b7b226e223a2259574e7259575a305a5849745a47566b6458427361574e6864476c76626931705a413d3d222c2276223a2254307448554578544e54564f4e5649334e455532537a525351545a46576b4a555556453d227d5d','billing','id without a time',1798709944821000,0,'',NULL,NULL);
INSERT INTO inbox_outbox VALUES('acme',10,'orders',815634507993410282,'019cd279-5e7b-760a-a5d0-57863150308a',X'4131',X'5b7b226e223a2264486c775a513d3d222c2276223a22634746705a413d3d227d2c7b226e223a2264484a685932567759584a6c626e513d222c2276223a2259573535227d2c7b226e223a22636d4633222c2276223a224150383d227d2c7b226e223a2259574e7259575a305a5849745a47566b6458427361574e6864476c76626931705a413d3d222c2276223a2253456331534535554e545644533078465755355055554658566b6330537a4a61546c413d227d5d','billing','outbox',1798709944865000,0,'',NULL,NULL);
INSERT INTO inbox_outbox VALUES('acme',11,'orders',815634507993410282,'019cd279-5e7b-7501-993f-b553a0a1c7b1',X'4131',X'5b7b226e223a2264486c775a513d3d222c2276223a22634746705a413d3d227d2c7b226e223a2264484a685932567759584a6c626e513d222c2276223a2259573535227d2c7b226e223a22636d4633222c2276223a224150383d227d2c7b226e223a2259574e7259575a305a5849745a47566b6458427361574e6864476c76626931705a413d3d222c2276223a224e304a5a547a524d566b3152526b64444e546461536c417a5756517a556b39465746513d227d5d','billing','outbox',1798709944865000,0,'',NULL,NULL);
INSERT INTO inbox_outbox VALUES('zeta',12,'mail',4976660621339895373,'019cd279-5e7b-779a-b601-fc6653fd075f',NULL,X'5b7b226e223a2259574e7259575a305a5849745a47566b6458427361574e6864476c76626931705a413d3d222c2276223a225230706152566b3352445259576b4a5153453158575464434e3056485230354b5554593d227d5d','billing','outbox',1798709944865000,0,'',NULL,NULL);
INSERT INTO inbox_outbox VALUES('acme',13,'orders',815634507993410282,'018f4cbb-3823-73a6-9764-d20fc43c950e',X'4131',X'5b7b226e223a2264486c775a513d3d222c2276223a22634746705a413d3d227d2c7b226e223a2264484a685932567759584a6c626e513d222c2276223a2259573535227d2c7b226e223a22636d4633222c2276223a224150383d227d2c7b226e223a2259574e7259575a305a5849745a47566b6458427361574e6864476c76626931705a413d3d222c2276223a2253544e46536a524a546b645a56564644576a526155444e42546a5a5253304a4b5756493d227d5d','billing','webhook',1798709944898000,0,'',NULL,NULL);
INSERT INTO inbox_outbox VALUES('acme',14,'orders',815634507993410282,'018f4cbb-3823-76dc-af9d-a0b9c6a56959',X'4131',X'5b7b226e223a2264486c775a513d3d222c2276223a22634746705a413d3d227d2c7b226e223a2264484a685932567759584a6c626e513d222c2276223a2259573535227d2c7b226e223a22636d4633222c2276223a224150383d227d2c7b226e223a2259574e7259575a305a5849745a47566b6458427361574e6864476c76626931705a413d3d222c2276223a224e6a52585645684c57455179554531534e45564e56444e5a5545314e55304e554d6b383d227d5d','billing','webhook',1798709944898000,0,'',NULL,NULL);
INSERT INTO inbox_outbox VALUES('zeta',15,'mail',4976660621339895373,'018f4cbb-3823-7c16-9fb9-5fdf97936362',NULL,X'5b7b226e223a2259574e7259575a305a5849745a47566b6458427361574e6864476c76626931705a413d3d222c2276223a22566c4e47526b4d30536c4657537a566156305a5657545a4a5331704d53466b315755773d227d5d','billing','webhook',1798709944898000,0,'',NULL,NULL);
INSERT INTO inbox_outbox VALUES('acme',16,'orders',815634507993410282,'379cb468-f92c-71fe-9c0a-b01bbe9298f8',X'4131',X'5b7b226e223a2264486c775a513d3d222c2276223a22634746705a413d3d227d2c7b226e223a2264484a685932567759584a6c626e513d222c2276223a2259573535227d2c7b226e223a22636d4633222c2276223a224150383d227d2c7b226e223a2259574e7259575a305a5849745a47566b6458427361574e6864476c76626931705a413d3d222c2276223a2256316f3354314e46546b35614e5664495246644c566b354753553079556c4a464d7a553d227d5d','billing','webhook without a time',1798709944928000,0,'',NULL,NULL);
INSERT INTO inbox_outbox VALUES('acme',17,'orders',815634507993410282,'5ebb0642-4d11-70aa-bf65-32076bc58ee3',X'4131',X'5b7b226e223a2264486c775a513d3d222c2276223a22634746705a413d3d227d2c7b226e223a2264484a685932567759584a6c626e513d222c2276223a2259573535227d2c7b226e223a22636d4633222c2276223a224150383d227d2c7b226e223a2259574e7259575a305a5849745a47566b6458427361574e6864476c76626931705a413d3d222c2276223a224d7a4a4d57454e594d6b347952564d305545394e5455705957444e4a4e6b6c515130493d227d5d','billing','webhook without a time',1798709944928000,0,'',NULL,NULL);
INSERT INTO inbox_outbox VALUES('zeta',18,'mail',4976660621339895373,'148fcee0-445f-7ac4-894d-b3ef9b873e82',NULL,X'5b7b226e223a2259574e7259575a305a5849745a47566b6458427361574e6864476c76626931705a413d3d222c2276223a224e6b56504e31565755314245543170574e6c417a526a4a4c517a497a4e466f7a546b4d3d227d5d','billing','webhook without a time',1798709944928000,0,'',NULL,NULL);
INSERT INTO inbox_outbox VALUES('acme',19,'orders',815634507993410282,'018f3173-7000-7889-809c-2ebaf3565e5f',X'4131',X'5b7b226e223a2264486c775a513d3d222c2276223a22634746705a413d3d227d2c7b226e223a2264484a685932567759584a6c626e513d222c2276223a2259573535227d2c7b226e223a22636d4633222c2276223a224150383d227d2c7b226e223a2259574e7259575a305a5849745a47566b6458427361574e6864476c76626931705a413d3d222c2276223a225255464352564661576c4a42527a5a45543035475530307a57554e44524464545254593d227d5d','billing','event time',1798709944954000,0,'',NULL,NULL);
INSERT INTO inbox_outbox VALUES('acme',20,'orders',815634507993410282,'018f3173-7000-7548-9017-e9eb82badc6d',X'4131',X'5b7b226e223a2264486c775a513d3d222c2276223a22634746705a413d3d227d2c7b226e223a2264484a685932567759584a6c626e513d222c2276223a2259573535227d2c7b226e223a22636d4633222c2276223a224150383d227d2c7b226e223a2259574e7259575a305a5849745a47566b6458427361574e6864476c76626931705a413d3d222c2276223a2252454a4c52544932526c6c56526c4a4555307857565567325544517a545556435556553d227d5d','billing','event time',1798709944954000,0,'',NULL,NULL);
INSERT INTO inbox_outbox VALUES('zeta',21,'mail',4976660621339895373,'018f3173-7000-72a1-a8dd-a43f40538540',NULL,X'5b7b226e223a2259574e7259575a305a5849745a47566b6458427361574e6864476c76626931705a413d3d222c2276223a225230644d567a644c4e45557a565534325231413152556c425556424b4e4546555130593d227d5d','billing','event time',1798709944954000,0,'',NULL,NULL);
INSERT INTO inbox_outbox VALUES('',22,'orders',815634507993410282,'018f4cbb-3823-74e6-8bdc-744185e570f1',X'4131',X'5b7b226e223a2264486c775a513d3d222c2276223a22634746705a413d3d227d2c7b226e223a2264484a685932567759584a6c626e513d222c2276223a2259573535227d2c7b226e223a22636d4633222c2276223a224150383d227d2c7b226e223a2259574e7259575a305a5849745a47566b6458427361574e6864476c76626931705a413d3d222c2276223a22516a5a55546c46564d30777a55454d7a51306779566c52525130684352314a504e31553d227d5d','fulfil','step',1798709945034000,0,'',NULL,NULL);
INSERT INTO inbox_outbox VALUES('',23,'orders',815634507993410282,'018f4cbb-3823-7ad4-828c-ee17a011d594',X'4131',X'5b7b226e223a2264486c775a513d3d222c2276223a22634746705a413d3d227d2c7b226e223a2264484a685932567759584a6c626e513d222c2276223a2259573535227d2c7b226e223a22636d4633222c2276223a224150383d227d2c7b226e223a2259574e7259575a305a5849745a47566b6458427361574e6864476c76626931705a413d3d222c2276223a224e6c704f546b383352445a4853545a59576b6843574563315630465157444e4e4d316f3d227d5d','fulfil','step',1798709945041000,0,'',NULL,NULL);
INSERT INTO inbox_outbox VALUES('zeta',24,'mail',4976660621339895373,'018f4cbb-3823-7506-9134-e6c86201b51a',NULL,X'5b7b226e223a2259574e7259575a305a5849745a47566b6458427361574e6864476c76626931705a413d3d222c2276223a225331593252465a5a536a64515555525153565648545668495746464351306c575655453d227d5d','fulfil','step',1798709945041000,0,'',NULL,NULL);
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
INSERT INTO inbox_scheduled VALUES('acme',1,'orders',815634507993410282,'018f4cbb-3823-7ecf-8b3a-849357d47666',X'4131',X'5b7b226e223a2264486c775a513d3d222c2276223a22634746705a413d3d227d2c7b226e223a2264484a685932567759584a6c626e513d222c2276223a2259573535227d2c7b226e223a22636d4633222c2276223a224150383d227d2c7b226e223a2259574e7259575a305a5849745a47566b6458427361574e6864476c76626931705a413d3d222c2276223a2257556444574664534e7a6379513142455330557a52553553533056535545564e5631513d227d5d','billing','position',1798709944728000,4870652889123457,NULL);
INSERT INTO inbox_scheduled VALUES('acme',2,'orders',815634507993410282,'018f4cbb-3823-7a16-955c-b11af19df60a',X'4131',X'5b7b226e223a2264486c775a513d3d222c2276223a22634746705a413d3d227d2c7b226e223a2264484a685932567759584a6c626e513d222c2276223a2259573535227d2c7b226e223a22636d4633222c2276223a224150383d227d2c7b226e223a2259574e7259575a305a5849745a47566b6458427361574e6864476c76626931705a413d3d222c2276223a225645784f54466b3154566c42526b5a4c51305a42516c4e4754455a584e3035454e454d3d227d5d','billing','id',1798709944796000,4870652889123457,NULL);
INSERT INTO inbox_scheduled VALUES('acme',3,'orders',815634507993410282,'dfcf58d7-ec8e-7008-8e2f-3a27475579df',X'4131',X'5b7b226e223a2264486c775a513d3d222c2276223a22634746705a413d3d227d2c7b226e223a2264484a685932567759584a6c626e513d222c2276223a2259573535227d2c7b226e223a22636d4633222c2276223a224150383d227d2c7b226e223a2259574e7259575a305a5849745a47566b6458427361574e6864476c76626931705a413d3d222c2276223a224e30705952314e5151553554574552494e45464353545a51567a5532557a4a525655513d227d5d','billing','id without a time',1798709944820000,4870652889123457,NULL);
INSERT INTO inbox_scheduled VALUES('acme',4,'orders',815634507993410282,'019cd279-5e7b-7380-b664-590ec1eb4ef7',X'4131',X'5b7b226e223a2264486c775a513d3d222c2276223a22634746705a413d3d227d2c7b226e223a2264484a685932567759584a6c626e513d222c2276223a2259573535227d2c7b226e223a22636d4633222c2276223a224150383d227d2c7b226e223a2259574e7259575a305a5849745a47566b6458427361574e6864476c76626931705a413d3d222c2276223a22575656434e6c4247546b784e4d6c6c48534642475745525055316c4955444d315555383d227d5d','billing','outbox',1798709944865000,4870652889123457,NULL);
INSERT INTO inbox_scheduled VALUES('acme',5,'orders',815634507993410282,'018f4cbb-3823-7697-907e-67185cd1658f',X'4131',X'5b7b226e223a2264486c775a513d3d222c2276223a22634746705a413d3d227d2c7b226e223a2264484a685932567759584a6c626e513d222c2276223a2259573535227d2c7b226e223a22636d4633222c2276223a224150383d227d2c7b226e223a2259574e7259575a305a5849745a47566b6458427361574e6864476c76626931705a413d3d222c2276223a22536b3943516c644657555a5a4d7a564553307057575656465645684b5455395952544d3d227d5d','billing','webhook',1798709944896000,4870652889123457,NULL);
INSERT INTO inbox_scheduled VALUES('acme',6,'orders',815634507993410282,'ad007940-1c8a-7d5b-a541-3027c9a03c84',X'4131',X'5b7b226e223a2264486c775a513d3d222c2276223a22634746705a413d3d227d2c7b226e223a2264484a685932567759584a6c626e513d222c2276223a2259573535227d2c7b226e223a22636d4633222c2276223a224150383d227d2c7b226e223a2259574e7259575a305a5849745a47566b6458427361574e6864476c76626931705a413d3d222c2276223a2254554d3357553144566c52474e314a4c556c6731566c4d3357566c4a57566c454e56493d227d5d','billing','webhook without a time',1798709944927000,4870652889123457,NULL);
INSERT INTO inbox_scheduled VALUES('acme',7,'orders',815634507993410282,'018f3173-7000-735e-82e4-cd29c21025c9',X'4131',X'5b7b226e223a2264486c775a513d3d222c2276223a22634746705a413d3d227d2c7b226e223a2264484a685932567759584a6c626e513d222c2276223a2259573535227d2c7b226e223a22636d4633222c2276223a224150383d227d2c7b226e223a2259574e7259575a305a5849745a47566b6458427361574e6864476c76626931705a413d3d222c2276223a225556684e4d6c4e55576b6c424e6a5a4a53555a504e46524d52544a4253556c53516b343d227d5d','billing','event time',1798709944954000,4870652889123457,NULL);
INSERT INTO inbox_scheduled VALUES('',8,'orders',815634507993410282,'018f4cbb-3823-79d9-9e95-968486f44334',X'4131',X'5b7b226e223a2264486c775a513d3d222c2276223a22634746705a413d3d227d2c7b226e223a2264484a685932567759584a6c626e513d222c2276223a2259573535227d2c7b226e223a22636d4633222c2276223a224150383d227d2c7b226e223a2259574e7259575a305a5849745a47566b6458427361574e6864476c76626931705a413d3d222c2276223a2256566c495431565a5445705153564d7a557a4a51557a4e544d30597a53544a585130633d227d5d','fulfil','step',1798709945034000,4870652889123457,NULL);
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
INSERT INTO inbox_goose_version VALUES(1,0,1,'2026-12-31 09:39:04');
INSERT INTO inbox_goose_version VALUES(2,1,1,'2026-12-31 09:39:04');
INSERT INTO inbox_goose_version VALUES(3,2,1,'2026-12-31 09:39:04');
INSERT INTO inbox_goose_version VALUES(4,3,1,'2026-12-31 09:39:04');
INSERT INTO inbox_goose_version VALUES(5,4,1,'2026-12-31 09:39:04');
INSERT INTO inbox_goose_version VALUES(6,5,1,'2026-12-31 09:39:04');
INSERT INTO inbox_goose_version VALUES(7,6,1,'2026-12-31 09:39:04');
INSERT INTO inbox_goose_version VALUES(8,7,1,'2026-12-31 09:39:04');
INSERT INTO inbox_goose_version VALUES(9,8,1,'2026-12-31 09:39:04');
INSERT INTO inbox_goose_version VALUES(10,9,1,'2026-12-31 09:39:04');
INSERT INTO inbox_goose_version VALUES(11,10,1,'2026-12-31 09:39:04');
INSERT INTO inbox_goose_version VALUES(12,11,1,'2026-12-31 09:39:04');
DELETE FROM sqlite_sequence;
INSERT INTO sqlite_sequence VALUES('inbox_goose_version',12);
INSERT INTO sqlite_sequence VALUES('inbox_scheduled',8);
INSERT INTO sqlite_sequence VALUES('inbox_outbox',24);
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
