# Prometheus alert rules for notifyq. The runbook is docs/reference/alerts.md.
#
# Severity "page" means that notifications are delayed or soon will be. "ticket" needs attention the same day.
#
# Every process exports its own sample of the queue and outbox metrics, so aggregate them with max, never sum. The rules
# assume one installation per namespace label, or a single installation if the label is absent. Replace the label if you
# separate installations differently.
groups:
  - name: notifyq-processes
    rules:
      - alert: NotifyqTargetDown
        # Matches any target that exported notifyq metrics in the last hour, regardless of its job name.
        expr: up == 0 and on (job, instance) last_over_time(notifyq_build_info[1h])
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "Prometheus cannot scrape notifyq instance {{ $labels.instance }}"
          runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqtargetdown
      - alert: NotifyqNoWorker
        # Fires for each namespace that had notifyq metrics in the last day, or if there are no metrics at all. Silence
        # it for a day when you remove an installation. A relay is enough while there are no jobs.
        expr: |
          count by (namespace) (last_over_time(notifyq_build_info[1d]))
            unless on (namespace) count by (namespace) (notifyq_worker_poll_age_seconds)
            unless on (namespace) (sum by (namespace) (notifyq_jobs) == 0 and on (namespace) notifyq_relay_poll_age_seconds)
          or absent_over_time(notifyq_build_info[1d])
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "No notifyq worker is running{{ with $labels.namespace }} in {{ . }}{{ end }}"
          runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqnoworker
      - alert: NotifyqNoAPI
        # Requires an API to have run in the last day, because library users may have none.
        expr: |
          count by (namespace) (last_over_time(notifyq_build_info{binary="notifyq-api"}[1d]))
            unless on (namespace) count by (namespace) (notifyq_build_info{binary="notifyq-api"})
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "No notifyq API is reachable{{ with $labels.namespace }} in {{ . }}{{ end }}"
          runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqnoapi
      - alert: NotifyqRestarting
        expr: changes(process_start_time_seconds[30m]) >= 3 and on (job, instance) notifyq_build_info
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "notifyq instance {{ $labels.instance }} restarted {{ $value }} times in 30 minutes"
          runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqrestarting
      - alert: NotifyqWorkerStalled
        # Keep the threshold above WORKER_POLL_INTERVAL_MS.
        # The last condition is that of NotifyqDatabaseAway, so a worker that alone cannot reach the database still alerts.
        expr: |
          notifyq_worker_poll_age_seconds > 60 and on (job, instance) notifyq_worker_draining == 0
          unless on (namespace) (
            sum by (namespace) (rate(notifyq_sample_failures_total[5m])) > 0
            unless on (namespace) min by (namespace) (notifyq_sample_age_seconds) < 90)
        for: 2m
        labels: {severity: ticket}
        annotations:
          summary: "Worker {{ $labels.instance }} has not polled for {{ $value | humanizeDuration }}"
          runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqworkerstalled
      - alert: NotifyqDrainStuck
        # Keep "for" above WORKER_SHUTDOWN_TIMEOUT_MS.
        expr: notifyq_worker_draining == 1
        for: 3m
        labels: {severity: ticket}
        annotations:
          summary: "Worker {{ $labels.instance }} has been draining for over 3 minutes"
          runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqdrainstuck

  - name: notifyq-database
    rules:
      - alert: NotifyqDatabaseAway
        # Sampling is failing, and no process has a recent sample.
        # NotifyqWorkerStalled, NotifyqRelayStalled and the dashboard's overview repeat this condition.
        expr: |
          sum by (namespace) (rate(notifyq_sample_failures_total[5m])) > 0
          unless on (namespace) min by (namespace) (notifyq_sample_age_seconds) < 90
        for: 2m
        labels: {severity: page}
        annotations:
          summary: The notifyq database is unavailable
          runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqdatabaseaway
      - alert: NotifyqDatabaseCopied
        expr: max by (namespace) (notifyq_database_copied) > 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: The notifyq database is a copy, and its older jobs are not being sent
          runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqdatabasecopied
      - alert: NotifyqOutcomesNotWritten
        expr: |
          notifyq_worker_jobs{state="unrecorded"} > 0
          unless on (job, instance) sum by (job, instance) (rate(notifyq_worker_outcomes_total[2m])) > 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.instance }} cannot record {{ $value }} outcomes and is holding them in memory"
          runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqoutcomesnotwritten
      - alert: NotifyqPoolExhausted
        # The rate equals the average number of waiting callers.
        expr: rate(notifyq_db_pool_wait_seconds_total[5m]) > 1
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value | humanize }} callers on average are waiting for a database connection on {{ $labels.instance }}"
          runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqpoolexhausted

  - name: notifyq-queue
    rules:
      - alert: NotifyqQueueLag
        expr: max by (namespace) (notifyq_queue_lag_seconds) > 60
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "The oldest due notification has waited for {{ $value | humanizeDuration }}"
          runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqqueuelag
      - alert: NotifyqQueueStuck
        # Does not page if only held jobs are late. NotifyqScopeHeld and NotifyqQueueLag cover those.
        expr: |
          max by (namespace) (notifyq_queue_lag_seconds) > 600
          unless on (namespace) max by (namespace) (notifyq_channel_oldest_ready_seconds unless notifyq_channel_paused == 1) <= 600
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "The oldest due notification has waited for {{ $value | humanizeDuration }}"
          runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqqueuestuck
      - alert: NotifyqChannelUnserved
        expr: |
          max by (namespace, channel) (notifyq_channel_oldest_due_seconds) > 60
          unless on (namespace, channel) max by (namespace, channel) (notifyq_channel_workers) > 0
          unless on (namespace, channel) max by (namespace, channel) (notifyq_channel_paused) == 1
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "Channel {{ $labels.channel }} has due notifications but no worker"
          runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqchannelunserved
      - alert: NotifyqChannelPaused
        expr: |
          max by (namespace, channel) (notifyq_channel_due_jobs) > 0
          and on (namespace, channel) max by (namespace, channel) (notifyq_channel_paused) == 1
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.channel }} has been paused for an hour, and {{ $value | printf \"%.0f\" }} notifications are due"
          runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqchannelpaused
      - alert: NotifyqBudgetLow
        expr: max by (namespace, channel) (notifyq_channel_budget_used_ratio) >= 0.8 < 1
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.channel }} has used {{ $value | humanizePercentage }} of its daily budget"
          runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqbudgetlow
      - alert: NotifyqBudgetExhausted
        # Jobs that wait for a budget are not lag, so no other alert covers them.
        expr: max by (namespace, channel) (notifyq_channel_budget_used_ratio) >= 1
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.channel }} has used its daily budget, so notifications wait until midnight UTC"
          runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqbudgetexhausted
      - alert: NotifyqHandingBack
        # Outside shutdown, the usual cause is rejected credentials, where every probe releases a job. The rate window
        # is half of "for", so that a brief outage does not page. Probes of a held tenant or destination release jobs too,
        # so such a hold suppresses the alert unless a whole channel is failing.
        expr: |
          max by (namespace) (
            increase(notifyq_worker_outcomes_total{outcome="released"}[5m]) and on (job, instance) notifyq_worker_draining == 0) > 0
          unless on (namespace) (
            max_over_time(notifyq_channel_holds{scope!="provider"}[5m]) unless on (namespace) notifyq_worker_provider_doubted == 1)
        for: 10m
        labels: {severity: page}
        annotations:
          summary: Workers are releasing jobs without sending them
          runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqhandingback
      - alert: NotifyqProviderAway
        expr: max by (namespace, channel) (notifyq_worker_provider_doubted) == 1
        for: 10m
        labels: {severity: page}
        annotations:
          summary: "The {{ $labels.channel }} provider is failing, and its circuit is open"
          runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqprovideraway
      - alert: NotifyqScopeHeld
        # Throttling and failing recipients are routine. NotifyqProviderAway covers a channel on which nothing succeeds.
        expr: |
          max by (namespace, channel, scope) (notifyq_channel_holds{scope!="recipient",cause!="throttled",cause!="lookup_failed"}) > 0
          unless on (namespace, channel) notifyq_worker_provider_doubted == 1
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.channel }} jobs are held back because the circuit of a {{ $labels.scope }} is open"
          runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqscopeheld
      - alert: NotifyqLookupsFailing
        expr: max by (namespace, channel) (notifyq_channel_holds{cause="lookup_failed"}) > 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "{{ $labels.channel }} jobs are held back because their tenants' accounts cannot be looked up"
          runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqlookupsfailing
      - alert: NotifyqAccountsDown
        expr: max by (namespace, channel) (notifyq_channel_accounts_down) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "The {{ $labels.channel }} accounts of {{ $value }} tenants are failing, and none succeeds"
          runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqaccountsdown
      - alert: NotifyqRetrying
        expr: |
          sum by (namespace) (rate(notifyq_worker_outcomes_total{outcome="retried"}[5m]))
            / sum by (namespace) (rate(notifyq_worker_outcomes_total{outcome=~"sent|retried|failed|dead_lettered"}[5m])
                                  or -rate(notifyq_worker_account_jobs_total[5m])) > 0.5
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value | humanizePercentage }} of attempts are failing and will be retried"
          runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqretrying
      - alert: NotifyqGivingUp
        # Requires ten failures, so that one bad address at low traffic does not page.
        # Isolated failures and the jobs for tenants' own accounts are subtracted inside the sum, because a series may be absent.
        # Jobs without an account page only as the majority.
        expr: |
          sum by (namespace) (rate(notifyq_worker_outcomes_total{outcome=~"failed|dead_lettered"}[15m])
                              or -rate(notifyq_worker_isolated_failures_total[15m])
                              or -rate(notifyq_worker_account_jobs_total{result="no_account"}[15m]))
            / sum by (namespace) (rate(notifyq_worker_outcomes_total{outcome=~"sent|failed|dead_lettered"}[15m])
                                  or -rate(notifyq_worker_isolated_failures_total[15m])
                                  or -rate(notifyq_worker_account_jobs_total[15m])) > 0.05
          and on (namespace)
            sum by (namespace) (increase(notifyq_worker_outcomes_total{outcome=~"failed|dead_lettered"}[15m])
                                or -increase(notifyq_worker_isolated_failures_total[15m])
                                or -increase(notifyq_worker_account_jobs_total{result="no_account"}[15m])) >= 10
          or (sum by (namespace) (increase(notifyq_worker_account_jobs_total{result="no_account"}[15m])) >= 10)
            / sum by (namespace) (increase(notifyq_worker_outcomes_total{outcome=~"sent|failed|dead_lettered"}[15m])) > 0.5
        for: 10m
        labels: {severity: page}
        annotations:
          summary: "{{ $value | humanizePercentage }} of finished notifications failed or were dead-lettered"
          runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqgivingup
      - alert: NotifyqBounceRate
        # Leaves out tenants' own accounts.
        expr: |
          max by (namespace, channel) (
            notifyq_channel_shared_reports{kind="bounced"} / ignoring (kind) notifyq_channel_shared_reports{kind="sent"}) >= 0.02
          and on (namespace, channel)
            max by (namespace, channel) (notifyq_channel_shared_reports{kind="bounced"}) >= 10
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "The bounce rate of {{ $labels.channel }} is {{ $value | humanizePercentage }}"
          runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqbouncerate
      - alert: NotifyqComplaintRate
        # Leaves out tenants' own accounts.
        expr: |
          max by (namespace, channel) (
            notifyq_channel_shared_reports{kind="complained"} / ignoring (kind) notifyq_channel_shared_reports{kind="sent"}) >= 0.0005
          and on (namespace, channel)
            max by (namespace, channel) (notifyq_channel_shared_reports{kind="complained"}) >= 3
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "The complaint rate of {{ $labels.channel }} is {{ $value | humanizePercentage }}"
          runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqcomplaintrate
      - alert: NotifyqDeadLetters
        # The gauge includes the jobs of tenants' own accounts. While those fail, workers must have counted another dead letter.
        expr: |
          max by (namespace) (delta(notifyq_jobs{status="dead_lettered"}[30m])) > 0
          unless on (namespace) (
            increase(notifyq_worker_outcomes_total{outcome="account_failed"}[35m]) > 0
            unless on (namespace) increase(notifyq_worker_outcomes_total{outcome="dead_lettered"}[35m]) > 0)
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "The dead-letter queue grew by {{ $value | printf \"%.0f\" }} in 30 minutes"
          runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqdeadletters
      - alert: NotifyqJobsRecovered
        expr: sum by (namespace) (increase(notifyq_worker_recovered_total[30m])) > 0
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value | printf \"%.0f\" }} leases expired because a worker crashed or lost its connection"
          runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqjobsrecovered
      - alert: NotifyqClaimsLost
        expr: |
          sum by (namespace) (increase(notifyq_worker_outcomes_total{outcome="lease_lost"}[30m])) > 0
          or sum by (namespace) (increase(notifyq_relay_outcomes_total{outcome="lease_lost"}[30m])) > 0
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value | printf \"%.0f\" }} results were discarded because the lease was lost"
          runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqclaimslost

  - name: notifyq-notices
    rules:
      - alert: NotifyqNoticesWaiting
        expr: max by (namespace) (notifyq_notice_oldest_waiting_seconds) > 300
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "A notice from SQL has waited for {{ $value | humanizeDuration }}"
          runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqnoticeswaiting
      - alert: NotifyqNoticesRefused
        expr: max by (namespace) (notifyq_notice_requests{state="refused"}) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "Workers refused {{ $value | printf \"%.0f\" }} notices from SQL in the last day"
          runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqnoticesrefused

  - name: notifyq-events
    rules:
      - alert: NotifyqEndpointDisabled
        expr: max by (namespace) (notifyq_outbox_disabled_endpoints) > 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: A webhook endpoint is disabled, and its events are kept until you enable it
          runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqendpointdisabled
      - alert: NotifyqEventsParked
        # Alerts on growth only. Permanently rejected events stay parked and would keep the alert firing.
        expr: max by (namespace) (delta(notifyq_outbox_events{state="parked"}[30m])) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "The number of parked events grew by {{ $value | printf \"%.0f\" }} in 30 minutes"
          runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqeventsparked
      - alert: NotifyqEventsFailing
        expr: max by (namespace) (notifyq_outbox_failing_events{at_least="3"}) > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $value | printf \"%.0f\" }} events have failed at least three times"
          runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqeventsfailing
      - alert: NotifyqOutboxLag
        expr: max by (namespace) (notifyq_outbox_oldest_due_seconds) > 120
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "The oldest due event has waited for {{ $value | humanizeDuration }} to be published"
          runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqoutboxlag
      - alert: NotifyqOutboxOld
        expr: max by (namespace) (notifyq_outbox_oldest_pending_seconds) > 1800
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "The oldest pending event is {{ $value | humanizeDuration }} old"
          runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqoutboxold
      - alert: NotifyqRelayStalled
        # Keep the threshold above WEBHOOK_POLL_INTERVAL_MS.
        # "unless" also covers a standalone relay, which has no draining metric.
        # The last condition is that of NotifyqDatabaseAway.
        expr: |
          notifyq_relay_poll_age_seconds > 60 unless on (job, instance) notifyq_worker_draining == 1
          unless on (namespace) (
            sum by (namespace) (rate(notifyq_sample_failures_total[5m])) > 0
            unless on (namespace) min by (namespace) (notifyq_sample_age_seconds) < 90)
        for: 2m
        labels: {severity: ticket}
        annotations:
          summary: "The relay on {{ $labels.instance }} has not polled for {{ $value | humanizeDuration }}"
          runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqrelaystalled

  - name: notifyq-api
    rules:
      - alert: NotifyqAPIErrors
        expr: |
          sum by (namespace) (rate(notifyq_http_requests_total{route!~"/livez|/readyz|/health|/metrics",code=~"5.."}[5m]))
            / sum by (namespace) (rate(notifyq_http_requests_total{route!~"/livez|/readyz|/health|/metrics"}[5m])) > 0.01
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "{{ $value | humanizePercentage }} of API responses are server errors"
          runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqapierrors
      - alert: NotifyqAPISlow
        expr: |
          histogram_quantile(0.99, sum by (namespace, le) (
            rate(notifyq_http_request_duration_seconds_bucket{method="POST",route="/notifications"}[5m]))) > 0.5
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "The p99 latency of POST /notifications is {{ $value | humanizeDuration }}"
          runbook_url: https://github.com/notifyq/notifyq/blob/main/docs/reference/alerts.md#notifyqapislow
