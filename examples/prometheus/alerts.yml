# Alerts for the metrics of inboxotel, under the names that OpenTelemetry's Prometheus exporter gives them.
# They need Telemetry.Watch, Prometheus 2.42 or later, and a scrape at least once a minute. See docs/telemetry.md.
# keep_firing_for and last_over_time keep a failed scrape from ending an alert or restarting a long wait.
# So an alert can outlast its cause by three minutes.
groups:
  - name: ackafter
    rules:
      # It also fires when the series vanish. Silence it for a consumer that you have removed or that scales to zero.
      # The offset keeps the short runs of a crash loop from ending it.
      - alert: AckafterNotRunning
        expr: |
          (
            max by (job, ackafter_consumer) (max_over_time(ackafter_inbox_runs[24h])) > 0
            unless (
              max by (job, ackafter_consumer) (ackafter_inbox_runs) > 0
              and max by (job, ackafter_consumer) (ackafter_inbox_runs offset 1m) > 0
            )
          ) or (
            max by (job, ackafter_consumer) (max_over_time(ackafter_inbox_runs[24h]))
            unless max by (job, ackafter_consumer) (ackafter_inbox_runs)
          )
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: No process runs {{ $labels.ackafter_consumer }}, or none can be scraped.
          runbook_url: https://github.com/ackafter/ackafter/blob/main/docs/operations.md#no-instance-runs

      - alert: AckafterBrokerLost
        expr: |
          max by (job, ackafter_consumer) (
            ackafter_inbox_state{ackafter_state="disconnected"} == 1
            unless ignoring (ackafter_state) ackafter_inbox_paused == 1
          )
        for: 1m
        keep_firing_for: 2m
        labels:
          severity: critical
        annotations:
          summary: Consumer {{ $labels.ackafter_consumer }} cannot read from its broker.
          runbook_url: https://github.com/ackafter/ackafter/blob/main/docs/operations.md#the-broker-is-unreachable

      # A database that answers probes but rejects writes ends the pause again and again.
      - alert: AckafterDatabaseLost
        expr: |
          max by (job, ackafter_consumer) (max_over_time(ackafter_inbox_paused[2m])) == 1
        for: 4m
        labels:
          severity: critical
        annotations:
          summary: The database of {{ $labels.ackafter_consumer }} cannot be used.
          runbook_url: https://github.com/ackafter/ackafter/blob/main/docs/operations.md#the-database-is-unreachable

      # The first part needs further messages to fail two minutes into the state, so a few bad ones only raise the
      # warning below. The second finds a consumer that takes no more messages, because its lanes are full.
      - alert: AckafterHandlersFailing
        expr: |
          max by (job, ackafter_consumer) (
            ackafter_inbox_failing_messages > (ackafter_inbox_failing_messages offset 2m > 0)
            or (ackafter_inbox_failing_messages > 0 and ackafter_inbox_in_flight_oldest_seconds > 120)
          )
          or max by (job, ackafter_consumer) (
            ackafter_inbox_pause_age_seconds{ackafter_reason=~"breaker|dependency"} > 0
            and ackafter_inbox_pause_age_seconds offset 1m > 0
          )
        for: 1m
        keep_firing_for: 2m
        labels:
          severity: critical
        annotations:
          summary: Every message of consumer {{ $labels.ackafter_consumer }} fails.
          runbook_url: https://github.com/ackafter/ackafter/blob/main/docs/operations.md#every-message-fails

      - alert: AckafterLastMessagesFailed
        expr: |
          max by (job, ackafter_consumer) (ackafter_inbox_state{ackafter_state="failing"}) == 1
        for: 5m
        keep_firing_for: 2m
        labels:
          severity: warning
        annotations:
          summary: The last messages of consumer {{ $labels.ackafter_consumer }} have all failed.
          runbook_url: https://github.com/ackafter/ackafter/blob/main/docs/operations.md#every-message-fails

      # Other messages may succeed meanwhile. A metric cannot hold the error, which may have personal data.
      - alert: AckafterMessagesKeepFailing
        expr: |
          sum by (job, ackafter_consumer) (ackafter_inbox_retrying_messages) >= 5
          unless max by (job, ackafter_consumer) (ackafter_inbox_state{ackafter_state="failing"}) == 1
        for: 3m
        keep_firing_for: 2m
        labels:
          severity: warning
        annotations:
          summary: Some messages of consumer {{ $labels.ackafter_consumer }} keep failing. The dashboard and `ackafter stats` show the commonest error.
          runbook_url: https://github.com/ackafter/ackafter/blob/main/docs/operations.md#a-dependency-is-down

      # The rejections must continue for two minutes. One burst from a stranger only raises the warning.
      - alert: AckafterRequestsRefused
        expr: |
          max by (job, ackafter_consumer, ackafter_endpoint) (ackafter_http_refused > (ackafter_http_refused offset 2m > 0))
        for: 1m
        keep_firing_for: 2m
        labels:
          severity: critical
        annotations:
          summary: Endpoint {{ $labels.ackafter_endpoint }} of {{ $labels.ackafter_consumer }} refuses every request.
          runbook_url: https://github.com/ackafter/ackafter/blob/main/docs/operations.md#an-endpoint-refuses-every-request

      - alert: AckafterLastRequestsRefused
        expr: |
          max by (job, ackafter_consumer, ackafter_endpoint) (ackafter_http_refused) > 0
        for: 5m
        keep_firing_for: 2m
        labels:
          severity: warning
        annotations:
          summary: Endpoint {{ $labels.ackafter_endpoint }} of {{ $labels.ackafter_consumer }} has refused its last requests.
          runbook_url: https://github.com/ackafter/ackafter/blob/main/docs/operations.md#an-endpoint-refuses-every-request

      - alert: AckafterMessagesLost
        expr: |
          max by (job, ackafter_consumer) (max_over_time(ackafter_source_lost[10m])) == 1
        labels:
          severity: critical
        annotations:
          summary: The broker has deleted messages that {{ $labels.ackafter_consumer }} may not have handled.
          runbook_url: https://github.com/ackafter/ackafter/blob/main/docs/operations.md#the-broker-has-deleted-messages

      # It lasts until the reports are dismissed or expire. It does not fire for a loss that the consumer has rewound.
      - alert: AckafterCommitsLost
        expr: |
          max by (job, ackafter_consumer) (last_over_time(ackafter_inbox_losses{ackafter_state="open"}[3m])) > 0
        labels:
          severity: critical
        annotations:
          summary: The database has lost commits of {{ $labels.ackafter_consumer }}, whose messages must be delivered again.
          runbook_url: https://github.com/ackafter/ackafter/blob/main/docs/operations.md#failover-and-restore

      # The second part finds a counter that rose before its first scrape. The third needs WatchParked, and keeps
      # the alert until the dead letters are retried or discarded. Without WatchParked the alert lasts ten minutes, and can miss
      # dead letters between the last scrape before a restart and the first after it. Conflicts and messages outside the
      # window count if they become dead letters.
      - alert: AckafterDeadLetters
        expr: |
          max by (job, ackafter_consumer) (increase(ackafter_inbox_dead_letters_total[10m])) > 0
          or max by (job, ackafter_consumer) (
            ackafter_inbox_dead_letters_total unless last_over_time(ackafter_inbox_dead_letters_total[1h] offset 10m)
          ) > 0
          or max by (job, ackafter_consumer) (last_over_time(ackafter_inbox_parked_messages{ackafter_state="dead"}[3m])) > 0
        labels:
          severity: warning
        annotations:
          summary: Consumer {{ $labels.ackafter_consumer }} has dead letters.
          runbook_url: https://github.com/ackafter/ackafter/blob/main/docs/operations.md#dead-letters

      - alert: AckafterStuck
        expr: |
          max by (job, ackafter_consumer) (ackafter_inbox_state{ackafter_state="stuck"}) == 1
          or max by (job, ackafter_consumer) (ackafter_inbox_handlers_stuck) > 0
        for: 2m
        keep_firing_for: 2m
        labels:
          severity: critical
        annotations:
          summary: Consumer {{ $labels.ackafter_consumer }} is stuck.
          runbook_url: https://github.com/ackafter/ackafter/blob/main/docs/operations.md#a-consumer-falls-behind

      - alert: AckafterLagging
        expr: |
          max by (job, ackafter_consumer) (last_over_time(ackafter_inbox_state{ackafter_state="lagging"}[3m])) == 1
          or max by (job, ackafter_consumer) (last_over_time(ackafter_inbox_parked_oldest_seconds[3m])) > 3600
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Messages of consumer {{ $labels.ackafter_consumer }} wait too long.
          runbook_url: https://github.com/ackafter/ackafter/blob/main/docs/operations.md#a-consumer-falls-behind

      - alert: AckafterPauseForgotten
        expr: |
          max by (job, ackafter_consumer) (last_over_time(ackafter_inbox_pause_age_seconds{ackafter_reason="operator"}[3m])) > 0
          or max by (job, messaging_destination_name) (last_over_time(ackafter_outbox_paused[3m])) == 1
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: An operator has paused {{ $labels.ackafter_consumer }}{{ $labels.messaging_destination_name }} and not resumed it.
          runbook_url: https://github.com/ackafter/ackafter/blob/main/docs/operations.md#a-pause-lasts-or-is-ignored

      - alert: AckafterOutboxStalled
        expr: |
          (
            max by (job, messaging_destination_name) (ackafter_outbox_state{ackafter_state=~"disconnected|failing"}) == 1
            or max by (job, messaging_destination_name) (ackafter_outbox_oldest_seconds) > 180
            or max by (job, messaging_destination_name) (ackafter_outbox_scheduled_overdue_seconds) > 180
          ) unless max by (job, messaging_destination_name) (ackafter_outbox_paused) == 1
        for: 2m
        keep_firing_for: 2m
        labels:
          severity: critical
        annotations:
          summary: Messages for {{ $labels.messaging_destination_name }} are not published.
          runbook_url: https://github.com/ackafter/ackafter/blob/main/docs/operations.md#outbox-messages

      # Each process with a schedule reports all schedules of its database, so also one that no process has any more.
      - alert: AckafterScheduleOverdue
        expr: |
          max by (job, ackafter_consumer) (last_over_time(ackafter_schedule_overdue_seconds[3m])) > 60
        for: 4m
        labels:
          severity: warning
        annotations:
          summary: Schedule {{ $labels.ackafter_consumer }} is overdue.
          runbook_url: https://github.com/ackafter/ackafter/blob/main/docs/operations.md#a-schedule-is-overdue

      - alert: AckafterPurgeBehind
        expr: |
          max by (job) (last_over_time(ackafter_inbox_purge_behind_seconds[3m])) > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: The purge fails or does not keep up.
          runbook_url: https://github.com/ackafter/ackafter/blob/main/docs/operations.md#the-purge-falls-behind

      # The gauge is 0 until the cause is unusually old. All consumers and relays of a job share one alert.
      - alert: AckafterVacuumHeldBack
        expr: |
          max by (job, ackafter_cause) (last_over_time(ackafter_database_vacuum_held_seconds[3m])) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A {{ $labels.ackafter_cause }} has held back vacuum for {{ $value | humanizeDuration }}, so polls get slower. `ackafter check` identifies it.
          runbook_url: https://github.com/ackafter/ackafter/blob/main/docs/operations.md#vacuum-is-held-back

      - alert: AckafterRowsHidden
        expr: |
          max by (job, ackafter_consumer) (last_over_time(ackafter_database_restricted_tables[3m])) > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: Row-level security may hide messages from {{ $labels.ackafter_consumer }}.
          runbook_url: https://github.com/ackafter/ackafter/blob/main/docs/operations.md#a-policy-hides-rows
