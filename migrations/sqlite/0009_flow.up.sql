-- ackafter inbox for SQLite, version 9: stored pauses and scheduled outbox messages. Older releases keep working, and ignore both.

-- One row per paused consumer or outbox destination, and per process that has paused by itself.
create table inbox_pauses (
    worker      text    not null,  -- '': an operator's pause, which applies to all processes
    consumer    text    not null,  -- either this or destination is ''
    destination text    not null,
    reason      text    not null,
    note        text    not null,
    paused_at   integer not null,
    until       integer,           -- null: until it is resumed
    primary key (worker, consumer, destination)
) without rowid;

update inbox_schema set applied = 9;
