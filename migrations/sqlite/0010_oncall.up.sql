-- ackafter inbox for SQLite, version 10: the reports of instances and the actions of operators. Older releases keep working, and ignore both.

-- One row per Run of a consumer, and per destination of a relay. Its process rewrites it with each heartbeat.
create table inbox_instances (
    consumer    text        not null,  -- either this or destination is ''
    destination text        not null,
    id          text        not null,
    worker      text        not null,
    report      text        not null,              -- JSON
    running     text        not null,              -- JSON with message keys
    stopped     integer     not null,              -- 1 after a clean stop
    started_at  integer     not null,
    beat_at     integer     not null,
    primary key (consumer, destination, id)
);

-- One row per action of an operator, or per key if it changed keys or parked messages.
create table inbox_actions (
    id          integer     primary key autoincrement,
    acted_at    integer     not null,
    expires_at  integer     not null,
    actor       text        not null,
    action      text        not null,
    note        text        not null,
    detail      text        not null,
    tenant      text        not null,
    consumer    text        not null,
    message_key text        not null,
    destination text        not null,
    parked_id   integer     not null default 0,   -- the parked message, and how it had failed
    reason      text        not null default '',
    error       text        not null default '',
    attempts    integer     not null default 0,
    original    blob                              -- the body that a correction replaced
);

create index inbox_actions_key on inbox_actions (message_key);
create index inbox_actions_expiry on inbox_actions (expires_at);

update inbox_schema set applied = 10;
