# promtool test rules alerts_test.yml
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: the series vanishes and returns
    interval: 1m
    input_series:
      - series: ackafter_inbox_runs{job="shop",instance="a",ackafter_consumer="ledger"}
        values: 1x5 stale _x20 1x5
    promql_expr_test:
      - expr: &firing count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples: []
      - expr: *firing
        eval_time: 20m
        exp_samples: [{labels: '{alertname="AckafterNotRunning"}', value: 1}]
      - expr: *firing
        eval_time: 30m
        exp_samples: []

  - name: a restarted process waits for its broker
    interval: 1m
    input_series:
      - series: ackafter_inbox_runs{job="shop",instance="a",ackafter_consumer="ledger"}
        values: 1x5 0x20
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples: [{labels: '{alertname="AckafterNotRunning"}', value: 1}]

  - name: a caller of Process has no Run, and then vanishes
    interval: 1m
    input_series:
      - series: ackafter_inbox_runs{job="shop",instance="a",ackafter_consumer="ledger"}
        values: 0x20 stale
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples: []
      - expr: *firing
        eval_time: 30m
        exp_samples: [{labels: '{alertname="AckafterNotRunning"}', value: 1}]

  - name: a deployment replaces the instance
    interval: 1m
    input_series:
      - series: ackafter_inbox_runs{job="shop",instance="a",ackafter_consumer="ledger"}
        values: 1x5 0 stale
      - series: ackafter_inbox_runs{job="shop",instance="b",ackafter_consumer="ledger"}
        values: _x8 0 1x20
    promql_expr_test:
      - expr: *firing
        eval_time: 9m
        exp_samples: []
      - expr: *firing
        eval_time: 20m
        exp_samples: []

  - name: a lost broker
    interval: 1m
    input_series:
      - series: ackafter_inbox_state{job="shop",instance="a",ackafter_consumer="ledger",ackafter_state="disconnected"}
        values: 0 1x5 0x5
      - series: ackafter_inbox_paused{job="shop",instance="a",ackafter_consumer="ledger"}
        values: 0x12
    promql_expr_test:
      - expr: *firing
        eval_time: 2m
        exp_samples: [{labels: '{alertname="AckafterBrokerLost"}', value: 1}]
      - expr: *firing
        eval_time: 10m
        exp_samples: []

  - name: a lost database is no lost broker
    interval: 1m
    input_series:
      - series: ackafter_inbox_state{job="shop",instance="a",ackafter_consumer="ledger",ackafter_state="disconnected"}
        values: 0 1x8 0x5
      - series: ackafter_inbox_paused{job="shop",instance="a",ackafter_consumer="ledger"}
        values: 0 1x8 0x5
    promql_expr_test:
      - expr: *firing
        eval_time: 8m
        exp_samples: [{labels: '{alertname="AckafterDatabaseLost"}', value: 1}]
      - expr: *firing
        eval_time: 14m
        exp_samples: []

  - name: a brief failover
    interval: 1m
    input_series:
      - series: ackafter_inbox_paused{job="shop",instance="a",ackafter_consumer="ledger"}
        values: 0 1 0x8
    promql_expr_test:
      - expr: *firing
        eval_time: 3m
        exp_samples: []
      - expr: *firing
        eval_time: 5m
        exp_samples: []

  - name: failing handlers
    interval: 1m
    input_series:
      - series: ackafter_inbox_failing_messages{job="shop",instance="a",ackafter_consumer="ledger"}
        values: 3+5x5 0x5
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples: [{labels: '{alertname="AckafterHandlersFailing"}', value: 1}]
      - expr: *firing
        eval_time: 10m
        exp_samples: []

  - name: failed messages block the consumer
    interval: 1m
    input_series:
      - series: ackafter_inbox_failing_messages{job="shop",instance="a",ackafter_consumer="ledger"}
        values: 900x10
      - series: ackafter_inbox_in_flight_oldest_seconds{job="shop",instance="a",ackafter_consumer="ledger"}
        values: 0+60x10
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples: [{labels: '{alertname="AckafterHandlersFailing"}', value: 1}]

  - name: three bad messages at night
    interval: 1m
    input_series:
      - series: ackafter_inbox_failing_messages{job="shop",instance="a",ackafter_consumer="ledger"}
        values: 0x2 3x15 0x5
      - series: ackafter_inbox_state{job="shop",instance="a",ackafter_consumer="ledger",ackafter_state="failing"}
        values: 0x2 1x15 0x5
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples: []
      - expr: *firing
        eval_time: 12m
        exp_samples: [{labels: '{alertname="AckafterLastMessagesFailed"}', value: 1}]
      - expr: *firing
        eval_time: 23m
        exp_samples: []

  - name: a rotated secret
    interval: 1m
    input_series:
      - series: ackafter_http_refused{job="shop",instance="a",ackafter_consumer="ledger"}
        values: 10+14x4 0x6
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples: [{labels: '{alertname="AckafterRequestsRefused"}', value: 1}]
      - expr: *firing
        eval_time: 10m
        exp_samples: []

  - name: one burst of bad signatures
    interval: 1m
    input_series:
      - series: ackafter_http_refused{job="shop",instance="a",ackafter_consumer="ledger"}
        values: 0x2 40 90x14 0x5
    promql_expr_test:
      - expr: *firing
        eval_time: 6m
        exp_samples: []
      - expr: *firing
        eval_time: 12m
        exp_samples: [{labels: '{alertname="AckafterLastRequestsRefused"}', value: 1}]
      - expr: *firing
        eval_time: 23m
        exp_samples: []

  - name: a gap
    interval: 1m
    input_series:
      - series: ackafter_source_lost{job="shop",instance="a",ackafter_consumer="ledger"}
        values: 0 1x9 0x15
    promql_expr_test:
      - expr: *firing
        eval_time: 2m
        exp_samples: [{labels: '{alertname="AckafterMessagesLost"}', value: 1}]
      - expr: *firing
        eval_time: 24m
        exp_samples: []

  - name: a dependency is down
    interval: 1m
    input_series:
      - series: ackafter_inbox_pause_age_seconds{job="shop",instance="a",ackafter_consumer="ledger",ackafter_reason="dependency"}
        values: 0+60x9
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples: [{labels: '{alertname="AckafterHandlersFailing"}', value: 1}]

  - name: the first dead letter
    interval: 1m
    input_series:
      - series: ackafter_inbox_dead_letters_total{job="shop",instance="a",ackafter_consumer="ledger"}
        values: 0x20 1x20
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples: []
      - expr: *firing
        eval_time: 21m
        exp_samples: [{labels: '{alertname="AckafterDeadLetters"}', value: 1}]
      - expr: *firing
        eval_time: 35m
        exp_samples: []

  - name: dead letters before the first scrape, and later a gap
    interval: 1m
    input_series:
      - series: ackafter_inbox_dead_letters_total{job="shop",instance="a",ackafter_consumer="ledger"}
        values: 9x20 stale _x15 9x20
    promql_expr_test:
      - expr: *firing
        eval_time: 1m
        exp_samples: [{labels: '{alertname="AckafterDeadLetters"}', value: 1}]
      - expr: *firing
        eval_time: 15m
        exp_samples: []
      - expr: *firing
        eval_time: 40m
        exp_samples: []

  - name: dead letters wait for an operator
    interval: 1m
    input_series:
      - series: ackafter_inbox_parked_messages{job="shop",instance="a",ackafter_consumer="ledger",ackafter_state="dead"}
        values: 2x30 0x5
    promql_expr_test:
      - expr: *firing
        eval_time: 30m
        exp_samples: [{labels: '{alertname="AckafterDeadLetters"}', value: 1}]
      - expr: *firing
        eval_time: 32m
        exp_samples: []

  - name: a stuck handler
    interval: 1m
    input_series:
      - series: ackafter_inbox_state{job="shop",instance="a",ackafter_consumer="ledger",ackafter_state="stuck"}
        values: 1x5 0x5
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples: [{labels: '{alertname="AckafterStuck"}', value: 1}]
      - expr: *firing
        eval_time: 10m
        exp_samples: []

  - name: a short and a long backlog
    interval: 1m
    input_series:
      - series: ackafter_inbox_state{job="shop",instance="a",ackafter_consumer="ledger",ackafter_state="lagging"}
        values: 1x5 0 1x20
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples: []
      - expr: *firing
        eval_time: 25m
        exp_samples: [{labels: '{alertname="AckafterLagging"}', value: 1}]

  - name: a paused destination is not stalled
    interval: 1m
    input_series:
      - series: ackafter_outbox_paused{job="shop",instance="a",ackafter_consumer="ledger",messaging_destination_name="events"}
        values: 1x40
      - series: ackafter_outbox_oldest_seconds{job="shop",instance="a",ackafter_consumer="ledger",messaging_destination_name="events"}
        values: 0+60x40
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples: []
      - expr: *firing
        eval_time: 35m
        exp_samples: [{labels: '{alertname="AckafterPauseForgotten"}', value: 1}]

  - name: a destination without a relay
    interval: 1m
    input_series:
      - series: ackafter_outbox_oldest_seconds{job="shop",instance="a",ackafter_consumer="ledger",messaging_destination_name="events"}
        values: 0+60x10 0x5
    promql_expr_test:
      - expr: *firing
        eval_time: 9m
        exp_samples: [{labels: '{alertname="AckafterOutboxStalled"}', value: 1}]
      - expr: *firing
        eval_time: 14m
        exp_samples: []

  - name: scheduled messages without a relay
    interval: 1m
    input_series:
      - series: ackafter_outbox_scheduled_overdue_seconds{job="shop",instance="a",ackafter_consumer="outbox",messaging_destination_name="events"}
        values: 0+60x10
    promql_expr_test:
      - expr: *firing
        eval_time: 9m
        exp_samples: [{labels: '{alertname="AckafterOutboxStalled"}', value: 1}]

  - name: the purge
    interval: 1m
    input_series:
      - series: ackafter_inbox_purge_behind_seconds{job="shop",instance="a",ackafter_consumer="ledger"}
        values: 0+60x40 0x5
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples: []
      - expr: *firing
        eval_time: 35m
        exp_samples: [{labels: '{alertname="AckafterPurgeBehind"}', value: 1}]
      - expr: *firing
        eval_time: 42m
        exp_samples: []

  - name: a crash loop
    interval: 1m
    input_series:
      - series: ackafter_inbox_runs{job="shop",instance="a",ackafter_consumer="ledger"}
        values: 1x5 stale _x3 1 stale _x3 1 stale _x3 1x5
    promql_expr_test:
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="AckafterNotRunning"}', value: 1}
      - expr: *firing
        eval_time: 22m
        exp_samples: []

  - name: failed scrapes
    interval: 1m
    input_series:
      - series: ackafter_inbox_state{job="shop",instance="a",ackafter_consumer="ledger",ackafter_state="disconnected"}
        values: 1x20 stale 1x20 stale 1x5
      - series: ackafter_inbox_failing_messages{job="shop",instance="a",ackafter_consumer="ledger"}
        values: 3+1x20 stale 30+1x20 stale 60+1x5
      - series: ackafter_inbox_state{job="shop",instance="a",ackafter_consumer="ledger",ackafter_state="stuck"}
        values: 1x20 stale 1x20 stale 1x5
      - series: ackafter_inbox_state{job="shop",instance="a",ackafter_consumer="ledger",ackafter_state="lagging"}
        values: 1x20 stale 1x20 stale 1x5
      - series: ackafter_inbox_parked_messages{job="shop",instance="a",ackafter_consumer="ledger",ackafter_state="dead"}
        values: 1x20 stale 1x20 stale 1x5
      - series: ackafter_inbox_pause_age_seconds{job="shop",instance="a",ackafter_consumer="ledger",ackafter_reason="operator"}
        values: 1x20 stale 1x20 stale 1x5
      - series: ackafter_outbox_state{job="shop",instance="a",ackafter_consumer="ledger",ackafter_state="failing"}
        values: 1x20 stale 1x20 stale 1x5
      - series: ackafter_inbox_purge_behind_seconds{job="shop",instance="a",ackafter_consumer="ledger"}
        values: 1x20 stale 1x20 stale 1x5
    promql_expr_test:
      - expr: *firing
        eval_time: 43m
        exp_samples:
          - {labels: '{alertname="AckafterBrokerLost"}', value: 1}
          - {labels: '{alertname="AckafterHandlersFailing"}', value: 1}
          - {labels: '{alertname="AckafterStuck"}', value: 1}
          - {labels: '{alertname="AckafterLagging"}', value: 1}
          - {labels: '{alertname="AckafterDeadLetters"}', value: 1}
          - {labels: '{alertname="AckafterPauseForgotten"}', value: 1}
          - {labels: '{alertname="AckafterOutboxStalled"}', value: 1}
          - {labels: '{alertname="AckafterPurgeBehind"}', value: 1}

  - name: an instance is stuck just before it is replaced
    interval: 1m
    input_series:
      - series: ackafter_inbox_state{job="shop",instance="a",ackafter_consumer="ledger",ackafter_state="stuck"}
        values: 0x4 1 stale
    promql_expr_test:
      - expr: *firing
        eval_time: 7m
        exp_samples: []

  - name: a rewound loss, then an open one that outlasts a failed scrape and is dismissed
    interval: 1m
    input_series:
      - series: ackafter_inbox_losses{job="shop",instance="a",ackafter_consumer="ledger",ackafter_state="rewound"}
        values: 1x20
      - series: ackafter_inbox_losses{job="shop",instance="a",ackafter_consumer="ledger",ackafter_state="open"}
        values: 0x9 1 1 stale 1 0x5
    promql_expr_test:
      - expr: *firing
        eval_time: 9m
        exp_samples: []
      - expr: *firing
        eval_time: 10m
        exp_samples: [{labels: '{alertname="AckafterCommitsLost"}', value: 1}]
      - expr: *firing
        eval_time: 12m
        exp_samples: [{labels: '{alertname="AckafterCommitsLost"}', value: 1}]
      - expr: *firing
        eval_time: 14m
        exp_samples: []

  - name: a short transaction, then a standby that holds back vacuum
    interval: 1m
    input_series:
      - series: ackafter_database_vacuum_held_seconds{job="shop",instance="a",ackafter_consumer="ledger",ackafter_cause="transaction"}
        values: 0 60 120 180 0x20
      - series: ackafter_database_vacuum_held_seconds{job="shop",instance="a",ackafter_consumer="ledger",ackafter_cause="standby"}
        values: 0x9 60+60x6 0x5
      - series: ackafter_database_vacuum_held_seconds{job="shop",instance="b",ackafter_consumer="outbox",ackafter_cause="standby"}
        values: 0x9 30+60x6 0x5
    alert_rule_test:
      - alertname: AckafterVacuumHeldBack
        eval_time: 8m
      - alertname: AckafterVacuumHeldBack
        eval_time: 16m
        exp_alerts:
          - exp_labels: {job: shop, ackafter_cause: standby, severity: warning}
            exp_annotations:
              summary: A standby has held back vacuum for 7m 0s, so polls get slower. `ackafter check` identifies it.
              runbook_url: https://github.com/ackafter/ackafter/blob/main/docs/operations.md#vacuum-is-held-back
      - alertname: AckafterVacuumHeldBack
        eval_time: 18m

  - name: a policy on the outbox
    interval: 1m
    input_series:
      - series: ackafter_database_restricted_tables{job="shop",instance="a",ackafter_consumer="outbox"}
        values: 0x4 1x4 0x4
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples: []
      - expr: *firing
        eval_time: 8m
        exp_samples: [{labels: '{alertname="AckafterRowsHidden"}', value: 1}]
      - expr: *firing
        eval_time: 11m
        exp_samples: []

  - name: a dependency of some messages is down
    interval: 1m
    input_series:
      - series: ackafter_inbox_retrying_messages{job="shop",instance="a",ackafter_consumer="ledger"}
        values: 3x16
      - series: ackafter_inbox_retrying_messages{job="shop",instance="b",ackafter_consumer="ledger"}
        values: 0x5 4x5 0x5
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples: []
      - expr: *firing
        eval_time: 10m
        exp_samples: [{labels: '{alertname="AckafterMessagesKeepFailing"}', value: 1}]
      - expr: *firing
        eval_time: 16m
        exp_samples: []

  - name: a schedule that no process has, beside one that is briefly late
    interval: 1m
    input_series:
      - series: ackafter_schedule_overdue_seconds{job="shop",instance="a",ackafter_consumer="invoices"}
        values: 0x4 30+60x7 0x4
      - series: ackafter_schedule_overdue_seconds{job="shop",instance="a",ackafter_consumer="refresh"}
        values: 0x4 30 90 0x10
    alert_rule_test:
      - alertname: AckafterScheduleOverdue
        eval_time: 8m
      - alertname: AckafterScheduleOverdue
        eval_time: 11m
        exp_alerts:
          - exp_labels: {job: shop, ackafter_consumer: invoices, severity: warning}
            exp_annotations:
              summary: Schedule invoices is overdue.
              runbook_url: https://github.com/ackafter/ackafter/blob/main/docs/operations.md#a-schedule-is-overdue
      - alertname: AckafterScheduleOverdue
        eval_time: 14m
