-- ackafter inbox for MySQL and MariaDB. It begins at version 10, with the tables that the other databases have by then.
-- Each statement commits by itself, and may be repeated.
--
-- Texts are UTF-8 in binary columns, so that they compare byte by byte whatever the character sets are.
-- Times are microseconds since 1970 in UTC. Generated columns stand in for partial indexes.

-- One row per handled key.
create table if not exists inbox (
    tenant       varbinary(200)  not null default '',
    consumer     varbinary(200)  not null,
    message_key  varbinary(512)  not null,
    status       varbinary(16)   not null default 'done',  -- or 'processing', under a lease
    fingerprint  longblob,
    message_id   varbinary(1024) not null default '',
    source       varbinary(1024) not null default '',
    position     bigint,
    event_time   bigint,
    worker       varbinary(1024) not null default '',
    trace_id     varbinary(1024) not null default '',
    attempts     integer         not null default 1,
    result       longblob,
    result_meta  blob,                                     -- JSON
    processed_at bigint          not null,
    expires_at   bigint,
    lease_until  bigint,
    token        bigint,
    primary key (tenant, consumer, message_key),
    index inbox_expiry (expires_at)
) engine = InnoDB row_format = dynamic;

-- Messages that wait for a retry or for their lane, and dead letters.
create table if not exists inbox_parked (
    id              bigint          not null auto_increment primary key,
    tenant          varbinary(200)  not null default '',
    consumer        varbinary(200)  not null,
    message_key     varbinary(512)  not null,
    fingerprint     varbinary(256)  not null default '',
    lane            varbinary(512)  not null default '',
    state           varbinary(16)   not null,  -- retry, waiting, dead or discarded
    reason          varbinary(200)  not null,
    error           varbinary(8192) not null default '',
    failure         varbinary(1024) not null default '',
    attempts        integer         not null default 0,
    duplicates      bigint          not null default 0,
    message_id      varbinary(1024) not null default '',
    source          varbinary(1024) not null default '',
    position        bigint,
    broker_key      longblob,
    headers         longblob,
    body            longblob,
    message_time    bigint,
    event_time      bigint,
    worker          varbinary(1024) not null default '',
    next_attempt_at bigint,
    lease_until     bigint,
    token           bigint,
    dead_at         bigint,
    parked_at       bigint          not null,
    updated_at      bigint          not null,
    copy_at         bigint,
    copied_at       bigint,
    -- 1: pending in a lane. 2: a dead letter in a lane. 0: neither.
    lane_state tinyint as (case when length(lane) = 0 or state = 'discarded' then 0 when state = 'dead' then 2 else 1 end) stored,
    due_at     bigint  as (case when state in ('retry', 'waiting') then coalesce(next_attempt_at, parked_at) end) stored,
    died_at    bigint  as (case when state in ('dead', 'discarded') then coalesce(dead_at, parked_at) end) stored,
    unique index inbox_parked_message (tenant, consumer, message_key, fingerprint),
    index inbox_parked_due (consumer, lane_state, due_at),
    index inbox_parked_lanes (consumer, lane_state, lane, id),
    index inbox_parked_dead (consumer, died_at),
    index inbox_parked_copies (consumer, copy_at)
) engine = InnoDB row_format = dynamic;

create table if not exists inbox_consumers (
    consumer       varbinary(200) not null primary key,
    key_definition longblob       not null,
    retention_us   bigint,
    first_seen_at  bigint         not null,
    last_seen_at   bigint         not null
) engine = InnoDB row_format = dynamic;

-- A transaction has a row here while its handler may commit unseen. So a committed row shows that one did.
create table if not exists inbox_guard (
    id          bigint         not null primary key,
    tenant      varbinary(200) not null,
    consumer    varbinary(200) not null,
    message_key varbinary(512) not null
) engine = InnoDB row_format = dynamic;

-- The steps of pipelines.
create table if not exists inbox_steps (
    tenant         varbinary(200)  not null default '',
    consumer       varbinary(200)  not null,
    message_key    varbinary(512)  not null,
    step           varbinary(1024) not null,
    kind           varbinary(1024) not null default '',
    status         varbinary(32)   not null,
    request        longblob,
    result         longblob,
    error          varbinary(1024) not null default '',
    attempts       integer         not null default 1,
    correlation_id varbinary(1024) not null default '',
    started_at     bigint          not null,
    finished_at    bigint,
    primary key (tenant, consumer, message_key, step)
) engine = InnoDB row_format = dynamic;

-- The next two tables find messages that crash their process.
create table if not exists inbox_runs (
    consumer   varbinary(200)  not null,
    run_id     varbinary(1024) not null,
    worker     varbinary(1024) not null default '',
    host       varbinary(1024) not null default '',
    started_at bigint          not null,
    beat_at    bigint          not null,
    primary key (consumer, run_id)
) engine = InnoDB row_format = dynamic;

create table if not exists inbox_starts (
    tenant      varbinary(200)  not null default '',
    consumer    varbinary(200)  not null,
    message_key varbinary(512)  not null,
    fingerprint varbinary(256)  not null default '',
    starts      integer         not null default 1,
    worker      varbinary(1024) not null default '',
    updated_at  bigint          not null,
    primary key (tenant, consumer, message_key, fingerprint)
) engine = InnoDB row_format = dynamic;

-- The next three tables hold the progress of the purge.
create table if not exists inbox_horizons (
    consumer   varbinary(200)  not null,
    source     varbinary(1024) not null,
    position   bigint,
    event_time bigint,
    updated_at bigint          not null,
    primary key (consumer, source)
) engine = InnoDB row_format = dynamic;

create table if not exists inbox_marks (
    id         bigint not null auto_increment primary key,
    expires_at bigint not null,
    upto       bigint not null,
    seen_at    bigint
) engine = InnoDB row_format = dynamic;

create table if not exists inbox_purges (
    only_row   tinyint         not null default 1 primary key,
    marked_to  bigint,
    swept_at   bigint,
    worker     varbinary(1024) not null default '',
    busy_until bigint,
    updated_at bigint          not null default 0
) engine = InnoDB row_format = dynamic;

insert ignore into inbox_purges (only_row) values (1);

-- The next two tables count duplicates, by key and by range of positions.
create table if not exists inbox_replays (
    tenant      varbinary(200)  not null default '',
    consumer    varbinary(200)  not null,
    message_key varbinary(512)  not null,
    handled_at  bigint          not null,
    replays     bigint          not null,
    last_at     bigint          not null,
    source      varbinary(1024) not null default '',
    position    bigint,
    primary key (tenant, consumer, message_key)
) engine = InnoDB row_format = dynamic;

create table if not exists inbox_rereads (
    consumer       varbinary(200)  not null,
    source         varbinary(1024) not null,
    id             bigint          not null,
    first_position bigint          not null,
    last_position  bigint          not null,
    handled_to     bigint          not null,
    replays        bigint          not null,
    last_at        bigint          not null,
    expires_at     bigint,
    primary key (consumer, source, id)
) engine = InnoDB row_format = dynamic;

-- Messages to publish.
create table if not exists inbox_outbox (
    tenant      varbinary(200)  not null default '',
    id          bigint          not null auto_increment primary key,
    destination varbinary(200)  not null,
    lane        bigint          not null,
    message_id  varbinary(1024) not null,
    broker_key  longblob,
    headers     longblob,
    consumer    varbinary(200)  not null default '',
    message_key varbinary(512)  not null default '',
    created_at  bigint          not null,
    attempts    integer         not null default 0,
    error       varbinary(8192) not null default '',
    retry_at    bigint,
    body        longblob,
    held_lane bigint as (case when retry_at is not null then lane end) stored,
    index inbox_outbox_queue (destination, retry_at, id),
    index inbox_outbox_held (destination, held_lane)
) engine = InnoDB row_format = dynamic;

create table if not exists inbox_outbox_leases (
    destination varbinary(200) not null,
    bucket      integer        not null,
    token       bigint         not null,
    lease_until bigint         not null,
    primary key (destination, bucket)
) engine = InnoDB row_format = dynamic;

-- Messages that move to inbox_outbox when they are due.
create table if not exists inbox_scheduled (
    tenant      varbinary(200)  not null default '',
    id          bigint          not null auto_increment primary key,
    destination varbinary(200)  not null,
    lane        bigint          not null,
    message_id  varbinary(1024) not null,
    broker_key  longblob,
    headers     longblob,
    consumer    varbinary(200)  not null default '',
    message_key varbinary(512)  not null default '',
    created_at  bigint          not null,
    due_at      bigint          not null,
    body        longblob,
    index inbox_scheduled_due (destination, due_at, id),
    index inbox_scheduled_message (tenant, message_id)
) engine = InnoDB row_format = dynamic;

create table if not exists inbox_pauses (
    worker      varbinary(1024) not null,  -- '' for an operator's pause
    consumer    varbinary(200)  not null,  -- either this or destination is ''
    destination varbinary(200)  not null,
    reason      varbinary(200)  not null,
    note        varbinary(8192) not null,
    paused_at   bigint          not null,
    until       bigint,
    primary key (worker, consumer, destination)
) engine = InnoDB row_format = dynamic;

-- One row per Run of a consumer, and per destination of a relay.
create table if not exists inbox_instances (
    consumer    varbinary(200)  not null,
    destination varbinary(200)  not null,
    id          varbinary(1024) not null,
    worker      varbinary(1024) not null,
    report      longblob        not null,  -- JSON
    running     longblob        not null,  -- JSON with message keys
    stopped     integer         not null,
    started_at  bigint          not null,
    beat_at     bigint          not null,
    primary key (consumer, destination, id)
) engine = InnoDB row_format = dynamic;

-- The actions of operators.
create table if not exists inbox_actions (
    id          bigint          not null auto_increment primary key,
    acted_at    bigint          not null,
    expires_at  bigint          not null,
    actor       varbinary(1024) not null,
    action      varbinary(200)  not null,
    note        varbinary(1024) not null,
    detail      varbinary(1024) not null,
    tenant      varbinary(1024) not null,
    consumer    varbinary(1024) not null,
    message_key varbinary(1024) not null,
    destination varbinary(1024) not null,
    parked_id   bigint          not null default 0,
    reason      varbinary(200)  not null default '',
    error       varbinary(8192) not null default '',
    attempts    integer         not null default 0,
    original    longblob,
    index inbox_actions_key (message_key),
    index inbox_actions_expiry (expires_at)
) engine = InnoDB row_format = dynamic;

-- The row comes last, so that it exists only if everything else does.
create table if not exists inbox_schema (
    only_row tinyint not null default 1 primary key,
    version  integer not null,  -- the last migration that a release must know
    applied  integer not null   -- the last migration that has run
) engine = InnoDB row_format = dynamic;

insert ignore into inbox_schema (version, applied) values (7, 10);
