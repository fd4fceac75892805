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
    token        integer, repaired_with text, corrected_at integer, first_fingerprint blob, handled_with text, job_args blob, job_lane blob, job_timer_id blob, job_ran_at integer, cause_consumer text, cause_key text,              -- leased claims only
    primary key (tenant, consumer, message_key)
) without rowid;
INSERT INTO inbox VALUES('','audit','V-dead','done',X'a64bd0bca0dacca0c225e2e71cbaba2fc55bf408ddf29b13b9e081623b7b998f','visits#1','kafka:visits/0',1,1714979289000000,'fixture','',1,NULL,NULL,1799562087455000,NULL,NULL,NULL,NULL,NULL,NULL,'first',NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO inbox VALUES('','billing','F1','done',X'c5badf8cd64ac7efe177ccafcc9577c74d860f257f1b43ed74caf34bc220d79c','orders#2','kafka:orders/0',5,1714979289000000,'fixture','',1,NULL,NULL,1799562088550000,NULL,NULL,NULL,NULL,NULL,NULL,'fix',NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO inbox VALUES('','billing','J-dead','done',X'6dbc796c557422e8771bdc54545eea0e9fe5a679a4199d8234390239c084d030','orders#1','kafka:orders/0',4,1714979289000000,'fixture','',1,NULL,NULL,1799562088550000,NULL,NULL,NULL,NULL,NULL,NULL,'fix',NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO inbox VALUES('','billing','J1','done',X'f56c3be6172ac264a9302a16267667f57fbee386fa26d8533f12442244b8bbdc','orders#1','kafka:orders/0',1,1714979289000000,'fixture','',1,NULL,NULL,1799562086246000,NULL,NULL,NULL,NULL,NULL,NULL,'first',NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO inbox VALUES('','billing','R-dead','done',X'c1fe23a8680fe44eaf900285f4a86c4576804e154ab632e8d81d42ce1e8f9cd4','orders#3','kafka:orders/0',3,1714979289000000,'fixture','',1,NULL,NULL,1799562087463000,NULL,NULL,NULL,NULL,NULL,NULL,'first',NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO inbox VALUES('','billing','R1','done',X'd28831731a936f1b46bc1fc4793d817d32c2d4e4f2357097b734b396cfaf51f8','orders#2','kafka:orders/0',2,1714979289000000,'fixture','',1,NULL,NULL,1799562090387000,NULL,NULL,NULL,'fix',NULL,NULL,'fix',NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO inbox VALUES('','fulfil','P-dead','processing',X'71ec85017a133c2a8225f239c907557d614e609c9dee26d37154fa0e5f88ccf8','parcels#1','kafka:parcels/0',1,1714979289000000,'fixture','',2,NULL,NULL,1799562090873000,NULL,NULL,NULL,'fix',NULL,NULL,'fix',NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO inbox VALUES('','ledger','E2','done',X'6aedffabf8201e6e7257b07bb9ff54e3982e4da2ee35a28fb7253ec52d58c3ee','entries#3','kafka:entries/0',2,1799562090119583,'fixture','',1,NULL,NULL,1799562090120000,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO inbox VALUES('','ledger','U2','done',X'7e50e06bb5df58b86ca40f570303f2a78f3cd69ec063a62023e7d9a4598a3033','entries#1','kafka:entries/0',0,1799562088539010,'fixture','',1,NULL,NULL,1799562090062000,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO inbox VALUES('','partner','partner|W1','done',X'1925b7e666d0e807af8eea57f0845e9d4c8093349be7ed7953f4b6a907a0b44b','W1','webhook:partner',NULL,NULL,'fixture','',1,NULL,NULL,1799562087614000,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO inbox VALUES('','partner.tokens','sha256:f436b92350554c19f08937a0a79eb1c9604f63221d627abd07bef83852c7ff76','done',X'a2b0c5a8d1516ae7561fb291348d83e892d43ecd9f3b23fbd57644eca354f6ac','','',NULL,NULL,'fixture','',0,NULL,NULL,1799562087570000,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO inbox VALUES('','yearly','2024-01-01T05:00:00Z','done',X'cd038ab059b3085cce3cf7ee5cf85ae133d82e02b9a36aeffba3a2f6ee89ce66','01a2fe42-4fc2-764d-a058-2fcba5e4644f','job:yearly',NULL,1799562088387000,'fixture','',1,NULL,NULL,1799562088444000,NULL,NULL,NULL,NULL,NULL,NULL,'fix',X'7b2263726f6e5f736c6f74223a22323032342d30312d30315430353a30303a30305a222c227a6f6e65223a224575726f70652f4265726c696e227d',X'36383833343862366238656538626635',NULL,1799562088447000,'','');
INSERT INTO inbox VALUES('','yearly','2025-01-01T05:00:00Z','done',X'e45e9181ee965028a90e06a6d035c35b5bdbec5889443aa03f9ef066d7c5356a','01a2fe42-4fc2-76df-af0c-2a9ec04c398e','job:yearly',NULL,1799562088387000,'fixture','',1,NULL,NULL,1799562088490000,NULL,NULL,NULL,NULL,NULL,NULL,'fix',X'7b2263726f6e5f736c6f74223a22323032352d30312d30315430353a30303a30305a222c227a6f6e65223a224575726f70652f4265726c696e227d',X'36383833343862366238656538626635',NULL,1799562088495000,'','');
INSERT INTO inbox VALUES('acme','invoice','C0','done',X'2c727e8b0862b66e6047d3e17c9427e2e74b66df4bec0b7aa6f1d59be595bdc6','01a2fe42-4734-79f1-a6b3-e18b64884a6d','job:invoice',NULL,1799562086202000,'fixture','',1,NULL,NULL,1799562087536000,NULL,NULL,NULL,NULL,NULL,NULL,'first',X'7b2254656e616e74223a2261636d65222c22437573746f6d6572223a224330222c22416d6f756e74223a3130307d',X'34623831323839323532356234633533',X'5430',1799562087537000,'','');
INSERT INTO inbox VALUES('acme','invoice','C1','done',X'09ca69189344d3265edf217859d625a0d6315f0de041f0574cac61408d15af05','018f4cbb-37a8-7268-ab7d-f519ec27aca5','job:invoice',NULL,1799562086252000,'fixture','',1,NULL,NULL,1799562087481000,NULL,NULL,NULL,NULL,NULL,NULL,'first',X'7b2254656e616e74223a2261636d65222c22437573746f6d6572223a224331222c22416d6f756e74223a3130307d',X'35386134663937623239623664333463',NULL,1799562087482000,'billing','J1');
CREATE TABLE inbox_consumers (
    consumer       text    primary key,
    key_definition text    not null,
    retention_us   integer,              -- microseconds; null: for ever
    first_seen_at  integer not null,
    last_seen_at   integer not null
, is_new boolean not null default false, caught_up_at integer, reading_since integer, read_until integer, read_us integer) without rowid;
INSERT INTO inbox_consumers VALUES('audit','json:id;v1',NULL,1799562085833000,1799562091560000,1,NULL,NULL,NULL,NULL);
INSERT INTO inbox_consumers VALUES('billing','json:id;v1',NULL,1799562085515000,1799562091528000,1,NULL,NULL,NULL,NULL);
INSERT INTO inbox_consumers VALUES('fulfil','json:id;v1',NULL,1799562085724000,1799562091573000,1,NULL,NULL,NULL,NULL);
INSERT INTO inbox_consumers VALUES('invoice','json:Customer;v1',NULL,1799562085493000,1799562091590000,1,NULL,NULL,NULL,NULL);
INSERT INTO inbox_consumers VALUES('ledger','json:id;v1',NULL,1799562085483000,1799562091533000,1,NULL,NULL,NULL,NULL);
INSERT INTO inbox_consumers VALUES('partner','header:ackafter-endpoint,ackafter-event;v1',NULL,1799562085447000,1799562091603000,1,NULL,1798761600000000,1798768800000000,7200000000);
INSERT INTO inbox_consumers VALUES('quotes','header:ackafter-endpoint,ackafter-event;v1',NULL,1799562085302000,1799562091546000,1,NULL,NULL,NULL,NULL);
INSERT INTO inbox_consumers VALUES('yearly','json:cron_slot;v1',NULL,1799562085405000,1799562091583000,1,NULL,NULL,NULL,NULL);
CREATE TABLE inbox_horizons (
    consumer   text    not null,
    source     text    not null,
    position   integer,
    event_time integer,
    updated_at integer not null,
    primary key (consumer, source)
) without rowid;
INSERT INTO inbox_horizons VALUES('audit','kafka:visits/0',NULL,NULL,1799562087440000);
INSERT INTO inbox_horizons VALUES('billing','kafka:orders/0',NULL,NULL,1799562086238000);
INSERT INTO inbox_horizons VALUES('fulfil','kafka:parcels/0',NULL,NULL,1799562087382000);
INSERT INTO inbox_horizons VALUES('invoice','job:invoice',NULL,NULL,1799562087473000);
INSERT INTO inbox_horizons VALUES('ledger','kafka:entries/0',NULL,NULL,1799562087404000);
INSERT INTO inbox_horizons VALUES('yearly','job:yearly',NULL,NULL,1799562088437000);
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
INSERT INTO inbox_steps VALUES('','fulfil','P-dead','(repair)','done',NULL,1,'',1799562090873000,1799562090877000,'repair',X'7b22726570616972223a22663962333262653036323361222c22726573656e64223a7b2264657374696e6174696f6e73223a5b5d2c2273656e745f6e6f7468696e67223a66616c73657d2c2266696e6765727072696e74223a226365794641586f54504371434a664935795164566657464f594a79643769625463565436446c2b497a50673d222c227761735f756e646f6e65223a66616c73652c227363686564756c6564223a7b2230313866346362622d333761382d373362612d383561382d663936373465626333356239223a226a6f623a696e766f696365227d2c2263616e63656c6564223a5b7b2264657374696e6174696f6e223a226a6f623a696e766f696365222c226964223a2270617263656c227d5d7d','',NULL);
INSERT INTO inbox_steps VALUES('','fulfil','P-dead','step 0','done',X'30',1,'',1799562090945000,1799562090945000,'tx',NULL,'',NULL);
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
INSERT INTO inbox_schema VALUES(1,13,15,'b4293633b2e1acdd8eaaf276fc44ccfc');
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
    updated_at      integer not null, copy_at integer, copied_at integer, overtaken boolean not null default false, retried_in_any_order boolean not null default false, cause_consumer text, cause_key text,
    unique (tenant, consumer, message_key, fingerprint)
);
INSERT INTO inbox_parked VALUES(1,'','yearly','2026-01-01T05:00:00Z',X'b8601315ac3c3552400bd3844486f40b7a07d465dc1d959846f58fe455d363c5',X'36383833343862366238656538626635','retry','attempt failed','the year is still open (retry after 20s)','40b201d00cc8ad2f',1,0,'01a2fe42-4fc2-7f83-ba95-9137d4eb092c','job:yearly',NULL,NULL,X'5b7b226e223a2259574e7259575a305a5849746157513d222c2276223a224d4446684d6d5a6c4e4449744e475a6a4d6930335a6a677a4c574a684f5455744f54457a4e3251305a5749774f544a6a227d5d',X'7b2263726f6e5f736c6f74223a22323032362d30312d30315430353a30303a30305a222c227a6f6e65223a224575726f70652f4265726c696e227d',1799562088387000,1799562088387000,'fixture',1799562108522000,NULL,NULL,NULL,1799562088522000,1799562088522000,NULL,NULL,0,0,'','');
INSERT INTO inbox_parked VALUES(2,'','yearly','2027-01-01T05:00:00Z',X'e0bc53fc7fbb62ce52b71411de75260b6b94d59325d1773aaac0e80476fd632b',X'36383833343862366238656538626635','waiting','waits for its lane','','',0,0,'01a2fe42-4fc2-7dd2-b47c-e163cfd955b9','job:yearly',NULL,NULL,X'5b7b226e223a2259574e7259575a305a5849746157513d222c2276223a224d4446684d6d5a6c4e4449744e475a6a4d6930335a4751794c5749304e324d745a5445324d324e6d5a446b314e574935227d5d',X'7b2263726f6e5f736c6f74223a22323032372d30312d30315430353a30303a30305a222c227a6f6e65223a224575726f70652f4265726c696e227d',1799562088387000,1799562088387000,'fixture',9223372036854775807,NULL,NULL,NULL,1799562088531000,1799562088531000,NULL,NULL,0,0,'','');
INSERT INTO inbox_parked VALUES(3,'acme','invoice','C-dead',X'0b7021303a43448e9e71dc769698816b4d8a7bdd88b53ac2ddde97d2b6b76c82',X'31643165313235333339363465383039','dead','permanent error','no such customer','3cc6872d511c7871',1,0,'018f4cbb-37a8-7461-9771-6b0fc02768e7','job:invoice',NULL,NULL,X'5b7b226e223a2259574e7259575a305a5849746157513d222c2276223a224d4445345a6a526a596d49744d7a64684f4330334e4459784c546b334e7a45744e6d49775a6d4d774d6a63324f475533227d2c7b226e223a2259574e7259575a305a584974593246316332553d222c2276223a225369316b5a57466b227d2c7b226e223a2259574e7259575a305a5849746447567559573530222c2276223a2259574e745a513d3d227d2c7b226e223a2259574e7259575a305a584974593246316332557459323975633356745a58493d222c2276223a22596d6c7362476c755a773d3d227d2c7b226e223a2259574e7259575a305a584974593246316332557461325635222c2276223a225369316b5a57466b227d5d',X'7b2254656e616e74223a2261636d65222c22437573746f6d6572223a22432d64656164222c22416d6f756e74223a3130307d',1799562088552000,1799562088552000,'fixture',NULL,NULL,NULL,1799562090084000,1799562090084000,1799562090084000,NULL,NULL,0,0,'billing','J-dead');
INSERT INTO inbox_parked VALUES(4,'','ledger','E-dead',X'53f6015ec08de41714a01c3f3fb07e6d6f34cc59e92832403c486f967c9e1ddd',X'656e74726965732f452d64656164','retry','permanent error','no such customer','3cc6872d511c7871',0,0,'entries#2','kafka:entries/0',1,X'452d64656164',X'5b7b226e223a2259574e7259575a305a5849746157513d222c2276223a224d444535596a686b4e3255744d574d774d4330334d4441774c5467774d4441744d4441774d4441774d4441774d4755745a4756685a413d3d227d5d',X'7b226964223a22452d64656164222c22616d6f756e74223a317d',1799562090103369,1799562090103369,'fixture',1799562091627000,NULL,NULL,NULL,1799562090108000,1799562091627000,NULL,NULL,1,1,'','');
INSERT INTO inbox_parked VALUES(5,'','ledger','E3',X'61636b61667465722d726573656e743a4fd5673d19b65de534cd69d805e556557bf17981655b6dcd4c91825c2c49831f',X'656e74726965732f4533','dead','resent','a sender''s repair has sent the message again, and its key is unknown here: it has usually run before, under another key or one that has expired, so let it run only if your data lacks its writes','44d250475f10d48c',0,0,'entries#4','kafka:entries/0',3,X'4533',X'5b7b226e223a2259574e7259575a305a5849746157513d222c2276223a224d444535596a686b4e3255744d574d774d4330334d4441774c5467774d4441744d4441774d4441774d4441774d47557a227d2c7b226e223a2259574e7259575a305a584974636d567759576c795a57513d222c2276223a224d6a41794e4330774e5330774e3151774d446f774d446f774d466f3d227d2c7b226e223a2259574e7259575a305a584974636d567a5a573530222c2276223a2264484a315a513d3d227d5d',X'7b226964223a224533222c22616d6f756e74223a327d',1799562090119583,1799562090119583,'fixture',NULL,NULL,NULL,1799562090121000,1799562090121000,1799562090121000,NULL,NULL,0,0,'','');
INSERT INTO inbox_parked VALUES(9,'','fulfil','P-dead',X'71ec85017a133c2a8225f239c907557d614e609c9dee26d37154fa0e5f88ccf8',X'','dead','permanent error','replay f9b32be0623a: no such customer','3cc6872d511c7871',1,0,'','kafka:parcels/0',1,NULL,X'5b7b226e223a2259574e7259575a305a584974636d5677624746355a57513d222c2276223a224d6a41794e7930774d5330784d4651774e6a6f794d546f7a4d4334324f5445314d54417a4d544661227d2c7b226e223a2259574e7259575a305a584974636d567759576c795a57513d222c2276223a224d6a41794e7930774d5330784d4651774e6a6f794d546f7a4d4334324f5445314d54417a4d544661227d5d',X'7b226964223a22502d64656164227d',1714979289000000,1714979289000000,'fixture',NULL,NULL,1799562090919000,1799562090979000,1799562090787000,1799562090979000,NULL,NULL,0,0,NULL,NULL);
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
INSERT INTO inbox_purges VALUES(1,NULL,NULL,'',NULL,0,NULL);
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
, job_key text not null default '', cause_tenant text, run_token integer, run_until integer);
INSERT INTO inbox_outbox VALUES('',2,'invoices',6037245964097486994,'018f4cbb-37a8-7f8c-9727-4c96c2e295e9',X'5231',X'5b7b226e223a2259574e7259575a305a5849745a47566b6458427361574e6864476c76626931705a413d3d222c2276223a225254525452566c4e4e457056517a493353466c4e526b395a516b5a57536b6c4d4e55593d227d5d','billing','R1',1799562087249000,0,'',NULL,X'7b226964223a225231227d','',NULL,NULL,NULL);
INSERT INTO inbox_outbox VALUES('',3,'mail',6037245964097486994,'018f4cbb-37a8-759a-b9c9-cb6004f5b9b3',X'5231',X'5b7b226e223a2259574e7259575a305a5849745a47566b6458427361574e6864476c76626931705a413d3d222c2276223a22555668544e303157526a64524d3056555545685955564a4f53306450513030795231673d227d5d','billing','R1',1799562087249000,0,'',NULL,X'7b226964223a225231227d','',NULL,NULL,NULL);
INSERT INTO inbox_outbox VALUES('',5,'invoices',127602622595281344,'018f4cbb-37a8-7bca-b055-233c850e6fe2',X'562d64656164',X'5b7b226e223a2259574e7259575a305a5849745a47566b6458427361574e6864476c76626931705a413d3d222c2276223a224d305a4b536c6456546c52505256413156306c4453454e454d314132545552495244593d227d5d','audit','V-dead',1799562087456000,0,'',NULL,X'7b226964223a22562d64656164227d','',NULL,NULL,NULL);
INSERT INTO inbox_outbox VALUES('',6,'mail',127602622595281344,'018f4cbb-37a8-7556-9940-c8e296558d41',X'562d64656164',X'5b7b226e223a2259574e7259575a305a5849745a47566b6458427361574e6864476c76626931705a413d3d222c2276223a2252315647574656555644524354464e454e6b70455530315653453831566b6c515230553d227d5d','audit','V-dead',1799562087456000,0,'',NULL,X'7b226964223a22562d64656164227d','',NULL,NULL,NULL);
INSERT INTO inbox_outbox VALUES('',7,'invoices',6227114336027611972,'018f4cbb-37a8-7621-83b4-1133e873d029',X'522d64656164',X'5b7b226e223a2259574e7259575a305a5849745a47566b6458427361574e6864476c76626931705a413d3d222c2276223a22546b497955545261566c6851544659334e453152523146495345525355454930556b383d227d5d','billing','R-dead',1799562087467000,0,'',NULL,X'7b226964223a22522d64656164227d','',NULL,NULL,NULL);
INSERT INTO inbox_outbox VALUES('',8,'mail',6227114336027611972,'018f4cbb-37a8-7287-acc3-7fb2aa5d4a85',X'522d64656164',X'5b7b226e223a2259574e7259575a305a5849745a47566b6458427361574e6864476c76626931705a413d3d222c2276223a224e6b705756565a5a4e465531556a4e47536b355a546a4e56516b4a4a4d6b6f31526c513d227d5d','billing','R-dead',1799562087467000,0,'',NULL,X'7b226964223a22522d64656164227d','',NULL,NULL,NULL);
INSERT INTO inbox_outbox VALUES('acme',9,'invoices',6179799472012138273,'8532533d-7217-7afc-85aa-6d7e40b2e8c5',X'4331',X'5b7b226e223a2259574e7259575a305a5849745a47566b6458427361574e6864476c76626931705a413d3d222c2276223a224e7a6451576c5133575578615656685352564642535570554e464e50515646514d30673d227d5d','invoice','C1',1799562087482000,0,'',NULL,X'647565','',NULL,NULL,NULL);
INSERT INTO inbox_outbox VALUES('',15,'invoices',8022906166537534984,'018f4cbb-37a8-7f07-bee1-833325980225',X'4631',X'5b7b226e223a2259574e7259575a305a5849745a47566b6458427361574e6864476c76626931705a413d3d222c2276223a225445633057555a424e456c444e45565857544e42546b704d56306442565670545231673d227d5d','billing','F1',1799562089920000,0,'',NULL,X'7b226964223a224631227d','',NULL,NULL,NULL);
INSERT INTO inbox_outbox VALUES('',16,'mail',8022906166537534984,'018f4cbb-37a8-7be5-a785-93ae9074039b',X'4631',X'5b7b226e223a2259574e7259575a305a5849745a47566b6458427361574e6864476c76626931705a413d3d222c2276223a225456464e57446330525663314d30457a4e6c517a4e6b684f5455786154306c4f556c6b3d227d5d','billing','F1',1799562089921000,0,'',NULL,X'7b226964223a224631227d','',NULL,NULL,NULL);
INSERT INTO inbox_outbox VALUES('',17,'invoices',6037245964097486994,'018f4cbb-37a8-7f8c-9727-4c96c2e295e9',X'5231',X'5b7b226e223a2259574e7259575a305a584974636d567759576c795a57513d222c2276223a224d6a41794e7930774d5330784d4651774e6a6f794d546f7a4d4334784e6a6b324e6a55334d7a4e61227d2c7b226e223a2259574e7259575a305a584974636d567a5a573530222c2276223a2264484a315a513d3d227d2c7b226e223a2259574e7259575a305a5849745a47566b6458427361574e6864476c76626931705a413d3d222c2276223a224e557048576b5256547a5a4657446461543070495654644f52315579534642435645553d227d5d','billing','R1',1799562090390000,0,'',NULL,X'7b226964223a225231227d','',NULL,NULL,NULL);
INSERT INTO inbox_outbox VALUES('acme',18,'job:invoice',3389343495551292913,'01a2fe42-5c93-780d-a25d-9bc9a0a2501c',NULL,NULL,'','',1799562091667000,0,'',NULL,X'7b2254656e616e74223a2261636d65222c22437573746f6d6572223a224353222c22416d6f756e74223a3130307d','CS',NULL,NULL,NULL);
CREATE TABLE inbox_outbox_leases (
    destination text    not null,
    bucket      integer not null,
    token       integer not null,
    lease_until integer not null,
    primary key (destination, bucket)
) without rowid;
INSERT INTO inbox_outbox_leases VALUES('job:invoice',-1,0,-9223372036854775808);
INSERT INTO inbox_outbox_leases VALUES('job:invoice',3,0,-9223372036854775808);
INSERT INTO inbox_outbox_leases VALUES('job:invoice',9,0,-9223372036854775808);
INSERT INTO inbox_outbox_leases VALUES('job:invoice',12,0,-9223372036854775808);
INSERT INTO inbox_outbox_leases VALUES('job:yearly',5,0,-9223372036854775808);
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
, timer_id text, has_own_id boolean not null default false, job_key text not null default '', cause_tenant text);
INSERT INTO inbox_scheduled VALUES('acme',2,'job:invoice',3681931574454060655,'01a2fe42-473b-799f-a896-1cb3f35ff3f5',X'5431',NULL,'','',1799562086204000,7258204800000000,X'7b2254656e616e74223a2261636d65222c22437573746f6d6572223a224354222c22416d6f756e74223a3130307d','T1',0,'CT',NULL);
INSERT INTO inbox_scheduled VALUES('acme',5,'job:invoice',1670106106823878691,'01a2fe42-505b-77f4-b0b0-832864bccb4e',X'6f662d5532',X'5b7b226e223a2259574e7259575a305a5849745a47566b6458427361574e6864476c76626931705a413d3d222c2276223a2256466c4954464a544e4546535646644854556848565568465655686152544e534e45453d227d5d','ledger','U2',1799562090071000,7258204800000000,X'7b2254656e616e74223a2261636d65222c22437573746f6d6572223a22435532222c22416d6f756e74223a3130307d','of-U2',0,'CU2','');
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
INSERT INTO inbox_instances VALUES('invoice','','GWCLQU3AJOVFRE2P46OKWVRIRB','fixture','{"endpoints":["job:invoice"],"state":"idle","state_ms":3437,"lag":-1,"settings":["Tenant"],"caught_up_ms":3147,"module":"example.com/billing","pause":"unseen","intake":"{\"longest_ns\":40200000000,\"polls\":true,\"take_backs\":\"first fix\",\"resends\":true,\"process\":\"6835d42cacf076e7:17879\"}"}','[]',1,1799562088000000,1799562091499000);
INSERT INTO inbox_instances VALUES('billing','','TSKHWRFIASML72RIARVVWSXD3U','fixture','{"endpoints":["kafka:orders"],"group":"billing","state":"working","state_ms":2106,"lag":0,"in_flight":2,"module":"example.com/billing","pause":"unseen","intake":"{\"longest_ns\":40200000000,\"polls\":true,\"take_backs\":\"first fix\",\"resends\":true,\"process\":\"6835d42cacf076e7:17879\"}"}','[]',1,1799562088008000,1799562091407000);
INSERT INTO inbox_instances VALUES('fulfil','','CKSFYTRTRV452IEFCPVSENCZQJ','fixture','{"endpoints":["kafka:parcels"],"group":"fulfil","state":"idle","state_ms":3298,"lag":0,"caught_up_ms":2107,"module":"example.com/billing","pause":"unseen","intake":"{\"longest_ns\":40200000000,\"polls\":true,\"leases\":true,\"running\":{},\"take_backs\":\"first fix\",\"resends\":true,\"process\":\"6835d42cacf076e7:17879\"}"}','[]',1,1799562088150000,1799562091477000);
INSERT INTO inbox_instances VALUES('audit','','7SVQUTFXQKSU44AXUZOWQBE2YD','fixture','{"endpoints":["kafka:visits"],"group":"audit","state":"idle","state_ms":3275,"lag":0,"caught_up_ms":2107,"module":"example.com/billing","pause":"unseen","intake":"{\"longest_ns\":40200000000,\"polls\":true,\"take_backs\":\"first fix\",\"resends\":true,\"process\":\"6835d42cacf076e7:17879\"}"}','[]',1,1799562088169000,1799562091449000);
INSERT INTO inbox_instances VALUES('partner','','XSN54YRENYX6RC4NTK3XNRCHSE','fixture','{"state":"idle","state_ms":3260,"lag":-1,"caught_up_ms":2108,"module":"example.com/billing","pause":"unseen","intake":"{\"lanes\":\"none\",\"longest_ns\":40200000000,\"polls\":true,\"take_backs\":\"first fix\",\"resends\":true,\"process\":\"6835d42cacf076e7:17879\"}"}','[]',1,1799562088177000,1799562091511000);
INSERT INTO inbox_instances VALUES('quotes','','5V5NLU262TJX7B63CRQTAFOMWH','fixture','{"state":"idle","state_ms":3259,"lag":-1,"caught_up_ms":2107,"module":"example.com/billing","pause":"unseen","intake":"{\"lanes\":\"none\",\"longest_ns\":40200000000,\"polls\":true,\"take_backs\":\"first fix\",\"resends\":true,\"process\":\"6835d42cacf076e7:17879\"}"}','[]',1,1799562088188000,1799562091439000);
INSERT INTO inbox_instances VALUES('','invoices','5CIOLWYYFKVTINEGT5JD7IVU5H','vm:17879','{"state":"working","state_ms":2108,"lag":-1,"pause":"unseen"}','[]',1,1799562088276000,1799562091456000);
INSERT INTO inbox_instances VALUES('','job:invoice','5CIOLWYYFKVTINEGT5JD7IVU5H','vm:17879','{"state":"idle","state_ms":3148,"lag":-1,"pause":"unseen"}','[]',1,1799562088276000,1799562091456000);
INSERT INTO inbox_instances VALUES('','job:yearly','5CIOLWYYFKVTINEGT5JD7IVU5H','vm:17879','{"state":"working","state_ms":2108,"lag":-1,"pause":"unseen"}','[]',1,1799562088276000,1799562091456000);
INSERT INTO inbox_instances VALUES('','mail','5CIOLWYYFKVTINEGT5JD7IVU5H','vm:17879','{"state":"working","state_ms":2108,"lag":-1,"pause":"unseen"}','[]',1,1799562088276000,1799562091456000);
INSERT INTO inbox_instances VALUES('ledger','','PL4ZGSRMJG4WS2QTPXD6YXQHRA','fixture','{"endpoints":["kafka:entries"],"group":"ledger","state":"working","state_ms":2107,"lag":0,"in_flight":1,"module":"example.com/billing","pause":"unseen","intake":"{\"longest_ns\":40200000000,\"polls\":true,\"take_backs\":\"first fix\",\"resends\":true,\"process\":\"6835d42cacf076e7:17879\"}"}','[]',1,1799562088285000,1799562091422000);
INSERT INTO inbox_instances VALUES('yearly','','OCEA32MB6CQOTGE4WBUYAX6OMQ','fixture','{"endpoints":["job:yearly"],"state":"working","state_ms":1108,"lag":-1,"settings":["Tenant"],"caught_up_ms":3147,"module":"example.com/billing","pause":"unseen","intake":"{\"longest_ns\":40200000000,\"polls\":true,\"take_backs\":\"first fix\",\"resends\":true,\"process\":\"6835d42cacf076e7:17879\"}"}','[]',1,1799562088409000,1799562091490000);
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
INSERT INTO inbox_actions VALUES(1,1799562090253000,1807338090253108,'operator','repair plan','','repair 99c397e16a2f: from file:events.jsonl, take-back "fix", keys: 2','','billing','','',0,'','',0,NULL);
INSERT INTO inbox_actions VALUES(2,1799562090289000,1807338090281127,'operator','repair run','','repair 99c397e16a2f: after 0 of 2 keys, resend: invoices','','billing','','',0,'','',0,NULL);
INSERT INTO inbox_actions VALUES(3,1799562090752000,1807338090751688,'operator','repair plan','','repair f9b32be0623a: from file:events.jsonl, take-back "fix", keys: 1','','fulfil','','',0,'','',0,NULL);
INSERT INTO inbox_actions VALUES(4,1799562090773000,1807338090772586,'operator','repair run','','repair f9b32be0623a: after 0 of 1 key, resend: none','','fulfil','','',0,'','',0,NULL);
INSERT INTO inbox_actions VALUES(5,1799562091081000,1807338091072733,'operator','repair plan','','repair 521f74443220: from file:events.jsonl, take-back "fix", keys: 1','','audit','','',0,'','',0,NULL);
INSERT INTO inbox_actions VALUES(6,1799562091102000,1807338091101833,'operator','repair run','','repair 521f74443220: after 0 of 1 key, resend: all, as a first run','','audit','','',0,'','',0,NULL);
INSERT INTO inbox_actions VALUES(7,1799562091322000,1807338091309398,'operator','undo','wrong rate','keys: 1, parked: 0, steps: 0, outbox: 1','','ledger','U1','',0,'','',0,NULL);
INSERT INTO inbox_actions VALUES(8,1799562091394000,1807338091394254,'operator','repair plan','','repair ec6b0042db9a: from file:events.jsonl, take-back "", keys: 1','','ledger','','',0,'','',0,NULL);
INSERT INTO inbox_actions VALUES(9,1799562091624000,1807338091620538,'operator','retry','','including overtaken','','ledger','E-dead','',4,'permanent error','no such customer',1,NULL);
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
INSERT INTO inbox_bindings VALUES('','','lock','','',1799562085886000);
INSERT INTO inbox_bindings VALUES('quotes','','event_id','"quotes"json:event.id;v1','',1799562085433000);
INSERT INTO inbox_bindings VALUES('quotes','','endpoint','quotes','',1799562085433000);
INSERT INTO inbox_bindings VALUES('quotes','','tenants','without','',1799562085433000);
INSERT INTO inbox_bindings VALUES('quotes','','module','example.com/billing','',1799562085433000);
INSERT INTO inbox_bindings VALUES('quotes','','together','partner','',1799562085433000);
INSERT INTO inbox_bindings VALUES('yearly','','tenants','with','',1799562085539000);
INSERT INTO inbox_bindings VALUES('yearly','','module','example.com/billing','',1799562085539000);
INSERT INTO inbox_bindings VALUES('yearly','','job_key','without','',1799562085540000);
INSERT INTO inbox_bindings VALUES('yearly','','queue','job:yearly','',1799562085540000);
INSERT INTO inbox_bindings VALUES('partner','','event_id','"partner"json:event.id;v1','',1799562085584000);
INSERT INTO inbox_bindings VALUES('partner','','endpoint','partner','',1799562085584000);
INSERT INTO inbox_bindings VALUES('partner','','tenants','without','',1799562085584000);
INSERT INTO inbox_bindings VALUES('partner','','module','example.com/billing','',1799562085584000);
INSERT INTO inbox_bindings VALUES('partner','','together','quotes','',1799562085584000);
INSERT INTO inbox_bindings VALUES('ledger','','tenants','without','',1799562085606000);
INSERT INTO inbox_bindings VALUES('ledger','','module','example.com/billing','',1799562085606000);
INSERT INTO inbox_bindings VALUES('ledger','','group','ledger','east',1799562085606000);
INSERT INTO inbox_bindings VALUES('ledger','','topic','kafka:entries','east',1799562085606000);
INSERT INTO inbox_bindings VALUES('invoice','','tenants','with','',1799562085640000);
INSERT INTO inbox_bindings VALUES('invoice','','module','example.com/billing','',1799562085640000);
INSERT INTO inbox_bindings VALUES('invoice','','job_key','with','',1799562085640000);
INSERT INTO inbox_bindings VALUES('invoice','','queue','job:invoice','',1799562085643000);
INSERT INTO inbox_bindings VALUES('billing','','tenants','without','',1799562085671000);
INSERT INTO inbox_bindings VALUES('billing','','module','example.com/billing','',1799562085671000);
INSERT INTO inbox_bindings VALUES('billing','','shared_with','example.com/former','',1799562085671000);
INSERT INTO inbox_bindings VALUES('billing','','group','billing','east',1799562085671000);
INSERT INTO inbox_bindings VALUES('billing','','topic','kafka:orders','east',1799562085671000);
INSERT INTO inbox_bindings VALUES('fulfil','','tenants','without','',1799562085865000);
INSERT INTO inbox_bindings VALUES('fulfil','','module','example.com/billing','',1799562085865000);
INSERT INTO inbox_bindings VALUES('fulfil','','group','fulfil','east',1799562085865000);
INSERT INTO inbox_bindings VALUES('fulfil','','topic','kafka:parcels','east',1799562085865000);
INSERT INTO inbox_bindings VALUES('audit','','tenants','without','',1799562085898000);
INSERT INTO inbox_bindings VALUES('audit','','module','example.com/billing','',1799562085898000);
INSERT INTO inbox_bindings VALUES('audit','','group','audit','east',1799562085898000);
INSERT INTO inbox_bindings VALUES('audit','','topic','kafka:visits','east',1799562085898000);
INSERT INTO inbox_bindings VALUES('partner','','route','7a75f3db34932f6f9dffb3732ac631be','',1799562087604000);
CREATE TABLE inbox_called_keys (
    consumer   text    not null,
    key_hash   text    not null,  -- of the tenant and the message key
    expires_at integer not null,
    primary key (consumer, key_hash)
) without rowid;
CREATE TABLE inbox_repairs (
    consumer        text    not null primary key,
    id              text    not null,
    take_back       text    not null,  -- '' if the repair has none
    source          text    not null,
    state           text    not null,  -- planning, planned or started
    key_count       integer not null default 0,
    overtaken_count integer not null default 0,
    planned_at      integer not null
, resend text, sent_nothing boolean not null default false);
INSERT INTO inbox_repairs VALUES('billing','99c397e16a2f','fix','file:events.jsonl','started',2,2,1799562090169665,'["invoices"]',0);
INSERT INTO inbox_repairs VALUES('fulfil','f9b32be0623a','fix','file:events.jsonl','started',1,0,1799562090691510,'[]',0);
INSERT INTO inbox_repairs VALUES('audit','521f74443220','fix','file:events.jsonl','started',1,1,1799562091028062,'[]',1);
INSERT INTO inbox_repairs VALUES('ledger','ec6b0042db9a','','file:events.jsonl','planned',1,1,1799562091338448,NULL,0);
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
    error        text, was_undone boolean not null default false, is_restarted boolean not null default false,  -- why its last run has left it here
    primary key (tenant, consumer, message_key)
);
INSERT INTO inbox_repair_keys VALUES('','billing','R-dead','99c397e16a2f',X'303030303030303030303032',1799562087463000,'of release 0.10.0',1,NULL,'','kafka:orders/0',3,1714979289000000,X'522d64656164',X'5b7b226e223a2259574e7259575a305a584974636d5677624746355a57513d222c2276223a224d6a41794e7930774d5330784d4651774e6a6f794d546f7a4d4334784e6a6b324e6a55334d7a4e61227d2c7b226e223a2259574e7259575a305a584974636d567759576c795a57513d222c2276223a224d6a41794e7930774d5330784d4651774e6a6f794d546f7a4d4334784e6a6b324e6a55334d7a4e61227d5d',X'7b226964223a22522d64656164227d',X'522d64656164',7767868420646953270,1,NULL,NULL,NULL,'no such customer',0,0);
INSERT INTO inbox_repair_keys VALUES('','fulfil','P-dead','f9b32be0623a',X'303030303030303030303031',1799562087531000,'of release 0.10.0',1,NULL,'','kafka:parcels/0',1,1714979289000000,NULL,X'5b7b226e223a2259574e7259575a305a584974636d5677624746355a57513d222c2276223a224d6a41794e7930774d5330784d4651774e6a6f794d546f7a4d4334324f5445314d54417a4d544661227d2c7b226e223a2259574e7259575a305a584974636d567759576c795a57513d222c2276223a224d6a41794e7930774d5330784d4651774e6a6f794d546f7a4d4334324f5445314d54417a4d544661227d5d',X'7b226964223a22502d64656164227d',X'',NULL,0,'[["018f4cbb-37a8-73ba-85a8-f9674ebc35b9"]]',NULL,NULL,'it is taken back, but its new run has failed, and continues with "ackafter dead retry 9": no such customer',0,1);
INSERT INTO inbox_repair_keys VALUES('','audit','V-dead','521f74443220',X'303030303030303030303031',1799562087455000,'of release 0.10.0',1,NULL,'','kafka:visits/0',1,1714979289000000,X'562d64656164',X'5b7b226e223a2259574e7259575a305a584974636d5677624746355a57513d222c2276223a224d6a41794e7930774d5330784d4651774e6a6f794d546f7a4d5334774d6a67774e6a49784e316f3d227d2c7b226e223a2259574e7259575a305a584974636d567759576c795a57513d222c2276223a224d6a41794e7930774d5330784d4651774e6a6f794d546f7a4d5334774d6a67774e6a49784e316f3d227d5d',X'7b226964223a22562d64656164227d',X'562d64656164',8961924434569819027,1,NULL,NULL,NULL,'no such customer',0,0);
INSERT INTO inbox_repair_keys VALUES('','ledger','U1','ec6b0042db9a',X'303030303030303030303031',NULL,'of release 0.10.0',0,NULL,'','kafka:entries/0',1,1714979289000000,X'5531',X'5b7b226e223a2259574e7259575a305a5849746157513d222c2276223a224d444535596a686b4e3255744d574d774d4330334d4441774c5467774d4441744d4441774d4441774d4441774d485578227d2c7b226e223a2259574e7259575a305a584974636d5677624746355a57513d222c2276223a224d6a41794e7930774d5330784d4651774e6a6f794d546f7a4d53347a4d7a67304e4467774f545661227d2c7b226e223a2259574e7259575a305a584974636d567759576c795a57513d222c2276223a224d6a41794e7930774d5330784d4651774e6a6f794d546f7a4d53347a4d7a67304e4467774f545661227d5d',X'7b226964223a225531222c22616d6f756e74223a317d',X'5531',5924121723560463630,1,NULL,NULL,NULL,NULL,1,0);
CREATE TABLE inbox_schedules (
    name       text    not null primary key,
    versions   text    not null,  -- JSON: each expression and zone that it has had, with the time from which that applies
    started_at integer not null,  -- no slot is earlier
    last_slot  integer,
    next_slot  integer not null
);
INSERT INTO inbox_schedules VALUES('yearly','[{"expression":"0 6 1 1 *","zone":"Europe/Berlin"},{"expression":"0 7 1 1 *","zone":"Europe/Berlin","from":"2126-01-01T00:00:00Z"}]',1701388800000000,1798779600000000,1830315600000000);
CREATE TABLE inbox_goose_version (id integer primary key autoincrement, version_id integer not null, is_applied integer not null, tstamp timestamp default (datetime('now')));
INSERT INTO inbox_goose_version VALUES(1,0,1,'2027-01-10 06:21:25');
INSERT INTO inbox_goose_version VALUES(2,1,1,'2027-01-10 06:21:25');
INSERT INTO inbox_goose_version VALUES(3,2,1,'2027-01-10 06:21:25');
INSERT INTO inbox_goose_version VALUES(4,3,1,'2027-01-10 06:21:25');
INSERT INTO inbox_goose_version VALUES(5,4,1,'2027-01-10 06:21:25');
INSERT INTO inbox_goose_version VALUES(6,5,1,'2027-01-10 06:21:25');
INSERT INTO inbox_goose_version VALUES(7,6,1,'2027-01-10 06:21:25');
INSERT INTO inbox_goose_version VALUES(8,7,1,'2027-01-10 06:21:25');
INSERT INTO inbox_goose_version VALUES(9,8,1,'2027-01-10 06:21:25');
INSERT INTO inbox_goose_version VALUES(10,9,1,'2027-01-10 06:21:25');
INSERT INTO inbox_goose_version VALUES(11,10,1,'2027-01-10 06:21:25');
INSERT INTO inbox_goose_version VALUES(12,11,1,'2027-01-10 06:21:25');
INSERT INTO inbox_goose_version VALUES(13,12,1,'2027-01-10 06:21:25');
INSERT INTO inbox_goose_version VALUES(14,13,1,'2027-01-10 06:21:25');
INSERT INTO inbox_goose_version VALUES(15,14,1,'2027-01-10 06:21:25');
INSERT INTO inbox_goose_version VALUES(16,15,1,'2027-01-10 06:21:25');
DELETE FROM sqlite_sequence;
INSERT INTO sqlite_sequence VALUES('inbox_goose_version',16);
INSERT INTO sqlite_sequence VALUES('inbox_scheduled',5);
INSERT INTO sqlite_sequence VALUES('inbox_outbox',18);
INSERT INTO sqlite_sequence VALUES('inbox_parked',10);
INSERT INTO sqlite_sequence VALUES('inbox_actions',9);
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
