# Everything here runs on a fresh machine that has Go and make: a temporary PostgreSQL is found, or
# fetched, when it is needed.

FOR     ?= 10s
MATRIX  ?= 15 18
STRESS  ?= 5m
FAULT   ?= 60s
BENCH   ?= .
COUNT   ?= 1
ROUNDS  ?= 3
SEEDS   ?= 1-20
AT_ONCE ?= 5
# What only some users need is a module of its own, so that a service inherits nothing that it does not link. go.work joins them.
PACKAGES = work
# So are the tools. Without cgo sqlc builds in a quarter of the time.
TOOL     = GOWORK=off CGO_ENABLED=0 go tool -modfile=tools/go.mod

.DEFAULT_GOAL := help
.PHONY: help demo test test/race test/matrix test/peers test/receivers test/asyncapi test/modules test/compat test/databases test/failover test/faults test/deploy test/upgrade chaos stress bench bench/compare bench/report bench/costs bench/peers lint fmt generate generate/check tidy build release

help: ## show this list
	@awk 'BEGIN {FS = ":.*## "} /^[a-z\/]+:.*## / {printf "  make %-16s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

demo: ## watch events travel from a transaction to a handler, or through a broker (FOR=10s VIA=nats)
	@go run ./cmd/outbox demo --for $(FOR) $(if $(VIA),--via $(VIA))

test: ## run all tests on a temporary PostgreSQL
	go test -timeout 10m $(PACKAGES)

test/race: ## run all tests with the race detector
	go test -race -timeout 12m $(PACKAGES)

test/matrix: ## run all tests on several versions of PostgreSQL (MATRIX="15 18")
	@for version in $(MATRIX); do \
		echo "== PostgreSQL $$version"; \
		OUTBOX_PG_VERSION=$$version go test -count=1 -timeout 10m $(PACKAGES) || exit 1; \
	done

test/peers: ## check that the libraries that are measured beside it still work
	cd bench/peers && GOWORK=off go test -timeout 5m ./...

test/receivers: ## run the Node.js of docs/receivers.md and docs/languages.md, with its packages from npm (PYTHON=python3 RUBY=ruby)
	@folder=$$(mktemp -d) && trap 'rm -rf "$$folder"' EXIT && \
	npm install --silent --no-audit --no-fund --prefix "$$folder" express@5 postgres@4 standardwebhooks@1 && \
	go test ./e2e ./sink -run 'TestReceivers|TestLanguages' -count=1 -v -args -node "$$folder" $(if $(PYTHON),-python $(PYTHON)) $(if $(RUBY),-ruby $(RUBY))

test/asyncapi: ## validate the catalogue's documents with the official parser, from npm
	@folder=$$(mktemp -d) && trap 'rm -rf "$$folder"' EXIT && \
	npm install --silent --no-audit --no-fund --prefix "$$folder" @asyncapi/parser@3 && \
	go test ./catalogue -run TestAsyncAPI -count=1 -v -args -node "$$folder"

test/modules: ## check that the modules are tidy, and install from git with and without a release
	tools/check-modules.sh

test/compat: ## fail on an incompatible change since the last release
	tools/compat/check.sh

test/databases: ## run the worker and every command on awkward databases (MATRIX="15 18")
	@for version in $(MATRIX); do \
		echo "== PostgreSQL $$version"; \
		OUTBOX_PG_VERSION=$$version go test -count=1 ./cmd/outbox -run TestAwkwardDatabases || exit 1; \
	done

test/failover: ## fail over ten times to a standby that lacks the last transactions
	go test ./e2e -run TestFailover -count=1 -v -args -failovers 10

test/faults: ## let each broker fail for a minute, in several ways; about 3 minutes (FAULT=60s)
	go test ./sink/brokertest -run TestOutages -count=1 -v -parallel 8 -timeout 20m -args -faults $(FAULT)

test/deploy: ## check the alerts, the dashboard and the manifests in deploy/, in a module of its own
	cd deploy/check && GOWORK=off go test -count=1 -timeout 5m ./... # what it checks lies outside its module, where Go sees no change

test/upgrade: ## upgrade a live database from the last release, which is built from git, and go back
	cd cmd/outbox && go test -run '^TestUpgrade' -count=1 . -args -upgrade

chaos: ## disturb worker processes and their database, and check the guarantees; about 7 minutes (SEEDS=1-20 AT_ONCE=5)
	go test ./internal/testrig/chaos -run TestChaos -count=1 -v -parallel $(AT_ONCE) -timeout 0 -args -seeds '$(SEEDS)'

stress: ## look for lost wake-ups, for minutes (STRESS=5m), and for repetitions in 20 rolling restarts
	go test ./poller -run TestGateStress -v -timeout 0 -args -stress $(STRESS)
	go test ./cmd/outbox -run TestRollingRestarts -count=1 -v -args -restarts 20 -slowest 3s

bench: ## measure, in lines for benchstat; about 15 minutes (BENCH=Latency COUNT=10)
	go test -run '^$$' -bench '$(BENCH)' -benchtime 1x -count $(COUNT) -timeout 0 ./bench

bench/compare: ## measure in turn with an older commit, and print medians and ratios (REF=d6a5c46 BENCH=Subscribers ROUNDS=3)
	@tools/bench-compare.sh '$(REF)' '$(value BENCH)' '$(ROUNDS)'

bench/report: ## measure, and write bench/RESULTS.md with its charts
	OUTBOX_BENCH_REPORT=RESULTS.md OUTBOX_BENCH_COMMAND='make bench/report$(if $(filter-out .,$(BENCH)), BENCH=$(BENCH))' \
		go test -run '^$$' -bench '$(BENCH)' -benchtime 1x -timeout 0 ./bench

bench/costs: ## measure what an insert and a mark cost the server, and write bench/COSTS.md; about a minute
	OUTBOX_BENCH_REPORT=COSTS.md OUTBOX_BENCH_COMMAND='make bench/costs' go test -run '^$$' -bench Costs -benchtime 1x -timeout 0 ./bench

bench/peers: ## measure other libraries beside it, in a module of its own (BENCH=Latency ROUNDS=3)
	cd bench/peers && GOWORK=off go test -run '^$$' -bench '$(BENCH)' -timeout 0 . -args -rounds=$(ROUNDS)

lint: ## vet, staticcheck, gofumpt
	go vet $(PACKAGES)
	$$($(TOOL) -n staticcheck) $(PACKAGES)
	cd bench/peers && export GOWORK=off CGO_ENABLED=0 && go vet ./... && go tool -modfile=../../tools/go.mod staticcheck ./...
	cd deploy/check && export GOWORK=off CGO_ENABLED=0 && go vet ./... && go tool -modfile=../../tools/go.mod staticcheck ./...
	cd tools/compat && export GOWORK=off CGO_ENABLED=0 && go vet ./... && go tool -modfile=../go.mod staticcheck ./...
	@unformatted=$$($(TOOL) gofumpt -l .); \
	if [ -n "$$unformatted" ]; then echo "gofumpt would change:"; echo "$$unformatted"; exit 1; fi

fmt: ## format the code
	$(TOOL) gofumpt -w .

generate: ## write what is generated: db/eventsdb, the list of the schema's objects, docs/configuration.md
	$(TOOL) sqlc generate
	go test ./migrations -run '^TestObjects$$' -count=1 -args -update
	cd cmd/outbox && go test -run TestConfigurationPage -count=1 . -args -update

generate/check: ## fail if the generated files are not up to date
	$(TOOL) sqlc diff
	go test ./migrations -run '^TestObjects$$' -count=1

tidy: ## tidy go.mod and go.sum of all modules; use it instead of `go mod tidy`
	tools/tidy.sh

build: ## build bin/outbox
	CGO_ENABLED=0 go build -trimpath -o bin/outbox ./cmd/outbox

release: ## commit and tag a release of all modules, and push nothing (VERSION=v1.2.3)
	tools/release.sh '$(VERSION)'
