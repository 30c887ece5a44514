# The parts of .ci/full. CONTRIBUTING.md says which change calls for which part. A part that passes
# flags to its tests names the package that defines them.

# The environment can raise these sizes, as the nightly workflow does.
FAULT     ?= 2s
SEEDS     ?= 1-3
HISTORIES ?= 100
STRESS    ?= 30s
FUZZ      ?= 3s

# The versions that docs/limits.md lists, apart from those of .ci/run.
NEWEST_PG ?= 18
KAFKA     ?= 4.4.0
SERVERS   ?= kafka=3.9.1 \
	nats-server=2.9.25 nats-server=2.10.27 nats-server=2.11.17 nats-server=2.12.15 nats-server=2.15.3 \
	rabbitmq-server=3.10.5 rabbitmq-server=4.2.5 \
	redis-server=6.2.5 redis-server=8.8.0 valkey-server=9.1.0

include Makefile

SCHEMA   = ./db/... ./migrations
COMMANDS = ./cmd/... ./admin ./internal/operate/... ./console/...
SINKS    = ./sink/... ./inbox
# These packages start no goroutines of the product, or are test tools.
SEQUENTIAL = $(SCHEMA) ./admin ./audit ./catalogue ./console/browsertest ./examples/adopting \
	./internal/operate/actions ./internal/operate/inspect ./internal/operate/status \
	./internal/lab/measure ./internal/tempdb/... ./internal/lab/testrig/... ./tools/...

full/engine:
	$(REPORT) -tier slow -except '$(SCHEMA) $(COMMANDS) $(SINKS)' $(GO_TEST)

full/schema:
	$(REPORT) -tier slow -in '$(SCHEMA)' $(GO_TEST)

full/commands:
	$(REPORT) -tier slow -in '$(COMMANDS)' $(GO_TEST)

full/sinks:
	$(REPORT) -tier slow -in '$(SINKS)' $(GO_TEST)

full/race:
	CGO_ENABLED=1 RAPID_CHECKS=20 $(REPORT) -tier default,race -except '$(CONCURRENT) $(SEQUENTIAL)' $(GO_TEST) $(RACE)

full/versions:
	$(MAKE) --file .ci/full.mk --keep-going versions/platform versions/unsupported

versions/platform: export OUTBOX_PG_VERSION = $(NEWEST_PG)
versions/platform: FOR = 2s
versions/platform: demo versions/commands versions/rest lint test/compat

# The slow tests of cmd/outbox and of e2e each fill two cores. Together they starve one another.
versions/commands:
	$(REPORT) -tier default,slow -in '$(COMMANDS)' $(GO_TEST)

versions/rest:
	$(REPORT) -tier default,slow -except '$(COMMANDS)' $(GO_TEST)

versions/unsupported:
	$(REPORT) -tier versions $(GO_TEST)

full/machines:
	tools/other-machine.sh make demo test FOR=2s

full/outages:
	$(REPORT) -tier outages -in ./sink/brokertest $(GO_TEST) -args -faults $(FAULT)

full/kafka:
	failed=0; for version in $(KAFKA); do \
		tools/with-broker.sh kafka=$$version $(REPORT) -tier default,kafka -in ./sink/brokertest $(GO_TEST) -args -faults $(FAULT) || failed=1; \
	done; exit $$failed

full/debezium: jars
	$(REPORT) -tier debezium $(GO_TEST)

full/brokers:
	failed=0; for server in $(SERVERS); do \
		tools/with-broker.sh $$server $(REPORT) -tier default,brokers -in ./sink/brokertest $(GO_TEST) || failed=1; \
	done; exit $$failed

full/gateways:
	$(REPORT) -tier gateways -in ./e2e $(GO_TEST) -parallel 3 -args -gateways.measure

full/failover:
	$(REPORT) -tier failover -in ./e2e $(GO_TEST) -args -failovers 10
	$(REPORT) -tier failover -in ./cmd/outbox $(GO_TEST) -args -pooled.full

full/pooler:
	$(REPORT) -tier default,pooler -in ./e2e $(GO_TEST) -skip ^TestDocumented -args -pooler

full/chaos: chaos

full/stress: stress

full/histories: test/deploys

full/upgrade:
	$(REPORT) -tier upgrade $(GO_TEST)

full/migrators:
	$(REPORT) -tier migrators $(GO_TEST)

full/frameworks:
	$(REPORT) -tier frameworks $(GO_TEST)

full/manifests:
	$(REPORT) -tier manifests $(GO_TEST)

full/peers:
	$(REPORT) -tier peers $(GO_TEST)

full/install:
	$(REPORT) -tier install $(GO_TEST)
	tools/check-modules.sh
	tools/check-release.sh

full/platforms:
	tools/build-platforms.sh

full/fuzz:
	tools/fuzz.sh $(FUZZ)
