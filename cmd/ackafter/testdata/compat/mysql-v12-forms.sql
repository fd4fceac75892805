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
INSERT INTO inbox (`tenant`, `consumer`, `message_key`, `status`, `fingerprint`, `message_id`, `source`, `position`, `event_time`, `worker`, `trace_id`, `attempts`, `result`, `result_meta`, `processed_at`, `expires_at`, `lease_until`, `token`) VALUES ('', 'audit', 'H1', 'done', 0xc5d28ebdf324f62451958cd9c6bfe70109f14beb6883714e7d1bf5306a7342f0, '', 'memory:audit', NULL, 1778051289000000, 'fixture', '', 1, NULL, NULL, 1798988073069129, 4164188073069129, NULL, -168592089000000);
INSERT INTO inbox (`tenant`, `consumer`, `message_key`, `status`, `fingerprint`, `message_id`, `source`, `position`, `event_time`, `worker`, `trace_id`, `attempts`, `result`, `result_meta`, `processed_at`, `expires_at`, `lease_until`, `token`) VALUES ('', 'billing', 'R1', 'done', 0xd28831731a936f1b46bc1fc4793d817d32c2d4e4f2357097b734b396cfaf51f8, 'orders#1', 'memory:orders', 0, 1798988070074033, 'fixture', '', 1, NULL, NULL, 1798988070079349, NULL, NULL, NULL);
INSERT INTO inbox (`tenant`, `consumer`, `message_key`, `status`, `fingerprint`, `message_id`, `source`, `position`, `event_time`, `worker`, `trace_id`, `attempts`, `result`, `result_meta`, `processed_at`, `expires_at`, `lease_until`, `token`) VALUES ('', 'partner', '/list|L1', 'done', 0x0150e37afaa1f4506132906a9b0fa8b3bc325754b016f9ad0cec4b98e9f3b98fd0cf3898bba5610318, 'L1', 'webhook:/list', NULL, NULL, 'fixture', '', 1, NULL, NULL, 1798988069889602, NULL, NULL, NULL);
INSERT INTO inbox (`tenant`, `consumer`, `message_key`, `status`, `fingerprint`, `message_id`, `source`, `position`, `event_time`, `worker`, `trace_id`, `attempts`, `result`, `result_meta`, `processed_at`, `expires_at`, `lease_until`, `token`) VALUES ('', 'partner', '/single|W1', 'done', 0x011e873523f59772e0823056bd4042888952064dffd7f744081e73e1ed20959edccf3898bba5613931, 'W1', 'webhook:/single', NULL, NULL, 'fixture', '', 1, NULL, NULL, 1798988069870769, NULL, NULL, NULL);
INSERT INTO inbox (`tenant`, `consumer`, `message_key`, `status`, `fingerprint`, `message_id`, `source`, `position`, `event_time`, `worker`, `trace_id`, `attempts`, `result`, `result_meta`, `processed_at`, `expires_at`, `lease_until`, `token`) VALUES ('', 'refunds', 'C1', 'done', 0xfd5a5d7e73e61835fb2cb050892893c99e46fdc3a473fc287803336025956c6f, '', 'memory:refunds', NULL, 1778051289000000, 'fixture [corrected]', '', 1, NULL, NULL, 1798988070002580, 4164188070002580, NULL, NULL);
INSERT INTO inbox (`tenant`, `consumer`, `message_key`, `status`, `fingerprint`, `message_id`, `source`, `position`, `event_time`, `worker`, `trace_id`, `attempts`, `result`, `result_meta`, `processed_at`, `expires_at`, `lease_until`, `token`) VALUES ('', 'refunds', 'C2', 'done', 0x49096504cf3f11ddfd89ddf165e96e623827d17082c7f2c35df8e0a2f74b8da0, '', 'memory:refunds', NULL, 1778051289000000, 'fixture [corrected]', '', 1, NULL, NULL, 1798988070002269, 4164188070002269, NULL, NULL);
INSERT INTO inbox (`tenant`, `consumer`, `message_key`, `status`, `fingerprint`, `message_id`, `source`, `position`, `event_time`, `worker`, `trace_id`, `attempts`, `result`, `result_meta`, `processed_at`, `expires_at`, `lease_until`, `token`) VALUES ('', 'refunds', 'C3', 'done', 0x16c427a2b5949e3b17a8b19093aebc80e6f7c2755f8af0846290962b47da0e79, '', 'memory:refunds', NULL, 1778051289000000, 'fixture', '', 1, NULL, NULL, 1798988070022228, 4164188070022228, NULL, NULL);
INSERT INTO inbox (`tenant`, `consumer`, `message_key`, `status`, `fingerprint`, `message_id`, `source`, `position`, `event_time`, `worker`, `trace_id`, `attempts`, `result`, `result_meta`, `processed_at`, `expires_at`, `lease_until`, `token`) VALUES ('', 'sms', 0x53c3ab20317c73656e74, 'done', 0x299911fc28f0e6b86b68502e9d07bf7cf7ef710c1e503a270cce48d5c1bb74d9, '', '', NULL, NULL, 'fixture', '', 1, NULL, NULL, 1798988069915889, NULL, NULL, NULL);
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
INSERT INTO inbox_actions (`id`, `acted_at`, `expires_at`, `actor`, `action`, `note`, `detail`, `tenant`, `consumer`, `message_key`, `destination`, `parked_id`, `reason`, `error`, `attempts`, `original`) VALUES (1, 1798988069942886, 4952588069941753, 'fixture', 'correct', 'a fixture', '', '', 'refunds', 'C1', '', 3, 'permanent error', 'no such currency', 1, '{"id":"C1","currency":"EURO","at":"2026-05-06T07:08:09Z"}');
INSERT INTO inbox_actions (`id`, `acted_at`, `expires_at`, `actor`, `action`, `note`, `detail`, `tenant`, `consumer`, `message_key`, `destination`, `parked_id`, `reason`, `error`, `attempts`, `original`) VALUES (2, 1798988069957745, 4952588069956934, 'fixture', 'correct', 'a fixture', '', '', 'refunds', 'C2', '', 4, 'permanent error', 'no such currency', 1, '{"id":"C2","currency":"EURO","at":"2026-05-06T07:08:09Z"}');
INSERT INTO inbox_actions (`id`, `acted_at`, `expires_at`, `actor`, `action`, `note`, `detail`, `tenant`, `consumer`, `message_key`, `destination`, `parked_id`, `reason`, `error`, `attempts`, `original`) VALUES (3, 1798988070212546, 4952588070217374, 'fixture', 'replay', 'a fixture', 'replay acce4dcb8d54: from file:orders, selection b8f8b3a4573a, unfinished', '', 'billing', '', '', 0, '', '', 0, NULL);
CREATE TABLE "inbox_checkpoints" (
  "name" varbinary(512) NOT NULL,
  "position" bigint(20) NOT NULL,
  "saved_at" bigint(20) NOT NULL,
  PRIMARY KEY ("name")
);
INSERT INTO inbox_checkpoints (`name`, `position`, `saved_at`) VALUES ('process:CDLDKVLXV7VGM3TGFYHFMD6YEU', 1798988069971941, 1798988069982143);
INSERT INTO inbox_checkpoints (`name`, `position`, `saved_at`) VALUES ('process:YFXVLF5XGNXOTDWB5MTPKSZSA6', 1798988070060035, 1798988070062025);
CREATE TABLE "inbox_consumers" (
  "consumer" varbinary(200) NOT NULL,
  "key_definition" longblob NOT NULL,
  "retention_us" bigint(20) DEFAULT NULL,
  "first_seen_at" bigint(20) NOT NULL,
  "last_seen_at" bigint(20) NOT NULL,
  PRIMARY KEY ("consumer")
);
INSERT INTO inbox_consumers (`consumer`, `key_definition`, `retention_us`, `first_seen_at`, `last_seen_at`) VALUES ('audit', 'json:id;v1', 2365200000000000, 1798988070536810, 1798988073059997);
INSERT INTO inbox_consumers (`consumer`, `key_definition`, `retention_us`, `first_seen_at`, `last_seen_at`) VALUES ('billing', 'json:id;v1', NULL, 1798988070054356, 1798988070381212);
INSERT INTO inbox_consumers (`consumer`, `key_definition`, `retention_us`, `first_seen_at`, `last_seen_at`) VALUES ('partner', 'header:ackafter-endpoint,ackafter-event;v1', NULL, 1798988069843055, 1798988069843055);
INSERT INTO inbox_consumers (`consumer`, `key_definition`, `retention_us`, `first_seen_at`, `last_seen_at`) VALUES ('refunds', 'json:id;v1', 2365200000000000, 1798988069927797, 1798988070020781);
INSERT INTO inbox_consumers (`consumer`, `key_definition`, `retention_us`, `first_seen_at`, `last_seen_at`) VALUES ('sms', 'form:sid,data[status];v1', NULL, 1798988069907883, 1798988069907883);
CREATE TABLE "inbox_goose_version" (
  "id" bigint(20) unsigned NOT NULL AUTO_INCREMENT,
  "version_id" bigint(20) NOT NULL,
  "is_applied" tinyint(1) NOT NULL,
  "tstamp" timestamp NULL DEFAULT current_timestamp(),
  PRIMARY KEY ("id")
);
INSERT INTO inbox_goose_version (`id`, `version_id`, `is_applied`, `tstamp`) VALUES (1, 0, 1, '2027-01-03 14:54:29');
INSERT INTO inbox_goose_version (`id`, `version_id`, `is_applied`, `tstamp`) VALUES (2, 10, 1, '2027-01-03 14:54:29');
INSERT INTO inbox_goose_version (`id`, `version_id`, `is_applied`, `tstamp`) VALUES (3, 11, 1, '2027-01-03 14:54:29');
INSERT INTO inbox_goose_version (`id`, `version_id`, `is_applied`, `tstamp`) VALUES (4, 12, 1, '2027-01-03 14:54:29');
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
INSERT INTO inbox_horizons (`consumer`, `source`, `position`, `event_time`, `updated_at`) VALUES ('audit', 'memory:audit', NULL, NULL, 1798988070540070);
INSERT INTO inbox_horizons (`consumer`, `source`, `position`, `event_time`, `updated_at`) VALUES ('billing', 'memory:orders', NULL, NULL, 1798988070075371);
INSERT INTO inbox_horizons (`consumer`, `source`, `position`, `event_time`, `updated_at`) VALUES ('refunds', 'memory:refunds', NULL, NULL, 1798988069930429);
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
INSERT INTO inbox_instances (`consumer`, `destination`, `id`, `worker`, `report`, `running`, `stopped`, `started_at`, `beat_at`) VALUES ('billing', '', 'LSK3CITLVQZFYXRTQLDA7H5QTV', 'fixture', 0x7b22656e64706f696e7473223a5b226d656d6f72793a6f7264657273225d2c227374617465223a2269646c65222c2273746174655f6d73223a3331352c226c6167223a302c227061757365223a22756e7365656e222c22696e74616b65223a227b5c226c616e65735c223a5c226b65795c222c5c226c6f6e676573745f6e735c223a34303230303030303030302c5c22706f6c6c735c223a747275657d227d, '[]', 1, 1798988070066877, 1798988070378612);
INSERT INTO inbox_instances (`consumer`, `destination`, `id`, `worker`, `report`, `running`, `stopped`, `started_at`, `beat_at`) VALUES ('refunds', '', 'A4AYGI5QXPFFJIKQELBVMERPW5', 'fixture', 0x7b227374617465223a2269646c65222c2273746174655f6d73223a33302c226c6167223a2d312c2273657474696e6773223a5b224576656e7454696d65225d2c227061757365223a22756e7365656e222c22696e74616b65223a227b5c226c616e65735c223a5c226e6f6e655c222c5c226c6f6e676573745f6e735c223a34303230303030303030302c5c22706f6c6c735c223a747275657d227d, '[]', 1, 1798988069993109, 1798988070015534);
CREATE TABLE "inbox_losses" (
  "id" varbinary(200) NOT NULL,
  "consumer" varbinary(200) NOT NULL,
  "found_at" bigint(20) NOT NULL,
  "report" longblob NOT NULL,
  PRIMARY KEY ("id")
);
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
INSERT INTO inbox_parked (`id`, `tenant`, `consumer`, `message_key`, `fingerprint`, `lane`, `state`, `reason`, `error`, `failure`, `attempts`, `duplicates`, `message_id`, `source`, `position`, `broker_key`, `headers`, `body`, `message_time`, `event_time`, `worker`, `next_attempt_at`, `lease_until`, `token`, `dead_at`, `parked_at`, `updated_at`, `copy_at`, `copied_at`) VALUES (1, '', 'partner', '/single|W2', 0x0199b594c103d20e532154c78ac681f6c58889b007cc4a7586dcc8fbbe5ef29fddcf3898bba561ea9f, '', 'retry', 'not tried yet', '', '', 0, 0, 'W2', 'webhook:/single', NULL, NULL, '[{"n":"Y29udGVudC10eXBl","v":"YXBwbGljYXRpb24vanNvbg=="},{"n":"YWNrYWZ0ZXItZW5kcG9pbnQ=","v":"L3NpbmdsZQ=="},{"n":"YWNrYWZ0ZXItZXZlbnQ=","v":"VzI="},{"n":"YWNrYWZ0ZXItZmluZ2VycHJpbnQ=","v":"QVptMWxNRUQwZzVUSVZUSGlzYUI5c1dJaWJBSHpFcDFodHpJKzc1ZThwL2R6emlZdTZWaDZwOA=="}]', '{"id":"W2","attempt":1,"amount":100}', NULL, NULL, 'fixture', 1798988069880792, NULL, NULL, NULL, 1798988069880792, 1798988069880792, NULL, NULL);
INSERT INTO inbox_parked (`id`, `tenant`, `consumer`, `message_key`, `fingerprint`, `lane`, `state`, `reason`, `error`, `failure`, `attempts`, `duplicates`, `message_id`, `source`, `position`, `broker_key`, `headers`, `body`, `message_time`, `event_time`, `worker`, `next_attempt_at`, `lease_until`, `token`, `dead_at`, `parked_at`, `updated_at`, `copy_at`, `copied_at`) VALUES (2, '', 'partner', '/list|sha256:454f57dbc792a32cae4b7baed59844ff1dc71b3f68d505aeb22c0eaa092b3cb2', 0x019e7601221f13b5d7a3a188bae0e07ca6fc41a7af24fa7fabf0daa88d5fdefb59cf389559edb474f9, '', 'dead', 'permanent error', 'webhook: id of the event: keyfunc: json "id": is missing; a retry runs the event with the hash of its body as its id', 'ed252697ff07cf8e', 1, 0, 'sha256:454f57dbc792a32cae4b7baed59844ff1dc71b3f68d505aeb22c0eaa092b3cb2', 'webhook:/list', NULL, NULL, '[{"n":"Y29udGVudC10eXBl","v":"YXBwbGljYXRpb24vanNvbg=="},{"n":"YWNrYWZ0ZXItZW5kcG9pbnQ=","v":"L2xpc3Q="},{"n":"YWNrYWZ0ZXItZXZlbnQ=","v":"c2hhMjU2OjQ1NGY1N2RiYzc5MmEzMmNhZTRiN2JhZWQ1OTg0NGZmMWRjNzFiM2Y2OGQ1MDVhZWIyMmMwZWFhMDkyYjNjYjI="},{"n":"YWNrYWZ0ZXItZmluZ2VycHJpbnQ=","v":"QVo1MkFTSWZFN1hYbzZHSXV1RGdmS2I4UWFldkpQcC9xL0RhcUkxZjN2dFp6emlWV2UyMGRQaw=="}]', '{"note":"no id","amount":5}', NULL, NULL, 'fixture', NULL, NULL, NULL, 1798988069897823, 1798988069897823, 1798988069897823, NULL, NULL);
INSERT INTO inbox_parked (`id`, `tenant`, `consumer`, `message_key`, `fingerprint`, `lane`, `state`, `reason`, `error`, `failure`, `attempts`, `duplicates`, `message_id`, `source`, `position`, `broker_key`, `headers`, `body`, `message_time`, `event_time`, `worker`, `next_attempt_at`, `lease_until`, `token`, `dead_at`, `parked_at`, `updated_at`, `copy_at`, `copied_at`) VALUES (5, '', 'refunds', 'C1', 0xfeeb6a3a37347b062415e7f6bea36eedb76224b4dbd903e681d1a1b23ac035f4, '', 'dead', 'conflict', 0x746865206b6579207761732068616e646c6564206265666f7265207769746820616e6f7468657220626f6479202866696e6765727072696e7420666565623661336133373334376230362c20746865206669727374206f6e6527732069732066643561356437653733653631383335293b20696620626f746820617265207468652073616d65206576656e742c2073657420436f6e6669672e46696e6765727072696e7420746f2069676e6f726520776861742064696666657273, '715c125cac57e2dd', 0, 0, '', 'memory:refunds', NULL, NULL, '[{"n":"YWNrYWZ0ZXItbWF5LWhhdmUtcnVu","v":"dHJ1ZQ=="}]', '{"id":"C1","currency":"EUR","at":"2026-05-06T07:08:09Z"}', NULL, 1778051289000000, 'fixture', NULL, NULL, NULL, 1798988070033716, 1798988070033716, 1798988070033716, NULL, NULL);
INSERT INTO inbox_parked (`id`, `tenant`, `consumer`, `message_key`, `fingerprint`, `lane`, `state`, `reason`, `error`, `failure`, `attempts`, `duplicates`, `message_id`, `source`, `position`, `broker_key`, `headers`, `body`, `message_time`, `event_time`, `worker`, `next_attempt_at`, `lease_until`, `token`, `dead_at`, `parked_at`, `updated_at`, `copy_at`, `copied_at`) VALUES (6, '', 'refunds', 'C3', 0xeebedd6f372bf900465a5295b8607c50d0a855c95cc39b3ca4071a226197cd3e, '', 'dead', 'conflict', 0x746865206b6579207761732068616e646c6564206265666f7265207769746820616e6f7468657220626f6479202866696e6765727072696e7420656562656464366633373262663930302c20746865206669727374206f6e6527732069732031366334323761326235393439653362293b20696620626f746820617265207468652073616d65206576656e742c2073657420436f6e6669672e46696e6765727072696e7420746f2069676e6f726520776861742064696666657273, '715c125cac57e2dd', 0, 0, '', 'memory:refunds', NULL, NULL, NULL, '{"id":"C3","currency":"EUR","at":"2026-05-06T07:08:09Z"}', NULL, 1778051289000000, 'fixture', NULL, NULL, NULL, 1798988070043769, 1798988070043769, 1798988070043769, NULL, NULL);
INSERT INTO inbox_parked (`id`, `tenant`, `consumer`, `message_key`, `fingerprint`, `lane`, `state`, `reason`, `error`, `failure`, `attempts`, `duplicates`, `message_id`, `source`, `position`, `broker_key`, `headers`, `body`, `message_time`, `event_time`, `worker`, `next_attempt_at`, `lease_until`, `token`, `dead_at`, `parked_at`, `updated_at`, `copy_at`, `copied_at`) VALUES (8, '', 'billing', 'R2', 0x83bc52ac4d6e12830d1516cb3dfbb2b6cb40408f0414c28e692a7bb524ae9cb0, 'orders/A', 'dead', 'permanent error', 'replay acce4dcb8d54: no such customer', '3cc6872d511c7871', 1, 0, '', 'memory:orders', NULL, 'A', '[{"n":"YWNrYWZ0ZXItcmVwbGF5ZWQ=","v":"MjAyNy0wMS0wM1QxNDo1NDozMC4yMTI1NDZa"}]', '{"id":"R2"}', NULL, NULL, 'fixture', NULL, NULL, NULL, 1798988070366571, 1798988070366571, 1798988070366571, NULL, NULL);
INSERT INTO inbox_parked (`id`, `tenant`, `consumer`, `message_key`, `fingerprint`, `lane`, `state`, `reason`, `error`, `failure`, `attempts`, `duplicates`, `message_id`, `source`, `position`, `broker_key`, `headers`, `body`, `message_time`, `event_time`, `worker`, `next_attempt_at`, `lease_until`, `token`, `dead_at`, `parked_at`, `updated_at`, `copy_at`, `copied_at`) VALUES (9, '', 'billing', 'invalid:acce4dcb8d5400000000000000000000', 'NSSNT5X4RMZTNIOSVZ5P4ND4SG', 'orders/A', 'retry', 'not tried yet', 'replay acce4dcb8d54: not tried yet', '', 0, 0, '', 'memory:orders', NULL, 'A', '[{"n":"YWNrYWZ0ZXItcmVwbGF5ZWQ=","v":"MjAyNy0wMS0wM1QxNDo1NDozMC4yMTI1NDZa"}]', '{"id":"R3"}', NULL, NULL, '', 1798988070521482, NULL, NULL, NULL, 1798988070383272, 1798988070383272, NULL, NULL);
INSERT INTO inbox_parked (`id`, `tenant`, `consumer`, `message_key`, `fingerprint`, `lane`, `state`, `reason`, `error`, `failure`, `attempts`, `duplicates`, `message_id`, `source`, `position`, `broker_key`, `headers`, `body`, `message_time`, `event_time`, `worker`, `next_attempt_at`, `lease_until`, `token`, `dead_at`, `parked_at`, `updated_at`, `copy_at`, `copied_at`) VALUES (10, '', 'billing', 'invalid:acce4dcb8d5400000000000000000000', 'BW6BEM6OLPLBRKWUNFE73NAO54', 'orders/A', 'retry', 'not tried yet', 'replay acce4dcb8d54: not tried yet', '', 0, 0, '', 'memory:orders', NULL, 'A', '[{"n":"YWNrYWZ0ZXItcmVwbGF5ZWQ=","v":"MjAyNy0wMS0wM1QxNDo1NDozMC4yMTI1NDZa"}]', '{"id":"R1"}', NULL, NULL, '', 1798988070521482, NULL, NULL, NULL, 1798988070384923, 1798988070384923, NULL, NULL);
INSERT INTO inbox_parked (`id`, `tenant`, `consumer`, `message_key`, `fingerprint`, `lane`, `state`, `reason`, `error`, `failure`, `attempts`, `duplicates`, `message_id`, `source`, `position`, `broker_key`, `headers`, `body`, `message_time`, `event_time`, `worker`, `next_attempt_at`, `lease_until`, `token`, `dead_at`, `parked_at`, `updated_at`, `copy_at`, `copied_at`) VALUES (11, '', 'billing', 'invalid:acce4dcb8d5400000000000000000000', 'FO3HBENX4ECBOLRLN7F5Q25KHY', 'orders/A', 'retry', 'not tried yet', 'replay acce4dcb8d54: not tried yet', '', 0, 0, '', 'memory:orders', NULL, 'A', '[{"n":"YWNrYWZ0ZXItcmVwbGF5ZWQ=","v":"MjAyNy0wMS0wM1QxNDo1NDozMC4yMTI1NDZa"}]', '{"id":"R1","amount":5}', NULL, NULL, '', 1798988070521482, NULL, NULL, NULL, 1798988070385467, 1798988070385467, NULL, NULL);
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
INSERT INTO inbox_schema (`only_row`, `version`, `applied`, `outbox_identity`) VALUES (1, 7, 12, 0x94125f59078511f2a4a402fc00000001);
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
