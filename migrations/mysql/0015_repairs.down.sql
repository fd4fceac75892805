-- Back to version 14. A repair forgets what it may send, and which keys a fixed handler has handled.
-- Keyed jobs forget their arguments, and schedules their last slot.
-- Each statement commits by itself, and may be repeated.
update inbox_schema set version = 13, applied = 14 where only_row = 1;
set @ackafter_ddl = if(exists (select 1 from information_schema.columns
    where table_schema = database() and table_name = 'inbox_repairs' and column_name = 'resend'),
    'alter table inbox_repairs drop column resend', 'do 0');
prepare ackafter_ddl from @ackafter_ddl;
execute ackafter_ddl;
deallocate prepare ackafter_ddl;
set @ackafter_ddl = if(exists (select 1 from information_schema.columns
    where table_schema = database() and table_name = 'inbox_repairs' and column_name = 'sent_nothing'),
    'alter table inbox_repairs drop column sent_nothing', 'do 0');
prepare ackafter_ddl from @ackafter_ddl;
execute ackafter_ddl;
deallocate prepare ackafter_ddl;
set @ackafter_ddl = if(exists (select 1 from information_schema.columns
    where table_schema = database() and table_name = 'inbox_repair_keys' and column_name = 'was_undone'),
    'alter table inbox_repair_keys drop column was_undone', 'do 0');
prepare ackafter_ddl from @ackafter_ddl;
execute ackafter_ddl;
deallocate prepare ackafter_ddl;
set @ackafter_ddl = if(exists (select 1 from information_schema.columns
    where table_schema = database() and table_name = 'inbox_repair_keys' and column_name = 'is_restarted'),
    'alter table inbox_repair_keys drop column is_restarted', 'do 0');
prepare ackafter_ddl from @ackafter_ddl;
execute ackafter_ddl;
deallocate prepare ackafter_ddl;
set @ackafter_ddl = if(exists (select 1 from information_schema.columns
    where table_schema = database() and table_name = 'inbox' and column_name = 'handled_with'),
    'alter table inbox drop column handled_with', 'do 0');
prepare ackafter_ddl from @ackafter_ddl;
execute ackafter_ddl;
deallocate prepare ackafter_ddl;
set @ackafter_ddl = if(exists (select 1 from information_schema.columns
    where table_schema = database() and table_name = 'inbox_parked' and column_name = 'retried_in_any_order'),
    'alter table inbox_parked drop column retried_in_any_order', 'do 0');
prepare ackafter_ddl from @ackafter_ddl;
execute ackafter_ddl;
deallocate prepare ackafter_ddl;
set @ackafter_ddl = if(exists (select 1 from information_schema.columns
    where table_schema = database() and table_name = 'inbox_consumers' and column_name = 'reading_since'),
    'alter table inbox_consumers drop column reading_since', 'do 0');
prepare ackafter_ddl from @ackafter_ddl;
execute ackafter_ddl;
deallocate prepare ackafter_ddl;
set @ackafter_ddl = if(exists (select 1 from information_schema.columns
    where table_schema = database() and table_name = 'inbox_consumers' and column_name = 'read_until'),
    'alter table inbox_consumers drop column read_until', 'do 0');
prepare ackafter_ddl from @ackafter_ddl;
execute ackafter_ddl;
deallocate prepare ackafter_ddl;
set @ackafter_ddl = if(exists (select 1 from information_schema.columns
    where table_schema = database() and table_name = 'inbox_consumers' and column_name = 'read_us'),
    'alter table inbox_consumers drop column read_us', 'do 0');
prepare ackafter_ddl from @ackafter_ddl;
execute ackafter_ddl;
deallocate prepare ackafter_ddl;
set @ackafter_ddl = if(exists (select 1 from information_schema.columns
    where table_schema = database() and table_name = 'inbox' and column_name = 'job_args'),
    'alter table inbox drop column job_args, drop column job_lane, drop column job_timer_id, drop column job_ran_at, drop column cause_consumer, drop column cause_key', 'do 0');
prepare ackafter_ddl from @ackafter_ddl;
execute ackafter_ddl;
deallocate prepare ackafter_ddl;
set @ackafter_ddl = if(exists (select 1 from information_schema.columns
    where table_schema = database() and table_name = 'inbox_parked' and column_name = 'cause_consumer'),
    'alter table inbox_parked drop column cause_consumer, drop column cause_key', 'do 0');
prepare ackafter_ddl from @ackafter_ddl;
execute ackafter_ddl;
deallocate prepare ackafter_ddl;
set @ackafter_ddl = if(exists (select 1 from information_schema.columns
    where table_schema = database() and table_name = 'inbox_outbox' and column_name = 'job_key'),
    'alter table inbox_outbox drop column job_key', 'do 0');
prepare ackafter_ddl from @ackafter_ddl;
execute ackafter_ddl;
deallocate prepare ackafter_ddl;
set @ackafter_ddl = if(exists (select 1 from information_schema.columns
    where table_schema = database() and table_name = 'inbox_scheduled' and column_name = 'job_key'),
    'alter table inbox_scheduled drop column job_key', 'do 0');
prepare ackafter_ddl from @ackafter_ddl;
execute ackafter_ddl;
deallocate prepare ackafter_ddl;
set @ackafter_ddl = if(exists (select 1 from information_schema.columns
    where table_schema = database() and table_name = 'inbox_outbox' and column_name = 'cause_tenant'),
    'alter table inbox_outbox drop column cause_tenant', 'do 0');
prepare ackafter_ddl from @ackafter_ddl;
execute ackafter_ddl;
deallocate prepare ackafter_ddl;
set @ackafter_ddl = if(exists (select 1 from information_schema.columns
    where table_schema = database() and table_name = 'inbox_scheduled' and column_name = 'cause_tenant'),
    'alter table inbox_scheduled drop column cause_tenant', 'do 0');
prepare ackafter_ddl from @ackafter_ddl;
execute ackafter_ddl;
deallocate prepare ackafter_ddl;
drop table if exists inbox_schedules;
set @ackafter_ddl = if(exists (select 1 from information_schema.columns
    where table_schema = database() and table_name = 'inbox_outbox' and column_name = 'run_token'),
    'alter table inbox_outbox drop column run_token, drop column run_until', 'do 0');
prepare ackafter_ddl from @ackafter_ddl;
execute ackafter_ddl;
deallocate prepare ackafter_ddl;
