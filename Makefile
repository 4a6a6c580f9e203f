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

# The build: `dev` is the quick one of tools/quick-cargo. Unless it is given, tests use `dev`, and everything else `release`.
PROFILE :=
IS_QUICK := $(filter dev,$(PROFILE))
BIN := $(CARGO_TARGET_DIR)/$(if $(IS_QUICK),quick/)release/redoubt

.PHONY: help run try lint test test-all check build bench groups tenants opening docs optimize package test-install test-console test-kubernetes advisories

help:
	@echo "make run          build, and start a server on 127.0.0.1:$(PORT) with its data in $(DATA)  (PORT=, DATA=, CONSOLE=)"
	@echo "make build        only build $(BIN)  (PROFILE=dev builds sooner)"
	@echo "make test         run all but the long tests"
	@echo "make test-all     run the long tests  (AREA=sql,server,storage,simulator,cluster,backup,faults)"
	@echo "make lint         run rustfmt, clippy, rustdoc and the checks of dependencies"
	@echo "make conformance  run PostgreSQL's own suites, and print a score  (VERSION=18, FILE=int4)"
	@echo "make sim          run the storage tier under simulated faults  (SEED=n, SEEDS=a..b)"
	@echo "make bench        measure Redoubt beside PostgreSQL  (QUICK=1, ONLY=tpcb/simple/8,pg-single)"
	@echo "make campaign     list the long runs, or start one  (NAME=)"
	@echo "make docs         renew the generated pages of the manual"
	@echo "make package      build a Debian package, a tarball, a container's files and the operator in $(DIST)  (PGO=0)"
	@echo "CONTRIBUTING.md has the targets for daily work on the code and for a release."

# The long runs. Each is also a target, and `NAME=all` runs those of the first list.
RELEASE_CAMPAIGNS := conformance passing-suites differential durability sqlsmith fuzz sweep sim many-groups soak faults failover restores
OTHER_CAMPAIGNS := clients applications cost growth many-tables crash-start
.PHONY: campaign $(RELEASE_CAMPAIGNS) $(OTHER_CAMPAIGNS)

campaign:
ifneq ($(origin NAME),command line)
	@echo "make campaign NAME=..."
	@echo "  all             conformance, sim and the next eleven, one after the other: several hours"
	@echo "  passing-suites  all that has passed of PostgreSQL's suites, on both versions"
	@echo "  differential    random work whose answers must be PostgreSQL's  (ONLY=types,changes, SEEDS=a..b, QUERIES=, SWITCHOVERS=, MINUTES=)"
	@echo "  durability      every way of learning of a commit, with power failures  (SEED=, MINUTES=)"
	@echo "  sqlsmith        random queries against PostgreSQL and Redoubt  (SMITH=\"--queries=100 7\")"
	@echo "  fuzz            damaged input for the parsers of SQL, PL/pgSQL, COPY, messages and values  (SEEDS=a..b)"
	@echo "  sweep           every function with large arguments, under a memory limit and a cancel  (ONLY=^st_)"
	@echo "  many-groups     a volume of 13,000 small protection groups grows, fails over and repairs a node  (GROUPS=)"
	@echo "  soak            thirty minutes of TPC-B and a mixed load, in which memory and disk space must level off  (MINUTES=)"
	@echo "  faults          ninety minutes of accidents under load; needs root  (FAULT_MINUTES=, SEED=, ONLY=pairs)"
	@echo "  failover        failovers under load with checked histories, then the readers' benchmark  (FAILOVERS=)"
	@echo "  restores        restores and clones of 50 random moments of a load with crashes  (MOMENTS=, LOAD_SECONDS=)"
	@echo "  clients         real drivers and mappers of six languages  (ONLY=django)"
	@echo "  applications    Airflow, Gitea, MLflow, Synapse and Wagtail  (ONLY=gitea)"
	@echo "  cost            the instructions of each load beside PostgreSQL's  (ONLY=core, ACCEPT=1)"
	@echo "  growth          the time and memory of jobs at two sizes  (GROWTH=\"--only rows\")"
	@echo "  many-tables     the instructions of small jobs beside 100 tables and beside 100,000"
	@echo "  crash-start     the time from kill -9 to an answer, with 2 GiB of log"
else ifeq ($(NAME),all)
	TEST_HOOKS=1 $(MAKE) --keep-going --jobs=1 $(RELEASE_CAMPAIGNS) MINUTES=$(MINUTES)
else
	$(MAKE) --no-print-directory $(or $(filter $(NAME),$(RELEASE_CAMPAIGNS) $(OTHER_CAMPAIGNS)),$(error no campaign is called $(NAME)))
endif

# The names under which earlier manuals show three of the long runs.
groups: many-groups
tenants: many-tables
opening: crash-start

# These tests pause the server at named steps, which only a build with the feature test-hooks allows.
faults failover: export TEST_HOOKS := 1

build:
	@[ -e $(BIN) ] || [ -n "$(IS_QUICK)" ] || tools/estimate-build
	@started=$$(date +%s); \
	tools/reuse-build $(if $(IS_QUICK),tools/quick-cargo build,cargo build --release) --package redoubt $(if $(TEST_HOOKS),--features test-hooks); \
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
	rm -rf $(CARGO_TARGET_DIR)/release/build/redoubt{,-*}
	root=$$(mktemp -d); trap 'rm -rf "$$root"' EXIT; \
	cargo install --locked --git file://$(CURDIR) --rev $$(git rev-parse HEAD) --root $$root --target-dir $(CARGO_TARGET_DIR) redoubt; \
	REDOUBT_BIN=$$root/bin/redoubt tools/quick-cargo test --workspace --test server package::

LAST_RELEASE := 8fe98e04
.PHONY: test-upgrade
test-upgrade: build
	@tools/install-client
	@tools/install-test-tools
	old=$$(tools/build-release $(LAST_RELEASE)); \
	    REDOUBT_BIN=$(BIN) REDOUBT_LAST_RELEASE=$$old tools/quick-cargo test --workspace --test cluster -- --test-threads=1 releases:: last_release

advisories:
	@tools/check-dependencies --fetch

test test-all: export RUSTC_WRAPPER := $(CURDIR)/tools/rustc-for-tests

EVERYTHING := --workspace --features redoubt/test-hooks
check:
	@tools/install-test-tools
	cargo fmt --all --check
	tools/quick-cargo clippy $(EVERYTHING) --all-targets -- -D warnings
	tools/quick-cargo test $(EVERYTHING) --lib --bins
	tools/quick-cargo test $(EVERYTHING) --test tidy

lint:
	@tools/install-client
	@tools/reuse-build tools/run-lint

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

passing-suites: build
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
	    conformance/kubernetes/run $(ONLY)

growth: build
	@tools/install-client
	@REDOUBT_BIN=$(BIN) cargo run --quiet --release --package redoubt-conformance --bin growth -- $(GROWTH)

sqlsmith: build
	@tools/install-client
	@REDOUBT_BIN=$(BIN) cargo run --quiet --release --package redoubt-conformance --bin sqlsmith -- $(SMITH)

bench: $(if $(REDOUBT_BIN),,build)
	@tools/install-client
	@ulimit -n "$$(ulimit -Hn)"; REDOUBT_BIN=$(or $(REDOUBT_BIN),$(BIN)) cargo run --quiet --release --package redoubt-bench -- $(if $(QUICK),--quick) \
	    $(if $(SUITE_VERSION),--postgres-version $(SUITE_VERSION)) $(if $(JOBS),--jobs '$(value JOBS)') \
	    $(if $(ONLY),--only $(ONLY),$(if $(QUICK),--tpch 0.01,--sustained 120 --io-methods 60 --kill-after-seconds 10,60,300 --tpch 0.1,1 --tpcds 0.1 --readers --repair 2048)) $(BENCH)

cost: $(if $(REDOUBT_BIN),,build)
	@tools/install-client
	@tools/install-test-tools
	@bench/cost/count.py $(or $(REDOUBT_BIN),$(BIN)) $(CARGO_TARGET_DIR)/cost $(if $(ONLY),--only $(ONLY)) $(if $(ACCEPT),--accept)

many-tables: $(if $(REDOUBT_BIN),,build)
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
restores: build
	@tools/install-client
	BACKUP_MOMENTS=$(MOMENTS) BACKUP_SECONDS=$(LOAD_SECONDS) cargo test --release --package redoubt-conformance --test backup point_in_time::points_in_time_are_restored_in_embedded_mode

crash-start: build
	@tools/install-client
	@REDOUBT_BIN=$(BIN) REDOUBT_OPENING_MIB=2048 cargo test --quiet --release --package redoubt-conformance --test server crash_restart:: -- --nocapture

many-groups:
	REDOUBT_GROUPS=$(or $(GROUPS),13000) cargo test --release --package redoubt-quic --test cluster many_groups -- --nocapture

# Without a seed: a range that takes a minute or two.
SEEDS ?= 0..200
sim:
	$(if $(SEED),,tools/quick-cargo test --package redoubt-protocol --features loom --lib loom_)
	cargo run --release --package redoubt-sim -- $(if $(SEED),--seed $(SEED),--seeds $(SEEDS))
