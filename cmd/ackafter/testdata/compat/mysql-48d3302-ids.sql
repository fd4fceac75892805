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
INSERT INTO inbox (`tenant`, `consumer`, `message_key`, `status`, `fingerprint`, `message_id`, `source`, `position`, `event_time`, `worker`, `trace_id`, `attempts`, `result`, `result_meta`, `processed_at`, `expires_at`, `lease_until`, `token`) VALUES ('', 'fulfil', 'step', 'done', 0x66029d6b5148cf8f77a89ae056de4286ceed43c8ddfb1804716b20c7b2183c50, 'm3', '', NULL, 1714979289123456, 'fixture', '', 1, NULL, NULL, 1798709945752981, 1799314745752981, NULL, NULL);
INSERT INTO inbox (`tenant`, `consumer`, `message_key`, `status`, `fingerprint`, `message_id`, `source`, `position`, `event_time`, `worker`, `trace_id`, `attempts`, `result`, `result_meta`, `processed_at`, `expires_at`, `lease_until`, `token`) VALUES ('acme', 'billing', 'event time', 'done', 0x1e9ca99e59a3c5043d5665be5171efdf2565b2a8f323b8c90a05901a62b597e4, '', '', NULL, 1714521600000000, 'fixture', '', 1, NULL, NULL, 1798709945656495, 1799314745656495, NULL, NULL);
INSERT INTO inbox (`tenant`, `consumer`, `message_key`, `status`, `fingerprint`, `message_id`, `source`, `position`, `event_time`, `worker`, `trace_id`, `attempts`, `result`, `result_meta`, `processed_at`, `expires_at`, `lease_until`, `token`) VALUES ('acme', 'billing', 'id', 'done', 0x585cc9741cfde6e833ca1f28630dfd32c1af340cf10fda3492959bb0f023c570, 'm1', 'rabbitmq:orders', NULL, 1714979289123456, 'fixture', '', 1, NULL, NULL, 1798709945173047, 1799314745173047, NULL, NULL);
INSERT INTO inbox (`tenant`, `consumer`, `message_key`, `status`, `fingerprint`, `message_id`, `source`, `position`, `event_time`, `worker`, `trace_id`, `attempts`, `result`, `result_meta`, `processed_at`, `expires_at`, `lease_until`, `token`) VALUES ('acme', 'billing', 'id without a time', 'done', 0xdac02fc89d73f78e75b596a77368c9f0b4503b6c53e185a278c0657466227ff6, 'm2', 'rabbitmq:orders', NULL, NULL, 'fixture', '', 1, NULL, NULL, 1798709945306855, NULL, NULL, NULL);
INSERT INTO inbox (`tenant`, `consumer`, `message_key`, `status`, `fingerprint`, `message_id`, `source`, `position`, `event_time`, `worker`, `trace_id`, `attempts`, `result`, `result_meta`, `processed_at`, `expires_at`, `lease_until`, `token`) VALUES ('acme', 'billing', 'outbox', 'done', 0x7f456557c0d4a2189280b38ac163f9355b0be2013d34de38b15ef751023063c4, '', '', NULL, NULL, 'fixture', '', 1, NULL, NULL, 1798709945415958, 1799314745415958, NULL, NULL);
INSERT INTO inbox (`tenant`, `consumer`, `message_key`, `status`, `fingerprint`, `message_id`, `source`, `position`, `event_time`, `worker`, `trace_id`, `attempts`, `result`, `result_meta`, `processed_at`, `expires_at`, `lease_until`, `token`) VALUES ('acme', 'billing', 'position', 'done', 0x5e830c760d921aa748b6054994e7c1500126f40d8da20ae1e782a6e55a6c209b, '', 'kafka:orders/0', 7, 1714979289123456, 'fixture', '', 1, NULL, NULL, 1798709944954025, 1799314744954025, NULL, NULL);
INSERT INTO inbox (`tenant`, `consumer`, `message_key`, `status`, `fingerprint`, `message_id`, `source`, `position`, `event_time`, `worker`, `trace_id`, `attempts`, `result`, `result_meta`, `processed_at`, `expires_at`, `lease_until`, `token`) VALUES ('acme', 'billing', 'webhook', 'done', 0x870ced6d18586f49d4255dc6a5f69f71776f895469b4b765ad605e0fba943e4d, 'evt_1', 'webhook:/stripe', NULL, 1714979289123456, 'fixture', '', 1, NULL, NULL, 1798709945535055, 1799314745535055, NULL, NULL);
INSERT INTO inbox (`tenant`, `consumer`, `message_key`, `status`, `fingerprint`, `message_id`, `source`, `position`, `event_time`, `worker`, `trace_id`, `attempts`, `result`, `result_meta`, `processed_at`, `expires_at`, `lease_until`, `token`) VALUES ('acme', 'billing', 'webhook without a time', 'done', 0x3d9a0e33395e1c6246c5227a36a02da31305a8f740de9a8c12bea7c9ad9b3d74, 'delivery-1', 'webhook:/github', NULL, NULL, 'fixture', '', 1, NULL, NULL, 1798709945591449, 1799314745591449, NULL, NULL);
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
INSERT INTO inbox_consumers (`consumer`, `key_definition`, `retention_us`, `first_seen_at`, `last_seen_at`) VALUES ('billing', 0x6a736f6e3a69643b7631, 604800000000, 1798709944875367, 1798709945648823);
INSERT INTO inbox_consumers (`consumer`, `key_definition`, `retention_us`, `first_seen_at`, `last_seen_at`) VALUES ('fulfil', 0x6a736f6e3a69643b7631, 604800000000, 1798709945716717, 1798709945716717);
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
INSERT INTO inbox_horizons (`consumer`, `source`, `position`, `event_time`, `updated_at`) VALUES ('billing', 'kafka:orders/0', NULL, NULL, 1798709944914108);
INSERT INTO inbox_horizons (`consumer`, `source`, `position`, `event_time`, `updated_at`) VALUES ('billing', 'rabbitmq:orders', NULL, NULL, 1798709945091915);
INSERT INTO inbox_horizons (`consumer`, `source`, `position`, `event_time`, `updated_at`) VALUES ('billing', 'webhook:/stripe', NULL, NULL, 1798709945521236);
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
INSERT INTO inbox_outbox (`tenant`, `id`, `destination`, `lane`, `message_id`, `broker_key`, `headers`, `consumer`, `message_key`, `created_at`, `attempts`, `error`, `retry_at`, `body`) VALUES ('acme', 1, 'orders', 815634507993410282, '018f4cbb-3823-79a5-a247-17591b99e536', 'A1', '[{"n":"dHlwZQ==","v":"cGFpZA=="},{"n":"dHJhY2VwYXJlbnQ=","v":"YW55"},{"n":"cmF3","v":"AP8="},{"n":"YWNrYWZ0ZXItZGVkdXBsaWNhdGlvbi1pZA==","v":"WlNFS0hWVDRFTENJUVJLNVdKR1VDTlM0SU0="}]', 'billing', 'position', 1798709944983611, 0, '', NULL, NULL);
INSERT INTO inbox_outbox (`tenant`, `id`, `destination`, `lane`, `message_id`, `broker_key`, `headers`, `consumer`, `message_key`, `created_at`, `attempts`, `error`, `retry_at`, `body`) VALUES ('acme', 2, 'orders', 815634507993410282, '018f4cbb-3823-78f3-ac2c-41ecb71adba1', 'A1', '[{"n":"dHlwZQ==","v":"cGFpZA=="},{"n":"dHJhY2VwYXJlbnQ=","v":"YW55"},{"n":"cmF3","v":"AP8="},{"n":"YWNrYWZ0ZXItZGVkdXBsaWNhdGlvbi1pZA==","v":"UVpFR1JDTjJHSktYM0tKQUwyTVJOQk5DTDc="}]', 'billing', 'position', 1798709944989668, 0, '', NULL, NULL);
INSERT INTO inbox_outbox (`tenant`, `id`, `destination`, `lane`, `message_id`, `broker_key`, `headers`, `consumer`, `message_key`, `created_at`, `attempts`, `error`, `retry_at`, `body`) VALUES ('zeta', 3, 'mail', 4976660621339895373, '018f4cbb-3823-7ba5-929e-f5c5d10bb5fb', NULL, '[{"n":"YWNrYWZ0ZXItZGVkdXBsaWNhdGlvbi1pZA==","v":"QVg3VDVLQkxaNjVaMlVMVDRZRVo3TlVRQUY="}]', 'billing', 'position', 1798709944993926, 0, '', NULL, NULL);
INSERT INTO inbox_outbox (`tenant`, `id`, `destination`, `lane`, `message_id`, `broker_key`, `headers`, `consumer`, `message_key`, `created_at`, `attempts`, `error`, `retry_at`, `body`) VALUES ('acme', 4, 'orders', 815634507993410282, '018f4cbb-3823-7bbe-8427-78c9441af5ea', 'A1', '[{"n":"dHlwZQ==","v":"cGFpZA=="},{"n":"dHJhY2VwYXJlbnQ=","v":"YW55"},{"n":"cmF3","v":"AP8="},{"n":"YWNrYWZ0ZXItZGVkdXBsaWNhdGlvbi1pZA==","v":"N0pTWkNGSlNRV09DRzdQTTQ0MlJZWTVPWk8="}]', 'billing', 'id', 1798709945228978, 0, '', NULL, NULL);
INSERT INTO inbox_outbox (`tenant`, `id`, `destination`, `lane`, `message_id`, `broker_key`, `headers`, `consumer`, `message_key`, `created_at`, `attempts`, `error`, `retry_at`, `body`) VALUES ('acme', 5, 'orders', 815634507993410282, '018f4cbb-3823-73b0-a25d-c666e3feb7eb', 'A1', '[{"n":"dHlwZQ==","v":"cGFpZA=="},{"n":"dHJhY2VwYXJlbnQ=","v":"YW55"},{"n":"cmF3","v":"AP8="},{"n":"YWNrYWZ0ZXItZGVkdXBsaWNhdGlvbi1pZA==","v":"TEU1VTVCTERZV01XT0dVQUI2SU5LQUpRUUY="}]', 'billing', 'id', 1798709945235161, 0, '', NULL, NULL);
INSERT INTO inbox_outbox (`tenant`, `id`, `destination`, `lane`, `message_id`, `broker_key`, `headers`, `consumer`, `message_key`, `created_at`, `attempts`, `error`, `retry_at`, `body`) VALUES ('zeta', 6, 'mail', 4976660621339895373, '018f4cbb-3823-7b6f-b442-8f50d79e102b', NULL, '[{"n":"YWNrYWZ0ZXItZGVkdXBsaWNhdGlvbi1pZA==","v":"TFVHQUNITERVNEYyUTJBVktNVUVOQ1JHQkw="}]', 'billing', 'id', 1798709945242113, 0, '', NULL, NULL);
INSERT INTO inbox_outbox (`tenant`, `id`, `destination`, `lane`, `message_id`, `broker_key`, `headers`, `consumer`, `message_key`, `created_at`, `attempts`, `error`, `retry_at`, `body`) VALUES ('acme', 7, 'orders', 815634507993410282, '821d1148-7dba-7198-809e-7b2e0bc00699', 'A1', '[{"n":"dHlwZQ==","v":"cGFpZA=="},{"n":"dHJhY2VwYXJlbnQ=","v":"YW55"},{"n":"cmF3","v":"AP8="},{"n":"YWNrYWZ0ZXItZGVkdXBsaWNhdGlvbi1pZA==","v":"T1lXVTdBVTRCRVlTTkJFWk1LTVpSNVBaNDY="}]', 'billing', 'id without a time', 1798709945325020, 0, '', NULL, NULL);
INSERT INTO inbox_outbox (`tenant`, `id`, `destination`, `lane`, `message_id`, `broker_key`, `headers`, `consumer`, `message_key`, `created_at`, `attempts`, `error`, `retry_at`, `body`) VALUES ('acme', 8, 'orders', 815634507993410282, '52745917-f480-7262-9eaa-6f159f08386a', 'A1', '[{"n":"dHlwZQ==","v":"cGFpZA=="},{"n":"dHJhY2VwYXJlbnQ=","v":"YW55"},{"n":"cmF3","v":"AP8="},{"n":"YWNrYWZ0ZXItZGVkdXBsaWNhdGlvbi1pZA==","v":"S1Q2N0JJU1dHV0xJNzJRUldXWjVFRkZXUEc="}]', 'billing', 'id without a time', 1798709945325545, 0, '', NULL, NULL);
INSERT INTO inbox_outbox (`tenant`, `id`, `destination`, `lane`, `message_id`, `broker_key`, `headers`, `consumer`, `message_key`, `created_at`, `attempts`, `error`, `retry_at`, `body`) VALUES ('zeta', 9, 'mail', 4976660621339895373, '1a22ef04-eaf7-7cb6-948c-39d6d05f6ffa', NULL, '[{"n":"YWNrYWZ0ZXItZGVkdXBsaWNhdGlvbi1pZA==","v":"VFFDSTM2WkVYU05EVkpNTUhNVUs1VE1GQkU="}]', 'billing', 'id without a time', 1798709945329677, 0, '', NULL, NULL);
INSERT INTO inbox_outbox (`tenant`, `id`, `destination`, `lane`, `message_id`, `broker_key`, `headers`, `consumer`, `message_key`, `created_at`, `attempts`, `error`, `retry_at`, `body`) VALUES ('acme', 10, 'orders', 815634507993410282, '019cd279-5e7b-78d9-852a-c57d2e82fb36', 'A1', '[{"n":"dHlwZQ==","v":"cGFpZA=="},{"n":"dHJhY2VwYXJlbnQ=","v":"YW55"},{"n":"cmF3","v":"AP8="},{"n":"YWNrYWZ0ZXItZGVkdXBsaWNhdGlvbi1pZA==","v":"T1I1MlA0RlpHTVpJRUdKVjc0NUw3UUFHSEM="}]', 'billing', 'outbox', 1798709945436493, 0, '', NULL, NULL);
INSERT INTO inbox_outbox (`tenant`, `id`, `destination`, `lane`, `message_id`, `broker_key`, `headers`, `consumer`, `message_key`, `created_at`, `attempts`, `error`, `retry_at`, `body`) VALUES ('acme', 11, 'orders', 815634507993410282, '019cd279-5e7b-7a2d-b05e-1d03b33b1c94', 'A1', '[{"n":"dHlwZQ==","v":"cGFpZA=="},{"n":"dHJhY2VwYXJlbnQ=","v":"YW55"},{"n":"cmF3","v":"AP8="},{"n":"YWNrYWZ0ZXItZGVkdXBsaWNhdGlvbi1pZA==","v":"SkpGRDZRUUUzMkRKRTZDNDZDQk1RS0FET1c="}]', 'billing', 'outbox', 1798709945451931, 0, '', NULL, NULL);
INSERT INTO inbox_outbox (`tenant`, `id`, `destination`, `lane`, `message_id`, `broker_key`, `headers`, `consumer`, `message_key`, `created_at`, `attempts`, `error`, `retry_at`, `body`) VALUES ('zeta', 12, 'mail', 4976660621339895373, '019cd279-5e7b-79ab-a68e-1a4531717f34', NULL, '[{"n":"YWNrYWZ0ZXItZGVkdXBsaWNhdGlvbi1pZA==","v":"NEtDRkdHN042SzdNWFlYWlBNRTIyNjdCRlY="}]', 'billing', 'outbox', 1798709945453737, 0, '', NULL, NULL);
INSERT INTO inbox_outbox (`tenant`, `id`, `destination`, `lane`, `message_id`, `broker_key`, `headers`, `consumer`, `message_key`, `created_at`, `attempts`, `error`, `retry_at`, `body`) VALUES ('acme', 13, 'orders', 815634507993410282, '018f4cbb-3823-790a-b6d6-d3219888fc9a', 'A1', '[{"n":"dHlwZQ==","v":"cGFpZA=="},{"n":"dHJhY2VwYXJlbnQ=","v":"YW55"},{"n":"cmF3","v":"AP8="},{"n":"YWNrYWZ0ZXItZGVkdXBsaWNhdGlvbi1pZA==","v":"N002VVdBWVlJSDNRRFlCNEpQTzJINEoyTk0="}]', 'billing', 'webhook', 1798709945549110, 0, '', NULL, NULL);
INSERT INTO inbox_outbox (`tenant`, `id`, `destination`, `lane`, `message_id`, `broker_key`, `headers`, `consumer`, `message_key`, `created_at`, `attempts`, `error`, `retry_at`, `body`) VALUES ('acme', 14, 'orders', 815634507993410282, '018f4cbb-3823-720f-bb77-72c920939990', 'A1', '[{"n":"dHlwZQ==","v":"cGFpZA=="},{"n":"dHJhY2VwYXJlbnQ=","v":"YW55"},{"n":"cmF3","v":"AP8="},{"n":"YWNrYWZ0ZXItZGVkdXBsaWNhdGlvbi1pZA==","v":"VkJEM0ZQUDVOTktKQzRQVTRDN05SQjRWT0U="}]', 'billing', 'webhook', 1798709945551339, 0, '', NULL, NULL);
INSERT INTO inbox_outbox (`tenant`, `id`, `destination`, `lane`, `message_id`, `broker_key`, `headers`, `consumer`, `message_key`, `created_at`, `attempts`, `error`, `retry_at`, `body`) VALUES ('zeta', 15, 'mail', 4976660621339895373, '018f4cbb-3823-72eb-bf28-f495cd2c2029', NULL, '[{"n":"YWNrYWZ0ZXItZGVkdXBsaWNhdGlvbi1pZA==","v":"Uk41NFE0SVpIWktNWklWVkdHUERCWDVQRFM="}]', 'billing', 'webhook', 1798709945553230, 0, '', NULL, NULL);
INSERT INTO inbox_outbox (`tenant`, `id`, `destination`, `lane`, `message_id`, `broker_key`, `headers`, `consumer`, `message_key`, `created_at`, `attempts`, `error`, `retry_at`, `body`) VALUES ('acme', 16, 'orders', 815634507993410282, 'a2bcd799-3923-773b-8b10-ced9f24876f5', 'A1', '[{"n":"dHlwZQ==","v":"cGFpZA=="},{"n":"dHJhY2VwYXJlbnQ=","v":"YW55"},{"n":"cmF3","v":"AP8="},{"n":"YWNrYWZ0ZXItZGVkdXBsaWNhdGlvbi1pZA==","v":"RFdNRVVBVTZXTEE3S0ZRRTdNWjM2M1ZXN0Q="}]', 'billing', 'webhook without a time', 1798709945605544, 0, '', NULL, NULL);
INSERT INTO inbox_outbox (`tenant`, `id`, `destination`, `lane`, `message_id`, `broker_key`, `headers`, `consumer`, `message_key`, `created_at`, `attempts`, `error`, `retry_at`, `body`) VALUES ('acme', 17, 'orders', 815634507993410282, '242cefd7-23af-7b18-9093-438cdee6fb41', 'A1', '[{"n":"dHlwZQ==","v":"cGFpZA=="},{"n":"dHJhY2VwYXJlbnQ=","v":"YW55"},{"n":"cmF3","v":"AP8="},{"n":"YWNrYWZ0ZXItZGVkdXBsaWNhdGlvbi1pZA==","v":"VVo0S1ZYUFVFVUVPWlNWMklBM1pRMlVRTDc="}]', 'billing', 'webhook without a time', 1798709945607385, 0, '', NULL, NULL);
INSERT INTO inbox_outbox (`tenant`, `id`, `destination`, `lane`, `message_id`, `broker_key`, `headers`, `consumer`, `message_key`, `created_at`, `attempts`, `error`, `retry_at`, `body`) VALUES ('zeta', 18, 'mail', 4976660621339895373, '40ca1441-fb88-703b-896f-94d5dc7fdd2e', NULL, '[{"n":"YWNrYWZ0ZXItZGVkdXBsaWNhdGlvbi1pZA==","v":"N0pMRFVPRFhORUtLSEhFUEpISUNJVkYyRzI="}]', 'billing', 'webhook without a time', 1798709945608793, 0, '', NULL, NULL);
INSERT INTO inbox_outbox (`tenant`, `id`, `destination`, `lane`, `message_id`, `broker_key`, `headers`, `consumer`, `message_key`, `created_at`, `attempts`, `error`, `retry_at`, `body`) VALUES ('acme', 19, 'orders', 815634507993410282, '018f3173-7000-7176-aa12-fef5af4d3c6f', 'A1', '[{"n":"dHlwZQ==","v":"cGFpZA=="},{"n":"dHJhY2VwYXJlbnQ=","v":"YW55"},{"n":"cmF3","v":"AP8="},{"n":"YWNrYWZ0ZXItZGVkdXBsaWNhdGlvbi1pZA==","v":"N0oyWlEzVVJVSUFCWjM0WlBRMzNMQ0NTVVA="}]', 'billing', 'event time', 1798709945664978, 0, '', NULL, NULL);
INSERT INTO inbox_outbox (`tenant`, `id`, `destination`, `lane`, `message_id`, `broker_key`, `headers`, `consumer`, `message_key`, `created_at`, `attempts`, `error`, `retry_at`, `body`) VALUES ('acme', 20, 'orders', 815634507993410282, '018f3173-7000-7348-b7ba-f993f13ad68e', 'A1', '[{"n":"dHlwZQ==","v":"cGFpZA=="},{"n":"dHJhY2VwYXJlbnQ=","v":"YW55"},{"n":"cmF3","v":"AP8="},{"n":"YWNrYWZ0ZXItZGVkdXBsaWNhdGlvbi1pZA==","v":"UlpJRFEyTk4yUjJMQTNQNTNaTVJaTUZYQ0M="}]', 'billing', 'event time', 1798709945666864, 0, '', NULL, NULL);
INSERT INTO inbox_outbox (`tenant`, `id`, `destination`, `lane`, `message_id`, `broker_key`, `headers`, `consumer`, `message_key`, `created_at`, `attempts`, `error`, `retry_at`, `body`) VALUES ('zeta', 21, 'mail', 4976660621339895373, '018f3173-7000-7bb6-b1ae-2332c4e62b11', NULL, '[{"n":"YWNrYWZ0ZXItZGVkdXBsaWNhdGlvbi1pZA==","v":"NVAzMzNCTFRSQ09DWFpCNUNQRzZaQk9UMkE="}]', 'billing', 'event time', 1798709945668024, 0, '', NULL, NULL);
INSERT INTO inbox_outbox (`tenant`, `id`, `destination`, `lane`, `message_id`, `broker_key`, `headers`, `consumer`, `message_key`, `created_at`, `attempts`, `error`, `retry_at`, `body`) VALUES ('', 22, 'orders', 815634507993410282, '018f4cbb-3823-7045-ab22-c2d23a22537b', 'A1', '[{"n":"dHlwZQ==","v":"cGFpZA=="},{"n":"dHJhY2VwYXJlbnQ=","v":"YW55"},{"n":"cmF3","v":"AP8="},{"n":"YWNrYWZ0ZXItZGVkdXBsaWNhdGlvbi1pZA==","v":"S0hRSVJCWlpGVUlBUkhKQlNZUUVWRVBNQkg="}]', 'fulfil', 'step', 1798709945747554, 0, '', NULL, NULL);
INSERT INTO inbox_outbox (`tenant`, `id`, `destination`, `lane`, `message_id`, `broker_key`, `headers`, `consumer`, `message_key`, `created_at`, `attempts`, `error`, `retry_at`, `body`) VALUES ('', 23, 'orders', 815634507993410282, '018f4cbb-3823-74e8-9ebd-41f0c9e9821a', 'A1', '[{"n":"dHlwZQ==","v":"cGFpZA=="},{"n":"dHJhY2VwYXJlbnQ=","v":"YW55"},{"n":"cmF3","v":"AP8="},{"n":"YWNrYWZ0ZXItZGVkdXBsaWNhdGlvbi1pZA==","v":"SkVZNUpSTjdXS0ZUU09ORjRYSFhMR0JST08="}]', 'fulfil', 'step', 1798709945748556, 0, '', NULL, NULL);
INSERT INTO inbox_outbox (`tenant`, `id`, `destination`, `lane`, `message_id`, `broker_key`, `headers`, `consumer`, `message_key`, `created_at`, `attempts`, `error`, `retry_at`, `body`) VALUES ('zeta', 24, 'mail', 4976660621339895373, '018f4cbb-3823-7071-81d3-22d8c8d8e87a', NULL, '[{"n":"YWNrYWZ0ZXItZGVkdXBsaWNhdGlvbi1pZA==","v":"U0Y2M05BRUlYNlM2NDQ1WUtYVk1ZVkdaS1E="}]', 'fulfil', 'step', 1798709945749391, 0, '', NULL, NULL);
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
INSERT INTO inbox_scheduled (`tenant`, `id`, `destination`, `lane`, `message_id`, `broker_key`, `headers`, `consumer`, `message_key`, `created_at`, `due_at`, `body`) VALUES ('acme', 1, 'orders', 815634507993410282, '018f4cbb-3823-7905-800e-a36684a54319', 'A1', '[{"n":"dHlwZQ==","v":"cGFpZA=="},{"n":"dHJhY2VwYXJlbnQ=","v":"YW55"},{"n":"cmF3","v":"AP8="},{"n":"YWNrYWZ0ZXItZGVkdXBsaWNhdGlvbi1pZA==","v":"QldJV01DSFJZUlhYRkFQVUJUVTZGUjNHVE4="}]', 'billing', 'position', 1798709944978589, 4870652889123457, NULL);
INSERT INTO inbox_scheduled (`tenant`, `id`, `destination`, `lane`, `message_id`, `broker_key`, `headers`, `consumer`, `message_key`, `created_at`, `due_at`, `body`) VALUES ('acme', 2, 'orders', 815634507993410282, '018f4cbb-3823-7da1-833d-6f25633a4bd5', 'A1', '[{"n":"dHlwZQ==","v":"cGFpZA=="},{"n":"dHJhY2VwYXJlbnQ=","v":"YW55"},{"n":"cmF3","v":"AP8="},{"n":"YWNrYWZ0ZXItZGVkdXBsaWNhdGlvbi1pZA==","v":"WU1RT1lZNk9DUlVMNlBVVk1JWE1aUVRQRzI="}]', 'billing', 'id', 1798709945220467, 4870652889123457, NULL);
INSERT INTO inbox_scheduled (`tenant`, `id`, `destination`, `lane`, `message_id`, `broker_key`, `headers`, `consumer`, `message_key`, `created_at`, `due_at`, `body`) VALUES ('acme', 3, 'orders', 815634507993410282, 'd6a982ec-8f60-7599-a598-b8823f7eb970', 'A1', '[{"n":"dHlwZQ==","v":"cGFpZA=="},{"n":"dHJhY2VwYXJlbnQ=","v":"YW55"},{"n":"cmF3","v":"AP8="},{"n":"YWNrYWZ0ZXItZGVkdXBsaWNhdGlvbi1pZA==","v":"MlI2TkxSNFNJWkU2V1QyUEQ2SlFSTU5INEI="}]', 'billing', 'id without a time', 1798709945324072, 4870652889123457, NULL);
INSERT INTO inbox_scheduled (`tenant`, `id`, `destination`, `lane`, `message_id`, `broker_key`, `headers`, `consumer`, `message_key`, `created_at`, `due_at`, `body`) VALUES ('acme', 4, 'orders', 815634507993410282, '019cd279-5e7b-75f6-b691-abfb41688a56', 'A1', '[{"n":"dHlwZQ==","v":"cGFpZA=="},{"n":"dHJhY2VwYXJlbnQ=","v":"YW55"},{"n":"cmF3","v":"AP8="},{"n":"YWNrYWZ0ZXItZGVkdXBsaWNhdGlvbi1pZA==","v":"Mlk1M1NRWFY3QkFZSlpYNkNKM1U3M0tNWUg="}]', 'billing', 'outbox', 1798709945431360, 4870652889123457, NULL);
INSERT INTO inbox_scheduled (`tenant`, `id`, `destination`, `lane`, `message_id`, `broker_key`, `headers`, `consumer`, `message_key`, `created_at`, `due_at`, `body`) VALUES ('acme', 5, 'orders', 815634507993410282, '018f4cbb-3823-73b1-96f4-8628ab4f8f56', 'A1', '[{"n":"dHlwZQ==","v":"cGFpZA=="},{"n":"dHJhY2VwYXJlbnQ=","v":"YW55"},{"n":"cmF3","v":"AP8="},{"n":"YWNrYWZ0ZXItZGVkdXBsaWNhdGlvbi1pZA==","v":"Q1pKQklMWElaTzYyVFQ0UkVZUUpaRUlHQkE="}]', 'billing', 'webhook', 1798709945545933, 4870652889123457, NULL);
INSERT INTO inbox_scheduled (`tenant`, `id`, `destination`, `lane`, `message_id`, `broker_key`, `headers`, `consumer`, `message_key`, `created_at`, `due_at`, `body`) VALUES ('acme', 6, 'orders', 815634507993410282, '1ca5d1fc-7004-7da7-b4dc-4c0a1f01590d', 'A1', '[{"n":"dHlwZQ==","v":"cGFpZA=="},{"n":"dHJhY2VwYXJlbnQ=","v":"YW55"},{"n":"cmF3","v":"AP8="},{"n":"YWNrYWZ0ZXItZGVkdXBsaWNhdGlvbi1pZA==","v":"Sjc2S0ZLNEhXVEVRSk02M1NZUk82VVQyVkQ="}]', 'billing', 'webhook without a time', 1798709945603761, 4870652889123457, NULL);
INSERT INTO inbox_scheduled (`tenant`, `id`, `destination`, `lane`, `message_id`, `broker_key`, `headers`, `consumer`, `message_key`, `created_at`, `due_at`, `body`) VALUES ('acme', 7, 'orders', 815634507993410282, '018f3173-7000-79e2-a75e-f61660f96095', 'A1', '[{"n":"dHlwZQ==","v":"cGFpZA=="},{"n":"dHJhY2VwYXJlbnQ=","v":"YW55"},{"n":"cmF3","v":"AP8="},{"n":"YWNrYWZ0ZXItZGVkdXBsaWNhdGlvbi1pZA==","v":"U0s2VVZUUElPVTNUUExCVVJXWFpWUVdGVEM="}]', 'billing', 'event time', 1798709945660001, 4870652889123457, NULL);
INSERT INTO inbox_scheduled (`tenant`, `id`, `destination`, `lane`, `message_id`, `broker_key`, `headers`, `consumer`, `message_key`, `created_at`, `due_at`, `body`) VALUES ('', 8, 'orders', 815634507993410282, '018f4cbb-3823-7b0d-a009-09f9d2222b13', 'A1', '[{"n":"dHlwZQ==","v":"cGFpZA=="},{"n":"dHJhY2VwYXJlbnQ=","v":"YW55"},{"n":"cmF3","v":"AP8="},{"n":"YWNrYWZ0ZXItZGVkdXBsaWNhdGlvbi1pZA==","v":"N1U3UE9QNU9KQUhKT0NDTlZQWU5IMlhCWkM="}]', 'fulfil', 'step', 1798709945745793, 4870652889123457, NULL);
CREATE TABLE "inbox_schema" (
  "only_row" tinyint(4) NOT NULL DEFAULT 1,
  "version" int(11) NOT NULL,
  "applied" int(11) NOT NULL,
  "outbox_identity" varbinary(200) DEFAULT NULL,
  PRIMARY KEY ("only_row")
);
INSERT INTO inbox_schema (`only_row`, `version`, `applied`, `outbox_identity`) VALUES (1, 7, 11, 0x04a3276504fe11f2bd3402fc00000001);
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
INSERT INTO inbox_steps (`tenant`, `consumer`, `message_key`, `step`, `kind`, `status`, `request`, `result`, `error`, `attempts`, `correlation_id`, `started_at`, `finished_at`) VALUES ('', 'fulfil', 'step', 'reserve', 'tx', 'done', NULL, 'true', '', 1, '', 1798709945750585, 1798709945750585);
