# Everything here runs on a fresh machine that has Go and make: a temporary PostgreSQL is found, or
# fetched, when it is needed. `make help` prints the comments that begin with two hashes.

FOR       ?= 10s
BENCH     ?= .
COUNT     ?= 1
ROUNDS    ?= 5
SEEDS     ?= new
AT_ONCE   ?= 3
HISTORIES ?= 500
STRESS    ?= 5m
FUZZ      ?= 30s
# Only the command line changes these, so that the environment cannot narrow a run of CI, or tag a
# release.
PACKAGES = ./...
TIER     = default
VERSION  =

# The tools are a module of their own. Without cgo, sqlc builds in a quarter of the time.
TOOL = GOWORK=off CGO_ENABLED=0 go tool -modfile=tools/go.mod
# Only the race detector needs a C compiler.
export CGO_ENABLED ?= 0

# Tests wait for servers and use their connections, so four run at once on any number of cores.
# `make lint` vets.
PARALLEL  = 4
GO_TEST   = -- -vet=off -parallel $(PARALLEL) -timeout 30m $(TEST_FLAGS)
REPORT    = bin/testreport$(if $(V), -v)
# Programs that tests build get no race detector. By default, each process with the detector would
# sleep for a second before it exits.
RACE      = -race -exec 'env CGO_ENABLED=0 GORACE=atexit_sleep_ms=0'

# `make test` has the CORE packages, none of which links a broker's client or gRPC. .ci/run runs
# the race detector on those whose goroutines share memory.
CORE       = . ./dispatch/... ./event ./listener ./migrations ./poller/... ./sink ./internal/lib/eventdata ./internal/lib/jsontype ./internal/publish ./internal/pg/schema ./internal/group/... ./internal/worker/...
CONCURRENT = . ./dispatch/... ./listener ./poller/... ./sink ./inbox ./metrics ./internal/pg/... ./internal/publish/... ./internal/group/... ./internal/worker/...

.DEFAULT_GOAL := help
.PHONY: $(shell sed -n 's/^\([a-z/]*\):.*/\1/p' $(MAKEFILE_LIST))

help:
	@awk -F ':.*## ' '/^## / {print gap substr($$0, 4); gap = "\n"} /^[a-z\/]+:.*## / {printf "  make %-18s %s\n", $$1, $$2}' Makefile

## Daily work (.ci/run checks each change, and .ci/full has the slow suites)

demo: ## watch events travel from a transaction to a handler (FOR=10s)
	@echo "Building the demo. The first build downloads and compiles its dependencies, which can take minutes ..."
	@GOGC=400 go build -buildvcs=false -o bin/demo ./cmd/outbox/internal/demo/standalone
	@bin/demo --for $(FOR)

# Property tests try the same cases as in CI. The other targets draw a new seed for each run.
test: export RAPID_SEED ?= 1
test: bin/testreport ## test the library, the engine, the schema and webhooks, on a temporary PostgreSQL
	@echo "The first run downloads and compiles the tests' dependencies, which can take minutes ..."
	@$(REPORT) -in '$(CORE)' $(GO_TEST)
	@echo "These are the core tests. 'make test/all' adds the commands, the console, brokers and slow tests."

test/quick: PACKAGES = . ./dispatch/... ./event ./listener ./poller/... ./sink ./internal/publish
test/quick: bin/testreport ## test publishing and delivery with fewer random cases, for the edit loop
	RAPID_CHECKS=10 $(REPORT) -in '$(PACKAGES)' $(GO_TEST) -short

test/all: bin/testreport ## run the default tests and the slow ones (PACKAGES=./poller/...)
	$(REPORT) -tier default,slow -in '$(PACKAGES)' $(GO_TEST)

# These tools spend much of their time collecting garbage.
lint: export GOGC = 400
lint: ## vet, staticcheck, gofumpt, and one effect per statement
	tools/lint.sh

fmt: ## format the code
	$(TOOL) gofumpt -w .

generate: ## write the generated code and pages, after a change to a query, a migration, a flag or a log line
	$(TOOL) sqlc generate
	go test ./migrations -run '^TestObjects$$' -count=1 -args -update
	cd cmd/outbox && go test -run 'TestConfigurationPage|TestLogsPage' -count=1 . -args -update
	go run ./cmd/outbox migrate sql --format goose > examples/adopting/db/migrations/00003_outbox.sql
	$(TOOL) sqlc generate -f examples/adopting/sqlc.yaml

build: ## build bin/outbox
	CGO_ENABLED=0 go build -trimpath -o bin/outbox ./cmd/outbox

## Steps of .ci/run

test/install: ## install the brokers, the browser and the languages that some tests need, on Debian
	.ci/install

test/rest: bin/testreport ## run the default tests that `make test` leaves out
	$(REPORT) -except '$(CORE)' $(GO_TEST)

# The models run on one goroutine, and `make test` has given them their 100 cases. The packages flow
# and yield have nothing but such tests.
test/race: PACKAGES = $(CONCURRENT)
test/race: bin/testreport ## run tests with the race detector (PACKAGES=./e2e TIER=default,slow)
	CGO_ENABLED=1 RAPID_CHECKS=5 $(REPORT) -tier $(TIER) -in '$(PACKAGES)' -except './poller/internal/flow ./poller/internal/yield' $(GO_TEST) $(RACE)

# Go's test cache does not see the packages that this test reads through `go list`.
test/compat: ## fail if a documented name of the last release is broken, unless the changelog names it
	go test ./cmd/outbox -vet=off -run '^TestCompatibility$$' -count=1

# Tests check the other generated files.
generate/check: ## fail if the generated files are not up to date
	$(TOOL) sqlc diff
	go run ./cmd/outbox migrate sql --format goose | diff examples/adopting/db/migrations/00003_outbox.sql -
	$(TOOL) sqlc diff -f examples/adopting/sqlc.yaml

lint/ci: ## actionlint and shellcheck, which `make test/install` installs
	PATH="$${XDG_CACHE_HOME:-$$HOME/.cache}/outbox-tests/conda/bin:$$PATH"; actionlint .github/workflows/* && shellcheck --external-sources --severity=warning .ci/env .ci/full .ci/install .ci/run tools/*.sh

# `go run` would replace the exit code. Go knows whether the program is up to date.
bin/testreport:
	@go build -buildvcs=false -o $@ ./internal/lab/testrig/testreport

## Random tests at full size (V=1 prints their logs)

# More runs at once saturate two cores. Their publishers keep their pace, so the whole takes longer.
chaos: bin/testreport ## disturb workers and their database, and check the guarantees; about 15 minutes (SEEDS=1-20 AT_ONCE=3)
	$(REPORT) -tier chaos -in ./internal/lab/testrig/chaos $(GO_TEST) -count=1 -parallel $(AT_ONCE) -timeout 0 -args -seeds '$(SEEDS)'

stress: bin/testreport ## look for lost wake-ups, and for repetitions in 20 rolling restarts (STRESS=5m)
	$(REPORT) -tier stress -in ./poller $(GO_TEST) -timeout 0 -args -stress $(STRESS)
	$(REPORT) -tier stress -in ./cmd/outbox $(GO_TEST) -args -restarts 20 -slowest 3s

# Without SEED, the test draws the first seed, and prints it if it fails.
test/deploys: FOR = 0
test/deploys: bin/testreport ## play random histories of deploys against a model (HISTORIES=500 SEED=7 FOR=1m)
	$(REPORT) -tier histories -in ./internal/lab/testrig/deploys $(GO_TEST) -timeout 0 -args -seed $(or $(SEED),0) -histories $(HISTORIES) -for $(FOR)

fuzz: ## fuzz our parsers, one target after the other (FUZZ=30s)
	tools/fuzz.sh $(FUZZ)

## Benchmarks

bench/short: ## measure the README's figures within three minutes: go test -short -bench . ./bench
	go test -short -bench . ./bench

bench: ## measure everything, in lines for benchstat; up to an hour (BENCH=Latency COUNT=10)
	go test -run '^$$' -bench '$(BENCH)' -benchtime 1x -count $(COUNT) -timeout 0 ./bench

bench/compare: ## measure in turn with an older commit, and print medians and ratios (REF=main BENCH=PublishBatch ROUNDS=3)
	@go run ./bench/table -ref '$(REF)' -bench '$(value BENCH)' -rounds '$(ROUNDS)'

bench/table bench/report: FOR = 0
bench/table: ## print medians for rows of docs/performance.md, or compare them with a commit (ROWS='typed tx' ROUNDS=5 FOR=3s REF=main PROFILE=cpu.prof ARGS=-test.v)
	@go run ./bench/table -rounds '$(ROUNDS)' -for '$(FOR)' -ref '$(REF)' -profile '$(PROFILE)' -args '$(ARGS)' $(ROWS)

bench/report: ## the same, written into that page; all rows take over an hour (ROWS='idle steady')
	@go run ./bench/table -write -rounds '$(ROUNDS)' -for '$(FOR)' $(ROWS)

bench/costs: ## measure what each index and trigger costs an insert and a mark; about 2 minutes
	@$(MAKE) --no-print-directory bench BENCH=Costs

bench/instructions: ## count the server's instructions for a publish, with valgrind; about 2 minutes
	@$(MAKE) --no-print-directory bench BENCH=Instructions

bench/debezium: ROUNDS = 3
bench/debezium: jars ## measure `outbox run` beside Debezium; about 10 minutes (ROUNDS=3 RELAYS='outbox tuned old=bin/outbox-old' PROFILE=cpu)
	go test -vet=off -run '^$$' -bench '^BenchmarkDebezium$$' -benchtime 1x -timeout 0 ./bench -args -rounds='$(ROUNDS)' -relays='$(RELAYS)' -relay-profile='$(PROFILE)'

bench/peers: ## measure other libraries beside it, in a module of its own (BENCH=Latency ROUNDS=3 ARGS=-test.v)
	cd bench/peers && GOWORK=off go test -run '^$$' -bench '$(BENCH)' -benchtime 1x -timeout 0 . -args -rounds=$(ROUNDS) $(ARGS)

jars:
	for server in kafka connect debezium; do tools/fetch-jars.sh $$server || exit 1; done

## Maintenance

tidy: ## tidy go.mod and go.sum of all modules; use it instead of `go mod tidy`
	tools/tidy.sh

picture: ## take docs/console.png from the demo, with Chromium, in five minutes
	tools/console-picture.sh

vuln: ## report known vulnerabilities in code that the program or the libraries call
	bash -c '. tools/modules.sh && go run golang.org/x/vuln/cmd/govulncheck@v1.10.0 $(ARGS) $$(published_packages)'

release: ## commit a release, and push nothing; with a version, tag it too (VERSION=vX.Y.Z)
	tools/release.sh '$(VERSION)'
