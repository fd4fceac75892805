-- ackafter inbox, version 15: what a repair sends, keyed jobs and schedules.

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
alter table inbox_consumers add column reading_since timestamptz;
alter table inbox_consumers add column read_until timestamptz;
alter table inbox_consumers add column read_us bigint;

-- What a keyed job's key keeps for a repair: the arguments, the lane, the timer's id and the time at which the handler ended.
-- The cause is the message whose handler has added the job. All are NULL for other keys, and after an erasure.
alter table inbox add column job_args bytea;
alter table inbox add column job_lane bytea;
alter table inbox add column job_timer_id bytea;
alter table inbox add column job_ran_at timestamptz;
alter table inbox add column cause_consumer text collate "C";
alter table inbox add column cause_key text collate "C";

-- The cause of a job, or '' for a job without one. NULL: only the headers can name it.
alter table inbox_parked add column cause_consumer text collate "C";
alter table inbox_parked add column cause_key text collate "C";

-- The business key of a keyed job, or ''.
alter table inbox_outbox add column job_key text not null default '' collate "C";
alter table inbox_scheduled add column job_key text not null default '' collate "C";

-- The tenant of the message whose handler has added the row. NULL: the row's own tenant.
alter table inbox_outbox add column cause_tenant text collate "C";
alter table inbox_scheduled add column cause_tenant text collate "C";

-- One row for each schedule of App.Cron. The transaction that adds a slot's job advances it.
create table inbox_schedules (
    name       text        not null collate "C" primary key,
    versions   text        not null,  -- JSON: each expression and zone that it has had, with the time from which that applies
    started_at timestamptz not null,  -- no slot is earlier
    last_slot  timestamptz,
    next_slot  timestamptz not null
);

-- Set while a process runs a slow job. The process renews them like the lease of a bucket, with the same token.
alter table inbox_outbox add column run_token bigint;
alter table inbox_outbox add column run_until timestamptz;
-- Finds the jobs of a lane behind a backlog. It has no entries for other messages.
create index inbox_outbox_jobs on inbox_outbox (destination, lane, id) where destination like 'job:%';

-- Column version is the last migration that a release must know.
update inbox_schema set version = 13, applied = 15;
