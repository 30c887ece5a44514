package run

import "github.com/outbox/outbox/cmd/outbox/internal/help"

// FlagTopics orders the flags in the help and in docs/configuration.md. Every flag needs a topic.
var FlagTopics = []help.Topic{
	{Title: "Common flags", Flags: []string{
		"group", "sink", "sink-types", "database-url", "admin-addr", "dry-run",
	}},
	{Title: "Connections", Flags: []string{
		"listen-url", "pooled", "connect-timeout",
	}},
	{Title: "Delivery and retries", Flags: []string{
		"concurrency", "handler-timeout", "max-attempts", "retry-delays", "ordering", "single",
		"source",
	}},
	{Title: "Webhooks", Flags: []string{
		"webhook-secret-file", "webhook-secret", "webhook-token-file", "webhook-header",
		"webhook-format", "webhook-permanent",
	}},
	{Title: "Settings for one sink", Flags: []string{
		"sink-rate", "sink-concurrency", "sink-max-attempts", "sink-retry-delays",
		"sink-aggregate-key", "sink-secret-file", "sink-secret", "sink-token-file", "sink-header",
		"sink-format",
	}},
	{Title: "Starting and stopping", Flags: []string{
		"since", "begin-now", "once", "next-run-within", "shutdown-grace",
	}},
	{Title: "Retention and audit", Flags: []string{
		"archive-at", "archive-zone", "retention", "audit",
	}},
	{Title: "Logs and console", Flags: []string{
		"log-level", "log-format", "console-password-file", "console-actions", "console-label",
		"console-payloads",
	}},
	{Title: "Renaming sinks and moving types", Flags: []string{
		"sink-former-name", "sink-former-subscriber", "sink-unrelated-subscriber",
	}},
	{Title: "Tuning", Flags: []string{
		"batch-size", "max-batch-size", "max-batch-bytes", "poll-interval",
		"degraded-poll-interval", "durable-marks",
	}},
}
