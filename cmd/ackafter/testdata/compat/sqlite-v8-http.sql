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
INSERT INTO inbox VALUES('','checkout','buy-1|POST|/checkout','processing',X'93bfee1841f2ca646cd219d3004382d2109c6cb4bd5068f7d9909a9f1d534cc0','','http:checkout',NULL,NULL,'fixture','',1,NULL,NULL,1798311053510000,NULL,NULL,NULL);
INSERT INTO inbox VALUES('','payments','pay-2|POST|/payments','done',X'7fb6853ebe295e9e6b79ac1a63b29c422231df49f7b8a6b46ba67035acd437ef','','http:payments',NULL,NULL,'fixture','',1,X'7b22737461747573223a3230312c22686561646572223a7b224c6f636174696f6e223a5b222f7061796d656e74732f32225d7d2c22626f6479223a227b5c2269645c223a327d227d',NULL,1798311053502000,NULL,NULL,NULL);
INSERT INTO inbox VALUES('','payments','pay-2|POST|/payments|to=Zo%c3%ab%20B&tag=y&currency=EUR&tag=x','done',X'0139a31c2bea2a66586aaeb77fec77b648f89a0d2f6bb95461654c287139e24548cf3898bb','','http:payments',NULL,NULL,'fixture','',1,X'7b22737461747573223a3230312c22686561646572223a7b224c6f636174696f6e223a5b222f7061796d656e74732f32225d7d2c22626f6479223a227b5c2269645c223a327d227d',NULL,1798311053503000,NULL,NULL,NULL);
INSERT INTO inbox VALUES('','stripe','/webhooks/stripe|evt_1','done',X'14c59d5be92cd99022b88408f2bf5e1fb3f4ea26731da679888e62ae0c72b080','evt_1','webhook:/webhooks/stripe',NULL,1714979289000000,'fixture','',1,NULL,NULL,1798311053525000,NULL,NULL,NULL);
CREATE TABLE inbox_consumers (
    consumer       text    primary key,
    key_definition text    not null,
    retention_us   integer,              -- microseconds; null: for ever
    first_seen_at  integer not null,
    last_seen_at   integer not null
) without rowid;
INSERT INTO inbox_consumers VALUES('checkout','header:idempotency-key,method,path,query;v1',NULL,1798311053507000,1798311053507000);
INSERT INTO inbox_consumers VALUES('payments','header:idempotency-key,method,path,query;v1',NULL,1798311053499000,1798311053499000);
INSERT INTO inbox_consumers VALUES('stripe','header:ackafter-endpoint,ackafter-event;v1',NULL,1798311053521000,1798311053521000);
CREATE TABLE inbox_horizons (
    consumer   text    not null,
    source     text    not null,
    position   integer,
    event_time integer,
    updated_at integer not null,
    primary key (consumer, source)
) without rowid;
INSERT INTO inbox_horizons VALUES('stripe','webhook:/webhooks/stripe',NULL,NULL,1798311053524000);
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
INSERT INTO inbox_steps VALUES('','checkout','buy-1|POST|/checkout','charge','started',NULL,1,'75953bc9-c32d-87e9-a22b-cb0ef92724f6',1798311053516000,NULL,'call',X'7b226669727374223a747275657d','gateway timeout');
INSERT INTO inbox_steps VALUES('','checkout','buy-1|POST|/checkout','reserve','done',X'227265732d3222',1,'',1798311053514000,1798311053514000,'tx',NULL,'');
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
INSERT INTO inbox_schema VALUES(1,7,8);
CREATE TABLE inbox_goose_version (id integer primary key autoincrement, version_id integer not null, is_applied integer not null, tstamp timestamp default (datetime('now')));
INSERT INTO inbox_goose_version VALUES(1,0,1,'2026-12-26 18:50:53');
INSERT INTO inbox_goose_version VALUES(2,1,1,'2026-12-26 18:50:53');
INSERT INTO inbox_goose_version VALUES(3,2,1,'2026-12-26 18:50:53');
INSERT INTO inbox_goose_version VALUES(4,3,1,'2026-12-26 18:50:53');
INSERT INTO inbox_goose_version VALUES(5,4,1,'2026-12-26 18:50:53');
INSERT INTO inbox_goose_version VALUES(6,5,1,'2026-12-26 18:50:53');
INSERT INTO inbox_goose_version VALUES(7,6,1,'2026-12-26 18:50:53');
INSERT INTO inbox_goose_version VALUES(8,7,1,'2026-12-26 18:50:53');
INSERT INTO inbox_goose_version VALUES(9,8,1,'2026-12-26 18:50:53');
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
INSERT INTO inbox_parked VALUES(1,'','stripe','/webhooks/stripe|evt_2',X'ce6b4276ebf5ab35d122232be3fba778d79dba53240664a09039725310e7d218',X'','retry','not tried yet','','',0,0,'evt_2','webhook:/webhooks/stripe',NULL,NULL,X'5b7b226e223a225932397564475675644331306558426c222c2276223a225958427762476c6a5958527062323476616e4e7662673d3d227d2c7b226e223a22633352796158426c4c584e705a323568644856795a513d3d222c2276223a22644430784e7a6b344d7a45784d44557a4c485978505759344d6d45324d7a41784e54637a5a4759774f444a6a5a47493259575a694e7a51314e5455344e6d5a6c4d6a4d775a5749305a5749785a5745785954526c4d6a68694f446c685a5463784d7a6b795a5455774e7a4d3d227d2c7b226e223a2259574e7259575a305a5849745a57356b63473970626e513d222c2276223a224c33646c596d68766232747a4c334e30636d6c775a513d3d227d2c7b226e223a2259574e7259575a305a5849745a585a6c626e513d222c2276223a225a585a30587a493d227d5d',X'7b226964223a226576745f32222c2263726561746564223a22323032342d30352d30375430313a30323a30332e3435365a227d',1715043723456000,1715043723456000,'fixture',1798311053528000,NULL,NULL,NULL,1798311053528000,1798311053528000,NULL,NULL);
INSERT INTO inbox_parked VALUES(2,'','stripe','/webhooks/stripe|evt_3',X'4d1d31dd27ebc1f0ec6c8f9a07c81d1cb0604d9b52327d95d81fa2664791d492',X'','dead','permanent error','no such customer','3cc6872d511c7871',1,0,'evt_3','webhook:/webhooks/stripe',NULL,NULL,X'5b7b226e223a225932397564475675644331306558426c222c2276223a225958427762476c6a5958527062323476616e4e7662673d3d227d2c7b226e223a22633352796158426c4c584e705a323568644856795a513d3d222c2276223a22644430784e7a6b344d7a45784d44557a4c48597850575932595749324e3259784e4749334d574531596d59304e4752694d324d794f444d324e6a453159325a684f4749315a6a526b4f5449344e6d526b596a566a4d7a4d354d54637a4e4442684f4455324f5759774f47493d227d2c7b226e223a2259574e7259575a305a5849745a57356b63473970626e513d222c2276223a224c33646c596d68766232747a4c334e30636d6c775a513d3d227d2c7b226e223a2259574e7259575a305a5849745a585a6c626e513d222c2276223a225a585a30587a4d3d227d5d',X'7b226964223a226576745f33222c2263726561746564223a313731353132363430307d',1715126400000000,1715126400000000,'fixture',NULL,NULL,NULL,1798311053533000,1798311053533000,1798311053533000,NULL,NULL);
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
DELETE FROM sqlite_sequence;
INSERT INTO sqlite_sequence VALUES('inbox_goose_version',9);
INSERT INTO sqlite_sequence VALUES('inbox_parked',2);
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
COMMIT;
