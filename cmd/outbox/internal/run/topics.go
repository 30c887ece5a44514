package run

// flagTopics orders the flags in the help and in docs/configuration.md. Every flag needs a topic.
const flagTopics = `
Common flags:
	group sink sink-types database-url admin-addr dry-run
Connections:
	listen-url pooled connect-timeout
Delivery and retries:
	concurrency handler-timeout max-attempts retry-delays ordering single source
Webhooks:
	webhook-secret-file webhook-secret webhook-token-file webhook-header webhook-format
	webhook-permanent
Settings for one sink:
	sink-rate sink-concurrency sink-max-attempts sink-retry-delays sink-aggregate-key
	sink-secret-file sink-secret sink-token-file sink-header sink-format
Starting and stopping:
	since begin-now once next-run-within shutdown-grace
Retention and audit:
	archive-at archive-zone retention audit
Logs and console:
	log-level log-format console-password-file console-actions console-label console-payloads
Renaming sinks and moving types:
	sink-former-name sink-former-subscriber sink-unrelated-subscriber
Tuning:
	batch-size max-batch-size max-batch-bytes poll-interval degraded-poll-interval durable-marks
Deprecated:
	lane-cap
`
