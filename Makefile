# make test       the tests of the product, on servers that it starts and stops
# make test-recipes  the tests of the modules recipes and bench, whose libraries take long to compile
# make test-full  both, plus matrices, mutants, storms, clusters and rolling upgrades; then
#                 make test-released: the last release's tests on today's code,
#                 make test-rabbitmq4: the RabbitMQ tests again on 4.x (needs micromamba), and
#                 make test-newest: the adapters and stores with the newest clients and drivers
# make test-citus the tests named TestCitus, on the cluster in ACKAFTER_TEST_CITUS, which they
#                 crash, or else on one in Docker. No other target runs them
# make unit       the tests that need no server
# make soak       make test-full at full size and length. The ten minutes of chaos alone:
#                 make soak TESTFLAGS='-run TestChaos'; ACKAFTER_TEST_SEED repeats a run
# make lint       golangci-lint over all modules, tests included, and actionlint
# make vet        go vet over all modules
# make compat     checks that nothing released has changed incompatibly
# make bench      the benchmarks, with servers: those of the packages, then the
#                 comparison of bench/ (BENCHFLAGS='-events 200000 -reps 9')
# make services   starts the servers and leaves them running; make services-down stops them
#
# TESTFLAGS is handed to go test: make test TESTFLAGS='-run Kafka', and
# BENCHFLAGS to the comparison in bench: make bench BENCHFLAGS='-only loop,batch'.
# FORMAT=standard-verbose shows the output of passing tests too. RACE=1 turns on the race
# detector, which needs a C compiler.

SHELL := bash
.SHELLFLAGS := -eu -o pipefail -c
MAKEFLAGS += --no-print-directory

SERVICES := integration_test/services
# Every folder with a go.mod; "." is the published module.
MODULES := . $(patsubst %/go.mod,%,$(wildcard */go.mod */*/go.mod))
RECIPE_MODULES := recipes bench
GOLANGCI_VERSION := 2.12.2

# SQLite in Go was translated from C. With every access of it to memory watched, its tests take
# seven times as long; what calls it is watched all the same.
TRANSLATED := modernc.org/sqlite/lib modernc.org/libc/... modernc.org/memory
RACE_FLAGS := $(if $(filter 1,$(RACE)),-race $(foreach package,$(TRANSLATED),-gcflags='$(package)=-race=false -d=checkptr=0'))
TIMEOUT ?= 15m
FORMAT ?= pkgname
# The events of the last run, with the output and duration of every test.
EVENTS := $(CURDIR)/bin/test-events.json
SUITE := test-events
TESTFLAGS ?=
BENCHFLAGS ?=

.PHONY: test test-recipes test-full test-released test-rabbitmq4 test-newest test-citus unit soak linter lint vet compat bench services services-down test-modules bench-modules \
	compile test-events quick-events integration-events other-events released-events newest-events rabbitmq-events citus-events \
	download tidy tidy-check fmt fmt-check

# The tests are compiled while the servers are installed and started. cat waits for the compiler.
COMPILE_AND_TEST = $(SERVICES)/with $(SHELL) -c 'cat <&3; $(MAKE) test-modules MODULES="$(1)" $(2)' 3< <($(MAKE) compile MODULES="$(1)")

# Without TESTFLAGS and RACE, a test that is repeated on several servers runs on one,
# and slow ones are skipped: see testenv.Rotate and testenv.Slow.
test: export ACKAFTER_TEST_ROTATE := $(if $(TESTFLAGS)$(RACE_FLAGS),,1)
test:
	@$(call COMPILE_AND_TEST,$(filter-out $(RECIPE_MODULES),$(MODULES)),SUITE=$(if $(RACE_FLAGS),test,quick)-events)

test-recipes:
	@$(call COMPILE_AND_TEST,$(RECIPE_MODULES),EVENTS="$(CURDIR)/bin/recipes-events.json")

test-full:
	@status=0; \
	ACKAFTER_TEST_FULL=1 $(SERVICES)/with $(MAKE) test-modules TIMEOUT=90m || status=1; \
	$(MAKE) test-released || status=1; \
	$(MAKE) test-rabbitmq4 || status=1; \
	$(MAKE) test-newest || status=1; \
	exit $$status

test-released:
	@unset ACKAFTER_TEST_FULL ACKAFTER_TEST_SOAK ACKAFTER_TEST_CITUS; \
	$(SERVICES)/with $(MAKE) test-modules SUITE=released-events EVENTS="$(CURDIR)/bin/released-events.json"

test-rabbitmq4:
	@unset $${!ACKAFTER_TEST_RABBITMQ@}; export ACKAFTER_SERVICES_RABBITMQ=4; \
	$(SERVICES)/with env ACKAFTER_TEST_FULL=1 $(MAKE) test-modules SUITE=rabbitmq-events EVENTS="$(CURDIR)/bin/rabbitmq4-events.json"

test-newest:
	@unset ACKAFTER_TEST_FULL ACKAFTER_TEST_SOAK; \
	$(SERVICES)/with tools/with-newest $(MAKE) test-modules SUITE=newest-events EVENTS="$(CURDIR)/bin/newest-events.json"

test-citus:
	@$(SERVICES)/withcitus $(MAKE) test-modules SUITE=citus-events TIMEOUT=1h EVENTS="$(CURDIR)/bin/citus-events.json"

soak:
	@ACKAFTER_TEST_SOAK=1 $(SERVICES)/with $(MAKE) test-modules TIMEOUT=3h

unit:
	@unset $${!ACKAFTER_TEST_@}; $(MAKE) test-modules MODULES=.

# The packages of a module that have tests. make vet compiles the others.
TESTED = $$(go -C $(1) list -e -f '{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}' $(2) ./...)

# Fills the build cache. The tests report whatever does not compile. -v names each package that it compiles.
# With the default GOGC, the compiler spends much of its time collecting garbage.
compile: export GOGC ?= 400
compile:
	@for module in $(MODULES); do \
	  packages=$(call TESTED,"$$module"); [ -n "$$packages" ] || continue; \
	  echo "compile: module $$module"; count=0; \
	  go -C "$$module" list -v $(RACE_FLAGS) -deps -test -export $$packages 2>&1 >/dev/null | while read -r package; do \
	    (( ++count % 100 )) || echo "compile: $$count steps, now $$package"; \
	  done || true; \
	done >&2; \
	for tool in fakekafka gotestsum; do go -C tools tool -n $$tool >/dev/null 2>&1 || true; done

# The tests of all modules on the servers that the environment names, and one report.
test-modules:
	@mkdir -p bin; status=0; gotestsum=$$(go -C tools tool -n gotestsum); \
	"$$gotestsum" --format $(FORMAT) --format-hide-empty-pkg --hide-summary skipped --jsonfile "$(EVENTS)" \
	  --raw-command -- $(MAKE) $(SUITE) || status=1; \
	go -C tools tool testreport <"$(EVENTS)" || status=1; \
	exit $$status

# -count=1: a cached result says nothing about a server. -p 5: all packages share the
# servers and their connection limits; in integration_test one package can use the whole
# machine. GORACE: by default every process sleeps for a second when it exits.
INTEGRATION_PACKAGES := 1
GO_TEST = GORACE="atexit_sleep_ms=0 $${GORACE:-}" go -C $(1) test -json $(RACE_FLAGS) -vet=off -count=1 -p $$([ $(1) = integration_test ] && echo $(INTEGRATION_PACKAGES) || echo 5) -timeout $(TIMEOUT)

# The root module runs in two rounds. The first has sqs, and packages that need no server: ElasticMQ
# needs half a core, and beside PostgreSQL's busy backends it answers too late to renew a lease.
# In the second, the packages that take longest start first.
FIRST_ROUND := ./sqs/... ./broker/... ./fingerprint/... ./kafka/... ./keyfunc/... ./inbox ./inbox/driver ./eventtime ./migrations
SECOND_ROUND = $$(echo "$(call TESTED,.,./rabbitmq/... ./inbox/... ./cmd/... ./examples/replay ./outbox ./webhook)" | grep -vxF "$$(go list $(FIRST_ROUND))")

test-events:
	@unset ACKAFTER_TEST_CITUS; status=0; for module in $(MODULES); do \
	  packages=$(call TESTED,"$$module",$(START_WITH)) || status=1; [ -n "$$packages" ] || continue; \
	  if [ "$$module" = . ]; then \
	    $(call GO_TEST,.) $(TESTFLAGS) $(FIRST_ROUND) || status=1; \
	    packages=$(SECOND_ROUND); \
	  fi; \
	  $(call GO_TEST,"$$module") $(TESTFLAGS) $$packages || status=1; \
	done; exit $$status

# test-events, with the smaller modules beside integration_test. With the race detector, and in the full
# tier, that needs the whole machine. The root module runs alone: its tests raise alarms on RabbitMQ.
# With the default, the linker and the short-lived tests spend much of their time collecting garbage.
quick-events: export GOGC ?= 400
quick-events:
	@status=0; $(MAKE) test-events MODULES=. || status=1; $(MAKE) -k -j 2 integration-events other-events || status=1; exit $$status

# swarm mostly waits, so it starts while other packages can use the machine.
integration-events:
	@$(MAKE) test-events MODULES=integration_test INTEGRATION_PACKAGES=2 START_WITH='. ./swarm'

other-events:
	@$(MAKE) test-events MODULES="$(filter-out . integration_test,$(MODULES))"

released-events:
	@tools/test-released $(RACE_FLAGS) -timeout $(TIMEOUT) $(TESTFLAGS)

newest-events:
	@unset ACKAFTER_TEST_CITUS; status=0; \
	$(call GO_TEST,.) $(TESTFLAGS) ./sqs ./kafka ./internal/kafka/... || status=1; \
	$(call GO_TEST,.) $(TESTFLAGS) ./rabbitmq/... ./inbox/inboxsql ./inbox/inboxpgx || status=1; \
	$(call GO_TEST,integration_test) $(TESTFLAGS) ./kafka ./kafkawire || status=1; \
	exit $$status

rabbitmq-events:
	@status=0; \
	$(call GO_TEST,.) $(TESTFLAGS) ./rabbitmq/... || status=1; \
	$(call GO_TEST,integration_test) -run 'Rabbit|TestShop/RabbitMQ' $(TESTFLAGS) . || status=1; \
	exit $$status

# -p 1: these tests crash nodes and read the cluster's counters.
citus-events:
	@status=0; for module in . integration_test; do $(call GO_TEST,"$$module") -p 1 -run '^TestCitus' $(TESTFLAGS) ./... || status=1; done; exit $$status

vet:
	@status=0; for module in $(MODULES); do go -C "$$module" vet ./... || status=1; done; exit $$status

compat:
	@tools/check-compat

# The linter of the pinned version: the one on the PATH, else one built here.
LINTER = $(or $(shell linter=$$(command -v golangci-lint) && \
	"$$linter" version 2>/dev/null | grep -qF "version $(GOLANGCI_VERSION) " && echo "$$linter"),$(LOCAL_LINTER))
LOCAL_LINTER := $(CURDIR)/bin/golangci-lint-$(GOLANGCI_VERSION)

$(LOCAL_LINTER):
	GOBIN=$(CURDIR)/bin/install go install github.com/golangci/golangci-lint/v2/cmd/golangci-lint@v$(GOLANGCI_VERSION)
	@mv bin/install/golangci-lint $@ && rmdir bin/install

linter: $(LINTER)

# A cache of this checkout's own: a shared one remembers findings under the paths
# of other checkouts, where the exclusions do not match.
lint: $(LINTER)
	@status=0; export GOLANGCI_LINT_CACHE="$(CURDIR)/bin/lint-cache"; \
	for module in $(MODULES); do \
	  echo "=== lint $$module"; \
	  (cd "$$module" && $< run --allow-parallel-runners --config "$(CURDIR)/.golangci.yml" ./...) || status=1; \
	done; \
	go -C tools tool actionlint || status=1; \
	exit $$status

bench:
	@$(SERVICES)/with $(MAKE) bench-modules

bench-modules:
	@for module in $(MODULES); do (cd "$$module" && go test -run '^$$' -bench . -benchmem $(TESTFLAGS) ./...); done
	@go -C bench run . $(BENCHFLAGS)

services:
	@$(SERVICES)/up && $(SERVICES)/env

services-down:
	@$(SERVICES)/down

download:
	@for module in $(MODULES); do (cd "$$module" && go mod download); done

tidy:
	@for module in $(MODULES); do (cd "$$module" && go mod tidy); done

tidy-check:
	@for module in $(MODULES); do (cd "$$module" && go mod tidy -diff); done

fmt:
	@gofmt -l -w .

fmt-check:
	@files=$$(gofmt -l .); [ -z "$$files" ] || { printf 'not formatted by gofmt:\n%s\n' "$$files"; exit 1; }
