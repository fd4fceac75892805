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
INSERT INTO inbox (`tenant`, `consumer`, `message_key`, `status`, `fingerprint`, `message_id`, `source`, `position`, `event_time`, `worker`, `trace_id`, `attempts`, `result`, `result_meta`, `processed_at`, `expires_at`, `lease_until`, `token`) VALUES ('', 'billing', 'D1', 'done', 0xda5af9e792e6030abf275d3aaab2e0a5976979d9464668c80c34c7ab2e153071, '', '', NULL, NULL, 'fixture [key change 663859fa, marker for D1|paid]', '', 2, NULL, NULL, 1798709945231378, NULL, NULL, NULL);
INSERT INTO inbox (`tenant`, `consumer`, `message_key`, `status`, `fingerprint`, `message_id`, `source`, `position`, `event_time`, `worker`, `trace_id`, `attempts`, `result`, `result_meta`, `processed_at`, `expires_at`, `lease_until`, `token`) VALUES ('', 'billing', 'D2', 'done', 0x991cef687c5894e599404f843926f6dcc839544999bc0074b6641441023c5342, '', '', NULL, NULL, 'fixture [key change 663859fa, marker for D2|paid]', '', 2, NULL, NULL, 1798709945240029, NULL, NULL, NULL);
INSERT INTO inbox (`tenant`, `consumer`, `message_key`, `status`, `fingerprint`, `message_id`, `source`, `position`, `event_time`, `worker`, `trace_id`, `attempts`, `result`, `result_meta`, `processed_at`, `expires_at`, `lease_until`, `token`) VALUES ('', 'billing', 'N1', 'done', 0xd566ca1105c705111a5d1e79abeea7aa06947be1918f104c9b918c5b21115890, '', '', NULL, NULL, 'fixture [key change 663859fa, marker for N1|paid]', '', 1, '{"bytes":25}', NULL, 1798709945222840, NULL, NULL, NULL);
INSERT INTO inbox (`tenant`, `consumer`, `message_key`, `status`, `fingerprint`, `message_id`, `source`, `position`, `event_time`, `worker`, `trace_id`, `attempts`, `result`, `result_meta`, `processed_at`, `expires_at`, `lease_until`, `token`) VALUES ('', 'billing', 'N1|paid', 'done', 0xd566ca1105c705111a5d1e79abeea7aa06947be1918f104c9b918c5b21115890, '', '', NULL, NULL, 'fixture [key change 663859fa, previous key N1]', '', 1, '{"bytes":25}', NULL, 1798709945222840, NULL, NULL, NULL);
INSERT INTO inbox (`tenant`, `consumer`, `message_key`, `status`, `fingerprint`, `message_id`, `source`, `position`, `event_time`, `worker`, `trace_id`, `attempts`, `result`, `result_meta`, `processed_at`, `expires_at`, `lease_until`, `token`) VALUES ('', 'billing', 'O1', 'done', 0xecf221efcce5ab8fa043610e9c19be62ca1f7c3aecb15476188fd464d77d53cf, '', '', NULL, NULL, 'fixture', '', 1, '{"bytes":25}', NULL, 1798709944894704, NULL, NULL, NULL);
INSERT INTO inbox (`tenant`, `consumer`, `message_key`, `status`, `fingerprint`, `message_id`, `source`, `position`, `event_time`, `worker`, `trace_id`, `attempts`, `result`, `result_meta`, `processed_at`, `expires_at`, `lease_until`, `token`) VALUES ('', 'billing', 'P1', 'done', 0xa8189fbd28f91d438be091795b660ca02f853df89b304981095ed93c7f5ccf05, '', '', NULL, NULL, 'fixture [key change 663859fa, marker for P1|paid]', '', 1, NULL, NULL, 1798709945258635, NULL, NULL, NULL);
INSERT INTO inbox (`tenant`, `consumer`, `message_key`, `status`, `fingerprint`, `message_id`, `source`, `position`, `event_time`, `worker`, `trace_id`, `attempts`, `result`, `result_meta`, `processed_at`, `expires_at`, `lease_until`, `token`) VALUES ('', 'search', 'S1', 'done', 0x62b547044f6798aa74a063c6b31834e1222673114da33c5917a2131e5256e751, '', '', NULL, NULL, 'fixture', '', 1, '{"bytes":25}', NULL, 1798709945046673, NULL, NULL, NULL);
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
INSERT INTO inbox_actions (`id`, `acted_at`, `expires_at`, `actor`, `action`, `note`, `detail`, `tenant`, `consumer`, `message_key`, `destination`, `parked_id`, `reason`, `error`, `attempts`, `original`) VALUES (1, 1798709945379006, 4952309945362495, 'operator', 'discard', 'test data', '', '', 'billing', 'D1|paid', '', 1, 'permanent error', 'no such customer', 1, NULL);
INSERT INTO inbox_actions (`id`, `acted_at`, `expires_at`, `actor`, `action`, `note`, `detail`, `tenant`, `consumer`, `message_key`, `destination`, `parked_id`, `reason`, `error`, `attempts`, `original`) VALUES (2, 1798709945379006, 4952309945362495, 'operator', 'discard', 'test data', '', '', 'billing', 'D2|paid', '', 2, 'permanent error', 'no such customer', 1, NULL);
INSERT INTO inbox_actions (`id`, `acted_at`, `expires_at`, `actor`, `action`, `note`, `detail`, `tenant`, `consumer`, `message_key`, `destination`, `parked_id`, `reason`, `error`, `attempts`, `original`) VALUES (4, 1798709945528912, 4952309945524270, 'operator', 'retire', 'rebuilt', '', '', 'search', '', '', 0, '', '', 0, NULL);
CREATE TABLE "inbox_consumers" (
  "consumer" varbinary(200) NOT NULL,
  "key_definition" longblob NOT NULL,
  "retention_us" bigint(20) DEFAULT NULL,
  "first_seen_at" bigint(20) NOT NULL,
  "last_seen_at" bigint(20) NOT NULL,
  PRIMARY KEY ("consumer")
);
INSERT INTO inbox_consumers (`consumer`, `key_definition`, `retention_us`, `first_seen_at`, `last_seen_at`) VALUES ('billing', 0x6a736f6e3a69643b7631, NULL, 1798709944822656, 1798709945175922);
INSERT INTO inbox_consumers (`consumer`, `key_definition`, `retention_us`, `first_seen_at`, `last_seen_at`) VALUES ('search', 0x6a736f6e3a69643b7631, NULL, 1798709945000182, 1000000);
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
INSERT INTO inbox_instances (`consumer`, `destination`, `id`, `worker`, `report`, `running`, `stopped`, `started_at`, `beat_at`) VALUES ('billing', '', 'one', 'fixture', '{"state":"stuck","lag":-1,"new_state":"disconnected","reason":"it cannot read from the broker"}', '[{"key":"(disconnected)","ms":0,"error":"connection refused"}]', 0, 1798709945547047, 1798709945547047);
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
INSERT INTO inbox_parked (`id`, `tenant`, `consumer`, `message_key`, `fingerprint`, `lane`, `state`, `reason`, `error`, `failure`, `attempts`, `duplicates`, `message_id`, `source`, `position`, `broker_key`, `headers`, `body`, `message_time`, `event_time`, `worker`, `next_attempt_at`, `lease_until`, `token`, `dead_at`, `parked_at`, `updated_at`, `copy_at`, `copied_at`) VALUES (1, '', 'billing', 'D1|paid', 0xda5af9e792e6030abf275d3aaab2e0a5976979d9464668c80c34c7ab2e153071, '', 'discarded', 'permanent error', 'test data', '3cc6872d511c7871', 1, 0, '', '', NULL, NULL, NULL, NULL, NULL, NULL, 'fixture', NULL, NULL, NULL, 1798709945401906, 1798709945237262, 1798709945401906, NULL, NULL);
INSERT INTO inbox_parked (`id`, `tenant`, `consumer`, `message_key`, `fingerprint`, `lane`, `state`, `reason`, `error`, `failure`, `attempts`, `duplicates`, `message_id`, `source`, `position`, `broker_key`, `headers`, `body`, `message_time`, `event_time`, `worker`, `next_attempt_at`, `lease_until`, `token`, `dead_at`, `parked_at`, `updated_at`, `copy_at`, `copied_at`) VALUES (2, '', 'billing', 'D2|paid', 0x991cef687c5894e599404f843926f6dcc839544999bc0074b6641441023c5342, '', 'discarded', 'permanent error', 'test data', '3cc6872d511c7871', 1, 0, '', '', NULL, NULL, NULL, NULL, NULL, NULL, 'fixture', NULL, NULL, NULL, 1798709945401906, 1798709945243472, 1798709945401906, NULL, NULL);
INSERT INTO inbox_parked (`id`, `tenant`, `consumer`, `message_key`, `fingerprint`, `lane`, `state`, `reason`, `error`, `failure`, `attempts`, `duplicates`, `message_id`, `source`, `position`, `broker_key`, `headers`, `body`, `message_time`, `event_time`, `worker`, `next_attempt_at`, `lease_until`, `token`, `dead_at`, `parked_at`, `updated_at`, `copy_at`, `copied_at`) VALUES (3, '', 'billing', 'P1|paid', 0xa8189fbd28f91d438be091795b660ca02f853df89b304981095ed93c7f5ccf05, '', 'retry', 'not tried yet', '', '', 0, 0, '', '', NULL, NULL, '[{"n":"dGVuYW50","v":"YWNtZQ=="},{"n":"cmF3","v":"AP8="}]', '{"id":"P1","type":"paid"}', NULL, NULL, 'fixture', 1798153260000000, NULL, NULL, NULL, 1798709945268506, 1798709945268506, NULL, NULL);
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
INSERT INTO inbox_schema (`only_row`, `version`, `applied`, `outbox_identity`) VALUES (1, 7, 11, 0x04a0b4df04fe11f2bd3402fc00000001);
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
