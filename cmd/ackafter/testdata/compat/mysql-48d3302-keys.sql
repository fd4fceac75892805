CREATE TABLE "inbox" (
  "tenant" varbinary(200) NOT NULL DEFAULT '',
  "consumer" varbinary(200) NOT NULL,
  "message_key" varbinary(512) NOT NULL,
  "status" varbinary(16) NOT NULL DEFAULT 'done',
  "fingerprint" longblob DEFAULT NULL,
  "message_id" varbinary(1024) NOT NULL DEFAULT '',
  "source" varbinary(1024) NOT NULL DEFAULT '',
  "position" bigint(20) DEFAULT NULL,
  "event_time" bigint(20) DEFAULT NULL,
  "worker" varbinary(1024) NOT NULL DEFAULT '',
  "trace_id" varbinary(1024) NOT NULL DEFAULT '',
  "attempts" int(11) NOT NULL DEFAULT 1,
  "result" longblob DEFAULT NULL,
  "result_meta" blob DEFAULT NULL,
  "processed_at" bigint(20) NOT NULL,
  "expires_at" bigint(20) DEFAULT NULL,
  "lease_until" bigint(20) DEFAULT NULL,
  "token" bigint(20) DEFAULT NULL,
  PRIMARY KEY ("tenant","consumer","message_key"),
  KEY "inbox_expiry" ("expires_at")
);
INSERT INTO inbox (`tenant`, `consumer`, `message_key`, `status`, `fingerprint`, `message_id`, `source`, `position`, `event_time`, `worker`, `trace_id`, `attempts`, `result`, `result_meta`, `processed_at`, `expires_at`, `lease_until`, `token`) VALUES ('', 'billing', 'A1|paid', 'done', 0x0cca94dd79016f2f0ec1eeb1aa22f53f163e93aa9826fecae5a55bf1fba96713, 'orders#1', 'memory:orders', 0, 1798709944738122, 'fixture', '', 1, '{"bytes":48}', NULL, 1798709944876103, NULL, NULL, NULL);
INSERT INTO inbox (`tenant`, `consumer`, `message_key`, `status`, `fingerprint`, `message_id`, `source`, `position`, `event_time`, `worker`, `trace_id`, `attempts`, `result`, `result_meta`, `processed_at`, `expires_at`, `lease_until`, `token`) VALUES ('', 'billing', 0x5a6fc3ab5c7c5c5c7c322e35, 'done', 0x92af74d2ad13438b59946c34fb4709380d90357c8fa9d538eaa5d25da61a5a3c, 'orders#3', 'memory:orders', 2, 1798709944958240, 'fixture', '', 1, '{"bytes":38}', NULL, 1798709944961767, NULL, NULL, NULL);
INSERT INTO inbox (`tenant`, `consumer`, `message_key`, `status`, `fingerprint`, `message_id`, `source`, `position`, `event_time`, `worker`, `trace_id`, `attempts`, `result`, `result_meta`, `processed_at`, `expires_at`, `lease_until`, `token`) VALUES ('', 'billing', 0x7878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878787878e280a67368613235363a38643661356666663364363438363535336531613532623831643931633231306164346334333136373465643637373336313337653239303762373234643234, 'done', 0x8e29cc56af63a3399180249aa6e975e620c70fef0d0868b1482752c7365d52d8, 'orders#4', 'memory:orders', 3, 1798709944990009, 'fixture', '', 1, '{"bytes":633}', NULL, 1798709944993033, NULL, NULL, NULL);
INSERT INTO inbox (`tenant`, `consumer`, `message_key`, `status`, `fingerprint`, `message_id`, `source`, `position`, `event_time`, `worker`, `trace_id`, `attempts`, `result`, `result_meta`, `processed_at`, `expires_at`, `lease_until`, `token`) VALUES ('', 'fulfil', 'P1', 'processing', 0xdd143ad7d74e9868047ebf35776b9fdb325c70de9702fd4989c24b906964f089, '', '', NULL, NULL, 'fixture', '', 1, NULL, NULL, 1798709947102121, NULL, NULL, NULL);
INSERT INTO inbox (`tenant`, `consumer`, `message_key`, `status`, `fingerprint`, `message_id`, `source`, `position`, `event_time`, `worker`, `trace_id`, `attempts`, `result`, `result_meta`, `processed_at`, `expires_at`, `lease_until`, `token`) VALUES ('', 'payments', 'pay-1|POST|/payments', 'done', 0x0139a31c2bea2a66586aaeb77fec77b648f89a0d2f6bb95461654c287139e24548cf3898bb, '', 'http:payments', NULL, NULL, 'fixture', '', 1, 0x7b22737461747573223a3230312c22686561646572223a7b224c6f636174696f6e223a5b222f7061796d656e74732f31225d7d2c22626f6479223a227b5c2269645c223a317d227d, NULL, 1798709947133692, NULL, NULL, NULL);
INSERT INTO inbox (`tenant`, `consumer`, `message_key`, `status`, `fingerprint`, `message_id`, `source`, `position`, `event_time`, `worker`, `trace_id`, `attempts`, `result`, `result_meta`, `processed_at`, `expires_at`, `lease_until`, `token`) VALUES ('acme', 'accounts', 'T1', 'done', 0x01259f21969cf08e9c0758f66e0df0a0fdd03e35dd00e51ee0468235b410359dedcf389559a561ede9, '', '', NULL, NULL, 'fixture', '', 1, '{"bytes":22}', NULL, 1798709945339993, NULL, NULL, NULL);
CREATE TABLE "inbox_actions" (
  "id" bigint(20) NOT NULL AUTO_INCREMENT,
  "acted_at" bigint(20) NOT NULL,
  "expires_at" bigint(20) NOT NULL,
  "actor" varbinary(1024) NOT NULL,
  "action" varbinary(200) NOT NULL,
  "note" varbinary(1024) NOT NULL,
  "detail" varbinary(1024) NOT NULL,
  "tenant" varbinary(1024) NOT NULL,
  "consumer" varbinary(1024) NOT NULL,
  "message_key" varbinary(1024) NOT NULL,
  "destination" varbinary(1024) NOT NULL,
  "parked_id" bigint(20) NOT NULL DEFAULT 0,
  "reason" varbinary(200) NOT NULL DEFAULT '',
  "error" varbinary(8192) NOT NULL DEFAULT '',
  "attempts" int(11) NOT NULL DEFAULT 0,
  "original" longblob DEFAULT NULL,
  PRIMARY KEY ("id"),
  KEY "inbox_actions_key" ("message_key"),
  KEY "inbox_actions_expiry" ("expires_at")
);
CREATE TABLE "inbox_consumers" (
  "consumer" varbinary(200) NOT NULL,
  "key_definition" longblob NOT NULL,
  "retention_us" bigint(20) DEFAULT NULL,
  "first_seen_at" bigint(20) NOT NULL,
  "last_seen_at" bigint(20) NOT NULL,
  PRIMARY KEY ("consumer")
);
INSERT INTO inbox_consumers (`consumer`, `key_definition`, `retention_us`, `first_seen_at`, `last_seen_at`) VALUES ('accounts', 0x6a736f6e3a69643b7631, NULL, 1798709945329168, 1798709945329168);
INSERT INTO inbox_consumers (`consumer`, `key_definition`, `retention_us`, `first_seen_at`, `last_seen_at`) VALUES ('audit', 0x6a736f6e3a69643b7631, 1000000, 1798709945414409, 1798709945414409);
INSERT INTO inbox_consumers (`consumer`, `key_definition`, `retention_us`, `first_seen_at`, `last_seen_at`) VALUES ('billing', 0x6a736f6e3a6f7264657249642c6576656e74547970653b7631, NULL, 1798709944775567, 1798709945286752);
INSERT INTO inbox_consumers (`consumer`, `key_definition`, `retention_us`, `first_seen_at`, `last_seen_at`) VALUES ('fulfil', 0x6a736f6e3a6f7264657249643b7631, NULL, 1798709947098916, 1798709947098916);
INSERT INTO inbox_consumers (`consumer`, `key_definition`, `retention_us`, `first_seen_at`, `last_seen_at`) VALUES ('payments', 0x6865616465723a6964656d706f74656e63792d6b65792c6d6574686f642c706174682c71756572793b7631, NULL, 1798709947130077, 1798709947130077);
CREATE TABLE "inbox_goose_version" (
  "id" bigint(20) unsigned NOT NULL AUTO_INCREMENT,
  "version_id" bigint(20) NOT NULL,
  "is_applied" tinyint(1) NOT NULL,
  "tstamp" timestamp NULL DEFAULT current_timestamp(),
  PRIMARY KEY ("id")
);
INSERT INTO inbox_goose_version (`id`, `version_id`, `is_applied`, `tstamp`) VALUES (1, 0, 1, '2026-12-31 09:39:04');
INSERT INTO inbox_goose_version (`id`, `version_id`, `is_applied`, `tstamp`) VALUES (2, 10, 1, '2026-12-31 09:39:04');
INSERT INTO inbox_goose_version (`id`, `version_id`, `is_applied`, `tstamp`) VALUES (3, 11, 1, '2026-12-31 09:39:04');
CREATE TABLE "inbox_guard" (
  "id" bigint(20) NOT NULL,
  "tenant" varbinary(200) NOT NULL,
  "consumer" varbinary(200) NOT NULL,
  "message_key" varbinary(512) NOT NULL,
  PRIMARY KEY ("id")
);
CREATE TABLE "inbox_horizons" (
  "consumer" varbinary(200) NOT NULL,
  "source" varbinary(1024) NOT NULL,
  "position" bigint(20) DEFAULT NULL,
  "event_time" bigint(20) DEFAULT NULL,
  "updated_at" bigint(20) NOT NULL,
  PRIMARY KEY ("consumer","source")
);
INSERT INTO inbox_horizons (`consumer`, `source`, `position`, `event_time`, `updated_at`) VALUES ('audit', '', NULL, 1714979289000000, 1798709946468496);
INSERT INTO inbox_horizons (`consumer`, `source`, `position`, `event_time`, `updated_at`) VALUES ('audit', 'kafka:audit/0', 41, 1714979289000000, 1798709946468496);
INSERT INTO inbox_horizons (`consumer`, `source`, `position`, `event_time`, `updated_at`) VALUES ('billing', 'memory:orders', NULL, NULL, 1798709944852005);
CREATE TABLE "inbox_instances" (
  "consumer" varbinary(200) NOT NULL,
  "destination" varbinary(200) NOT NULL,
  "id" varbinary(1024) NOT NULL,
  "worker" varbinary(1024) NOT NULL,
  "report" longblob NOT NULL,
  "running" longblob NOT NULL,
  "stopped" int(11) NOT NULL,
  "started_at" bigint(20) NOT NULL,
  "beat_at" bigint(20) NOT NULL,
  PRIMARY KEY ("consumer","destination","id")
);
INSERT INTO inbox_instances (`consumer`, `destination`, `id`, `worker`, `report`, `running`, `stopped`, `started_at`, `beat_at`) VALUES ('billing', '', 'EXLTS5P3EIHZV6YB7QCLBEFR6W', 'fixture', '{"endpoints":["memory:orders"],"state":"working","state_ms":395,"lag":1,"in_flight":1,"pause":"unseen"}', '[]', 1, 1798709944897686, 1798709945267977);
CREATE TABLE "inbox_marks" (
  "id" bigint(20) NOT NULL AUTO_INCREMENT,
  "expires_at" bigint(20) NOT NULL,
  "upto" bigint(20) NOT NULL,
  "seen_at" bigint(20) DEFAULT NULL,
  PRIMARY KEY ("id")
);
CREATE TABLE "inbox_outbox" (
  "tenant" varbinary(200) NOT NULL DEFAULT '',
  "id" bigint(20) NOT NULL AUTO_INCREMENT,
  "destination" varbinary(200) NOT NULL,
  "lane" bigint(20) NOT NULL,
  "message_id" varbinary(1024) NOT NULL,
  "broker_key" longblob DEFAULT NULL,
  "headers" longblob DEFAULT NULL,
  "consumer" varbinary(200) NOT NULL DEFAULT '',
  "message_key" varbinary(512) NOT NULL DEFAULT '',
  "created_at" bigint(20) NOT NULL,
  "attempts" int(11) NOT NULL DEFAULT 0,
  "error" varbinary(8192) NOT NULL DEFAULT '',
  "retry_at" bigint(20) DEFAULT NULL,
  "body" longblob DEFAULT NULL,
  "held_lane" bigint(20) GENERATED ALWAYS AS (case when "retry_at" is not null then "lane" end) STORED,
  PRIMARY KEY ("id"),
  KEY "inbox_outbox_queue" ("destination","retry_at","id"),
  KEY "inbox_outbox_held" ("destination","held_lane")
);
CREATE TABLE "inbox_outbox_leases" (
  "destination" varbinary(200) NOT NULL,
  "bucket" int(11) NOT NULL,
  "token" bigint(20) NOT NULL,
  "lease_until" bigint(20) NOT NULL,
  PRIMARY KEY ("destination","bucket")
);
CREATE TABLE "inbox_parked" (
  "id" bigint(20) NOT NULL AUTO_INCREMENT,
  "tenant" varbinary(200) NOT NULL DEFAULT '',
  "consumer" varbinary(200) NOT NULL,
  "message_key" varbinary(512) NOT NULL,
  "fingerprint" varbinary(256) NOT NULL DEFAULT '',
  "lane" varbinary(512) NOT NULL DEFAULT '',
  "state" varbinary(16) NOT NULL,
  "reason" varbinary(200) NOT NULL,
  "error" varbinary(8192) NOT NULL DEFAULT '',
  "failure" varbinary(1024) NOT NULL DEFAULT '',
  "attempts" int(11) NOT NULL DEFAULT 0,
  "duplicates" bigint(20) NOT NULL DEFAULT 0,
  "message_id" varbinary(1024) NOT NULL DEFAULT '',
  "source" varbinary(1024) NOT NULL DEFAULT '',
  "position" bigint(20) DEFAULT NULL,
  "broker_key" longblob DEFAULT NULL,
  "headers" longblob DEFAULT NULL,
  "body" longblob DEFAULT NULL,
  "message_time" bigint(20) DEFAULT NULL,
  "event_time" bigint(20) DEFAULT NULL,
  "worker" varbinary(1024) NOT NULL DEFAULT '',
  "next_attempt_at" bigint(20) DEFAULT NULL,
  "lease_until" bigint(20) DEFAULT NULL,
  "token" bigint(20) DEFAULT NULL,
  "dead_at" bigint(20) DEFAULT NULL,
  "parked_at" bigint(20) NOT NULL,
  "updated_at" bigint(20) NOT NULL,
  "copy_at" bigint(20) DEFAULT NULL,
  "copied_at" bigint(20) DEFAULT NULL,
  "lane_state" tinyint(4) GENERATED ALWAYS AS (case when octet_length("lane") = 0 or "state" = 'discarded' then 0 when "state" = 'dead' then 2 else 1 end) STORED,
  "due_at" bigint(20) GENERATED ALWAYS AS (case when "state" in ('retry','waiting') then coalesce("next_attempt_at","parked_at") end) STORED,
  "died_at" bigint(20) GENERATED ALWAYS AS (case when "state" in ('dead','discarded') then coalesce("dead_at","parked_at") end) STORED,
  PRIMARY KEY ("id"),
  UNIQUE KEY "inbox_parked_message" ("tenant","consumer","message_key","fingerprint"),
  KEY "inbox_parked_due" ("consumer","lane_state","due_at"),
  KEY "inbox_parked_lanes" ("consumer","lane_state","lane","id"),
  KEY "inbox_parked_dead" ("consumer","died_at"),
  KEY "inbox_parked_copies" ("consumer","copy_at")
);
INSERT INTO inbox_parked (`id`, `tenant`, `consumer`, `message_key`, `fingerprint`, `lane`, `state`, `reason`, `error`, `failure`, `attempts`, `duplicates`, `message_id`, `source`, `position`, `broker_key`, `headers`, `body`, `message_time`, `event_time`, `worker`, `next_attempt_at`, `lease_until`, `token`, `dead_at`, `parked_at`, `updated_at`, `copy_at`, `copied_at`) VALUES (1, '', 'billing', 'D1|paid', 0x69f192eb0db1838304ed609f6995d661b2190c3f5256b7c914bed449b9c5eb7b, 'orders/D1', 'dead', 'permanent error', 'no such customer', '3cc6872d511c7871', 1, 0, 'orders#5', 'memory:orders', 4, 'D1', '[{"n":"dGVuYW50","v":"YWNtZQ=="},{"n":"cmF3","v":"AP8="}]', '{"orderId":"D1","eventType":"paid"}', 1798709945023830, 1798709945023830, 'fixture', NULL, NULL, NULL, 1798709945046392, 1798709945046392, 1798709945046392, NULL, NULL);
INSERT INTO inbox_parked (`id`, `tenant`, `consumer`, `message_key`, `fingerprint`, `lane`, `state`, `reason`, `error`, `failure`, `attempts`, `duplicates`, `message_id`, `source`, `position`, `broker_key`, `headers`, `body`, `message_time`, `event_time`, `worker`, `next_attempt_at`, `lease_until`, `token`, `dead_at`, `parked_at`, `updated_at`, `copy_at`, `copied_at`) VALUES (2, '', 'billing', 'A1|paid', 0x54f591ef1a4752c041c83e2c0164a71516e2a397ba49041d048825db80673d66, 'orders/A1', 'dead', 'conflict', 0x746865206b6579207761732068616e646c6564206265666f7265207769746820616e6f7468657220626f6479202866696e6765727072696e7420353466353931656631613437353263302c20746865206669727374206f6e6527732069732030636361393464643739303136663266293b20696620626f746820617265207468652073616d65206576656e742c2073657420436f6e6669672e46696e6765727072696e7420746f2069676e6f726520776861742064696666657273, '715c125cac57e2dd', 0, 0, 'orders#6', 'memory:orders', 5, 'A1', '[{"n":"dGVuYW50","v":"YWNtZQ=="},{"n":"cmF3","v":"AP8="}]', '{"orderId":"A1","eventType":"paid","amount":999}', 1798709945054878, 1798709945054878, 'fixture', NULL, NULL, NULL, 1798709945075832, 1798709945075832, 1798709945075832, NULL, NULL);
INSERT INTO inbox_parked (`id`, `tenant`, `consumer`, `message_key`, `fingerprint`, `lane`, `state`, `reason`, `error`, `failure`, `attempts`, `duplicates`, `message_id`, `source`, `position`, `broker_key`, `headers`, `body`, `message_time`, `event_time`, `worker`, `next_attempt_at`, `lease_until`, `token`, `dead_at`, `parked_at`, `updated_at`, `copy_at`, `copied_at`) VALUES (3, '', 'billing', 'R1|paid', 0xb738e11f18b2fc65577cf9eabe51c2cc755d17aed19e437fc9da0d9198991f46, 'orders/R1', 'retry', 'attempt failed', 'the ledger is busy (retry after 1h0m0s)', 'a841b410af6b2358', 1, 0, 'orders#7', 'memory:orders', 6, 'R1', '[{"n":"dGVuYW50","v":"YWNtZQ=="},{"n":"cmF3","v":"AP8="}]', '{"orderId":"R1","eventType":"paid"}', 1798709945097827, 1798709945097827, 'fixture', 1798153260000000, NULL, NULL, NULL, 1798709945220144, 1798709945220144, NULL, NULL);
INSERT INTO inbox_parked (`id`, `tenant`, `consumer`, `message_key`, `fingerprint`, `lane`, `state`, `reason`, `error`, `failure`, `attempts`, `duplicates`, `message_id`, `source`, `position`, `broker_key`, `headers`, `body`, `message_time`, `event_time`, `worker`, `next_attempt_at`, `lease_until`, `token`, `dead_at`, `parked_at`, `updated_at`, `copy_at`, `copied_at`) VALUES (4, '', 'billing', 'R1|shipped', 0xb16274117853d608fe56cd3f1b0db81d417b9522c879d0865d3f3db9e444856b, 'orders/R1', 'waiting', 'waits for its lane', '', '', 0, 0, 'orders#8', 'memory:orders', 7, 'R1', '[{"n":"dGVuYW50","v":"YWNtZQ=="},{"n":"cmF3","v":"AP8="}]', '{"orderId":"R1","eventType":"shipped"}', 1798709945232325, 1798709945232325, 'fixture', 9223372036854775807, NULL, NULL, NULL, 1798709945257559, 1798709945257559, NULL, NULL);
CREATE TABLE "inbox_pauses" (
  "worker" varbinary(1024) NOT NULL,
  "consumer" varbinary(200) NOT NULL,
  "destination" varbinary(200) NOT NULL,
  "reason" varbinary(200) NOT NULL,
  "note" varbinary(8192) NOT NULL,
  "paused_at" bigint(20) NOT NULL,
  "until" bigint(20) DEFAULT NULL,
  PRIMARY KEY ("worker","consumer","destination")
);
CREATE TABLE "inbox_purges" (
  "only_row" tinyint(4) NOT NULL DEFAULT 1,
  "marked_to" bigint(20) DEFAULT NULL,
  "swept_at" bigint(20) DEFAULT NULL,
  "worker" varbinary(1024) NOT NULL DEFAULT '',
  "busy_until" bigint(20) DEFAULT NULL,
  "updated_at" bigint(20) NOT NULL DEFAULT 0,
  PRIMARY KEY ("only_row")
);
INSERT INTO inbox_purges (`only_row`, `marked_to`, `swept_at`, `worker`, `busy_until`, `updated_at`) VALUES (1, 1798709946456674, 1798709946776233, '', 1798709957086689, 1798709947086689);
CREATE TABLE "inbox_replays" (
  "tenant" varbinary(200) NOT NULL DEFAULT '',
  "consumer" varbinary(200) NOT NULL,
  "message_key" varbinary(512) NOT NULL,
  "handled_at" bigint(20) NOT NULL,
  "replays" bigint(20) NOT NULL,
  "last_at" bigint(20) NOT NULL,
  "source" varbinary(1024) NOT NULL DEFAULT '',
  "position" bigint(20) DEFAULT NULL,
  PRIMARY KEY ("tenant","consumer","message_key")
);
INSERT INTO inbox_replays (`tenant`, `consumer`, `message_key`, `handled_at`, `replays`, `last_at`, `source`, `position`) VALUES ('', 'billing', 'A1|paid', 1798709944876103, 1, 1798709944957621, 'memory:orders', 1);
CREATE TABLE "inbox_rereads" (
  "consumer" varbinary(200) NOT NULL,
  "source" varbinary(1024) NOT NULL,
  "id" bigint(20) NOT NULL,
  "first_position" bigint(20) NOT NULL,
  "last_position" bigint(20) NOT NULL,
  "handled_to" bigint(20) NOT NULL,
  "replays" bigint(20) NOT NULL,
  "last_at" bigint(20) NOT NULL,
  "expires_at" bigint(20) DEFAULT NULL,
  PRIMARY KEY ("consumer","source","id")
);
CREATE TABLE "inbox_runs" (
  "consumer" varbinary(200) NOT NULL,
  "run_id" varbinary(1024) NOT NULL,
  "worker" varbinary(1024) NOT NULL DEFAULT '',
  "host" varbinary(1024) NOT NULL DEFAULT '',
  "started_at" bigint(20) NOT NULL,
  "beat_at" bigint(20) NOT NULL,
  PRIMARY KEY ("consumer","run_id")
);
CREATE TABLE "inbox_scheduled" (
  "tenant" varbinary(200) NOT NULL DEFAULT '',
  "id" bigint(20) NOT NULL AUTO_INCREMENT,
  "destination" varbinary(200) NOT NULL,
  "lane" bigint(20) NOT NULL,
  "message_id" varbinary(1024) NOT NULL,
  "broker_key" longblob DEFAULT NULL,
  "headers" longblob DEFAULT NULL,
  "consumer" varbinary(200) NOT NULL DEFAULT '',
  "message_key" varbinary(512) NOT NULL DEFAULT '',
  "created_at" bigint(20) NOT NULL,
  "due_at" bigint(20) NOT NULL,
  "body" longblob DEFAULT NULL,
  PRIMARY KEY ("id"),
  KEY "inbox_scheduled_due" ("destination","due_at","id"),
  KEY "inbox_scheduled_message" ("tenant","message_id")
);
CREATE TABLE "inbox_schema" (
  "only_row" tinyint(4) NOT NULL DEFAULT 1,
  "version" int(11) NOT NULL,
  "applied" int(11) NOT NULL,
  "outbox_identity" varbinary(200) DEFAULT NULL,
  PRIMARY KEY ("only_row")
);
INSERT INTO inbox_schema (`only_row`, `version`, `applied`, `outbox_identity`) VALUES (1, 7, 11, 0x0497e8f904fe11f2bd3402fc00000001);
CREATE TABLE "inbox_starts" (
  "tenant" varbinary(200) NOT NULL DEFAULT '',
  "consumer" varbinary(200) NOT NULL,
  "message_key" varbinary(512) NOT NULL,
  "fingerprint" varbinary(256) NOT NULL DEFAULT '',
  "starts" int(11) NOT NULL DEFAULT 1,
  "worker" varbinary(1024) NOT NULL DEFAULT '',
  "updated_at" bigint(20) NOT NULL,
  PRIMARY KEY ("tenant","consumer","message_key","fingerprint")
);
CREATE TABLE "inbox_steps" (
  "tenant" varbinary(200) NOT NULL DEFAULT '',
  "consumer" varbinary(200) NOT NULL,
  "message_key" varbinary(512) NOT NULL,
  "step" varbinary(1024) NOT NULL,
  "kind" varbinary(1024) NOT NULL DEFAULT '',
  "status" varbinary(32) NOT NULL,
  "request" longblob DEFAULT NULL,
  "result" longblob DEFAULT NULL,
  "error" varbinary(1024) NOT NULL DEFAULT '',
  "attempts" int(11) NOT NULL DEFAULT 1,
  "correlation_id" varbinary(1024) NOT NULL DEFAULT '',
  "started_at" bigint(20) NOT NULL,
  "finished_at" bigint(20) DEFAULT NULL,
  PRIMARY KEY ("tenant","consumer","message_key","step")
);
INSERT INTO inbox_steps (`tenant`, `consumer`, `message_key`, `step`, `kind`, `status`, `request`, `result`, `error`, `attempts`, `correlation_id`, `started_at`, `finished_at`) VALUES ('', 'fulfil', 'P1', 'charge', 'call', 'started', '{"first":true}', NULL, 'timeout', 1, '5b25b181-4115-80b7-a5b4-4218bf872c6e', 1798709947112647, 1798709947115229);
INSERT INTO inbox_steps (`tenant`, `consumer`, `message_key`, `step`, `kind`, `status`, `request`, `result`, `error`, `attempts`, `correlation_id`, `started_at`, `finished_at`) VALUES ('', 'fulfil', 'P1', 'reserve', 'tx', 'done', NULL, '"res-1"', '', 1, '', 1798709947110202, 1798709947110202);
