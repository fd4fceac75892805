-- Drops every stored key and message.
-- Each statement commits by itself, and may be repeated.
drop table if exists inbox_actions, inbox_instances, inbox_pauses, inbox_outbox_leases, inbox_rereads, inbox_replays, inbox_purges,
    inbox_marks, inbox_horizons, inbox_starts, inbox_runs, inbox_steps, inbox_guard, inbox_consumers,
    inbox_scheduled, inbox_outbox, inbox_parked, inbox, inbox_schema;
