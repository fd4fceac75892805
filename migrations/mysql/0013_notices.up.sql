-- ackafter inbox, version 13: notices of unfinished calls. Older releases keep working, and leave no notices.
-- Each statement commits by itself, and may be repeated.

-- One row for each external call of a pipeline's run whose key was deleted before the run was finished or undone.
-- A row has no personal data, and stays until an operator dismisses it.
create table if not exists inbox_notices (
    id             varbinary(200)  not null primary key,
    consumer       varbinary(200)  not null,
    step           varbinary(1024) not null,
    correlation_id varbinary(1024) not null,
    started_at     bigint          not null
) engine = InnoDB row_format = dynamic;

update inbox_schema set applied = 13 where only_row = 1;
