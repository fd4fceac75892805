-- ackafter inbox, version 15: what a repair sends, keyed jobs and schedules.
-- Each statement commits by itself, and may be repeated.

-- JSON: the destinations to which the repaired handler sends. NULL until an operator has named them.
set @ackafter_ddl = if(not exists (select 1 from information_schema.columns
    where table_schema = database() and table_name = 'inbox_repairs' and column_name = 'resend'),
    'alter table inbox_repairs add column resend longblob', 'do 0');
prepare ackafter_ddl from @ackafter_ddl;
execute ackafter_ddl;
deallocate prepare ackafter_ddl;

-- True if an operator has declared that the first runs have sent nothing.
set @ackafter_ddl = if(not exists (select 1 from information_schema.columns
    where table_schema = database() and table_name = 'inbox_repairs' and column_name = 'sent_nothing'),
    'alter table inbox_repairs add column sent_nothing boolean not null default false', 'do 0');
prepare ackafter_ddl from @ackafter_ddl;
execute ackafter_ddl;
deallocate prepare ackafter_ddl;

-- True if an undo has deleted the key, and with it the timers that the key had set.
set @ackafter_ddl = if(not exists (select 1 from information_schema.columns
    where table_schema = database() and table_name = 'inbox_repair_keys' and column_name = 'was_undone'),
    'alter table inbox_repair_keys add column was_undone boolean not null default false', 'do 0');
prepare ackafter_ddl from @ackafter_ddl;
execute ackafter_ddl;
deallocate prepare ackafter_ddl;

-- True while a pipeline runs the key again. The run's last transaction deletes the row.
set @ackafter_ddl = if(not exists (select 1 from information_schema.columns
    where table_schema = database() and table_name = 'inbox_repair_keys' and column_name = 'is_restarted'),
    'alter table inbox_repair_keys add column is_restarted boolean not null default false', 'do 0');
prepare ackafter_ddl from @ackafter_ddl;
execute ackafter_ddl;
deallocate prepare ackafter_ddl;

-- The take-backs that the handler already had when it handled the key, separated by spaces. NULL: none.
set @ackafter_ddl = if(not exists (select 1 from information_schema.columns
    where table_schema = database() and table_name = 'inbox' and column_name = 'handled_with'),
    'alter table inbox add column handled_with longblob', 'do 0');
prepare ackafter_ddl from @ackafter_ddl;
execute ackafter_ddl;
deallocate prepare ackafter_ddl;

-- True if the last retry has accepted that the message runs after later ones of its lane.
set @ackafter_ddl = if(not exists (select 1 from information_schema.columns
    where table_schema = database() and table_name = 'inbox_parked' and column_name = 'retried_in_any_order'),
    'alter table inbox_parked add column retried_in_any_order boolean not null default false', 'do 0');
prepare ackafter_ddl from @ackafter_ddl;
execute ackafter_ddl;
deallocate prepare ackafter_ddl;

-- For a source that reports no lag: the consumer has read it for read_us microseconds between the two times.
set @ackafter_ddl = if(not exists (select 1 from information_schema.columns
    where table_schema = database() and table_name = 'inbox_consumers' and column_name = 'reading_since'),
    'alter table inbox_consumers add column reading_since bigint', 'do 0');
prepare ackafter_ddl from @ackafter_ddl;
execute ackafter_ddl;
deallocate prepare ackafter_ddl;
set @ackafter_ddl = if(not exists (select 1 from information_schema.columns
    where table_schema = database() and table_name = 'inbox_consumers' and column_name = 'read_until'),
    'alter table inbox_consumers add column read_until bigint', 'do 0');
prepare ackafter_ddl from @ackafter_ddl;
execute ackafter_ddl;
deallocate prepare ackafter_ddl;
set @ackafter_ddl = if(not exists (select 1 from information_schema.columns
    where table_schema = database() and table_name = 'inbox_consumers' and column_name = 'read_us'),
    'alter table inbox_consumers add column read_us bigint', 'do 0');
prepare ackafter_ddl from @ackafter_ddl;
execute ackafter_ddl;
deallocate prepare ackafter_ddl;

-- What a keyed job's key keeps for a repair: the arguments, the lane, the timer's id and the time at which the handler ended.
-- The cause is the message whose handler has added the job. All are NULL for other keys, and after an erasure.
set @ackafter_ddl = if(not exists (select 1 from information_schema.columns
    where table_schema = database() and table_name = 'inbox' and column_name = 'job_args'),
    'alter table inbox add column job_args longblob, add column job_lane longblob, add column job_timer_id longblob, add column job_ran_at bigint, add column cause_consumer varbinary(200), add column cause_key varbinary(512)', 'do 0');
prepare ackafter_ddl from @ackafter_ddl;
execute ackafter_ddl;
deallocate prepare ackafter_ddl;

-- The cause of a job, or '' for a job without one. NULL: only the headers can name it.
set @ackafter_ddl = if(not exists (select 1 from information_schema.columns
    where table_schema = database() and table_name = 'inbox_parked' and column_name = 'cause_consumer'),
    'alter table inbox_parked add column cause_consumer varbinary(200), add column cause_key varbinary(512)', 'do 0');
prepare ackafter_ddl from @ackafter_ddl;
execute ackafter_ddl;
deallocate prepare ackafter_ddl;

-- The business key of a keyed job, or ''.
set @ackafter_ddl = if(not exists (select 1 from information_schema.columns
    where table_schema = database() and table_name = 'inbox_outbox' and column_name = 'job_key'),
    'alter table inbox_outbox add column job_key varbinary(512) not null default ''''', 'do 0');
prepare ackafter_ddl from @ackafter_ddl;
execute ackafter_ddl;
deallocate prepare ackafter_ddl;
set @ackafter_ddl = if(not exists (select 1 from information_schema.columns
    where table_schema = database() and table_name = 'inbox_scheduled' and column_name = 'job_key'),
    'alter table inbox_scheduled add column job_key varbinary(512) not null default ''''', 'do 0');
prepare ackafter_ddl from @ackafter_ddl;
execute ackafter_ddl;
deallocate prepare ackafter_ddl;

-- The tenant of the message whose handler has added the row. NULL: the row's own tenant.
set @ackafter_ddl = if(not exists (select 1 from information_schema.columns
    where table_schema = database() and table_name = 'inbox_outbox' and column_name = 'cause_tenant'),
    'alter table inbox_outbox add column cause_tenant varbinary(200)', 'do 0');
prepare ackafter_ddl from @ackafter_ddl;
execute ackafter_ddl;
deallocate prepare ackafter_ddl;
set @ackafter_ddl = if(not exists (select 1 from information_schema.columns
    where table_schema = database() and table_name = 'inbox_scheduled' and column_name = 'cause_tenant'),
    'alter table inbox_scheduled add column cause_tenant varbinary(200)', 'do 0');
prepare ackafter_ddl from @ackafter_ddl;
execute ackafter_ddl;
deallocate prepare ackafter_ddl;

-- One row for each schedule of App.Cron. The transaction that adds a slot's job advances it.
create table if not exists inbox_schedules (
    name       varbinary(200) not null primary key,
    versions   longblob       not null,  -- JSON: each expression and zone that it has had, with the time from which that applies
    started_at bigint         not null,  -- no slot is earlier
    last_slot  bigint,
    next_slot  bigint         not null
) engine = InnoDB row_format = dynamic;

-- Set while a process runs a slow job. The process renews them like the lease of a bucket, with the same token.
set @ackafter_ddl = if(not exists (select 1 from information_schema.columns
    where table_schema = database() and table_name = 'inbox_outbox' and column_name = 'run_token'),
    'alter table inbox_outbox add column run_token bigint, add column run_until bigint', 'do 0');
prepare ackafter_ddl from @ackafter_ddl;
execute ackafter_ddl;
deallocate prepare ackafter_ddl;

-- Column version is the last migration that a release must know.
update inbox_schema set version = 13, applied = 15 where only_row = 1;
