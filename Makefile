# The verbs of this project. `make run` and `make test` are all a newcomer needs.
SHELL := /bin/bash
.SHELLFLAGS := -eu -o pipefail -c
.DEFAULT_GOAL := help

DATA ?= ./data
PORT ?= 5432
CONSOLE ?= 127.0.0.1:$(shell echo $$(($(PORT) + 3000)))
DIST ?= ./dist
# Builds stay out of the checkout, so that a fresh clone can reuse them.
export CARGO_TARGET_DIR ?= $(HOME)/.cache/redoubt/target

# The major version of PostgreSQL for conformance, differential, clients and applications.
ifeq ($(origin VERSION),command line)
export SUITE_VERSION := $(VERSION)
endif

# Cargo's profile. Unless it is given, tests use `dev`, which is quicker to build, and everything else `release`.
PROFILE :=
BIN := $(CARGO_TARGET_DIR)/$(if $(filter dev,$(PROFILE)),debug,release)/redoubt

.PHONY: help run try campaigns durability lint test test-all check build conformance ratchet sqlsmith differential fuzz sweep clients applications growth sim groups bench cost tenants opening soak faults failover moments docs optimize package test-install test-console test-kubernetes advisories

help:
	@echo "make run            build, start on 127.0.0.1:$(PORT) with data in $(DATA)  (PORT=, DATA=, CONSOLE=)"
	@echo "make test           all but the long tests"
	@echo "make lint           rustfmt, clippy and the checks of dependencies; .ci/run calls it and make test"
	@echo "make test-all       the long tests, which make test leaves out  (AREA=sql,server,storage,simulator,cluster,backup,faults; PROFILE=release)"
	@echo "make check          the quick one: format, clippy, unit tests, tidy"
	@echo "make try            psql on a new server that is quick to build  (FILE=some.sql, PORT=)"
	@echo "make campaigns      the long runs of which the tests have a slice, one after the other: several hours"
	@echo "make conformance    PostgreSQL's own suites against Redoubt, with a score  (VERSION=18, as for the generators, clients and applications; FILE=int4 shows one file or spec, ACCEPT=1; CONTRIB=1 for the extensions, CORE=1 without them; EXECUTOR=datafusion compares executors, WORK=1 the blocks read)"
	@echo "make ratchet        all that passed of those suites, on both versions; make test-all has a slice of 18"
	@echo "make sqlsmith       random queries against PostgreSQL and Redoubt: 5,000 of each of three seeds  (SMITH=\"--queries=100 7\")"
	@echo "make differential   random work whose answers have to be PostgreSQL's  (ONLY=types,changes, SEEDS=a..b, QUERIES=n, SWITCHOVERS=n, MINUTES= of each)"
	@echo "make durability     every way of learning of a commit, with power failures  (SEED=, MINUTES=)"
	@echo "make fuzz           damaged input for the parsers of SQL, PL/pgSQL, COPY, messages and values  (SEEDS=a..b)"
	@echo "make sweep          every function with large arguments, under a memory limit and a cancel  (ONLY=^st_)"
	@echo "make clients        real drivers and mappers of six languages against a new server  (ONLY=django)"
	@echo "make applications   Airflow, Gitea, MLflow, Synapse and Wagtail set up, used, killed and used again  (ONLY=gitea)"
	@echo "make test-console   the console in headless Chromium  (SCREENSHOTS=directory)"
	@echo "make test-kubernetes the operator, its manual, and accidents under load, on a Kubernetes of three zones; needs root  (ONLY=test_manual)"
	@echo "make growth         time and memory of jobs at n and 10 n, catalog queries, small jobs beside many objects  (GROWTH=\"--only rows\")"
	@echo "make bench          side by side with PostgreSQL, in one run  (QUICK=1, ONLY=tpcb/simple/8,pg-single; ONLY=archive, cores, costs, readers, serverless, storage, volume or zones measures that feature)"
	@echo "make cost           instructions of each load beside PostgreSQL's, against their ceilings  (ONLY=core; ONLY=upsert lists its functions; ACCEPT=1)"
	@echo "make tenants        instructions of small jobs beside 100 tables, and beside 100,000 in 1,000 schemas"
	@echo "make opening        how long a server takes to answer after kill -9 with 2 GiB of log that is not in images, five times"
	@echo "make sim            the storage tier under simulated faults: SEED=n with its trace, SEEDS=a..b counted"
	@echo "make groups         a volume of 13,000 small protection groups grows, commits, fails over and repairs a node  (GROUPS=)"
	@echo "make soak           thirty minutes of TPC-B: memory and the directory level off  (MINUTES=)"
	@echo "make faults         thirty minutes of accidents under load on one machine, thirty with delay and loss, thirty of pairs on three; needs root  (FAULT_MINUTES=, SEED=, ONLY=pairs)"
	@echo "make failover       failovers under load with checked histories, then the readers' benchmark  (FAILOVERS=)"
	@echo "make moments        50 random moments of ten minutes of TPC-B with three kills, each restored and cloned  (MOMENTS=, LOAD_SECONDS=)"
	@echo "make build          the binary alone: $(BIN)  (PROFILE=dev, also for run and docs, is the build of make test)"
	@echo "make docs           renew the generated pages: docs/cli.md, docs/metrics.md, docs/redoubt-settings.md  (REDOUBT_BIN= asks that binary)"
	@echo "make optimize       the binary with profile-guided optimisation: $(BIN)-optimized"
	@echo "make package        a Debian package, a tarball, a container's files, the operator and its chart in $(DIST)  (DIST=; PGO=0 skips make optimize; REDOUBT_BIN= and OPERATOR_BIN= pack those)"
	@echo "make test-install   cargo install --git of the last commit, then the package's tests with that binary"
	@echo "make test-upgrade   clusters of the last three releases, which are built once, are upgraded under load"
	@echo "make advisories     fetch the advisory database and check the dependencies against it"

# These tests pause the server at named steps, which only a build with the feature test-hooks allows.
campaigns faults failover: export TEST_HOOKS := 1

build:
	@[ -e $(BIN) ] || [ "$(PROFILE)" = dev ] || tools/estimate-build
	@started=$$(date +%s); \
	tools/reuse-build cargo build --profile $(or $(PROFILE),release) --package redoubt $(if $(TEST_HOOKS),--features test-hooks); \
	echo "built $(BIN) in $$(( $$(date +%s) - started )) s"

run:
	@tools/install-client
	@$(MAKE) --no-print-directory build
	@echo
	@echo "  psql -h 127.0.0.1 -p $(PORT) -U postgres"
	@$(if $(CONSOLE),echo "  console: http://$(CONSOLE)/")
	@echo
	@exec $(BIN) start -D $(DATA) --init-archive -p $(PORT) -c redoubt.console_address=$(CONSOLE)

try:
	@tools/install-client
	@PORT=$(PORT) tools/try $(FILE)

campaigns:
	$(MAKE) --keep-going --jobs=1 conformance ratchet differential durability sqlsmith fuzz sweep sim groups soak faults failover moments MINUTES=$(MINUTES)

docs: $(if $(REDOUBT_BIN),,build)
	$(or $(REDOUBT_BIN),$(BIN)) generate docs docs

optimize:
	@tools/install-client
	@packaging/optimize $(BIN)-optimized

PGO ?= 1
WITH_PGO := $(filter 1,$(PGO))
package: $(if $(REDOUBT_BIN),,$(if $(WITH_PGO),optimize,build))
	@packaging/build $(or $(REDOUBT_BIN),$(BIN)$(if $(WITH_PGO),-optimized)) $(DIST)
	$(if $(OPERATOR_BIN),,tools/operator-cargo build --locked --release)
	@packaging/build-operator $(or $(OPERATOR_BIN),$(CARGO_TARGET_DIR)/operator/release/redoubt-operator) $(DIST)

test-install:
	@tools/install-client
	@# cargo install would reuse our crates as they were built for another commit.
	rm -rf $(CARGO_TARGET_DIR)/release/.fingerprint/redoubt-*
	root=$$(mktemp -d); trap 'rm -rf "$$root"' EXIT; \
	cargo install --locked --git file://$(CURDIR) --rev $$(git rev-parse HEAD) --root $$root --target-dir $(CARGO_TARGET_DIR) redoubt; \
	REDOUBT_BIN=$$root/bin/redoubt cargo test --workspace --test server package::

LAST_RELEASE := 8fe98e04
# The releases of the other PREVIOUS_RELEASE_FORMATS in src/admin/upgrade.rs.
EARLIER_RELEASES := d0082faa 0ded7d1c c1547efa
.PHONY: test-upgrade
test-upgrade: build
	@tools/install-client
	@tools/install-test-tools
	for release in $(LAST_RELEASE) $(EARLIER_RELEASES); do old=$$(tools/build-release $$release); \
	    REDOUBT_BIN=$(BIN) REDOUBT_LAST_RELEASE=$$old cargo test --package redoubt-conformance --test cluster -- --test-threads=1 releases:: last_release; done

advisories:
	@tools/check-dependencies --fetch

check lint test test-all test-install: export RUSTC_WRAPPER := $(CURDIR)/tools/rustc-for-tests

check:
	@tools/install-test-tools
	cargo fmt --all --check
	cargo clippy --workspace --all-targets -- -D warnings
	cargo test --workspace --lib --bins
	cargo test --workspace --test tidy

lint:
	@tools/install-client
	@PROFILE=$(PROFILE) tools/reuse-build tools/run-lint

test:
	@tools/install-client
	@tools/install-test-tools
	@PROFILE=$(PROFILE) tools/reuse-build tools/run-tests

test-all:
	@tools/install-client
	@tools/install-test-tools
	@PROFILE=$(PROFILE) tools/reuse-build tools/run-tests --long "$(AREA)"

conformance: build
	@tools/install-client
	@REDOUBT_BIN=$(BIN) cargo run --quiet --release --package redoubt-conformance --bin conformance -- \
	    $(if $(ACCEPT),--accept) $(if $(CORE),--core) $(if $(CONTRIB),--contrib) $(if $(POSTGIS),--postgis) $(if $(WORK),--work) $(if $(EXECUTOR),--executor=$(EXECUTOR)) $(FILE)

ratchet: build
	@tools/install-client
	@REDOUBT_BIN=$(BIN) WHOLE_RATCHET=1 cargo test --release --workspace --test sql ratchet::

differential: build
	@tools/install-client
	@REDOUBT_BIN=$(BIN) cargo run --quiet --release --package redoubt-conformance --bin differential -- \
	    $(if $(filter-out file,$(origin SEEDS)),--seeds $(SEEDS)) $(if $(QUERIES),--queries $(QUERIES)) \
	    $(if $(EXECUTOR),--executor $(EXECUTOR)) $(if $(ONLY),--only $(ONLY)) \
	    $(if $(REPLAY),--replay $(REPLAY)) $(if $(DIRECTORY),--directory $(DIRECTORY)) \
	    $(if $(SWITCHOVERS),--switchovers $(SWITCHOVERS)) \
	    $(if $(filter-out file,$(origin MINUTES)),--minutes $(MINUTES))

# A process for each seed: the servers that a test kills within its process keep their memory.
durability:
	@tools/install-client
	cargo test --release --workspace --test crashes --no-run
	for ((seed = $(or $(SEED),8); SECONDS <= 60 * $(MINUTES); seed++)); do \
	    DURABILITY_SEED=$$seed cargo test --quiet --release --workspace --test crashes no_client; done

fuzz: build
	@tools/install-client
	@REDOUBT_BIN=$(BIN) FUZZ_SEEDS=$(if $(filter-out file undefined,$(origin SEEDS)),$(SEEDS),0..100) \
	    cargo test --release --workspace --test sql fuzz::

sweep: build
	@tools/install-client
	@REDOUBT_BIN=$(BIN) SWEEP_ONLY='$(value ONLY)' cargo test --release --workspace --test server sweep::every_function_handles_large_arguments -- --nocapture

clients: build
	@tools/install-client
	@REDOUBT_BIN=$(BIN) conformance/clients/run $(ONLY)

applications: build
	@tools/install-client
	@REDOUBT_BIN=$(BIN) conformance/applications/run $(ONLY)

test-console: build
	@tools/install-client
	@REDOUBT_BIN=$(BIN) conformance/browser/run

test-kubernetes: $(if $(REDOUBT_BIN),,build)
	@tools/install-client
	$(if $(OPERATOR_BIN),,tools/operator-cargo build --locked)
	@old=$(or $(REDOUBT_LAST_RELEASE),$$(tools/build-release $(LAST_RELEASE))); \
	REDOUBT_LAST_RELEASE=$$old REDOUBT_BIN=$(or $(REDOUBT_BIN),$(BIN)) OPERATOR_BIN=$(or $(OPERATOR_BIN),$(CARGO_TARGET_DIR)/operator/debug/redoubt-operator) \
	    RUSTC_WRAPPER=$(CURDIR)/tools/rustc-for-tests conformance/kubernetes/run $(ONLY)

growth: build
	@tools/install-client
	@REDOUBT_BIN=$(BIN) cargo run --quiet --release --package redoubt-conformance --bin growth -- $(GROWTH)

sqlsmith: build
	@tools/install-client
	@REDOUBT_BIN=$(BIN) cargo run --quiet --release --package redoubt-conformance --bin sqlsmith -- $(SMITH)

bench: $(if $(REDOUBT_BIN),,build)
	@tools/install-client
	@ulimit -n "$$(ulimit -Hn)"; REDOUBT_BIN=$(or $(REDOUBT_BIN),$(BIN)) cargo run --quiet --release --package redoubt-bench -- $(if $(QUICK),--quick) \
	    $(if $(ONLY),--only $(ONLY),$(if $(QUICK),--tpch 0.01,--sustained 120 --io-methods 60 --kill-after-seconds 10,60,300 --tpch 0.1,1 --tpcds 0.1 --readers --repair 2048)) $(BENCH)

cost: $(if $(REDOUBT_BIN),,build)
	@tools/install-client
	@tools/install-test-tools
	@bench/cost/count.py $(or $(REDOUBT_BIN),$(BIN)) $(CARGO_TARGET_DIR)/cost $(if $(ONLY),--only $(ONLY)) $(if $(ACCEPT),--accept)

tenants: $(if $(REDOUBT_BIN),,build)
	@tools/install-client
	@tools/install-test-tools
	@bench/cost/tenants.py $(or $(REDOUBT_BIN),$(BIN)) $(CARGO_TARGET_DIR)/cost/tenants

MINUTES ?= 30
soak:
	@tools/install-client
	SOAK_MINUTES=$(MINUTES) cargo test --release --package redoubt-conformance --test server soak:: -- --nocapture

FAULT_MINUTES ?= 30
faults: build
	@tools/install-client
	@tools/install-test-tools
	FAULT_MINUTES=$(FAULT_MINUTES) FAULT_SEED=$(or $(SEED),1) cargo test --release --package redoubt-conformance --test faults -- \
	    --test-threads=1 $(or $(ONLY),single_faults)

FAILOVERS ?= 100
failover: build
	@tools/install-client
	@tools/install-test-tools
	REDOUBT_FAILOVERS=$(FAILOVERS) REDOUBT_CHART=$(CARGO_TARGET_DIR)/failover.svg \
	    cargo test --release --package redoubt-conformance --test cluster -- --nocapture --test-threads=1 histories machines pgbench
	$(MAKE) --no-print-directory bench ONLY=readers

MOMENTS ?= 50
LOAD_SECONDS ?= 600
moments: build
	@tools/install-client
	BACKUP_MOMENTS=$(MOMENTS) BACKUP_SECONDS=$(LOAD_SECONDS) cargo test --release --package redoubt-conformance --test backup point_in_time::points_in_time_are_restored_in_embedded_mode

opening: build
	@tools/install-client
	@REDOUBT_BIN=$(BIN) REDOUBT_OPENING_MIB=2048 cargo test --quiet --release --package redoubt-conformance --test server crash_restart:: -- --nocapture

groups:
	REDOUBT_GROUPS=$(or $(GROUPS),13000) cargo test --release --package redoubt-quic --test cluster many_groups -- --nocapture

# Without a seed: a range that takes a minute or two.
SEEDS ?= 0..200
sim:
	cargo run --release --package redoubt-sim -- $(if $(SEED),--seed $(SEED),--seeds $(SEEDS))
