-- ackafter inbox for SQLite, version 15: what a repair sends, keyed jobs and schedules.

-- JSON: the destinations to which the repaired handler sends. NULL until an operator has named them.
alter table inbox_repairs add column resend text;

-- True if an operator has declared that the first runs have sent nothing.
alter table inbox_repairs add column sent_nothing boolean not null default false;

-- True if an undo has deleted the key, and with it the timers that the key had set.
alter table inbox_repair_keys add column was_undone boolean not null default false;

-- True while a pipeline runs the key again. The run's last transaction deletes the row.
alter table inbox_repair_keys add column is_restarted boolean not null default false;

-- The take-backs that the handler already had when it handled the key, separated by spaces. NULL: none.
alter table inbox add column handled_with text;

-- True if the last retry has accepted that the message runs after later ones of its lane.
alter table inbox_parked add column retried_in_any_order boolean not null default false;

-- For a source that reports no lag: the consumer has read it for read_us microseconds between the two times.
alter table inbox_consumers add column reading_since integer;
alter table inbox_consumers add column read_until integer;
alter table inbox_consumers add column read_us integer;

-- What a keyed job's key keeps for a repair: the arguments, the lane, the timer's id and the time at which the handler ended.
-- The cause is the message whose handler has added the job. All are NULL for other keys, and after an erasure.
alter table inbox add column job_args blob;
alter table inbox add column job_lane blob;
alter table inbox add column job_timer_id blob;
alter table inbox add column job_ran_at integer;
alter table inbox add column cause_consumer text;
alter table inbox add column cause_key text;

-- The cause of a job, or '' for a job without one. NULL: only the headers can name it.
alter table inbox_parked add column cause_consumer text;
alter table inbox_parked add column cause_key text;

-- The business key of a keyed job, or ''.
alter table inbox_outbox add column job_key text not null default '';
alter table inbox_scheduled add column job_key text not null default '';

-- The tenant of the message whose handler has added the row. NULL: the row's own tenant.
alter table inbox_outbox add column cause_tenant text;
alter table inbox_scheduled add column cause_tenant text;

-- One row for each schedule of App.Cron. The transaction that adds a slot's job advances it.
create table inbox_schedules (
    name       text    not null primary key,
    versions   text    not null,  -- JSON: each expression and zone that it has had, with the time from which that applies
    started_at integer not null,  -- no slot is earlier
    last_slot  integer,
    next_slot  integer not null
);

-- Set while a process runs a slow job. The process renews them like the lease of a bucket, with the same token.
alter table inbox_outbox add column run_token integer;
alter table inbox_outbox add column run_until integer;

-- Column version is the last migration that a release must know.
update inbox_schema set version = 13, applied = 15;
