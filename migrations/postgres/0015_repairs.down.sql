-- Back to version 14. A repair forgets what it may send, and which keys a fixed handler has handled.
-- Keyed jobs forget their arguments, and schedules their last slot.
alter table inbox_repairs drop column resend;
alter table inbox_repairs drop column sent_nothing;
alter table inbox_repair_keys drop column was_undone;
alter table inbox_repair_keys drop column is_restarted;
alter table inbox drop column handled_with;
alter table inbox_parked drop column retried_in_any_order;
alter table inbox_consumers drop column reading_since;
alter table inbox_consumers drop column read_until;
alter table inbox_consumers drop column read_us;
alter table inbox drop column job_args;
alter table inbox drop column job_lane;
alter table inbox drop column job_timer_id;
alter table inbox drop column job_ran_at;
alter table inbox drop column cause_consumer;
alter table inbox drop column cause_key;
alter table inbox_parked drop column cause_consumer;
alter table inbox_parked drop column cause_key;
alter table inbox_outbox drop column job_key;
alter table inbox_scheduled drop column job_key;
alter table inbox_outbox drop column cause_tenant;
alter table inbox_scheduled drop column cause_tenant;
drop table inbox_schedules;
drop index inbox_outbox_jobs;
alter table inbox_outbox drop column run_token;
alter table inbox_outbox drop column run_until;
update inbox_schema set version = 13, applied = 14;
