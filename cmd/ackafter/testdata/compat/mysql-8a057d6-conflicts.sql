CREATE TABLE "charges" (
  "body" varchar(100) NOT NULL
);
INSERT INTO charges (`body`) VALUES ('{"id":"A","payment":"P1"}');
INSERT INTO charges (`body`) VALUES ('{"id":"B","payment":"P2"}');
INSERT INTO charges (`body`) VALUES ('{"id":"D","payment":"P7"}');
INSERT INTO charges (`body`) VALUES ('{"id":"E","payment":"P8"}');
INSERT INTO charges (`body`) VALUES ('{"id":"A","payment":"P3"}');
INSERT INTO charges (`body`) VALUES ('{"id":"B","payment":"P4"}');
INSERT INTO charges (`body`) VALUES ('{"id":"C","payment":"P5"}');
INSERT INTO charges (`body`) VALUES ('{"id":"D","payment":"P9"}');
INSERT INTO charges (`body`) VALUES ('{"id":"E","payment":"P10"}');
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
INSERT INTO inbox (`tenant`, `consumer`, `message_key`, `status`, `fingerprint`, `message_id`, `source`, `position`, `event_time`, `worker`, `trace_id`, `attempts`, `result`, `result_meta`, `processed_at`, `expires_at`, `lease_until`, `token`) VALUES ('', 'billing', 'A', 'done', 0x0139a1aa323d6223469dfac5b8ab28250d363eff54fb87b69add5186efb79149, 'orders#1', 'kafka:orders/0', 3, 1714964400000000, 'fixture', '', 1, NULL, NULL, 1798889296996629, 1798889304996629, NULL, NULL);
INSERT INTO inbox (`tenant`, `consumer`, `message_key`, `status`, `fingerprint`, `message_id`, `source`, `position`, `event_time`, `worker`, `trace_id`, `attempts`, `result`, `result_meta`, `processed_at`, `expires_at`, `lease_until`, `token`) VALUES ('', 'billing', 'B', 'done', 0x58ae7c5f92d6f1fc03c553ef2ce222dbcaf1244a60bdafe64f75222df3c23ec5, 'orders#2', 'kafka:orders/0', 4, 1714968000000000, 'fixture', '', 1, NULL, NULL, 1798889297057454, 1798889305057454, NULL, NULL);
INSERT INTO inbox (`tenant`, `consumer`, `message_key`, `status`, `fingerprint`, `message_id`, `source`, `position`, `event_time`, `worker`, `trace_id`, `attempts`, `result`, `result_meta`, `processed_at`, `expires_at`, `lease_until`, `token`) VALUES ('', 'billing', 'C', 'done', 0x8702461aa1530f6ff468745674a30bc37e9dad55bade1e754ad65908e561062c, 'orders#5', 'kafka:orders/0', 5, 1714971600000000, 'fixture', '', 1, NULL, NULL, 1798889297085634, 1798889305085634, NULL, NULL);
INSERT INTO inbox (`tenant`, `consumer`, `message_key`, `status`, `fingerprint`, `message_id`, `source`, `position`, `event_time`, `worker`, `trace_id`, `attempts`, `result`, `result_meta`, `processed_at`, `expires_at`, `lease_until`, `token`) VALUES ('', 'refunds', 'D', 'done', 0x81cacc8de20234f36ef588b3b5d8dd8e8ef21918f388262ec1a02152aa44b6da, 'orders#1', 'kafka:orders/0', 9, 1714986000000000, 'fixture', '', 1, NULL, NULL, 1798889297181046, 4952489297181046, NULL, NULL);
INSERT INTO inbox (`tenant`, `consumer`, `message_key`, `status`, `fingerprint`, `message_id`, `source`, `position`, `event_time`, `worker`, `trace_id`, `attempts`, `result`, `result_meta`, `processed_at`, `expires_at`, `lease_until`, `token`) VALUES ('', 'refunds', 'E', 'done', 0x9c2e6759c132afdbe641a014fa089e82811a0ec61f9ab0366f98e4d17d6f6fa3, 'orders#2', 'kafka:orders/0', 10, 1714989600000000, 'fixture', '', 1, NULL, NULL, 1798889297225435, 4952489297225435, NULL, NULL);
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
INSERT INTO inbox_consumers (`consumer`, `key_definition`, `retention_us`, `first_seen_at`, `last_seen_at`) VALUES ('billing', 'json:id;v1', 8000000, 1798889287775483, 1798889306450452);
INSERT INTO inbox_consumers (`consumer`, `key_definition`, `retention_us`, `first_seen_at`, `last_seen_at`) VALUES ('refunds', 'json:id;v1', 3153600000000000, 1798889287887221, 1798889306604897);
CREATE TABLE "inbox_goose_version" (
  "id" bigint(20) unsigned NOT NULL AUTO_INCREMENT,
  "version_id" bigint(20) NOT NULL,
  "is_applied" tinyint(1) NOT NULL,
  "tstamp" timestamp NULL DEFAULT current_timestamp(),
  PRIMARY KEY ("id")
);
INSERT INTO inbox_goose_version (`id`, `version_id`, `is_applied`, `tstamp`) VALUES (1, 0, 1, '2027-01-02 11:28:07');
INSERT INTO inbox_goose_version (`id`, `version_id`, `is_applied`, `tstamp`) VALUES (2, 10, 1, '2027-01-02 11:28:07');
INSERT INTO inbox_goose_version (`id`, `version_id`, `is_applied`, `tstamp`) VALUES (3, 11, 1, '2027-01-02 11:28:07');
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
INSERT INTO inbox_horizons (`consumer`, `source`, `position`, `event_time`, `updated_at`) VALUES ('billing', 'kafka:orders/0', NULL, NULL, 1798889287798897);
INSERT INTO inbox_horizons (`consumer`, `source`, `position`, `event_time`, `updated_at`) VALUES ('refunds', 'kafka:orders/0', 8, 1714982400000000, 1798889297227560);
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
INSERT INTO inbox_instances (`consumer`, `destination`, `id`, `worker`, `report`, `running`, `stopped`, `started_at`, `beat_at`) VALUES ('billing', '', 'WWPOVSI3OANCQCCGQPQRKHD5SH', 'fixture', '{"endpoints":["memory:orders"],"state":"working","state_ms":99,"lag":0,"pause":"unseen"}', '[]', 1, 1798889306355012, 1798889306446427);
INSERT INTO inbox_instances (`consumer`, `destination`, `id`, `worker`, `report`, `running`, `stopped`, `started_at`, `beat_at`) VALUES ('refunds', '', 'E744TQ22REHLNSNVEJ5YFRJOOI', 'fixture', '{"endpoints":["memory:orders"],"state":"idle","state_ms":80,"lag":0,"settings":["Key=json:payment;v1","PreviousKey=json:id;v1"],"pause":"unseen"}', '[]', 1, 1798889306537718, 1798889306603897);
CREATE TABLE "inbox_marks" (
  "id" bigint(20) NOT NULL AUTO_INCREMENT,
  "expires_at" bigint(20) NOT NULL,
  "upto" bigint(20) NOT NULL,
  "seen_at" bigint(20) DEFAULT NULL,
  PRIMARY KEY ("id")
);
INSERT INTO inbox_marks (`id`, `expires_at`, `upto`, `seen_at`) VALUES (1, 253370764800000000, 253370764800000000, NULL);
INSERT INTO inbox_marks (`id`, `expires_at`, `upto`, `seen_at`) VALUES (2, 253370764800000000, 253370764800000000, NULL);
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
INSERT INTO inbox_parked (`id`, `tenant`, `consumer`, `message_key`, `fingerprint`, `lane`, `state`, `reason`, `error`, `failure`, `attempts`, `duplicates`, `message_id`, `source`, `position`, `broker_key`, `headers`, `body`, `message_time`, `event_time`, `worker`, `next_attempt_at`, `lease_until`, `token`, `dead_at`, `parked_at`, `updated_at`, `copy_at`, `copied_at`) VALUES (1, '', 'billing', 'A', 0x367accef8dae7f59c8f8d0976ce16b0defc4bc1b8b74db50942ace130bb0d6d8, 'orders/kafka:orders/0', 'dead', 'conflict', 0x746865206b6579207761732068616e646c6564206265666f7265207769746820616e6f7468657220626f6479202866696e6765727072696e7420333637616363656638646165376635392c20746865206669727374206f6e6527732069732030313339613161613332336436323233293b20696620626f746820617265207468652073616d65206576656e742c2073657420436f6e6669672e46696e6765727072696e7420746f2069676e6f726520776861742064696666657273, '715c125cac57e2dd', 0, 0, 'orders#3', 'kafka:orders/0', 1, NULL, '[{"n":"dGVuYW50","v":"YWNtZQ=="},{"n":"cmF3","v":"AP8="},{"n":"YWNrYWZ0ZXItYmVoaW5kLWhvcml6b24=","v":"dHJ1ZQ=="}]', '{"id":"A","payment":"P1"}', 1714957200000000, 1714957200000000, 'fixture', NULL, NULL, NULL, 1798889297073958, 1798889297073958, 1798889297073958, NULL, NULL);
INSERT INTO inbox_parked (`id`, `tenant`, `consumer`, `message_key`, `fingerprint`, `lane`, `state`, `reason`, `error`, `failure`, `attempts`, `duplicates`, `message_id`, `source`, `position`, `broker_key`, `headers`, `body`, `message_time`, `event_time`, `worker`, `next_attempt_at`, `lease_until`, `token`, `dead_at`, `parked_at`, `updated_at`, `copy_at`, `copied_at`) VALUES (2, '', 'billing', 'B', 0x49419369caa2b807c83ac2e8b1fd5269f4a2409bd10b446b010e3ad3ef80bf69, 'orders/kafka:orders/0', 'dead', 'outside window', 'the message is behind the horizon: its key may have been handled and forgotten', '37c950122ffd9806', 0, 0, 'orders#4', 'kafka:orders/0', 2, NULL, '[{"n":"dGVuYW50","v":"YWNtZQ=="},{"n":"cmF3","v":"AP8="},{"n":"YWNrYWZ0ZXItYmVoaW5kLWhvcml6b24=","v":"dHJ1ZQ=="}]', '{"id":"B","payment":"P2"}', 1714960800000000, 1714960800000000, 'fixture', NULL, NULL, 1798889306358192, 1798889306404340, 1798889297084443, 1798889306404340, NULL, NULL);
INSERT INTO inbox_parked (`id`, `tenant`, `consumer`, `message_key`, `fingerprint`, `lane`, `state`, `reason`, `error`, `failure`, `attempts`, `duplicates`, `message_id`, `source`, `position`, `broker_key`, `headers`, `body`, `message_time`, `event_time`, `worker`, `next_attempt_at`, `lease_until`, `token`, `dead_at`, `parked_at`, `updated_at`, `copy_at`, `copied_at`) VALUES (3, '', 'billing', 'C', 0xd36d5408f963111650adf93f5c3b0a08c5cdb15455ffb39da01131bb5b805006, 'orders/kafka:orders/0', 'dead', 'conflict', 0x746865206b6579207761732068616e646c6564206265666f7265207769746820616e6f7468657220626f6479202866696e6765727072696e7420643336643534303866393633313131362c20746865206669727374206f6e6527732069732038373032343631616131353330663666293b20696620626f746820617265207468652073616d65206576656e742c2073657420436f6e6669672e46696e6765727072696e7420746f2069676e6f726520776861742064696666657273, '715c125cac57e2dd', 0, 0, 'orders#6', 'kafka:orders/0', 6, NULL, '[{"n":"dGVuYW50","v":"YWNtZQ=="},{"n":"cmF3","v":"AP8="}]', '{"id":"C","payment":"P6"}', 1714975200000000, 1714975200000000, 'fixture', NULL, NULL, NULL, 1798889297132748, 1798889297132748, 1798889297132748, NULL, NULL);
INSERT INTO inbox_parked (`id`, `tenant`, `consumer`, `message_key`, `fingerprint`, `lane`, `state`, `reason`, `error`, `failure`, `attempts`, `duplicates`, `message_id`, `source`, `position`, `broker_key`, `headers`, `body`, `message_time`, `event_time`, `worker`, `next_attempt_at`, `lease_until`, `token`, `dead_at`, `parked_at`, `updated_at`, `copy_at`, `copied_at`) VALUES (4, '', 'refunds', 'D', 0x4ed5b53b491cf337ab22b69a257166a68ddd756aaefd5e9c41308c0bbc122d6d, 'orders/kafka:orders/0', 'dead', 'conflict', 0x746865206b6579207761732068616e646c6564206265666f7265207769746820616e6f7468657220626f6479202866696e6765727072696e7420346564356235336234393163663333372c20746865206669727374206f6e6527732069732038316361636338646532303233346633293b20696620626f746820617265207468652073616d65206576656e742c2073657420436f6e6669672e46696e6765727072696e7420746f2069676e6f726520776861742064696666657273, '715c125cac57e2dd', 0, 0, 'orders#3', 'kafka:orders/0', 7, NULL, '[{"n":"dGVuYW50","v":"YWNtZQ=="},{"n":"cmF3","v":"AP8="},{"n":"YWNrYWZ0ZXItYmVoaW5kLWhvcml6b24=","v":"dHJ1ZQ=="}]', '{"id":"D","payment":"P7"}', 1714978800000000, 1714978800000000, 'fixture', NULL, NULL, NULL, 1798889297246328, 1798889297246328, 1798889297246328, NULL, NULL);
INSERT INTO inbox_parked (`id`, `tenant`, `consumer`, `message_key`, `fingerprint`, `lane`, `state`, `reason`, `error`, `failure`, `attempts`, `duplicates`, `message_id`, `source`, `position`, `broker_key`, `headers`, `body`, `message_time`, `event_time`, `worker`, `next_attempt_at`, `lease_until`, `token`, `dead_at`, `parked_at`, `updated_at`, `copy_at`, `copied_at`) VALUES (5, '', 'refunds', 'E', 0xad22cfe7f72ab29e83f6afa12bc264d90de3ac4f3692f6f6807d18f028b3952b, 'orders/kafka:orders/0', 'dead', 'outside window', 'the message is behind the horizon: its key may have been handled and forgotten', '37c950122ffd9806', 0, 0, 'orders#4', 'kafka:orders/0', 8, NULL, '[{"n":"dGVuYW50","v":"YWNtZQ=="},{"n":"cmF3","v":"AP8="},{"n":"YWNrYWZ0ZXItYmVoaW5kLWhvcml6b24=","v":"dHJ1ZQ=="}]', '{"id":"E","payment":"P8"}', 1714982400000000, 1714982400000000, 'fixture', NULL, NULL, 1798889306555451, 1798889306584897, 1798889297255908, 1798889306584897, NULL, NULL);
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
INSERT INTO inbox_purges (`only_row`, `marked_to`, `swept_at`, `worker`, `busy_until`, `updated_at`) VALUES (1, NULL, NULL, '', NULL, 0);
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
INSERT INTO inbox_schema (`only_row`, `version`, `applied`, `outbox_identity`) VALUES (1, 7, 11, 0x956003e9069f11f2bd2002fc00000001);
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
