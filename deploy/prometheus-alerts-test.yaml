# Tests for the alert rules: promtool test rules deploy/prometheus-alerts-test.yaml
#
# Update them together with the rules. An empty exp_alerts asserts that the alert does not fire.
rule_files: [prometheus-alerts.yaml]
evaluation_interval: 30s

tests:
  - name: one namespace has only an API, and another has a worker
    interval: 30s
    input_series:
      - {series: 'notifyq_build_info{namespace="a",binary="notifyq-api",instance="a:1"}', values: 1x240}
      - {series: 'notifyq_build_info{namespace="b",binary="notifyq-worker",instance="b:2"}', values: 1x240}
      - {series: 'notifyq_worker_poll_age_seconds{namespace="b",instance="b:2"}', values: 1x240}
    alert_rule_test:
      - alertname: NotifyqNoWorker
        eval_time: 2h
        exp_alerts:
          - exp_labels: {severity: page, namespace: a}
            exp_annotations: &no_worker_in_a
              summary: No notifyq worker is running in a
              runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqnoworker

  - name: a relay is enough only in a namespace without jobs
    interval: 30s
    input_series:
      - {series: 'notifyq_build_info{namespace="a",instance="a:1"}', values: 1x240}
      - {series: 'notifyq_relay_poll_age_seconds{namespace="a",instance="a:1"}', values: 1x240}
      - {series: 'notifyq_jobs{namespace="a",instance="a:1",status="pending"}', values: 1x240}
      - {series: 'notifyq_build_info{namespace="b",instance="b:1"}', values: 1x240}
      - {series: 'notifyq_relay_poll_age_seconds{namespace="b",instance="b:1"}', values: 1x240}
      - {series: 'notifyq_jobs{namespace="b",instance="b:1",status="pending"}', values: 0x240}
    alert_rule_test:
      - alertname: NotifyqNoWorker
        eval_time: 2h
        exp_alerts:
          - exp_labels: {severity: page, namespace: a}
            exp_annotations: *no_worker_in_a

  - name: every namespace has a worker
    interval: 30s
    input_series:
      - {series: 'notifyq_build_info{namespace="b",binary="notifyq-worker",instance="b:2"}', values: 1x240}
      - {series: 'notifyq_worker_poll_age_seconds{namespace="b",instance="b:2"}', values: 1x240}
    alert_rule_test:
      - {alertname: NotifyqNoWorker, eval_time: 2h, exp_alerts: []}

  - name: a worker that has never polled
    interval: 30s
    input_series:
      - {series: 'notifyq_build_info{namespace="a",binary="notifyq-worker",instance="a:2"}', values: 1x240}
    alert_rule_test:
      - alertname: NotifyqNoWorker
        eval_time: 2h
        exp_alerts:
          - exp_labels: {severity: page, namespace: a}
            exp_annotations: *no_worker_in_a

  - name: a namespace has been down for an hour
    interval: 30s
    input_series:
      - {series: 'notifyq_build_info{namespace="a",binary="notifyq-worker"}', values: 1x120 _x120}
      - {series: 'notifyq_build_info{namespace="b",binary="notifyq-worker",instance="b:2"}', values: 1x240}
      - {series: 'notifyq_worker_poll_age_seconds{namespace="b",instance="b:2"}', values: 1x240}
    alert_rule_test:
      - alertname: NotifyqNoWorker
        eval_time: 2h
        exp_alerts:
          - exp_labels: {severity: page, namespace: a}
            exp_annotations: *no_worker_in_a

  - name: there are no metrics
    interval: 30s
    input_series:
      - {series: 'up{job="else"}', values: 1x240}
    alert_rule_test:
      - alertname: NotifyqNoWorker
        eval_time: 2h
        exp_alerts:
          - exp_labels: {severity: page}
            exp_annotations:
              summary: No notifyq worker is running
              runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqnoworker

  - name: the API has been down for an hour
    interval: 30s
    input_series:
      - {series: 'notifyq_build_info{namespace="a",binary="notifyq-api"}', values: 1x120 _x120}
      - {series: 'notifyq_build_info{namespace="a",binary="notifyq-worker",instance="a:2"}', values: 1x240}
    alert_rule_test:
      - alertname: NotifyqNoAPI
        eval_time: 2h
        exp_alerts:
          - exp_labels: {severity: page, namespace: a}
            exp_annotations:
              summary: No notifyq API is reachable in a
              runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqnoapi

  - name: an API without requests
    interval: 30s
    input_series:
      - {series: 'notifyq_build_info{namespace="a",binary="notifyq-api",instance="a:1"}', values: 1x240}
      - {series: 'notifyq_build_info{namespace="a",binary="notifyq-worker",instance="a:2"}', values: 1x240}
    alert_rule_test:
      - {alertname: NotifyqNoAPI, eval_time: 2h, exp_alerts: []}

  - name: an installation without an API
    interval: 30s
    input_series:
      - {series: 'notifyq_build_info{namespace="a",binary="notifyq-worker",instance="a:2"}', values: 1x240}
    alert_rule_test:
      - {alertname: NotifyqNoAPI, eval_time: 2h, exp_alerts: []}

  - name: one bad address at low traffic
    interval: 30s
    input_series:
      - {series: 'notifyq_worker_outcomes_total{outcome="failed",namespace="a"}', values: 0x215 1x25}
      - {series: 'notifyq_worker_outcomes_total{outcome="dead_lettered",namespace="a"}', values: 0x240}
    alert_rule_test:
      - {alertname: NotifyqGivingUp, eval_time: 2h, exp_alerts: []}

  - name: jobs expire in their users' quiet hours
    interval: 30s
    input_series:
      - {series: 'notifyq_worker_outcomes_total{outcome="sent",namespace="a"}', values: 0+1x240}
      - {series: 'notifyq_worker_outcomes_total{outcome="failed",namespace="a"}', values: 0+5x240}
      - {series: 'notifyq_worker_isolated_failures_total{namespace="a"}', values: 0+5x240}
    alert_rule_test:
      - {alertname: NotifyqGivingUp, eval_time: 2h, exp_alerts: []}

  - name: of three channels with due jobs, one is served, one paused and one unserved
    interval: 30s
    input_series:
      - {series: 'notifyq_channel_oldest_due_seconds{namespace="a",instance="a:1",channel="EMAIL"}', values: 0+30x240}
      - {series: 'notifyq_channel_oldest_due_seconds{namespace="a",instance="a:1",channel="SMS"}', values: 0+30x240}
      - {series: 'notifyq_channel_oldest_due_seconds{namespace="a",instance="a:1",channel="PUSH"}', values: 0+30x240}
      - {series: 'notifyq_channel_due_jobs{namespace="a",instance="a:1",channel="EMAIL"}', values: 7x240}
      - {series: 'notifyq_channel_due_jobs{namespace="a",instance="a:1",channel="SMS"}', values: 8x240}
      - {series: 'notifyq_channel_due_jobs{namespace="a",instance="a:1",channel="PUSH"}', values: 9x240}
      - {series: 'notifyq_channel_workers{namespace="a",instance="a:1",channel="EMAIL"}', values: 2x240}
      - {series: 'notifyq_channel_workers{namespace="a",instance="a:1",channel="SMS"}', values: 0x240}
      - {series: 'notifyq_channel_workers{namespace="a",instance="a:1",channel="PUSH"}', values: 0x240}
      - {series: 'notifyq_channel_paused{namespace="a",instance="a:1",channel="EMAIL"}', values: 0x240}
      - {series: 'notifyq_channel_paused{namespace="a",instance="a:1",channel="SMS"}', values: 1x240}
      - {series: 'notifyq_channel_paused{namespace="a",instance="a:1",channel="PUSH"}', values: 0x240}
    alert_rule_test:
      - {alertname: NotifyqChannelUnserved, eval_time: 5m, exp_alerts: []}
      - alertname: NotifyqChannelUnserved
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: page, namespace: a, channel: PUSH}
            exp_annotations:
              summary: "Channel PUSH has due notifications but no worker"
              runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqchannelunserved
      - {alertname: NotifyqChannelPaused, eval_time: 50m, exp_alerts: []}
      - alertname: NotifyqChannelPaused
        eval_time: 65m
        exp_alerts:
          - exp_labels: {severity: ticket, namespace: a, channel: SMS}
            exp_annotations:
              summary: SMS has been paused for an hour, and 8 notifications are due
              runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqchannelpaused

  - name: a budget runs low and then out
    interval: 30s
    input_series:
      - {series: 'notifyq_channel_budget_used_ratio{namespace="a",instance="a:1",channel="SMS"}', values: 0.7x20 0.8x20 1x20}
    alert_rule_test:
      - {alertname: NotifyqBudgetLow, eval_time: 5m, exp_alerts: []}
      - alertname: NotifyqBudgetLow
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: ticket, namespace: a, channel: SMS}
            exp_annotations:
              summary: SMS has used 80% of its daily budget
              runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqbudgetlow
      - {alertname: NotifyqBudgetExhausted, eval_time: 15m, exp_alerts: []}
      - {alertname: NotifyqBudgetLow, eval_time: 25m, exp_alerts: []}
      - alertname: NotifyqBudgetExhausted
        eval_time: 25m
        exp_alerts:
          - exp_labels: {severity: page, namespace: a, channel: SMS}
            exp_annotations:
              summary: SMS has used its daily budget, so notifications wait until midnight UTC
              runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqbudgetexhausted

  - name: a 90 s outage does not page
    interval: 30s
    input_series:
      - {series: 'notifyq_worker_draining{namespace="a",job="j",instance="a:1"}', values: 0x240}
      - {series: 'notifyq_worker_outcomes_total{outcome="released",namespace="a",job="j",instance="a:1"}', values: 0x119 5+5x2 15x118}
    alert_rule_test:
      - {alertname: NotifyqHandingBack, eval_time: 62m, exp_alerts: []}
      - {alertname: NotifyqHandingBack, eval_time: 70m, exp_alerts: []}
      - {alertname: NotifyqHandingBack, eval_time: 75m, exp_alerts: []}
      - {alertname: NotifyqHandingBack, eval_time: 80m, exp_alerts: []}

  - name: a provider rejects the credentials, and two workers alternate probes
    interval: 30s
    input_series:
      - {series: 'notifyq_worker_draining{namespace="a",job="j",instance="a:1"}', values: 0x240}
      - {series: 'notifyq_worker_draining{namespace="a",job="j",instance="a:2"}', values: 0x240}
      - series: notifyq_worker_outcomes_total{outcome="released",namespace="a",job="j",instance="a:1"}
        values: 0x119 1x11 2x11 3x11 4x11 5x11 6x11
      - series: notifyq_worker_outcomes_total{outcome="released",namespace="a",job="j",instance="a:2"}
        values: 0x125 1x11 2x11 3x11 4x11 5x11 6x11
    alert_rule_test:
      - {alertname: NotifyqHandingBack, eval_time: 69m, exp_alerts: []}
      - alertname: NotifyqHandingBack
        eval_time: 72m
        exp_alerts:
          - exp_labels: {severity: page, namespace: a}
            exp_annotations:
              summary: Workers are releasing jobs without sending them
              runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqhandingback

  - name: one tenant is held back in a, and the whole channel fails in b
    interval: 30s
    input_series:
      - {series: 'notifyq_queue_lag_seconds{namespace="a",instance="a:1"}', values: 0+30x60}
      - {series: 'notifyq_channel_oldest_ready_seconds{namespace="a",instance="a:1",channel="EMAIL"}', values: 0x60}
      - {series: 'notifyq_channel_oldest_ready_seconds{namespace="a",instance="a:1",channel="SMS"}', values: 0+30x60}
      - {series: 'notifyq_channel_paused{namespace="a",instance="a:1",channel="SMS"}', values: 1x60}
      - {series: 'notifyq_channel_holds{namespace="a",instance="a:1",channel="EMAIL",scope="tenant",cause="misconfigured"}', values: 1x60}
      - {series: 'notifyq_worker_provider_doubted{namespace="a",instance="a:1",channel="EMAIL"}', values: 0x60}
      - {series: 'notifyq_worker_draining{namespace="a",instance="a:1"}', values: 0x60}
      - {series: 'notifyq_worker_outcomes_total{namespace="a",instance="a:1",outcome="released"}', values: 0+1x60}
      - {series: 'notifyq_queue_lag_seconds{namespace="b",instance="b:1"}', values: 0+30x60}
      - {series: 'notifyq_channel_oldest_ready_seconds{namespace="b",instance="b:1",channel="EMAIL"}', values: 0+30x60}
      - {series: 'notifyq_channel_oldest_ready_seconds{namespace="b",instance="b:1",channel="SMS"}', values: 0+30x60}
      - {series: 'notifyq_channel_paused{namespace="b",instance="b:1",channel="SMS"}', values: 1x60}
      - {series: 'notifyq_channel_holds{namespace="b",instance="b:1",channel="EMAIL",scope="tenant",cause="misconfigured"}', values: 1x60}
      - {series: 'notifyq_worker_provider_doubted{namespace="b",instance="b:1",channel="EMAIL"}', values: 1x60}
      - {series: 'notifyq_worker_draining{namespace="b",instance="b:1"}', values: 0x60}
      - {series: 'notifyq_worker_outcomes_total{namespace="b",instance="b:1",outcome="released"}', values: 0+1x60}
    alert_rule_test:
      - {alertname: NotifyqQueueStuck, eval_time: 12m, exp_alerts: []}
      - alertname: NotifyqQueueStuck
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: page, namespace: b}
            exp_annotations:
              summary: The oldest due notification has waited for 30m 0s
              runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqqueuestuck
      - alertname: NotifyqHandingBack
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: page, namespace: b}
            exp_annotations:
              summary: Workers are releasing jobs without sending them
              runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqhandingback

  - name: attempts fail for 90 s, and then nothing is sent for a while
    interval: 30s
    input_series:
      - {series: 'notifyq_worker_outcomes_total{outcome="retried",namespace="a"}', values: 0x119 5+5x2 15x118}
      - {series: 'notifyq_worker_outcomes_total{outcome="sent",namespace="a"}', values: 9x240}
    alert_rule_test:
      - {alertname: NotifyqRetrying, eval_time: 70m, exp_alerts: []}
      - {alertname: NotifyqRetrying, eval_time: 71m, exp_alerts: []}

  - name: two in three attempts fail
    interval: 30s
    input_series:
      - {series: 'notifyq_worker_outcomes_total{outcome="retried",namespace="a"}', values: 0+2x240}
      - {series: 'notifyq_worker_outcomes_total{outcome="sent",namespace="a"}', values: 0+1x240}
    alert_rule_test:
      - alertname: NotifyqRetrying
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: ticket, namespace: a}
            exp_annotations:
              summary: 66.67% of attempts are failing and will be retried
              runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqretrying

  - name: a provider that one of two workers can't reach
    interval: 30s
    input_series:
      - {series: 'notifyq_worker_provider_doubted{namespace="a",instance="a:1",channel="SMS"}', values: 0x240}
      - {series: 'notifyq_worker_provider_doubted{namespace="a",instance="a:2",channel="SMS"}', values: 0x120 1x120}
      - {series: 'notifyq_worker_provider_doubted{namespace="a",instance="a:2",channel="EMAIL"}', values: 0x200 1x10 0x30}
    alert_rule_test:
      - {alertname: NotifyqProviderAway, eval_time: 60m, exp_alerts: []}
      - alertname: NotifyqProviderAway
        eval_time: 2h
        exp_alerts:
          - exp_labels: {severity: page, namespace: a, channel: SMS}
            exp_annotations:
              summary: The SMS provider is failing, and its circuit is open
              runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqprovideraway

  - name: a held tenant alerts, but throttling, recipients and full outages do not
    interval: 30s
    input_series:
      - {series: 'notifyq_channel_holds{namespace="a",channel="EMAIL",scope="tenant",cause="misconfigured"}', values: 1x60}
      - {series: 'notifyq_channel_holds{namespace="a",channel="EMAIL",scope="destination",cause="throttled"}', values: 1x60}
      - {series: 'notifyq_channel_holds{namespace="a",channel="EMAIL",scope="recipient",cause="failing"}', values: 3x60}
      - {series: 'notifyq_channel_holds{namespace="a",channel="SMS",scope="provider",cause="failing"}', values: 1x60}
      - {series: 'notifyq_worker_provider_doubted{namespace="a",channel="SMS"}', values: 1x60}
    alert_rule_test:
      - {alertname: NotifyqScopeHeld, eval_time: 5m, exp_alerts: []}
      - alertname: NotifyqScopeHeld
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: ticket, namespace: a, channel: EMAIL, scope: tenant}
            exp_annotations:
              summary: EMAIL jobs are held back because the circuit of a tenant is open
              runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqscopeheld

  - name: one job in eleven is rejected
    interval: 30s
    input_series:
      - {series: 'notifyq_worker_outcomes_total{outcome="sent",namespace="a"}', values: 0+10x240}
      - {series: 'notifyq_worker_outcomes_total{outcome="failed",namespace="a"}', values: 0+1x240}
      - {series: 'notifyq_worker_outcomes_total{outcome="dead_lettered",namespace="a"}', values: 0x240}
    alert_rule_test:
      - alertname: NotifyqGivingUp
        eval_time: 2h
        exp_alerts:
          - exp_labels: {severity: page, namespace: a}
            exp_annotations:
              summary: 9.091% of finished notifications failed or were dead-lettered
              runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqgivingup

  - name: recording has failed for ten minutes
    interval: 30s
    input_series:
      - series: notifyq_worker_outcomes_total{outcome="sent",namespace="a",job="j",instance="a:2"}
        values: 0+10x220 2200x20
      - series: notifyq_worker_jobs{state="unrecorded",namespace="a",job="j",instance="a:2"}
        values: 0x220 5x20
    alert_rule_test:
      - alertname: NotifyqOutcomesNotWritten
        eval_time: 2h
        exp_alerts:
          - exp_labels: {severity: page, state: unrecorded, namespace: a, job: j, instance: "a:2"}
            exp_annotations: &unwritten
              summary: a:2 cannot record 5 outcomes and is holding them in memory
              runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqoutcomesnotwritten

  - name: outcomes wait while others are written
    interval: 30s
    input_series:
      - series: notifyq_worker_outcomes_total{outcome="sent",namespace="a",job="j",instance="a:2"}
        values: 0+10x240
      - series: notifyq_worker_jobs{state="unrecorded",namespace="a",job="j",instance="a:2"}
        values: 0x220 5x20
    alert_rule_test:
      - {alertname: NotifyqOutcomesNotWritten, eval_time: 2h, exp_alerts: []}

  # These jobs risk duplicate delivery, so earlier successes must not delay the page.
  - name: unwritten outcomes page within five minutes
    interval: 30s
    input_series:
      - {series: 'notifyq_worker_outcomes_total{outcome="sent",job="j",instance="a:2"}', values: 0+10x120 1200x20}
      - {series: 'notifyq_worker_jobs{state="unrecorded",job="j",instance="a:2"}', values: 0x120 5x20}
    alert_rule_test:
      - {alertname: NotifyqOutcomesNotWritten, eval_time: 61m, exp_alerts: []}
      - alertname: NotifyqOutcomesNotWritten
        eval_time: 65m
        exp_alerts:
          - exp_labels: {severity: page, state: unrecorded, job: j, instance: "a:2"}
            exp_annotations: *unwritten

  - name: old parked events do not alert
    interval: 30s
    input_series:
      - {series: 'notifyq_outbox_events{state="parked",namespace="a"}', values: 3x240}
    alert_rule_test:
      - {alertname: NotifyqEventsParked, eval_time: 2h, exp_alerts: []}

  - name: newly parked events alert
    interval: 30s
    input_series:
      - {series: 'notifyq_outbox_events{state="parked",namespace="a"}', values: 3x200 4x40}
    alert_rule_test:
      - alertname: NotifyqEventsParked
        eval_time: 2h
        exp_alerts:
          - exp_labels: {severity: ticket, namespace: a}
            exp_annotations:
              summary: The number of parked events grew by 1 in 30 minutes
              runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqeventsparked

  - name: a stalled standalone relay alerts, and a draining worker's relay does not
    interval: 30s
    input_series:
      - {series: 'notifyq_relay_poll_age_seconds{job="notifyq",instance="relay:1"}', values: 90+0x10}
      - {series: 'notifyq_relay_poll_age_seconds{job="notifyq",instance="worker:1"}', values: 90+0x10}
      - {series: 'notifyq_worker_draining{job="notifyq",instance="worker:1"}', values: 1+0x10}
    alert_rule_test:
      - {alertname: NotifyqRelayStalled, eval_time: 1m, exp_alerts: []}
      - alertname: NotifyqRelayStalled
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: ticket, job: notifyq, instance: "relay:1"}
            exp_annotations:
              summary: The relay on relay:1 has not polled for 1m 30s
              runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqrelaystalled

  - name: a database outage raises one alert, and none for each worker
    interval: 30s
    input_series:
      - {series: 'notifyq_worker_poll_age_seconds{namespace="a",job="notifyq",instance="a:1"}', values: 0+30x20}
      - {series: 'notifyq_relay_poll_age_seconds{namespace="a",job="notifyq",instance="a:1"}', values: 0+30x20}
      - {series: 'notifyq_worker_draining{namespace="a",job="notifyq",instance="a:1"}', values: 0x20}
      - {series: 'notifyq_sample_age_seconds{namespace="a",job="notifyq",instance="a:1"}', values: 0+30x20}
      - {series: 'notifyq_sample_failures_total{namespace="a",job="notifyq",instance="a:1"}', values: 0+30x20}
    alert_rule_test:
      - alertname: NotifyqDatabaseAway
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: page, namespace: a}
            exp_annotations:
              summary: The notifyq database is unavailable
              runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqdatabaseaway
      - {alertname: NotifyqWorkerStalled, eval_time: 3m30s, exp_alerts: []}
      - {alertname: NotifyqRelayStalled, eval_time: 3m30s, exp_alerts: []}
      - {alertname: NotifyqWorkerStalled, eval_time: 5m, exp_alerts: []}
      - {alertname: NotifyqRelayStalled, eval_time: 5m, exp_alerts: []}

  - name: a worker that alone cannot reach the database alerts
    interval: 30s
    input_series:
      - {series: 'notifyq_worker_poll_age_seconds{namespace="a",job="notifyq",instance="a:1"}', values: 0+30x20}
      - {series: 'notifyq_relay_poll_age_seconds{namespace="a",job="notifyq",instance="a:1"}', values: 0+30x20}
      - {series: 'notifyq_worker_draining{namespace="a",job="notifyq",instance="a:1"}', values: 0x20}
      - {series: 'notifyq_sample_age_seconds{namespace="a",job="notifyq",instance="a:1"}', values: 0+30x20}
      - {series: 'notifyq_sample_failures_total{namespace="a",job="notifyq",instance="a:1"}', values: 0+30x20}
      - {series: 'notifyq_worker_poll_age_seconds{namespace="a",job="notifyq",instance="a:2"}', values: 1x20}
      - {series: 'notifyq_relay_poll_age_seconds{namespace="a",job="notifyq",instance="a:2"}', values: 1x20}
      - {series: 'notifyq_worker_draining{namespace="a",job="notifyq",instance="a:2"}', values: 0x20}
      - {series: 'notifyq_sample_age_seconds{namespace="a",job="notifyq",instance="a:2"}', values: 1x20}
      - {series: 'notifyq_sample_failures_total{namespace="a",job="notifyq",instance="a:2"}', values: 0x20}
    alert_rule_test:
      - {alertname: NotifyqDatabaseAway, eval_time: 5m, exp_alerts: []}
      - alertname: NotifyqWorkerStalled
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: ticket, namespace: a, job: notifyq, instance: "a:1"}
            exp_annotations:
              summary: Worker a:1 has not polled for 5m 0s
              runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqworkerstalled
      - alertname: NotifyqRelayStalled
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: ticket, namespace: a, job: notifyq, instance: "a:1"}
            exp_annotations:
              summary: The relay on a:1 has not polled for 5m 0s
              runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqrelaystalled

  - name: an outage does not hide another namespace's stalled worker
    interval: 30s
    input_series:
      - {series: 'notifyq_worker_poll_age_seconds{namespace="a",job="notifyq",instance="a:1"}', values: 0+30x20}
      - {series: 'notifyq_relay_poll_age_seconds{namespace="a",job="notifyq",instance="a:1"}', values: 0+30x20}
      - {series: 'notifyq_worker_draining{namespace="a",job="notifyq",instance="a:1"}', values: 0x20}
      - {series: 'notifyq_sample_age_seconds{namespace="a",job="notifyq",instance="a:1"}', values: 0+30x20}
      - {series: 'notifyq_sample_failures_total{namespace="a",job="notifyq",instance="a:1"}', values: 0+30x20}
      - {series: 'notifyq_worker_poll_age_seconds{namespace="b",job="notifyq",instance="b:1"}', values: 0+30x20}
      - {series: 'notifyq_relay_poll_age_seconds{namespace="b",job="notifyq",instance="b:1"}', values: 0+30x20}
      - {series: 'notifyq_worker_draining{namespace="b",job="notifyq",instance="b:1"}', values: 0x20}
      - {series: 'notifyq_sample_age_seconds{namespace="b",job="notifyq",instance="b:1"}', values: 0+30x20}
      - {series: 'notifyq_sample_failures_total{namespace="b",job="notifyq",instance="b:1"}', values: 0+30x20}
      - {series: 'notifyq_sample_age_seconds{namespace="b",job="notifyq",instance="b:2"}', values: 1x20}
    alert_rule_test:
      - alertname: NotifyqWorkerStalled
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: ticket, namespace: b, job: notifyq, instance: "b:1"}
            exp_annotations:
              summary: Worker b:1 has not polled for 5m 0s
              runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqworkerstalled
      - alertname: NotifyqRelayStalled
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: ticket, namespace: b, job: notifyq, instance: "b:1"}
            exp_annotations:
              summary: The relay on b:1 has not polled for 5m 0s
              runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqrelaystalled

  - name: a high bounce rate alerts, and a single bounce does not
    interval: 30s
    input_series:
      - {series: 'notifyq_channel_shared_reports{namespace="a",channel="EMAIL",kind="sent"}', values: 1000x20}
      - {series: 'notifyq_channel_shared_reports{namespace="a",channel="SMS",kind="sent"}', values: 2x20}
      - {series: 'notifyq_channel_shared_reports{namespace="a",channel="EMAIL",kind="bounced"}', values: 30x20}
      - {series: 'notifyq_channel_shared_reports{namespace="a",channel="SMS",kind="bounced"}', values: 1x20}
    alert_rule_test:
      - {alertname: NotifyqBounceRate, eval_time: 4m, exp_alerts: []}
      - alertname: NotifyqBounceRate
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: ticket, namespace: a, channel: EMAIL}
            exp_annotations:
              summary: The bounce rate of EMAIL is 3%
              runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqbouncerate

  - name: a high complaint rate alerts, and a single complaint does not
    interval: 30s
    input_series:
      - {series: 'notifyq_channel_shared_reports{namespace="a",channel="EMAIL",kind="sent"}', values: 100000x20}
      - {series: 'notifyq_channel_shared_reports{namespace="a",channel="SMS",kind="sent"}', values: 2x20}
      - {series: 'notifyq_channel_shared_reports{namespace="a",channel="EMAIL",kind="complained"}', values: 70x20}
      - {series: 'notifyq_channel_shared_reports{namespace="a",channel="SMS",kind="complained"}', values: 1x20}
    alert_rule_test:
      - {alertname: NotifyqComplaintRate, eval_time: 4m, exp_alerts: []}
      - alertname: NotifyqComplaintRate
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: ticket, namespace: a, channel: EMAIL}
            exp_annotations:
              summary: The complaint rate of EMAIL is 0.07%
              runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqcomplaintrate

  - name: failing lookups page, and raise no second alert
    interval: 30s
    input_series:
      - {series: 'notifyq_channel_holds{namespace="a",channel="EMAIL",scope="tenant",cause="lookup_failed"}', values: 2x30}
    alert_rule_test:
      - {alertname: NotifyqLookupsFailing, eval_time: 4m, exp_alerts: []}
      - {alertname: NotifyqScopeHeld, eval_time: 12m, exp_alerts: []}
      - alertname: NotifyqLookupsFailing
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: page, namespace: a, channel: EMAIL}
            exp_annotations:
              summary: EMAIL jobs are held back because their tenants' accounts cannot be looked up
              runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqlookupsfailing

  - name: failing accounts raise no alert in a, and hide none in b
    interval: 1m
    input_series:
      - {series: 'notifyq_worker_outcomes_total{namespace="a",job="n",instance="a",outcome="account_failed"}', values: 0+100x20}
      - {series: 'notifyq_worker_outcomes_total{namespace="a",job="n",instance="a",outcome="sent"}', values: 0+1x20}
      - {series: 'notifyq_worker_outcomes_total{namespace="a",job="n",instance="a",outcome="dead_lettered"}', values: 0x20}
      - {series: 'notifyq_worker_draining{namespace="a",job="n",instance="a"}', values: 0x20}
      - {series: 'notifyq_jobs{namespace="a",status="dead_lettered"}', values: 0+50x20}
      - {series: 'notifyq_worker_outcomes_total{namespace="b",job="n",instance="b",outcome="account_failed"}', values: 0+100x20}
      - {series: 'notifyq_worker_outcomes_total{namespace="b",job="n",instance="b",outcome="released"}', values: 0+1x20}
      - {series: 'notifyq_worker_outcomes_total{namespace="b",job="n",instance="b",outcome="dead_lettered"}', values: 0 1x19}
      - {series: 'notifyq_worker_draining{namespace="b",job="n",instance="b"}', values: 0x20}
      - {series: 'notifyq_jobs{namespace="b",status="dead_lettered"}', values: 0 1x19}
    alert_rule_test:
      - {alertname: NotifyqGivingUp, eval_time: 20m, exp_alerts: []}
      - {alertname: NotifyqRetrying, eval_time: 20m, exp_alerts: []}
      - {alertname: NotifyqDeadLetters, eval_time: 4m, exp_alerts: []}
      - alertname: NotifyqHandingBack
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: page, namespace: b}
            exp_annotations:
              summary: Workers are releasing jobs without sending them
              runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqhandingback
      - alertname: NotifyqDeadLetters
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: ticket, namespace: b}
            exp_annotations:
              summary: The dead-letter queue grew by 1 in 30 minutes
              runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqdeadletters

  - name: accounts' reports raise no alert in a, and hide none in b, whose accounts are down
    interval: 1m
    input_series:
      - {series: 'notifyq_channel_accounts_down{namespace="a",channel="EMAIL"}', values: 0x6}
      - {series: 'notifyq_channel_shared_reports{namespace="a",channel="EMAIL",kind="sent"}', values: 100x6}
      - {series: 'notifyq_channel_shared_reports{namespace="a",channel="EMAIL",kind="bounced"}', values: 0x6}
      - {series: 'notifyq_channel_reports{namespace="a",channel="EMAIL",kind="bounced"}', values: 50x6}
      - {series: 'notifyq_channel_bounce_ratio{namespace="a",channel="EMAIL"}', values: 0.25x6}
      - {series: 'notifyq_channel_shared_reports{namespace="a",channel="EMAIL",kind="complained"}', values: 0x6}
      - {series: 'notifyq_channel_reports{namespace="a",channel="EMAIL",kind="complained"}', values: 50x6}
      - {series: 'notifyq_channel_complaint_ratio{namespace="a",channel="EMAIL"}', values: 0.25x6}
      - {series: 'notifyq_channel_accounts_down{namespace="b",channel="EMAIL"}', values: 40x6}
      - {series: 'notifyq_channel_shared_reports{namespace="b",channel="EMAIL",kind="sent"}', values: 100x6}
      - {series: 'notifyq_channel_shared_reports{namespace="b",channel="EMAIL",kind="bounced"}', values: 10x6}
      - {series: 'notifyq_channel_shared_reports{namespace="b",channel="EMAIL",kind="complained"}', values: 10x6}
    alert_rule_test:
      - {alertname: NotifyqAccountsDown, eval_time: 4m, exp_alerts: []}
      - alertname: NotifyqAccountsDown
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: ticket, namespace: b, channel: EMAIL}
            exp_annotations:
              summary: The EMAIL accounts of 40 tenants are failing, and none succeeds
              runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqaccountsdown
      - alertname: NotifyqBounceRate
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: ticket, namespace: b, channel: EMAIL}
            exp_annotations:
              summary: The bounce rate of EMAIL is 10%
              runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqbouncerate
      - alertname: NotifyqComplaintRate
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: ticket, namespace: b, channel: EMAIL}
            exp_annotations:
              summary: The complaint rate of EMAIL is 10%
              runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqcomplaintrate

  - name: accounts' successes outweigh missing accounts in a but not in c, and hide no shared outage in b
    interval: 1m
    input_series:
      - {series: 'notifyq_worker_outcomes_total{namespace="a",outcome="sent"}', values: 0+100x15}
      - {series: 'notifyq_worker_outcomes_total{namespace="a",outcome="failed"}', values: 0+12x15}
      - {series: 'notifyq_worker_outcomes_total{namespace="a",outcome="retried"}', values: 0+0x15}
      - {series: 'notifyq_worker_account_jobs_total{namespace="a",result="sent"}', values: 0+100x15}
      - {series: 'notifyq_worker_account_jobs_total{namespace="a",result="no_account"}', values: 0+12x15}
      - {series: 'notifyq_worker_outcomes_total{namespace="b",outcome="sent"}', values: 0+1000x15}
      - {series: 'notifyq_worker_outcomes_total{namespace="b",outcome="failed"}', values: 0+12x15}
      - {series: 'notifyq_worker_outcomes_total{namespace="b",outcome="retried"}', values: 0+36x15}
      - {series: 'notifyq_worker_account_jobs_total{namespace="b",result="sent"}', values: 0+1000x15}
      - {series: 'notifyq_worker_account_jobs_total{namespace="b",result="no_account"}', values: 0+0x15}
      - {series: 'notifyq_worker_outcomes_total{namespace="c",outcome="sent"}', values: 0+0x15}
      - {series: 'notifyq_worker_outcomes_total{namespace="c",outcome="failed"}', values: 0+12x15}
      - {series: 'notifyq_worker_outcomes_total{namespace="c",outcome="retried"}', values: 0+0x15}
      - {series: 'notifyq_worker_account_jobs_total{namespace="c",result="sent"}', values: 0+0x15}
      - {series: 'notifyq_worker_account_jobs_total{namespace="c",result="no_account"}', values: 0+12x15}
    alert_rule_test:
      - alertname: NotifyqGivingUp
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: page, namespace: b}
            exp_annotations:
              summary: 100% of finished notifications failed or were dead-lettered
              runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqgivingup
          - exp_labels: {severity: page, namespace: c}
            exp_annotations:
              summary: 100% of finished notifications failed or were dead-lettered
              runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqgivingup
      - alertname: NotifyqRetrying
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: ticket, namespace: b}
            exp_annotations:
              summary: 75% of attempts are failing and will be retried
              runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqretrying

  - name: one namespace runs on a copy of a database
    interval: 30s
    input_series:
      - {series: 'notifyq_database_copied{namespace="a",instance="a:1"}', values: 1x10}
      - {series: 'notifyq_database_copied{namespace="b",instance="b:1"}', values: 0x10}
    alert_rule_test:
      - {alertname: NotifyqDatabaseCopied, eval_time: 1m, exp_alerts: []}
      - alertname: NotifyqDatabaseCopied
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: page, namespace: a}
            exp_annotations:
              summary: The notifyq database is a copy, and its older jobs are not being sent
              runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqdatabasecopied

  - name: notices from SQL are stuck or refused in one namespace, and only unreached in another
    interval: 30s
    input_series:
      - {series: 'notifyq_notice_oldest_waiting_seconds{namespace="a",instance="a:1"}', values: 0+30x60}
      - {series: 'notifyq_notice_requests{namespace="a",instance="a:1",state="refused"}', values: 2x60}
      - {series: 'notifyq_notice_oldest_waiting_seconds{namespace="b",instance="b:1"}', values: 5x60}
      - {series: 'notifyq_notice_requests{namespace="b",instance="b:1",state="unreached"}', values: 9x60}
    alert_rule_test:
      - {alertname: NotifyqNoticesWaiting, eval_time: 9m, exp_alerts: []}
      - alertname: NotifyqNoticesWaiting
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: page, namespace: a}
            exp_annotations:
              summary: A notice from SQL has waited for 15m 0s
              runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqnoticeswaiting
      - {alertname: NotifyqNoticesRefused, eval_time: 4m, exp_alerts: []}
      - alertname: NotifyqNoticesRefused
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: ticket, namespace: a}
            exp_annotations:
              summary: Workers refused 2 notices from SQL in the last day
              runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqnoticesrefused
