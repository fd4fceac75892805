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
INSERT INTO "inbox" VALUES ('',0x62696C6C696E67,0x4B31,0x646F6E65,0xB157B0623B4302489DE8D0D52BB802E4351FB5094B515C6B25CB2D8A8E8CBFBB,0x6F72646572732F302F30,0x6B61666B613A6F72646572732F30,0,1799130234565000,0x66697874757265,'',1,NULL,NULL,1799130234804671,NULL,NULL,NULL);
INSERT INTO "inbox" VALUES ('',0x636865636B6F7574,0x6B317C504F53547C2F636865636B6F7574,0x70726F63657373696E67,0x0139A31C2BEA2A66586AAEB77FEC77B648F89A0D2F6BB95461654C287139E24548CF3898BB,'',0x687474703A636865636B6F7574,NULL,NULL,0x66697874757265,'',1,NULL,NULL,1799130234874224,NULL,1799130234882120,5515171040898792833);
INSERT INTO "inbox" VALUES ('',0x706172746E6572,0x706172746E65727C5131,0x646F6E65,0x2BFD14F43D17FC7CEA24E0917A8879B4B2F880B8BAEEC1B9D90FBAAD655E71BD,0x5131,0x776562686F6F6B3A706172746E6572,NULL,NULL,0x66697874757265,'',1,NULL,NULL,1799130234890902,NULL,NULL,NULL);
INSERT INTO "inbox" VALUES (0x616E6E,0x7061796D656E7473,0x6B317C504F53547C2F7061796D656E7473,0x646F6E65,0x0139A31C2BEA2A66586AAEB77FEC77B648F89A0D2F6BB95461654C287139E24548CF3898BB,'',0x687474703A7061796D656E7473,NULL,NULL,0x66697874757265,'',1,0x7B22737461747573223A3230312C22626F6479223A2270616964222C22747261696C6572223A7B22436865636B73756D223A5B22616263225D7D2C22747261696C65725F626173653634223A7B22526177223A5B22576D2F72225D7D7D,NULL,1799130234780181,NULL,NULL,NULL);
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
CREATE TABLE "inbox_checkpoints" (
  "name" varbinary(512) NOT NULL,
  "position" bigint(20) NOT NULL,
  "saved_at" bigint(20) NOT NULL,
  PRIMARY KEY ("name")
);
INSERT INTO "inbox_checkpoints" VALUES (0x6964656E746974793A6B61666B613A6F72646572732F302067726F75703D2262696C6C696E672220746F7069632D69643D6532633436313431346664313631656163616334373664663465343466366637,1262727060,1799130234781296);
INSERT INTO "inbox_checkpoints" VALUES (0x6B61666B613A6F72646572732F302067726F75703D2262696C6C696E672220746F7069632D69643D6532633436313431346664313631656163616334373664663465343466366637,1,1799130234946396);
INSERT INTO "inbox_checkpoints" VALUES (0x70726F636573733A464358344B5734323754474D554546354A58575A4C4D434F4241,1799130234794501,1799130234827362);
INSERT INTO "inbox_checkpoints" VALUES (0x70726F636573733A564352563351493235533656524D44414E49555356504E464E58,1799130234940549,1799130234946396);
INSERT INTO "inbox_checkpoints" VALUES (0x737461727465643A6B61666B613A6F72646572732F302067726F75703D2262696C6C696E6722,0,1799130234781296);
CREATE TABLE "inbox_consumers" (
  "consumer" varbinary(200) NOT NULL,
  "key_definition" longblob NOT NULL,
  "retention_us" bigint(20) DEFAULT NULL,
  "first_seen_at" bigint(20) NOT NULL,
  "last_seen_at" bigint(20) NOT NULL,
  PRIMARY KEY ("consumer")
);
INSERT INTO "inbox_consumers" VALUES (0x62696C6C696E67,0x6A736F6E3A69643B7631,NULL,1799130234723433,1799130234962132);
INSERT INTO "inbox_consumers" VALUES (0x636865636B6F7574,0x6865616465723A6964656D706F74656E63792D6B65792C6D6574686F642C706174682C71756572793B7631,NULL,1799130234831364,1799130234831364);
INSERT INTO "inbox_consumers" VALUES (0x706172746E6572,0x6865616465723A61636B61667465722D656E64706F696E742C61636B61667465722D6576656E743B7631,NULL,1799130234756241,1799130234938085);
INSERT INTO "inbox_consumers" VALUES (0x7061796D656E7473,0x6865616465723A6964656D706F74656E63792D6B65792C6D6574686F642C706174682C71756572793B7631,NULL,1799130234750881,1799130234750881);
CREATE TABLE "inbox_goose_version" (
  "id" bigint(20) unsigned NOT NULL AUTO_INCREMENT,
  "version_id" bigint(20) NOT NULL,
  "is_applied" tinyint(1) NOT NULL,
  "tstamp" timestamp NULL DEFAULT current_timestamp(),
  PRIMARY KEY ("id")
);
INSERT INTO "inbox_goose_version" VALUES (1,0,1,'2027-01-05 06:23:54');
INSERT INTO "inbox_goose_version" VALUES (2,10,1,'2027-01-05 06:23:54');
INSERT INTO "inbox_goose_version" VALUES (3,11,1,'2027-01-05 06:23:54');
INSERT INTO "inbox_goose_version" VALUES (4,12,1,'2027-01-05 06:23:54');
INSERT INTO "inbox_goose_version" VALUES (5,13,1,'2027-01-05 06:23:54');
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
INSERT INTO "inbox_horizons" VALUES (0x62696C6C696E67,0x6B61666B613A6F72646572732F30,NULL,NULL,1799130234786350);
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
INSERT INTO "inbox_instances" VALUES (0x62696C6C696E67,'',0x35504749475A42574F574148344B41323449495834525A514255,0x66697874757265,0x7B22656E64706F696E7473223A5B226B61666B613A6F7264657273225D2C2267726F7570223A2262696C6C696E67222C227374617465223A22776F726B696E67222C2273746174655F6D73223A3138342C226C6167223A312C227061757365223A22756E7365656E222C22696E74616B65223A227B5C226C616E65735C223A5C226B65795C222C5C226C6F6E676573745F6E735C223A34303230303030303030302C5C22706F6C6C735C223A747275652C5C2272756E6E696E675C223A7B7D2C5C2270726F636573735C223A5C22323064613733643234366133616362623A32323835335C222C5C22706172746974696F6E735C223A5B7B5C2267726F75705C223A5C2262696C6C696E675C222C5C22656E64706F696E745C223A5C226B61666B613A6F72646572735C222C5C22636F756E745C223A312C5C226F776E5C223A5B305D7D5D7D227D,0x5B5D,1,1799130234755059,1799130234935295);
INSERT INTO "inbox_instances" VALUES (0x706172746E6572,'',0x58324F483435365741494C4C48495042543248434D3350594337,0x66697874757265,0x7B227374617465223A2269646C65222C2273746174655F6D73223A3134302C226C6167223A2D312C227061757365223A22756E7365656E222C22696E74616B65223A227B5C226C616E65735C223A5C226E6F6E655C222C5C226C6F6E676573745F6E735C223A34303230303030303030302C5C22706F6C6C735C223A747275652C5C2272756E6E696E675C223A7B7D2C5C2270726F636573735C223A5C22323064613733643234366133616362623A32323835335C227D227D,0x5B5D,1,1799130234828586,1799130234933436);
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
CREATE TABLE "inbox_notices" (
  "id" varbinary(200) NOT NULL,
  "consumer" varbinary(200) NOT NULL,
  "step" varbinary(1024) NOT NULL,
  "correlation_id" varbinary(1024) NOT NULL,
  "started_at" bigint(20) NOT NULL,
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
INSERT INTO "inbox_parked" ("id", "tenant", "consumer", "message_key", "fingerprint", "lane", "state", "reason", "error", "failure", "attempts", "duplicates", "message_id", "source", "position", "broker_key", "headers", "body", "message_time", "event_time", "worker", "next_attempt_at", "lease_until", "token", "dead_at", "parked_at", "updated_at", "copy_at", "copied_at") VALUES (1,'',0x706172746E6572,0x706172746E65727C5132,0x363379742F80B51BDB9206579AF7754911543079B9399CB3FC315FB199F476E8,'',0x64656164,0x7065726D616E656E74206572726F72,0x6E6F207375636820637573746F6D6572,0x33636336383732643531316337383731,1,0,0x5132,0x776562686F6F6B3A706172746E6572,NULL,NULL,0x5B7B226E223A225932397564475675644331306558426C222C2276223A225958427762476C6A5958527062323476616E4E7662673D3D227D2C7B226E223A226157526C625842766447567559336B7461325635222C2276223A22617A453D227D2C7B226E223A2263326C6E626D463064584A6C222C2276223A224E474533593255335A44526B4F54526C4E474D7A5A6D49344E6D4D315A6D45345A6A4E6C4E324E694D4463345A474532597A5A6D4E6A45314D474D314D4451785A5455774E7A6B774D446379597A6B794E6A41344E673D3D227D2C7B226E223A2259574E7259575A305A5849746358566C636E6B746157513D222C2276223A225554493D227D2C7B226E223A2259574E7259575A305A5849745A57356B63473970626E513D222C2276223A22634746796447356C63673D3D227D2C7B226E223A2259574E7259575A305A5849745A585A6C626E513D222C2276223A225554493D227D5D,0x7B226E223A327D,NULL,NULL,0x66697874757265,NULL,NULL,NULL,1799130234916437,1799130234916437,1799130234916437,NULL,NULL);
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
INSERT INTO "inbox_purges" VALUES (1,NULL,1799130234715806,0x6964656D706F74656E63793A51494D474E5050514F444C32444D584651554E3550345A4D4343,NULL,1799130234728160);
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
INSERT INTO "inbox_schema" VALUES (1,7,13,0x94D513FC08D011F28D0102FC00000001);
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
