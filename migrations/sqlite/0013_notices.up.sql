-- ackafter inbox for SQLite, version 13: notices of unfinished calls. Older releases keep working, and leave no notices.

-- One row for each external call of a pipeline's run whose key was deleted before the run was finished or undone.
-- A row has no personal data, and stays until an operator dismisses it.
create table inbox_notices (
    id             text    not null primary key,
    consumer       text    not null,
    step           text    not null,
    correlation_id text    not null,
    started_at     integer not null
);

update inbox_schema set applied = 13;
