# Everything here runs on a fresh machine that has Go and make: a temporary PostgreSQL is found, or
# fetched, when it is needed.

FOR     ?= 10s
MATRIX  ?= 15 18
KAFKA   ?= 3.9.1 4.4.0
STRESS  ?= 5m
FAULT   ?= 60s
BENCH   ?= .
COUNT   ?= 1
ROUNDS  ?= 5
SEEDS   ?= new
AT_ONCE ?= 5
HISTORIES ?= 500
# What only some users need is a module of its own, so that a service inherits nothing that it does not link. go.work joins them.
PACKAGES = work
# So are the tools. Without cgo sqlc builds in a quarter of the time.
TOOL     = GOWORK=off CGO_ENABLED=0 go tool -modfile=tools/go.mod
# Tests wait for servers, so at least four run at once. `make lint` vets.
PARALLEL ?= $(shell n=$$(getconf _NPROCESSORS_ONLN); echo $$((n < 4 ? 4 : n)))
TEST     = go test -vet=off -parallel $(PARALLEL)
# The same, but it ends by naming the tests that were skipped.
REPORT   = bin/testreport -vet=off -parallel $(PARALLEL)
# Only the race detector needs a C compiler.
export CGO_ENABLED ?= 0

# `make test` runs all tests of CORE, and the SAMPLE of the END_TO_END packages. `make test/rest` is
# defined as the complement, so a new package or test needs no entry here.
CORE       = . ./dispatch ./event ./listener ./migrations ./poller/... ./sink ./internal/schema ./internal/worker/...
END_TO_END = ./cmd/outbox ./e2e
SAMPLE     = ^Test(Worker|GroupThatIsDown|SubscribersMakeTheirOwnProgress|Complete|RunTo.*|PublishOne|Documented(Tutorial|ReadmeProgram|FirstEvent))$$
OTHERS     = $(filter-out $(shell go list $(CORE) $(END_TO_END)),$(shell go list work))

.DEFAULT_GOAL := help
.PHONY: help demo picture test test/rest test/all test/quick test/race test/matrix test/peers test/tools test/migrators test/orms test/frameworks test/install test/modules test/compat test/databases test/failover test/pooled test/faults test/outages test/brokers test/kafka test/debezium test/deploy test/deploys test/upgrade chaos stress bench bench/compare bench/table bench/report bench/costs bench/debezium bench/peers lint lint/ci fmt generate generate/check tidy build build/checks release

help: ## show this list
	@awk 'BEGIN {FS = ":.*## "} /^[a-z\/]+:.*## / {printf "  make %-16s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

demo: ## watch events travel from a transaction to a handler, or through a broker (FOR=10s VIA=nats)
	@echo "Building the demo. The first build downloads and compiles its dependencies, which can take minutes ..."
ifdef VIA
	@go run ./cmd/outbox demo --for $(FOR) --via $(VIA)
else
	@GOWORK=off GOGC=400 go build -buildvcs=false -o bin/demo ./internal/demo/standalone
	@bin/demo --for $(FOR)
endif

picture: ## take docs/console.png from the demo, with Chromium, in five minutes
	tools/console-picture.sh

# Property tests try the same cases as in CI. The other targets draw a new seed for each run.
test: export RAPID_SEED ?= 1
test: bin/testreport ## test the library, the engine, the schema and delivery by the binary, on a temporary PostgreSQL
	@echo "== The library, the engine and the schema"
	@$(REPORT) -timeout 20m $(CORE)
	@echo "== From publish to a handler, and through the binary to a sink"
	@$(REPORT) -timeout 20m -run '$(SAMPLE)' $(END_TO_END)
	@echo
	@echo "Passed. 'make test/all' adds the other commands and end-to-end scenarios, admin, the console,"
	@echo "brokers, the inbox, query plans, chaos, the manual's examples, and the test and benchmark tools."

test/rest: bin/testreport ## run the tests that `make test` leaves out
	@$(REPORT) -timeout 20m -skip '$(SAMPLE)' $(END_TO_END)
	@$(REPORT) -timeout 20m $(OTHERS)

test/all: bin/testreport ## run both, and name the tests that were skipped for a missing program (PACKAGES=./poller)
	$(REPORT) -timeout 20m $(PACKAGES)

# These packages need no program except PostgreSQL. Property tests try 10 cases instead of 100.
test/quick: PACKAGES = ./poller/... . ./dispatch ./event ./listener ./sink
test/quick: bin/testreport ## test publishing and the delivery engine, in under a minute
	RAPID_CHECKS=10 $(REPORT) -short -skip '^Test(GateStress|Receivers)$$' $(PACKAGES)

# `go run` would replace the exit code. Go knows whether the program is up to date.
.PHONY: bin/testreport
bin/testreport:
	@echo "Building the tests. The first build downloads and compiles their dependencies, which can take minutes ..."
	@go build -buildvcs=false -o $@ ./internal/testrig/testreport

# Only the detector needs cgo, and not the programs that tests build. By default, each process with
# the detector would sleep for a second before it exits.
test/race: bin/testreport ## run all tests with the race detector (SKIP=TestLanguages)
	CGO_ENABLED=1 $(REPORT) -race -exec 'env CGO_ENABLED=0 GORACE=atexit_sleep_ms=0' -skip '$(SKIP)' -timeout 20m $(PACKAGES)

test/install: ## install the brokers, the browser and the languages that some tests need, on Debian
	.ci/install

test/matrix: bin/testreport ## run all tests on several versions of PostgreSQL (MATRIX="15 18")
	@for version in $(MATRIX); do \
		echo "== PostgreSQL $$version"; \
		OUTBOX_PG_VERSION=$$version $(REPORT) -count=1 -timeout 20m $(PACKAGES) || exit 1; \
	done

test/peers: ## check that the libraries that are measured beside it still work
	cd bench/peers && GOWORK=off go test -timeout 5m ./...

test/tools: ## run the SQL of `outbox migrate sql` with goose, golang-migrate and sqlc, in a module of its own
	cd migrations/tooltest && GOWORK=off $(TEST) -skip TestManual -timeout 5m ./...

test/migrators: ## follow docs/schema.md with Alembic, Django, Flyway and Liquibase
	cd migrations/tooltest && GOWORK=off $(TEST) -run TestManual -count=1 -timeout 20m ./...

# The pages lie outside the module, where Go's test cache sees no change.
test/orms: ## run the examples for sqlc, GORM, Bun and ent, in a module of its own
	cd examples/orms && GOWORK=off $(TEST) -count=1 -timeout 10m ./...

test/frameworks: ## run the calls of docs/languages.md with Django, SQLAlchemy, asyncpg, Spring, Hibernate and Rails
	$(TEST) -count=1 -timeout 5m ./e2e -run '^TestFrameworks' -args -frameworks

test/modules: ## check that the modules are tidy, and install from git with and without a release
	tools/check-modules.sh

test/compat: ## fail on an incompatible change since the last release
	tools/compat/check.sh

test/databases: ## run the worker and every command on awkward databases, and docs/roles.md (MATRIX="15 18")
	@for version in $(MATRIX); do \
		echo "== PostgreSQL $$version"; \
		OUTBOX_PG_VERSION=$$version $(TEST) -count=1 ./cmd/outbox -run TestAwkwardDatabases || exit 1; \
		OUTBOX_PG_VERSION=$$version $(TEST) -count=1 ./db -run TestRoleLimits || exit 1; \
	done

test/failover: ## fail over ten times to a standby that lacks the last transactions
	go test ./e2e -run TestFailover -count=1 -v -args -failovers 10

test/pooled: ## kill and freeze two replicas behind PgBouncer, with 20,000 events; about 3 minutes
	go -C cmd/outbox test -count=1 -v -run TestPooledReplicas . -args -pooled.full

test/faults: test/outages ## test/outages, and the times beside rate limits, PAUSE and pg_repack; about 22 minutes
	go test -vet=off ./e2e -run 'TestNginxRateLimit|TestThrottledTenant' -count=1 -v -parallel 3 -args -gateways.measure
	go test -vet=off ./e2e -run TestNginxWithOneBadBackend -count=1 -v -args -gateways.measure
	go -C cmd/outbox test -vet=off -run TestMaintenanceBesidePooledReplicas -count=1 -v . -args -pooled.maintenance
	go test -vet=off ./sink/brokertest -run TestKeysReachTheInbox -count=1 -args -keys.rabbitmq

test/outages: ## let each broker fail for a minute, in several ways; about 20 minutes (FAULT=60s AT_ONCE=5 KAFKA=4.4.0)
	go test -vet=off ./sink/brokertest -run TestOutages -skip '$(SKIP)' -count=1 $(if $(CI),,-v) -parallel $(AT_ONCE) -timeout 20m -args -faults $(FAULT)
	@for version in $(KAFKA); do \
		echo "== Kafka $$version"; \
		tools/fetch-jars.sh kafka $$version || exit 1; \
		OUTBOX_TEST_KAFKA_VERSION=$$version go test -vet=off ./sink/brokertest -run 'TestOutages$$//kafka|TestOutagesKafka' -skip /full -count=1 -v -parallel $(AT_ONCE) -timeout 20m -args -faults $(FAULT) || exit 1; \
	done

test/kafka: ## test the sink, the inbox and the loss of a leader on Apache Kafka; about a minute
	tools/fetch-jars.sh kafka 4.4.0
	OUTBOX_TEST_KAFKA_VERSION=4.4.0 $(TEST) -count=1 ./sink/brokertest -run '^Test(Contract|Sources)$$/kafka|^TestRealKafka(Sink|Inbox|LeaderLoss)$$'

test/debezium: jars ## compare messages with Debezium's, and follow docs/debezium.md under load
	OUTBOX_TEST_KAFKA_VERSION=4.4.0 go test -vet=off ./sink/brokertest/debezium -count=1 -v -timeout 20m

.PHONY: jars
jars:
	for server in kafka connect debezium; do tools/fetch-jars.sh $$server || exit 1; done

test/brokers: ## test the sinks and inboxes on the oldest and newest brokers, which it installs; about 15 minutes (SERVERS=redis-server=8.8.0)
	tools/test-brokers.sh $(SERVERS)

test/deploy: ## check the alerts, the dashboard and the manifests in deploy/, in a module of its own
	cd deploy/check && GOWORK=off go test -count=1 -timeout 5m ./... # what it checks lies outside its module, where Go sees no change

# Without SEED, the test draws the first seed and prints it.
test/deploys: FOR = 0
test/deploys: ## play random histories of deploys against a model, and count the effects (HISTORIES=500 SEED=7 FOR=1m)
	go test -vet=off ./internal/testrig/deploys -run TestHistories -count=1 $(if $(CI),,-v) -timeout 0 -args -seed $(or $(SEED),0) -histories $(HISTORIES) -for $(FOR)

test/upgrade: ## upgrade a live database from past releases, which are built from git, and go back
	cd cmd/outbox && $(TEST) -run '^TestUpgrade' -count=1 . -args -upgrade

# More runs at once saturate two cores. Their publishers keep their pace, so the whole takes longer.
chaos: AT_ONCE = 3
chaos: ## disturb worker processes and their database, and check the guarantees; 20 new seeds take about 15 minutes (SEEDS=1-20 AT_ONCE=3)
	go test ./internal/testrig/chaos -run TestChaos -count=1 -v -parallel $(AT_ONCE) -timeout 0 -args -seeds '$(SEEDS)'

stress: ## look for lost wake-ups, for minutes (STRESS=5m), and for repetitions in 20 rolling restarts
	go test ./poller -run TestGateStress -v -timeout 0 -args -stress $(STRESS)
	go test ./cmd/outbox -run TestRollingRestarts -count=1 -v -args -restarts 20 -slowest 3s

bench: ## measure, in lines for benchstat; about an hour (BENCH=Latency COUNT=10)
	go test -run '^$$' -bench '$(BENCH)' -benchtime 1x -count $(COUNT) -timeout 0 ./bench

bench/compare: ## measure in turn with an older commit, and print medians and ratios (REF=main BENCH=Subscribers ROUNDS=3)
	@go run ./bench/table -ref '$(REF)' -bench '$(value BENCH)' -rounds '$(ROUNDS)'

bench/table bench/report: FOR = 0
bench/table: ## print medians for rows of docs/performance.md, or compare them with a commit (ROWS='typed tx' ROUNDS=5 FOR=3s REF=main PROFILE=cpu.prof ARGS=-test.v)
	@go run ./bench/table -rounds '$(ROUNDS)' -for '$(FOR)' -ref '$(REF)' -profile '$(PROFILE)' -args '$(ARGS)' $(ROWS)

bench/report: ## the same, written into that page; all rows take over an hour (ROWS='idle steady')
	@go run ./bench/table -write -rounds '$(ROUNDS)' -for '$(FOR)' $(ROWS)

bench/costs: ## measure what each index and trigger costs an insert and a mark; about 2 minutes
	@$(MAKE) --no-print-directory bench BENCH=Costs

bench/debezium: ROUNDS = 3
bench/debezium: jars ## measure `outbox run` beside Debezium; about 10 minutes (ROUNDS=3 RELAYS='outbox tuned old=bin/outbox-old' PROFILE=cpu)
	go test -vet=off -run '^$$' -bench '^BenchmarkDebezium$$' -benchtime 1x -timeout 0 ./bench -args -rounds='$(ROUNDS)' -relays='$(RELAYS)' -relay-profile='$(PROFILE)'

bench/peers: ## measure other libraries beside it, in a module of its own (BENCH=Latency ROUNDS=3 ARGS=-test.v)
	cd bench/peers && GOWORK=off go test -run '^$$' -bench '$(BENCH)' -benchtime 1x -timeout 0 . -args -rounds=$(ROUNDS) $(ARGS)

# These tools spend much of their time collecting garbage.
lint build/checks: export GOGC = 400

lint: ## vet, staticcheck, gofumpt, and one effect per statement
	go vet $(PACKAGES)
	$$($(TOOL) -n staticcheck) $(PACKAGES)
	for example in examples/consumers/go examples/receivers; do go vet $$example/*.go && $$($(TOOL) -n staticcheck) $$example/*.go || exit 1; done
	cd bench/peers && export GOWORK=off CGO_ENABLED=0 && go vet ./... && go tool -modfile=../../tools/go.mod staticcheck ./...
	cd deploy/check && export GOWORK=off CGO_ENABLED=0 && go vet ./... && go tool -modfile=../../tools/go.mod staticcheck ./...
	cd migrations/tooltest && export GOWORK=off CGO_ENABLED=0 && go vet ./... && go tool -modfile=../../tools/go.mod staticcheck ./...
	cd examples/orms && export GOWORK=off CGO_ENABLED=0 && go vet ./... && go tool -modfile=../../tools/go.mod staticcheck ./...
	cd tools/compat && export GOWORK=off CGO_ENABLED=0 && go vet ./... && go tool -modfile=../go.mod staticcheck ./...
	cd tools && export GOWORK=off CGO_ENABLED=0 && go vet ./effects && go tool staticcheck ./effects && go test ./effects
	GOWORK=off go -C tools run ./effects ..
	@unformatted=$$($(TOOL) gofumpt -l .); \
	if [ -n "$$unformatted" ]; then echo "gofumpt would change:"; echo "$$unformatted"; exit 1; fi

lint/ci: ## actionlint and shellcheck, which `make test/install` installs
	PATH="$${XDG_CACHE_HOME:-$$HOME/.cache}/outbox-tests/conda/bin:$$PATH"; actionlint .github/workflows/* && shellcheck --severity=warning .ci/*

fmt: ## format the code
	$(TOOL) gofumpt -w .

generate: ## write what is generated: db/eventsdb, the list of the schema's objects, docs/configuration.md, docs/logs.md, parts of examples/adopting
	$(TOOL) sqlc generate
	go test ./migrations -run '^TestObjects$$' -count=1 -args -update
	cd cmd/outbox && go test -run 'TestConfigurationPage|TestLogsPage' -count=1 . -args -update
	go run ./cmd/outbox migrate sql --format goose > examples/adopting/db/migrations/00003_outbox.sql
	$(TOOL) sqlc generate -f examples/adopting/sqlc.yaml

# Tests check the other generated files.
generate/check: ## fail if the generated files are not up to date
	$(TOOL) sqlc diff
	go run ./cmd/outbox migrate sql --format goose | diff examples/adopting/db/migrations/00003_outbox.sql -
	$(TOOL) sqlc diff -f examples/adopting/sqlc.yaml

tidy: ## tidy go.mod and go.sum of all modules; use it instead of `go mod tidy`
	tools/tidy.sh

build: ## build bin/outbox
	CGO_ENABLED=0 go build -trimpath -o bin/outbox ./cmd/outbox

build/checks: # fills the build cache for the last steps of .ci/run
	$(TOOL) -n sqlc > /dev/null
	for module in bench/peers deploy/check migrations/tooltest tools/compat; do GOWORK=off go -C $$module list -export -test ./... > /dev/null || exit 1; done
	GOWORK=off go -C examples/orms list -export -test -tags recipes ./... > /dev/null
	GOWORK=off go -C examples/orms tool -n ent > /dev/null

release: ## commit and tag a release of all modules, and push nothing (VERSION=v1.2.3)
	tools/release.sh '$(VERSION)'
