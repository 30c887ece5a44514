# promtool test rules alerts_test.yaml
rule_files:
  - alerts.yaml

evaluation_interval: 1m

tests:
  - name: one of two replicas is the owner, and all is well
    interval: 1m
    input_series:
      - {series: 'up{job="billing", instance="a:9090"}', values: '1x60'}
      - {series: 'up{job="billing", instance="b:9090"}', values: '1x60'}
      - {series: 'outbox_running{job="billing", instance="a:9090"}', values: '1x60'}
      - {series: 'outbox_running{job="billing", instance="b:9090"}', values: '1x60'}
      - {series: 'outbox_partitions{job="billing", instance="a:9090"}', values: '64x60'}
      - {series: 'outbox_partitions{job="billing", instance="b:9090"}', values: '0x60'}
      - {series: 'outbox_degraded{job="billing", instance="a:9090"}', values: '0x60'}
      - {series: 'outbox_pending_events{job="billing", instance="a:9090"}', values: '3x60'}
      - {series: 'outbox_retrying_events{job="billing", instance="a:9090"}', values: '0x60'}
      - {series: 'outbox_oldest_pending_age_seconds{job="billing", instance="a:9090"}', values: '0.2x60'}
      - {series: 'outbox_dead_events{job="billing", instance="a:9090"}', values: '0x60'}
      - {series: 'outbox_subscriber_oldest_age_seconds{job="billing", instance="a:9090", subscriber="s"}', values: '0.5x60'}
      - {series: 'outbox_notification_queue_usage_ratio{job="billing", instance="a:9090"}', values: '0x60'}
      - {series: 'outbox_sample_timestamp_seconds{job="billing", instance="a:9090"}', values: '0+60x60'}
      - {series: 'outbox_last_sweep_timestamp_seconds{job="billing", instance="a:9090"}', values: '0+60x60'}
      - {series: 'outbox_settled_events_total{job="billing", instance="a:9090", outcome="published"}', values: '0+600x60'}
      - {series: 'outbox_settled_events_total{job="billing", instance="a:9090", outcome="dead"}', values: '0x60'}
      - {series: 'outbox_settle_failures_total{job="billing", instance="a:9090"}', values: '0x60'}
      - {series: 'outbox_sample_failures_total{job="billing", instance="a:9090"}', values: '0x60'}
      - {series: 'outbox_rescued_events_total{job="billing", instance="a:9090"}', values: '0x60'}
      - {series: 'outbox_listener_reconnects_total{job="billing", instance="a:9090"}', values: '0x60'}
      - {series: 'outbox_deliveries_total{job="billing", instance="a:9090", event_type="Paid", subscriber="s", result="delivered"}', values: '0+600x60'}
      - {series: 'outbox_deliveries_total{job="billing", instance="a:9090", event_type="Paid", subscriber="s", result="failed"}', values: '0+6x60'}
      - {series: 'outbox_deliveries_total{job="billing", instance="a:9090", event_type="Paid", subscriber="s", result="no_handler"}', values: '0x60'}
    alert_rule_test:
      - {eval_time: 1h, alertname: OutboxNobodyDelivers}
      - {eval_time: 1h, alertname: OutboxMetricsAbsent}
      - {eval_time: 1h, alertname: OutboxWorkersGone}
      - {eval_time: 1h, alertname: OutboxManyOwners}
      - {eval_time: 1h, alertname: OutboxTargetDown}
      - {eval_time: 1h, alertname: OutboxNotRunning}
      - {eval_time: 1h, alertname: OutboxDegraded}
      - {eval_time: 1h, alertname: OutboxListenerReconnects}
      - {eval_time: 1h, alertname: OutboxNotificationQueueFills}
      - {eval_time: 1h, alertname: OutboxNotificationQueueNearlyFull}
      - {eval_time: 1h, alertname: OutboxOldestPendingTooOld}
      - {eval_time: 1h, alertname: OutboxAggregateStuck}
      - {eval_time: 1h, alertname: OutboxSubscriberBehind}
      - {eval_time: 1h, alertname: OutboxReceiverAway}
      - {eval_time: 1h, alertname: OutboxBacklogGrows}
      - {eval_time: 1h, alertname: OutboxSampleFailures}
      - {eval_time: 1h, alertname: OutboxSampleStale}
      - {eval_time: 1h, alertname: OutboxSweepStale}
      - {eval_time: 1h, alertname: OutboxDeadLetters}
      - {eval_time: 1h, alertname: OutboxDeadLettersWait}
      - {eval_time: 1h, alertname: OutboxNoHandler}
      - {eval_time: 1h, alertname: OutboxDeliveriesFail}
      - {eval_time: 1h, alertname: OutboxCannotMark}
      - {eval_time: 1h, alertname: OutboxRescuedEvents}

  - name: another outbox's owner does not hide that this one has none, and a failover is not an alert
    interval: 30s
    input_series:
      - {series: 'outbox_partitions{job="billing", instance="a:9090"}', values: '0x40'}
      - {series: 'outbox_partitions{job="billing", instance="b:9090"}', values: '0x40'}
      - {series: 'outbox_partitions{job="orders", instance="c:9090"}', values: '64x10 0x30'}
      - {series: 'outbox_partitions{job="orders", instance="d:9090"}', values: '0x11 64x29'}
    alert_rule_test:
      - eval_time: 1m
        alertname: OutboxNobodyDelivers
      - eval_time: 10m
        alertname: OutboxNobodyDelivers
        exp_alerts:
          - exp_labels: {severity: critical, job: billing}
            exp_annotations:
              summary: 'billing: no worker delivers events'
              description: 'Workers are there, and none delivers. Nothing is lost, and everything waits. Run: outbox status'
              runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#nobody-delivers

  - name: nothing is scraped
    interval: 1m
    input_series: []
    alert_rule_test:
      - eval_time: 4m
        alertname: OutboxMetricsAbsent
      - eval_time: 6m
        alertname: OutboxMetricsAbsent
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: 'No outbox worker has metrics'
              description: 'Nothing that Prometheus scrapes is an outbox worker. Run: outbox status'
              runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#nobody-delivers

  - name: one of two jobs goes
    interval: 1m
    input_series:
      - {series: 'outbox_partitions{job="billing", namespace="shop", instance="a:9090"}', values: '64x20 stale'}
      - {series: 'outbox_partitions{job="orders", namespace="shop", instance="c:9090"}', values: '64x60'}
    alert_rule_test:
      - eval_time: 20m
        alertname: OutboxWorkersGone
      - eval_time: 30m
        alertname: OutboxWorkersGone
        exp_alerts:
          - exp_labels: {severity: critical, job: billing, namespace: shop}
            exp_annotations:
              summary: 'billing: all workers have gone'
              description: 'No replica of this job has metrics any more: stopped, or out of Prometheus''s sight. Run: outbox status'
              runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#nobody-delivers

  - name: one replica does not answer, and strangers' targets are no concern
    interval: 1m
    input_series:
      - {series: 'up{job="billing", instance="a:9090"}', values: '1x30'}
      - {series: 'up{job="billing", instance="b:9090"}', values: '1x5 0x25'}
      - {series: 'up{job="other", instance="z:80"}', values: '0x30'}
      - {series: 'outbox_partitions{job="billing", instance="a:9090"}', values: '64x30'}
      - {series: 'outbox_partitions{job="billing", instance="b:9090"}', values: '0x5 stale'}
    alert_rule_test:
      - eval_time: 15m
        alertname: OutboxTargetDown
        exp_alerts:
          - exp_labels: {severity: warning, job: billing, instance: 'b:9090'}
            exp_annotations:
              summary: 'billing: b:9090 does not answer'
              description: 'The replica cannot be scraped. Run: curl -s http://b:9090/readyz'
              runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#nobody-delivers

  - name: two owners, for a moment and for long
    interval: 1m
    input_series:
      - {series: 'outbox_partitions{job="billing", instance="a:9090"}', values: '64x30'}
      - {series: 'outbox_partitions{job="billing", instance="b:9090"}', values: '0x5 64x2 0x2 64x20'}
    alert_rule_test:
      - eval_time: 9m
        alertname: OutboxManyOwners
      - eval_time: 20m
        alertname: OutboxManyOwners
        exp_alerts:
          - exp_labels: {severity: critical, job: billing}
            exp_annotations:
              summary: 'billing: its workers own more than one outbox'
              description: 'One database has 64 partitions, and they have 128. Either an old primary is still up, and its worker delivers too, or the job mixes outboxes. With the address of each, run: outbox status'
              runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#failover

  - name: degraded for long enough
    interval: 1m
    input_series:
      - {series: 'outbox_degraded{job="billing", instance="a:9090"}', values: '0 1x30'}
    alert_rule_test:
      - eval_time: 5m
        alertname: OutboxDegraded
      - eval_time: 10m
        alertname: OutboxDegraded
        exp_alerts:
          - exp_labels: {severity: warning, job: billing, instance: 'a:9090'}
            exp_annotations:
              summary: 'billing: a:9090 is degraded'
              description: 'It runs with a fault, which can slow down or stop its deliveries. The reason is in the answer of: curl -s http://a:9090/readyz'
              runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#degraded

  - name: a broker is away for longer than a deployment takes
    interval: 1m
    input_series:
      - {series: 'outbox_subscriber_away{job="billing", instance="a:9090", subscriber="nats"}', values: '0x5 1x55'}
      - {series: 'outbox_subscriber_away{job="billing", instance="a:9090", subscriber="mail"}', values: '0x5 1x3 0x52'}
      - {series: 'outbox_degraded{job="billing", instance="a:9090"}', values: '0x5 1x55'}
    alert_rule_test:
      - {eval_time: 9m, alertname: OutboxReceiverAway}
      - {eval_time: 20m, alertname: OutboxDegraded}
      - eval_time: 20m
        alertname: OutboxReceiverAway
        exp_alerts:
          - exp_labels: {severity: warning, job: billing, subscriber: nats}
            exp_annotations:
              summary: 'billing: the receiver of nats is away'
              description: "Its events wait until it is back, or until the pause that it has requested is over. Run: outbox status"
              runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#a-receiver-refuses-everything

  - name: the listener connects anew each minute
    interval: 1m
    input_series:
      - {series: 'outbox_listener_reconnects_total{job="billing", instance="a:9090"}', values: '0+1x60'}
      - {series: 'outbox_listener_reconnects_total{job="billing", instance="b:9090"}', values: '0x10 1x50'}
    alert_rule_test:
      - eval_time: 1h
        alertname: OutboxListenerReconnects
        exp_alerts:
          - exp_labels: {severity: warning, job: billing, instance: 'a:9090'}
            exp_annotations:
              summary: 'billing: the listener of a:9090 connects anew again and again'
              description: '30 times in 30 minutes: mostly a proxy or firewall that cuts idle connections. Run: curl -s http://a:9090/readyz'
              runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#degraded

  - name: the queue of notifications fills
    interval: 1m
    input_series:
      - {series: 'outbox_notification_queue_usage_ratio{job="billing", instance="a:9090"}', values: '0+0.01x90'}
    alert_rule_test:
      - eval_time: 30m
        alertname: OutboxNotificationQueueFills
        exp_alerts:
          - exp_labels: {severity: warning, job: billing}
            exp_annotations:
              summary: 'billing: the queue of notifications is 30% full'
              description: 'A session has executed LISTEN and does not read. Run: psql -c "SELECT pid, usename, application_name, state, xact_start FROM pg_stat_activity ORDER BY xact_start"'
              runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#degraded
      - eval_time: 30m
        alertname: OutboxNotificationQueueNearlyFull
      - eval_time: 1h
        alertname: OutboxNotificationQueueNearlyFull
        exp_alerts:
          - exp_labels: {severity: critical, job: billing}
            exp_annotations:
              summary: 'billing: the queue of notifications is 60% full'
              description: 'When it is full, every commit that notifies fails, on the whole server. Run: psql -c "SELECT pid, usename, application_name, state, xact_start FROM pg_stat_activity ORDER BY xact_start"'
              runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#degraded

  - name: old events with nothing retried are a backlog; with retries, an aggregate that is stuck
    interval: 1m
    input_series:
      - {series: 'outbox_oldest_pending_age_seconds{job="billing", instance="a:9090"}', values: '0+60x60'}
      - {series: 'outbox_retrying_events{job="billing", instance="a:9090"}', values: '0x60'}
      - {series: 'outbox_oldest_pending_age_seconds{job="orders", instance="c:9090"}', values: '0+60x60'}
      - {series: 'outbox_retrying_events{job="orders", instance="c:9090"}', values: '1x60'}
    alert_rule_test:
      - eval_time: 10m
        alertname: OutboxOldestPendingTooOld
      - eval_time: 40m
        alertname: OutboxOldestPendingTooOld
        exp_alerts:
          - exp_labels: {severity: warning, job: billing}
            exp_annotations:
              summary: 'billing: an event has waited for 40m 0s'
              description: 'Nothing has failed, and events wait. Run: outbox status'
              runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#backlog-grows
      - eval_time: 40m
        alertname: OutboxAggregateStuck
        exp_alerts:
          - exp_labels: {severity: warning, job: orders}
            exp_annotations:
              summary: 'orders: an event has waited for 40m 0s, and others are retried'
              description: 'Most likely it waits for a failed event of its aggregate, or for a receiver that is away. Run: outbox events list --state retrying'
              runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#one-aggregate-is-stuck

  - name: one of several subscribers is down, another hiccups
    interval: 1m
    input_series:
      - {series: 'outbox_subscriber_oldest_age_seconds{job="billing", instance="a:9090", subscriber="analytics"}', values: '0+60x60'}
      - {series: 'outbox_subscriber_oldest_age_seconds{job="billing", instance="a:9090", subscriber="mail"}', values: '0+60x20 _x40'}
    alert_rule_test:
      - eval_time: 40m
        alertname: OutboxSubscriberBehind
        exp_alerts:
          - exp_labels: {severity: warning, job: billing, subscriber: analytics}
            exp_annotations:
              summary: 'billing: subscriber analytics has lacked an event for 40m 0s'
              description: 'The event is kept for it. Run: outbox status'
              runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#a-subscriber-is-behind

  - name: a backlog grows, another is worked off, a third is beyond counting, a fourth moved to another owner
    interval: 1m
    input_series:
      - {series: 'outbox_pending_events{job="grows", instance="a:9090"}', values: '0+500x60'}
      - {series: 'outbox_pending_events{job="shrinks", instance="b:9090"}', values: '40000-500x60'}
      - {series: 'outbox_pending_events{job="huge", instance="c:9090"}', values: '100001x60'}
      - {series: 'outbox_pending_events{job="moved", instance="d:9090"}', values: '0+500x10 stale'}
      - {series: 'outbox_pending_events{job="moved", instance="e:9090"}', values: '_x11 5000-90x48'}
    alert_rule_test:
      - eval_time: 40m
        alertname: OutboxBacklogGrows
        exp_alerts:
          - exp_labels: {severity: warning, job: grows}
            exp_annotations:
              summary: 'grows: 20k events wait, and they become more'
              description: 'More is published than is delivered. Run: outbox status'
              runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#backlog-grows
          - exp_labels: {severity: warning, job: huge}
            exp_annotations:
              summary: 'huge: 100k events wait, and they become more'
              description: 'More is published than is delivered. Run: outbox status'
              runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#backlog-grows

  - name: the owner counts no more
    interval: 1m
    input_series:
      - {series: 'outbox_partitions{job="billing", instance="a:9090"}', values: '64x60'}
      - {series: 'outbox_sample_timestamp_seconds{job="billing", instance="a:9090"}', values: '0+60x10 stale'}
      - {series: 'outbox_sample_failures_total{job="billing", instance="a:9090"}', values: '0x10 0+4x50'}
    alert_rule_test:
      - eval_time: 10m
        alertname: OutboxSampleStale
      - eval_time: 40m
        alertname: OutboxSampleStale
        exp_alerts:
          - exp_labels: {severity: warning, job: billing}
            exp_annotations:
              summary: 'billing: nobody has counted the backlog for minutes'
              description: 'Alerts about the backlog are blind meanwhile. Run: outbox status'
              runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#backlog-grows
      - eval_time: 40m
        alertname: OutboxSampleFailures
        exp_alerts:
          - exp_labels: {severity: warning, job: billing}
            exp_annotations:
              summary: 'billing: the backlog cannot be counted'
              description: 'Alerts about the backlog are blind meanwhile. Run: outbox status'
              runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#backlog-grows

  - name: new dead letters, and old ones that nobody has looked at
    interval: 1m
    input_series:
      - {series: 'outbox_settled_events_total{job="billing", instance="a:9090", outcome="dead"}', values: '0x10 3x110'}
      - {series: 'outbox_dead_events{job="billing", instance="a:9090"}', values: '0x10 3x110'}
    alert_rule_test:
      - eval_time: 10m
        alertname: OutboxDeadLetters
      - eval_time: 20m
        alertname: OutboxDeadLetters
        exp_alerts:
          - exp_labels: {severity: warning, job: billing}
            exp_annotations:
              summary: 'billing: new dead letters'
              description: 'About 3 events were given up in 15 minutes. Run: outbox dead list --newest'
              runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#dead-letters
      - eval_time: 60m
        alertname: OutboxDeadLetters
      - eval_time: 60m
        alertname: OutboxDeadLettersWait
      - eval_time: 90m
        alertname: OutboxDeadLettersWait
        exp_alerts:
          - exp_labels: {severity: info, job: billing}
            exp_annotations:
              summary: 'billing: 3 dead letters wait for somebody'
              description: 'They hold back nothing and stay until somebody acts. Run: outbox dead list'
              runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#dead-letters

  - name: nine of ten deliveries of a type fail, another type has no subscriber
    interval: 1m
    input_series:
      - {series: 'outbox_deliveries_total{job="billing", instance="a:9090", event_type="Paid", subscriber="s", result="delivered"}', values: '0+1x60'}
      - {series: 'outbox_deliveries_total{job="billing", instance="a:9090", event_type="Paid", subscriber="s", result="failed"}', values: '0+9x60'}
      - {series: 'outbox_deliveries_total{job="billing", instance="a:9090", event_type="Sent", subscriber="s", result="delivered"}', values: '0+9x60'}
      - {series: 'outbox_deliveries_total{job="billing", instance="a:9090", event_type="Sent", subscriber="s", result="failed"}', values: '0+1x60'}
      - {series: 'outbox_deliveries_total{job="billing", instance="a:9090", event_type="New", subscriber="", result="no_handler"}', values: '0+1x60'}
    alert_rule_test:
      - eval_time: 40m
        alertname: OutboxDeliveriesFail
        exp_alerts:
          - exp_labels: {severity: warning, job: billing, event_type: Paid, subscriber: s}
            exp_annotations:
              summary: 'billing: 90% of the deliveries of Paid to s fail'
              description: 'The events'' errors say why. Run: outbox events list --state retrying --type Paid'
              runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#one-aggregate-is-stuck
      - eval_time: 40m
        alertname: OutboxNoHandler
        exp_alerts:
          - exp_labels: {severity: warning, job: billing, event_type: New}
            exp_annotations:
              summary: 'billing: no subscriber for New'
              description: 'No subscriber takes this type. Check its spelling, or subscribe to it. Run: outbox events list --type New'
              runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#dead-letters

  - name: marks fail, once and for long; an event is rescued; a worker has ended
    interval: 1m
    input_series:
      - {series: 'outbox_settle_failures_total{job="billing", instance="a:9090"}', values: '0x5 0+2x30'}
      - {series: 'outbox_settle_failures_total{job="orders", instance="c:9090"}', values: '0x5 1x30'}
      - {series: 'outbox_rescued_events_total{job="billing", instance="a:9090"}', values: '0x5 1x30'}
      - {series: 'outbox_running{job="billing", instance="b:9090"}', values: '0x30'}
    alert_rule_test:
      - eval_time: 20m
        alertname: OutboxCannotMark
        exp_alerts:
          - exp_labels: {severity: critical, job: billing}
            exp_annotations:
              summary: 'billing: delivered events cannot be marked as published'
              description: 'Deliveries stop soon, and a restart repeats what is not marked: do not restart. The worker''s log has settle_failing with the error. Run: outbox status'
              runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#cannot-mark
      - eval_time: 20m
        alertname: OutboxRescuedEvents
        exp_alerts:
          - exp_labels: {severity: warning, job: billing}
            exp_annotations:
              summary: 'billing: events were found by the sweep only'
              description: 'Nothing is lost; it should not happen. The worker''s log has events_rescued with the first id. Run: outbox events show ID'
              runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#rescued-events
      - eval_time: 20m
        alertname: OutboxNotRunning
        exp_alerts:
          - exp_labels: {severity: warning, job: billing, instance: 'b:9090'}
            exp_annotations:
              summary: 'billing: the worker of b:9090 does not run'
              description: 'The process is there, and its worker has not started or has ended. Its log says why. Run: curl -s http://b:9090/readyz'
              runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#nobody-delivers

  - name: a sweep that ends no more, one that has never ended, and a new owner's
    interval: 1m
    input_series:
      - {series: 'outbox_partitions{job="billing", instance="a:9090"}', values: '64x90'}
      - {series: 'outbox_last_sweep_timestamp_seconds{job="billing", instance="a:9090"}', values: '0+60x10 600x80'}
      - {series: 'outbox_partitions{job="orders", instance="c:9090"}', values: '64x90'}
      - {series: 'outbox_partitions{job="moved", instance="d:9090"}', values: '64x30 0x60'}
      - {series: 'outbox_last_sweep_timestamp_seconds{job="moved", instance="d:9090"}', values: '0+60x30 stale'}
      - {series: 'outbox_partitions{job="moved", instance="e:9090"}', values: '0x30 64x60'}
      - {series: 'outbox_last_sweep_timestamp_seconds{job="moved", instance="e:9090"}', values: '_x31 1860+60x59'}
    alert_rule_test:
      - eval_time: 10m
        alertname: OutboxSweepStale
      - eval_time: 30m
        alertname: OutboxSweepStale
        exp_alerts:
          - exp_labels: {severity: warning, job: orders}
            exp_annotations:
              summary: 'orders: a worker has completed no sweep for a quarter of an hour'
              description: 'What only the sweep finds would wait. Run: outbox status'
              runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#rescued-events
      - eval_time: 60m
        alertname: OutboxSweepStale
        exp_alerts:
          - exp_labels: {severity: warning, job: billing}
            exp_annotations:
              summary: 'billing: a worker has completed no sweep for a quarter of an hour'
              description: 'What only the sweep finds would wait. Run: outbox status'
              runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#rescued-events
          - exp_labels: {severity: warning, job: orders}
            exp_annotations:
              summary: 'orders: a worker has completed no sweep for a quarter of an hour'
              description: 'What only the sweep finds would wait. Run: outbox status'
              runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#rescued-events

  - name: two groups in one job are not two outboxes, and they report a third that is down
    interval: 1m
    input_series:
      - {series: 'outbox_partitions{job="shop", instance="a:9090"}', values: '64x70'}
      - {series: 'outbox_partitions{job="shop", instance="b:9090"}', values: '64x70'}
      - {series: 'outbox_group_info{job="shop", instance="a:9090"}', values: '1x70'}
      - {series: 'outbox_group_info{job="shop", instance="b:9090", group="mail"}', values: '1x70'}
      - {series: 'outbox_group_partitions{job="shop", instance="a:9090", group="mail"}', values: '64x70'}
      - {series: 'outbox_group_partitions{job="shop", instance="a:9090", group="search"}', values: '0x70'}
      - {series: 'outbox_group_partitions{job="shop", instance="b:9090", group="search"}', values: '0x70'}
      - {series: 'outbox_group_differing_workers{job="shop", instance="a:9090"}', values: '1x70'}
      - {series: 'outbox_group_differing_workers{job="shop", instance="a:9090", group="mail"}', values: '0x70'}
      - {series: 'outbox_subscriber_missing{job="shop", instance="b:9090", subscriber="mail/old"}', values: '1x70'}
    alert_rule_test:
      - {eval_time: 1h, alertname: OutboxManyOwners}
      - {eval_time: 5m, alertname: OutboxProgramsDiffer}
      - eval_time: 65m
        alertname: OutboxGroupDown
        exp_alerts:
          - exp_labels: {job: shop, severity: critical, group: search}
            exp_annotations:
              summary: "shop: group search has partitions without a worker"
              description: "Its events wait, and the archive cannot delete them. Run: outbox status"
              runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#a-group-is-down
      - eval_time: 65m
        alertname: OutboxProgramsDiffer
        exp_alerts:
          - exp_labels: {job: shop, severity: warning}
            exp_annotations:
              summary: "shop: another program stands by in group (unnamed)"
              description: "It gets no events. Run: outbox status"
              runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#programs-differ
      - eval_time: 65m
        alertname: OutboxSubscriberMissing
        exp_alerts:
          - exp_labels: {job: shop, severity: warning, subscriber: mail/old}
            exp_annotations:
              summary: "shop: subscriber mail/old is missing"
              description: "It is registered, and no worker has it. Run: outbox status"
              runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#a-subscriber-is-missing

  - name: a cron job stops running
    interval: 1m
    input_series:
      - {series: 'outbox_group_partitions{job="shop", instance="a:9090", group="nightly"}', values: '0x70'}
      - {series: 'outbox_group_between_runs{job="shop", instance="a:9090", group="nightly"}', values: '1x40 0x30'}
    alert_rule_test:
      - {eval_time: 45m, alertname: OutboxGroupDown}
      - eval_time: 55m
        alertname: OutboxGroupDown
        exp_alerts:
          - exp_labels: {job: shop, severity: critical, group: nightly}
            exp_annotations:
              summary: "shop: group nightly has partitions without a worker"
              description: "Its events wait, and the archive cannot delete them. Run: outbox status"
              runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#a-group-is-down

  - name: scheduled events stay overdue
    interval: 1m
    input_series:
      - {series: 'outbox_scheduled_overdue_events{job="shop", instance="a:9090"}', values: '0x9 3x10'}
    alert_rule_test:
      - {eval_time: 13m, alertname: OutboxScheduledOverdue}
      - eval_time: 17m
        alertname: OutboxScheduledOverdue
        exp_alerts:
          - exp_labels: {job: shop, severity: warning}
            exp_annotations:
              summary: "shop: scheduled events are overdue"
              description: "Their time has come, and they are not in the outbox. Run: outbox scheduled list --overdue"
              runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#scheduled-events-are-overdue

  - name: a group rests between drains until its deadline, and that does not excuse another group of its job
    interval: 1m
    input_series:
      - {series: 'outbox_partitions{job="loop", instance="a:9090"}', values: '0x40'}
      - {series: 'outbox_running{job="loop", instance="a:9090"}', values: '0x40'}
      - {series: 'outbox_group_info{job="loop", instance="a:9090"}', values: '1x40'}
      - {series: 'outbox_group_between_runs{job="loop", instance="a:9090"}', values: '1x20 stale'}
      - {series: 'outbox_partitions{job="mixed", instance="b:9090"}', values: '0x40'}
      - {series: 'outbox_running{job="mixed", instance="b:9090"}', values: '0x40'}
      - {series: 'outbox_group_info{job="mixed", instance="b:9090", group="mail"}', values: '1x40'}
      - {series: 'outbox_group_between_runs{job="mixed", instance="b:9090", group="mail"}', values: '1x40'}
      - {series: 'outbox_partitions{job="mixed", instance="c:9090"}', values: '0x20 64x20'}
      - {series: 'outbox_running{job="mixed", instance="c:9090"}', values: '0x20 1x20'}
      - {series: 'outbox_group_info{job="mixed", instance="c:9090", group="search"}', values: '1x40'}
    alert_rule_test:
      - eval_time: 20m
        alertname: OutboxNobodyDelivers
        exp_alerts:
          - exp_labels: {severity: critical, job: mixed}
            exp_annotations:
              summary: 'mixed: no worker delivers events'
              description: 'Workers are there, and none delivers. Nothing is lost, and everything waits. Run: outbox status'
              runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#nobody-delivers
      - eval_time: 20m
        alertname: OutboxNotRunning
        exp_alerts:
          - exp_labels: {severity: warning, job: mixed, instance: 'c:9090'}
            exp_annotations:
              summary: 'mixed: the worker of c:9090 does not run'
              description: 'The process is there, and its worker has not started or has ended. Its log says why. Run: curl -s http://c:9090/readyz'
              runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#nobody-delivers
      - eval_time: 23m
        alertname: OutboxNobodyDelivers
        exp_alerts:
          - exp_labels: {severity: critical, job: loop}
            exp_annotations:
              summary: 'loop: no worker delivers events'
              description: 'Workers are there, and none delivers. Nothing is lost, and everything waits. Run: outbox status'
              runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#nobody-delivers

  - name: two shards are not two owners, and one does not hide that the other has none
    interval: 1m
    input_series:
      - {series: 'outbox_partitions{job="billing", instance="a:9090", shard="eu"}', values: '64x10 0x10'}
      - {series: 'outbox_partitions{job="billing", instance="a:9090", shard="us"}', values: '64x21'}
    alert_rule_test:
      - {eval_time: 10m, alertname: OutboxManyOwners}
      - eval_time: 13m
        alertname: OutboxNobodyDelivers
        exp_alerts:
          - exp_labels: {severity: critical, job: billing, shard: eu}
            exp_annotations:
              summary: 'billing, shard eu: no worker delivers events'
              description: 'Workers are there, and none delivers. Nothing is lost, and everything waits. Run: outbox status'
              runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#nobody-delivers

  - name: failed deliveries are reported unless the receiver is away for long enough to have its own alert
    interval: 1m
    input_series:
      - {series: 'outbox_deliveries_total{job="billing", instance="a:9090", event_type="Paid", subscriber="away", result="failed"}', values: '0+60x30'}
      - {series: 'outbox_subscriber_away{job="billing", instance="a:9090", subscriber="away"}', values: '0 1x29'}
      - {series: 'outbox_deliveries_total{job="billing", instance="a:9090", event_type="Paid", subscriber="flaps", result="failed"}', values: '0+60x30'}
      - {series: 'outbox_subscriber_away{job="billing", instance="a:9090", subscriber="flaps"}', values: '0 1x2 0 1x2 0 1x2 0 1x2 0 1x2'}
    alert_rule_test:
      - eval_time: 16m
        alertname: OutboxDeliveriesFail
        exp_alerts:
          - exp_labels: {severity: warning, job: billing, event_type: Paid, subscriber: flaps}
            exp_annotations:
              summary: 'billing: 100% of the deliveries of Paid to flaps fail'
              description: 'The events'' errors say why. Run: outbox events list --state retrying --type Paid'
              runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#one-aggregate-is-stuck

  - name: a worker waits in a copy
    interval: 1m
    input_series:
      - {series: 'outbox_in_copy{job="shop", instance="a:9090"}', values: '0x4 1x10'}
    alert_rule_test:
      - {eval_time: 4m, alertname: OutboxWaitsInCopy}
      - eval_time: 7m
        alertname: OutboxWaitsInCopy
        exp_alerts:
          - exp_labels: {job: shop, severity: critical}
            exp_annotations:
              summary: "shop: workers wait in a copy of production"
              description: "The outbox was restored from a dump, replicated, or belongs to another Neon endpoint. If this is production now, it needs outbox protect. A copy for tests needs outbox reset-copy, and the preview of a Neon snapshot neither. To tell which, run: outbox status"
              runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#a-copy-of-production

  - name: a wait outlives the retention
    interval: 1m
    input_series:
      - {series: 'outbox_expired_waiting_events{job="shop", instance="a:9090"}', values: '0x4 3x10'}
    alert_rule_test:
      - {eval_time: 4m, alertname: OutboxWaitOutlivesRetention}
      - eval_time: 6m
        alertname: OutboxWaitOutlivesRetention
        exp_alerts:
          - exp_labels: {job: shop, severity: warning}
            exp_annotations:
              summary: "shop: events have waited for longer than the retention"
              description: "The archive keeps them, so the table grows. Deploy their subscription, or end the wait with outbox group forget-standby or outbox subscriber forget. For the exact command, run: outbox status"
              runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#events-wait-for-a-new-version

  - name: a target has a label group of its own
    interval: 1m
    input_series:
      - {series: 'outbox_partitions{job="shop", instance="a:9090", group="eu"}', values: '0x30'}
      - {series: 'outbox_group_info{job="shop", instance="a:9090", group="eu", exported_group="billing"}', values: '1x30'}
      - {series: 'outbox_group_partitions{job="shop", instance="a:9090", group="eu", exported_group="billing"}', values: '64x30'}
      - {series: 'outbox_group_partitions{job="shop", instance="a:9090", group="eu", exported_group="search"}', values: '0x30'}
      - {series: 'outbox_group_partitions{job="shop", instance="a:9090", group="eu", exported_group="nightly"}', values: '0x30'}
      - {series: 'outbox_group_between_runs{job="shop", instance="a:9090", group="eu", exported_group="nightly"}', values: '1x30'}
    alert_rule_test:
      - eval_time: 15m
        alertname: OutboxGroupDown
        exp_alerts:
          - exp_labels: {job: shop, severity: critical, group: eu, exported_group: search}
            exp_annotations:
              summary: "shop: group search has partitions without a worker"
              description: "Its events wait, and the archive cannot delete them. Run: outbox status"
              runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#a-group-is-down
      - eval_time: 15m
        alertname: OutboxNobodyDelivers
        exp_alerts:
          - exp_labels: {job: shop, severity: critical}
            exp_annotations:
              summary: "shop: no worker delivers events"
              description: "Workers are there, and none delivers. Nothing is lost, and everything waits. Run: outbox status"
              runbook_url: https://github.com/outbox/outbox/blob/main/docs/operations.md#nobody-delivers
