// `go get` raises a service to these versions, so they are the oldest that work. Read "Modules" in
// CONTRIBUTING.md before you change one.
module github.com/outbox/outbox

go 1.26.0

require (
	github.com/cenkalti/backoff/v4 v4.3.0 // v4.3.0 adds WithInitialInterval
	github.com/google/uuid v1.6.0 // v1.6.0 adds Max
	github.com/jackc/pgpassfile v1.0.0
	github.com/jackc/pgx/v5 v5.12.0 // v5.12.0 adds Batch.BeginTx, and fixes GHSA-95fj-3fxw-g62g
	// v0.0.0-20250802141604-12b92425684c is the tested commit of a module without tags
	github.com/jackc/pgxlisten v0.0.0-20250802141604-12b92425684c
	github.com/jackc/puddle/v2 v2.2.3
	github.com/lib/pq v1.10.9 // v1.10.9 ends the series 1.10; only tests use it
	github.com/pressly/goose/v3 v3.24.1 // v3.24.1 finds its table outside the default schema
	github.com/rs/zerolog v1.32.0 // v1.32.0 disables the zero Logger
	github.com/standard-webhooks/standard-webhooks/libraries v0.0.1 // v0.0.1 has all that we call
	go.opentelemetry.io/otel v1.45.0 // v1.45.0 adds the semantic conventions 1.43
	go.opentelemetry.io/otel/trace v1.45.0
	go.uber.org/goleak v1.3.0 // v1.3.0 ignores the goroutines of fuzz tests
	golang.org/x/sync v0.22.0
	golang.org/x/sys v0.44.0 // v0.44.0 fixes GO-2026-5024
	golang.org/x/text v0.41.0
	golang.org/x/time v0.10.0 // v0.10.0 fixes an overflow at very low rates
	pgregory.net/rapid v1.3.0 // v1.3.0 adds SyncTest
)

require (
	github.com/cespare/xxhash/v2 v2.3.0 // indirect
	github.com/go-logr/logr v1.4.4 // indirect
	github.com/go-logr/stdr v1.2.2 // indirect
	github.com/jackc/pgservicefile v0.0.0-20240606120523-5a60cdf6a761 // indirect
	github.com/mattn/go-colorable v0.1.13 // indirect
	github.com/mattn/go-isatty v0.0.20 // indirect
	github.com/mfridman/interpolate v0.0.2 // indirect
	github.com/sethvargo/go-retry v0.3.0 // indirect
	go.opentelemetry.io/auto/sdk v1.2.1 // indirect
	go.opentelemetry.io/otel/metric v1.45.0 // indirect
	go.uber.org/multierr v1.11.0 // indirect
)
