# Alerts for any number of outboxes in one Prometheus. The rules aggregate by the labels namespace,
# job and shard. Give each group its own job. If a job has workers on several databases, give each
# database its own value of shard. Only a group's leader exports the backlog, and the leader can
# change, so the rules take the maximum of the replicas.
# If a target has a label group of its own, Prometheus renames ours to exported_group.
# runbook_url is a path in the repository: put the address of your copy in front.
groups:
  - name: outbox-workers
    rules:
      - alert: OutboxNobodyDelivers
        expr: | # a group that calls Drain may rest until its next run is overdue
          sum by (namespace, job, shard) (
            (outbox_partitions * ignoring (group, exported_group) group_left (group, exported_group) outbox_group_info or ignoring (group, exported_group) outbox_partitions)
            unless on (namespace, job, shard, group, exported_group) outbox_group_between_runs == 1
          ) == 0
        for: 2m # a standby takes over within 30 s of silence
        labels:
          severity: critical
        annotations:
          summary: '{{ $labels.job }}{{ with index $labels "shard" }}, shard {{ . }}{{ end }}: no worker delivers events'
          description: "Workers are there, and none delivers. Nothing is lost, and everything waits. Run: outbox status"
          runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#nobody-delivers

      - alert: OutboxWaitsInCopy
        expr: max by (namespace, job, shard) (outbox_in_copy) == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: '{{ $labels.job }}{{ with index $labels "shard" }}, shard {{ . }}{{ end }}: workers wait in a copy of production'
          description: "The outbox was restored from a dump, replicated, or belongs to another Neon endpoint. If this is production now, it needs outbox protect. A copy for tests needs outbox reset-copy, and the preview of a Neon snapshot neither. To tell which, run: outbox status"
          runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#a-copy-of-production

      - alert: OutboxMetricsAbsent
        expr: absent(outbox_partitions)
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "No outbox worker has metrics"
          description: "Nothing that Prometheus scrapes is an outbox worker. Run: outbox status"
          runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#nobody-delivers

      # absent() cannot say which of several jobs has gone; what was there within six hours can.
      - alert: OutboxWorkersGone
        expr: group by (namespace, job, shard) (last_over_time(outbox_partitions[6h])) unless group by (namespace, job, shard) (outbox_partitions)
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: '{{ $labels.job }}{{ with index $labels "shard" }}, shard {{ . }}{{ end }}: all workers have gone'
          description: "No replica of this job has metrics any more: stopped, or out of Prometheus's sight. Run: outbox status"
          runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#nobody-delivers

      - alert: OutboxManyOwners
        expr: | # each group has 64; a worker without outbox_group_info is in the unnamed group
          sum by (namespace, job, shard, group, exported_group) (outbox_partitions * ignoring (group, exported_group) group_left (group, exported_group) outbox_group_info or ignoring (group, exported_group) outbox_partitions) > 64
        for: 5m # a session that hangs is ended after 30 s; more for longer are two databases
        labels:
          severity: critical
        annotations:
          summary: '{{ $labels.job }}{{ with index $labels "shard" }}, shard {{ . }}{{ end }}: its workers own more than one outbox'
          description: "One database has 64 partitions, and they have {{ $value }}. Either an old primary is still up, and its worker delivers too, or the job mixes outboxes. With the address of each, run: outbox status"
          runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#failover

      # Every group reports these about all groups, so they also cover one that Prometheus does not scrape.
      - alert: OutboxGroupDown
        expr: | # a cron job with --next-run-within is down only when its next run is overdue
          max by (namespace, job, shard, group, exported_group) (outbox_group_partitions) < 64
          unless max by (namespace, job, shard, group, exported_group) (outbox_group_between_runs) == 1
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: '{{ $labels.job }}{{ with index $labels "shard" }}, shard {{ . }}{{ end }}: group {{ or (index $labels "exported_group") (index $labels "group") "(unnamed)" }} has partitions without a worker'
          description: "Its events wait, and the archive cannot delete them. Run: outbox status"
          runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#a-group-is-down

      - alert: OutboxProgramsDiffer
        expr: max by (namespace, job, shard, group, exported_group) (outbox_group_differing_workers) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.job }}{{ with index $labels "shard" }}, shard {{ . }}{{ end }}: another program stands by in group {{ or (index $labels "exported_group") (index $labels "group") "(unnamed)" }}'
          description: "It gets no events. Run: outbox status"
          runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#programs-differ

      # Only jobs that have shown an outbox: the rule needs no list of names.
      - alert: OutboxTargetDown
        expr: up == 0 and on (namespace, job) group by (namespace, job) (last_over_time(outbox_partitions[6h]))
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }}: {{ $labels.instance }} does not answer"
          description: "The replica cannot be scraped. Run: curl -s http://{{ $labels.instance }}/readyz"
          runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#nobody-delivers

      - alert: OutboxNotRunning
        expr: outbox_running == 0 unless ignoring (group, exported_group) (outbox_group_between_runs == 1 and outbox_group_info)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.job }}{{ with index $labels "shard" }}, shard {{ . }}{{ end }}: the worker of {{ $labels.instance }} does not run'
          description: "The process is there, and its worker has not started or has ended. Its log says why. Run: curl -s http://{{ $labels.instance }}/readyz"
          runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#nobody-delivers

      - alert: OutboxDegraded
        expr: outbox_degraded == 1 unless on (namespace, job, shard) (outbox_subscriber_away == 1) # OutboxReceiverAway says that
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.job }}{{ with index $labels "shard" }}, shard {{ . }}{{ end }}: {{ $labels.instance }} is degraded'
          description: "It runs with a fault, which can slow down or stop its deliveries. The reason is in the answer of: curl -s http://{{ $labels.instance }}/readyz"
          runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#degraded

      - alert: OutboxListenerReconnects
        expr: increase(outbox_listener_reconnects_total[30m]) > 5
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.job }}{{ with index $labels "shard" }}, shard {{ . }}{{ end }}: the listener of {{ $labels.instance }} connects anew again and again'
          description: "{{ $value | humanize }} times in 30 minutes: mostly a proxy or firewall that cuts idle connections. Run: curl -s http://{{ $labels.instance }}/readyz"
          runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#degraded

      - alert: OutboxNotificationQueueFills
        expr: max by (namespace, job, shard) (outbox_notification_queue_usage_ratio) > 0.1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.job }}{{ with index $labels "shard" }}, shard {{ . }}{{ end }}: the queue of notifications is {{ $value | humanizePercentage }} full'
          description: 'A session has executed LISTEN and does not read. Run: psql -c "SELECT pid, usename, application_name, state, xact_start FROM pg_stat_activity ORDER BY xact_start"'
          runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#degraded

      - alert: OutboxNotificationQueueNearlyFull
        expr: max by (namespace, job, shard) (outbox_notification_queue_usage_ratio) > 0.5
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: '{{ $labels.job }}{{ with index $labels "shard" }}, shard {{ . }}{{ end }}: the queue of notifications is {{ $value | humanizePercentage }} full'
          description: 'When it is full, every commit that notifies fails, on the whole server. Run: psql -c "SELECT pid, usename, application_name, state, xact_start FROM pg_stat_activity ORDER BY xact_start"'
          runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#degraded

  - name: outbox-backlog
    rules:
      # Pending events can wait behind a failed one of their aggregate for hours, by design: OutboxAggregateStuck. So this is for when nothing is retried.
      - alert: OutboxOldestPendingTooOld
        expr: |
          max by (namespace, job, shard) (outbox_oldest_pending_age_seconds) > 300
          unless max by (namespace, job, shard) (outbox_retrying_events) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.job }}{{ with index $labels "shard" }}, shard {{ . }}{{ end }}: an event has waited for {{ $value | humanizeDuration }}'
          description: "Nothing has failed, and events wait. Run: outbox status"
          runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#backlog-grows

      - alert: OutboxAggregateStuck
        expr: |
          max by (namespace, job, shard) (outbox_oldest_pending_age_seconds) > 900
          and max by (namespace, job, shard) (outbox_retrying_events) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.job }}{{ with index $labels "shard" }}, shard {{ . }}{{ end }}: an event has waited for {{ $value | humanizeDuration }}, and others are retried'
          description: "Most likely it waits for a failed event of its aggregate, or for a receiver that is away. Run: outbox events list --state retrying"
          runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#one-aggregate-is-stuck

      - alert: OutboxSubscriberBehind
        expr: max by (namespace, job, shard, subscriber) (outbox_subscriber_oldest_age_seconds) > 900
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.job }}{{ with index $labels "shard" }}, shard {{ . }}{{ end }}: subscriber {{ $labels.subscriber }} has lacked an event for {{ $value | humanizeDuration }}'
          description: "The event is kept for it. Run: outbox status"
          runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#a-subscriber-is-behind

      - alert: OutboxSubscriberMissing
        expr: max by (namespace, job, shard, subscriber) (outbox_subscriber_missing) == 1
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.job }}{{ with index $labels "shard" }}, shard {{ . }}{{ end }}: subscriber {{ $labels.subscriber }} is missing'
          description: "It is registered, and no worker has it. Run: outbox status"
          runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#a-subscriber-is-missing

      - alert: OutboxWaitOutlivesRetention
        expr: max by (namespace, job, shard) (outbox_expired_waiting_events) > 0
        for: 0m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.job }}{{ with index $labels "shard" }}, shard {{ . }}{{ end }}: events have waited for longer than the retention'
          description: "The archive keeps them, so the table grows. Deploy their subscription, or end the wait with outbox group forget-standby or outbox subscriber forget. For the exact command, run: outbox status"
          runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#events-wait-for-a-new-version

      - alert: OutboxReceiverAway
        expr: max by (namespace, job, shard, subscriber) (outbox_subscriber_away) == 1
        for: 5m # longer than a deployment of the receiver
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.job }}{{ with index $labels "shard" }}, shard {{ . }}{{ end }}: the receiver of {{ $labels.subscriber }} is away'
          description: "Its events wait until it is back, or until the pause that it has requested is over. Run: outbox status"
          runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#a-receiver-refuses-everything

      # Counting stops at 100,001: from there on nothing would seem to grow.
      - alert: OutboxBacklogGrows
        expr: |
          max by (namespace, job, shard) (outbox_pending_events) > 1000
          and max by (namespace, job, shard) (deriv(outbox_pending_events[15m])) > 0
          or max by (namespace, job, shard) (outbox_pending_events) > 100000
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.job }}{{ with index $labels "shard" }}, shard {{ . }}{{ end }}: {{ $value | humanize }} events wait, and they become more'
          description: "More is published than is delivered. Run: outbox status"
          runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#backlog-grows

      - alert: OutboxSampleFailures
        expr: sum by (namespace, job, shard) (increase(outbox_sample_failures_total[15m])) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.job }}{{ with index $labels "shard" }}, shard {{ . }}{{ end }}: the backlog cannot be counted'
          description: "Alerts about the backlog are blind meanwhile. Run: outbox status"
          runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#backlog-grows

      # A worker leaves out what it counted more than a minute ago (four intervals, where an embedder has set a longer one): a stale sample is a missing one.
      - alert: OutboxSampleStale
        expr: | # a short drain counts nothing
          sum by (namespace, job, shard) (outbox_partitions) > 0
          unless max by (namespace, job, shard) (outbox_sample_timestamp_seconds)
          unless on (namespace, job, shard) (max_over_time(outbox_group_between_runs[2m]) == 1 and outbox_group_info)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.job }}{{ with index $labels "shard" }}, shard {{ . }}{{ end }}: nobody has counted the backlog for minutes'
          description: "Alerts about the backlog are blind meanwhile. Run: outbox status"
          runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#backlog-grows

  - name: outbox-failures
    rules:
      - alert: OutboxDeadLetters
        expr: sum by (namespace, job, shard) (increase(outbox_settled_events_total{outcome="dead"}[15m])) > 0
        for: 0m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.job }}{{ with index $labels "shard" }}, shard {{ . }}{{ end }}: new dead letters'
          description: "About {{ $value | humanize }} events were given up in 15 minutes. Run: outbox dead list --newest"
          runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#dead-letters

      - alert: OutboxDeadLettersWait
        expr: max by (namespace, job, shard) (outbox_dead_events) > 0
        for: 1h
        labels:
          severity: info
        annotations:
          summary: '{{ $labels.job }}{{ with index $labels "shard" }}, shard {{ . }}{{ end }}: {{ $value | humanize }} dead letters wait for somebody'
          description: "They hold back nothing and stay until somebody acts. Run: outbox dead list"
          runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#dead-letters

      - alert: OutboxNoHandler
        expr: sum by (namespace, job, shard, event_type) (increase(outbox_deliveries_total{result="no_handler"}[1h])) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.job }}{{ with index $labels "shard" }}, shard {{ . }}{{ end }}: no subscriber for {{ $labels.event_type }}'
          description: "No subscriber takes this type. Check its spelling, or subscribe to it. Run: outbox events list --type {{ $labels.event_type }}"
          runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#dead-letters

      - alert: OutboxDeliveriesFail
        expr: |
          sum by (namespace, job, shard, event_type, subscriber) (rate(outbox_deliveries_total{result=~"failed|permanent"}[15m]))
          / sum by (namespace, job, shard, event_type, subscriber) (rate(outbox_deliveries_total{result!~"interrupted|no_handler"}[15m]))
          > 0.5
          unless on (namespace, job, shard, subscriber) min_over_time(outbox_subscriber_away[5m]) == 1 # OutboxReceiverAway says that
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.job }}{{ with index $labels "shard" }}, shard {{ . }}{{ end }}: {{ $value | humanizePercentage }} of the deliveries of {{ $labels.event_type }} to {{ $labels.subscriber }} fail'
          description: "The events' errors say why. Run: outbox events list --state retrying --type {{ $labels.event_type }}"
          runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#one-aggregate-is-stuck

      - alert: OutboxCannotMark
        expr: sum by (namespace, job, shard) (increase(outbox_settle_failures_total[5m])) > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: '{{ $labels.job }}{{ with index $labels "shard" }}, shard {{ . }}{{ end }}: delivered events cannot be marked as published'
          description: "Deliveries stop soon, and a restart repeats what is not marked: do not restart. The worker's log has settle_failing with the error. Run: outbox status"
          runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#cannot-mark

      - alert: OutboxRescuedEvents
        expr: sum by (namespace, job, shard) (increase(outbox_rescued_events_total[1h])) > 0
        for: 0m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.job }}{{ with index $labels "shard" }}, shard {{ . }}{{ end }}: events were found by the sweep only'
          description: "Nothing is lost; it should not happen. The worker's log has events_rescued with the first id. Run: outbox events show ID"
          runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#rescued-events

      # A sweep takes a second or a few, and three minutes beside a million waiting events.
      - alert: OutboxSweepStale
        expr: | # a short drain ends before its first sweep
          sum by (namespace, job, shard) (outbox_partitions) > 0
          unless max by (namespace, job, shard) (outbox_last_sweep_timestamp_seconds) > time() - 900
          unless on (namespace, job, shard) (max_over_time(outbox_group_between_runs[2m]) == 1 and outbox_group_info)
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.job }}{{ with index $labels "shard" }}, shard {{ . }}{{ end }}: a worker has completed no sweep for a quarter of an hour'
          description: "What only the sweep finds would wait. Run: outbox status"
          runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#rescued-events

      - alert: OutboxScheduledOverdue
        expr: max by (namespace, job, shard) (outbox_scheduled_overdue_events) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.job }}{{ with index $labels "shard" }}, shard {{ . }}{{ end }}: scheduled events are overdue'
          description: "Their time has come, and they are not in the outbox. Run: outbox scheduled list --overdue"
          runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#scheduled-events-are-overdue
