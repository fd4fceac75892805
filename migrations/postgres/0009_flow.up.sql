-- ackafter inbox, version 9: stored pauses and scheduled outbox messages. Older releases keep working, and ignore both.

-- One row per paused consumer or outbox destination, and per process that has paused by itself.
create table inbox_pauses (
    worker      text        not null collate "C",  -- '': an operator's pause, which applies to all processes
    consumer    text        not null collate "C",  -- either this or destination is ''
    destination text        not null collate "C",
    reason      text        not null,
    note        text        not null,
    paused_at   timestamptz not null,
    until       timestamptz,                       -- null: until it is resumed
    primary key (worker, consumer, destination)
);

update inbox_schema set applied = 9;
