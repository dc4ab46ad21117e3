# The commands of this repository. `make` alone lists them.

SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help
SUITES := test-workspace test-process test-simulation test-torture test-sdk test-kubernetes test-e2e test-mutants test-search test-interop test-upgrade test-backup test-streams test-network test-judges test-ui test-tools
.PHONY: help try demo demo-down cluster cluster-down test $(SUITES) test-all suites lint verify advisories fix tools rust
.PHONY: sdks chaos bench-operator bench bench-applications bench-page bench-backup bench-celery bench-history bench-jobs bench-network bench-tiering sim sim-explain opsim opsim-explain mutants search fuzz torture volumes powercut
.PHONY: archive-sim spec fault-pairs try-arm64 test-external external-suite
.PHONY: cover docs sbom release dist install
# Targets share target/ and the local Kubernetes.
.NOTPARALLEL:

CACHE := $(if $(XDG_CACHE_HOME),$(XDG_CACHE_HOME),$(HOME)/.cache)/synod
NEXTEST_VERSION := 0.9.132
DENY_VERSION := 0.19.0
FUZZ_VERSION := 0.13.2
TARPAULIN_VERSION := 0.37.5
CYCLONEDX_VERSION := 0.5.10
MDBOOK_VERSION := 0.5.2
LYCHEE_VERSION := 0.23.0
NEXTEST := $(CACHE)/tools/cargo-nextest-$(NEXTEST_VERSION)/bin/cargo-nextest
DENY := $(CACHE)/tools/cargo-deny-$(DENY_VERSION)/bin/cargo-deny
FUZZ := $(CACHE)/tools/cargo-fuzz-$(FUZZ_VERSION)/bin/cargo-fuzz
TARPAULIN := $(CACHE)/tools/cargo-tarpaulin-$(TARPAULIN_VERSION)/bin/cargo-tarpaulin
CYCLONEDX := $(CACHE)/tools/cargo-cyclonedx-$(CYCLONEDX_VERSION)/bin/cargo-cyclonedx
MDBOOK := $(CACHE)/tools/mdbook-$(MDBOOK_VERSION)/bin/mdbook
LYCHEE := $(CACHE)/tools/lychee-$(LYCHEE_VERSION)/bin/lychee

TARGET := $(or $(CARGO_TARGET_DIR),target)
BIN := $(TARGET)/debug
# Builds a program and runs it. The whole workspace chooses the features of libraries, so that each is built once.
run = cargo build --locked --workspace --bin $(1); $(BIN)/$(1)
CLUSTER := $(call run,synod-cluster)
# Starts a cluster of the default Kubernetes version, or of another: KUBERNETES=1.33, 1.34 or 1.36.
VERSION = $(if $(KUBERNETES),--kubernetes '$(KUBERNETES)')
UP = $(CLUSTER) up $(VERSION)

# Prints each `##@` line as a heading, and each target that has a `##` comment, in the order of this file.
help:
	@echo 'Usage: make TARGET. CONTRIBUTING.md leads through a first change.'
	@awk '/^##@ / { printf "\n%s\n", substr($$0, 5) } \
	  /^[a-z0-9-]+:.* ## / { printf "  %-19s %s\n", substr($$1, 1, length($$1) - 1), substr($$0, index($$0, " ## ") + 4) }' $(MAKEFILE_LIST)

##@ Every day

try: rust ## Build target/bin/synod, and append while a cluster scales and loses its leader; needs no root or Kubernetes
	@cargo build --locked --profile try --workspace --bin synod
	@mkdir -p target/bin && ln -sfr $(TARGET)/try/synod target/bin/synod
	@tests/try/run target/bin

# It reuses the build of `make try`; with TEST_PROFILE=dev, that of the suites, which is incremental.
TEST_PROFILE ?= try

test: rust ## Test the core, the storage, real processes and the operator; needs Rust and a C compiler, and no root
	@tests/suites/run-default $(TEST_PROFILE)

fix: rust ## Format the code and regenerate the generated files
	@cargo fmt --all
	@$(call run,crdgen)
	@SYNOD_WRITE=1 cargo test --locked --workspace --test proto > /dev/null
	@SYNOD_WRITE=1 cargo test --locked --workspace --test process --test operator -- --include-ignored _exports_what_ > /dev/null

verify: tools lint ## Check without changing: format, clippy, bans, licences, sources, generated files, suites
	@$(DENY) --log-level warn check bans licenses sources
	@$(call run,crdgen) --check
	@$(SUITE) check

docs: rust $(MDBOOK) $(LYCHEE) ## Build the documentation site in target/docs/site, and check its links; needs Go, Python and Node
	@cargo build --locked --workspace --bin synod --bin kubectl-synod
	@docs/site/build '$(MDBOOK)' '$(LYCHEE)' $(BIN)

##@ Run on Kubernetes

install: rust ## Build and push the images, and install the operator with kubectl: make install REGISTRY=HOST/PATH; kind needs no REGISTRY
	@release/install '$(REGISTRY)' '$(PROGRAMS)'

# As `run`, but on top of the build of `make try`. These programs build the images in their own profile.
run_quick = cargo build --locked --profile $(TEST_PROFILE) --workspace --bin $(1); $(QUICK_BIN)/$(1)
QUICK_BIN := $(TARGET)/$(TEST_PROFILE:dev=debug)

cluster: rust ## Start a local Kubernetes named dev, with the operator installed; needs root and Go
	@$(call run_quick,synod-cluster) up $(VERSION) --name dev > /dev/null
	@$(QUICK_BIN)/synod-cluster images
	@$(QUICK_BIN)/synod-cluster install --name dev

cluster-down: rust ## Remove the cluster that `make cluster` started
	@$(call run_quick,synod-cluster) down --name dev

demo: rust ## Run the demo on a real three-node Kubernetes; leaves it running
	@$(call run_quick,synod-demo) $(VERSION)

demo-down: rust ## Remove the demo's cluster and everything that belongs to it
	@$(call run_quick,synod-cluster) down --name demo

##@ Test suites (ONLY=TEXT selects tests by name; docs/testing.md says when to run which)

# The test tools, which only the suites that use them compile; `make test-tools` runs their own tests.
TOOLS := synod-bench synod-demo synod-e2e synod-mutants synod-search

# The named suites: docs/testing.md says what each needs. ONLY=TEXT runs the tests whose name contains TEXT.
# Each target first installs what its tests use, because tests have a timeout and downloads must not count towards it.
SUITE := export SYNOD_NEXTEST='$(NEXTEST)'; $(call run,synod-suites)
suite = $(SUITE) run $(1) $(if $(ONLY),--only '$(ONLY)')

test-workspace: rust $(NEXTEST) ## The other fast tests of all crates: unit tests, both simulators, doctests; needs no root
	@$(call suite,workspace)
	@cargo test --locked --workspace $(TOOLS:%=--exclude %) --doc

test-process: rust $(NEXTEST) ## The slower tests of real processes; needs root and Python
	@sdk/python/install > /dev/null
	@tests/tools/prometheus > /dev/null
	@sidecar/member/tests/instructions/valgrind > /dev/null
	@$(call suite,process) -- --test-threads 3

test-simulation: rust $(NEXTEST) ## The full fixed seed ranges of both simulators, and exhaustive storage faults
	@$(call suite,simulation)

test-torture: rust $(NEXTEST) ## Short torture, power-cut and fault-pair runs; needs root and Go
	@tests/external/linearizability/build > /dev/null
	@$(call suite,torture)

# These tests mostly wait for faults to pass, so more of them run at once than there are cores.
test-sdk: sdks $(NEXTEST) ## Conformance of the four SDKs; needs Go, Python and Node
	@$(call suite,sdk) -- --test-threads 5

# Starts the cluster `test` with Synod's images, built with the flags $(1), until the recipe's line ends.
test_cluster = unset SYNOD_TEST_KUBECONFIG; \
  trap '$(BIN)/synod-cluster down --quiet --name test; $(BIN)/synod-cluster down --quiet --name ipv6' EXIT; \
  $(UP) --name test; $(BIN)/synod-cluster images $(1) --load test
# These tests wait for Kubernetes far more than they compute, so more of them run at once than there are cores.
WAITING := -- --test-threads 3

test-kubernetes: rust $(NEXTEST) ## The demo's job and a fixed set of end-to-end tests; needs root and Go
	@cargo build --locked --workspace --bin synod-cluster --bin synod-demo
	@$(if $(ONLY),,trap '$(BIN)/synod-cluster down --quiet --name test' EXIT; $(BIN)/synod-demo --name test $(VERSION))
	@$(call test_cluster); $(call suite,kubernetes) $(WAITING)

test-e2e: KUBERNETES ?= 1.36
test-e2e: sdks $(NEXTEST) ## All end-to-end tests, on Kubernetes 1.36 or KUBERNETES=1.33; needs root and Go
	@$(CLUSTER) programs $(VERSION) > /dev/null
	@sdk/rust/install > /dev/null
	@for program in krew nginx olm; do "tests/kubernetes/e2e/tools/$$program" > /dev/null; done
	@release/programs && release/crane > /dev/null
	@tests/tools/s3 gofakes3 > /dev/null
	@tests/tools/lua > /dev/null
	@tests/tools/podman > /dev/null
	@$(call run,report) --clear
	@$(call test_cluster,--release); failed=0; \
	  $(call suite,kubernetes e2e) || failed=1; \
	  $(BIN)/report; exit "$$failed"

# Only the command line counts: an environment variable must not select the cluster.
EXPLICIT_CONTEXT = $(if $(filter command line,$(origin CONTEXT)),$(CONTEXT))

test-external: ## The end-to-end tests on a disposable cluster of your KUBECONFIG: CONTEXT=NAME REGISTRY=HOST/PATH
	@tests/kubernetes/e2e/with-context '$(EXPLICIT_CONTEXT)' '$(REGISTRY)' $(MAKE) --no-print-directory external-suite

# With ONLY, the selected tests install their own tools.
external-suite: rust $(NEXTEST) $(if $(ONLY),,sdks)
	@release/crane > /dev/null
	@$(if $(ONLY),,{ sdk/rust/install; tests/kubernetes/e2e/tools/krew; tests/kubernetes/e2e/tools/olm; tests/tools/s3 gofakes3; } > /dev/null)
	@$(CLUSTER) images
	@$(call suite,kubernetes e2e) --external $(WAITING)

test-mutants: rust $(NEXTEST) ## Every mutant of the core, the operator, remote access and the tag index must be killed
	@$(call run,synod-mutants) --build
	@cargo build --locked --workspace --bin synod-search-mutants --features synod-search/mutants
	@$(call suite,mutants) -- --no-capture

test-search: rust $(NEXTEST) ## Exhaustive search of small clusters
	@$(call suite,search)

test-interop: sdks $(NEXTEST) ## Stock clients, collector, OpenAPI tester, examples, guides; needs Java too
	@sdk/rust/install > /dev/null
	@for program in tracing/build http/schemathesis stock/go stock/node; do \
	  "tests/process/$$program" > /dev/null; \
	done
	@tests/tools/prometheus > /dev/null
	@folder="$$(mktemp -d)"; trap 'rm -rf "$$folder"' EXIT; \
	  tests/process/stock/python "$$folder/python" > /dev/null; \
	  tests/process/stock/grpc-go "$$folder/go" > /dev/null; \
	  tests/process/stock/grpc-java "$$folder/java" > /dev/null
	@$(call suite,interop)

test-upgrade: rust $(NEXTEST) ## A rolling upgrade from the last release
	@tests/process/upgrade/baseline > /dev/null
	@$(call suite,upgrade)

test-backup: rust $(NEXTEST) ## Backup and restore with two S3 servers and failing stores; needs root, Go and micromamba
	@for server in gofakes3 seaweedfs; do tests/tools/s3 "$$server" > /dev/null; done
	@$(call suite,backup)

test-streams: rust $(NEXTEST) ## Conditions, keys and queues under faults, Porcupine, an outside DCB suite; needs root and Go
	@tests/external/dcb/run --no-run
	@$(call suite,streams)

# These tests mostly wait for slow disks and links, so more of them run at once than there are cores.
test-network: rust $(NEXTEST) ## Progress on slow disks, distant links and gray failures; needs root, Go and Python
	@tests/external/linearizability/build > /dev/null
	@$(call suite,network) -- --test-threads 4

test-judges: rust $(NEXTEST) ## The tests of Celery, eventsourcing, Kubernetes and etcd, and a comparison with UmaDB; needs Go, Python and Redis
	@for program in tests/tools/redis sdk/python/install sdk/python/judges/install; do "$$program" > /dev/null; done
	@for judge in kubernetes robustness; do tests/external/etcd/build "$$judge" > /dev/null; done
	@$(call suite,judges)

test-ui: rust $(NEXTEST) ## The web UI in a headless Chromium, with screenshots in target/ui; needs Node
	@tests/tools/browser > /dev/null
	@cargo build --locked --workspace --bin kubectl-synod
	@$(call suite,ui)

test-tools: rust $(NEXTEST) ## The tests of the benchmarks, the demo and the other test tools
	@$(SUITE) check --all
	@$(call suite,tools)
	@go vet -C tests/bench/applications ./...

test-all: ## verify, test, every suite, then sim, opsim, fuzz and chaos for FOR each; takes hours
	@$(MAKE) --no-print-directory --keep-going test verify $(SUITES) spec sim opsim archive-sim fuzz chaos

suites: rust $(NEXTEST) ## List every test with its suite
	@$(SUITE) list

##@ Search for bugs: simulation, model checking and fault injection

# How long `make sim` and `make torture` run, and `make fuzz` each target: 90s, 10m, 1h.
FOR ?= 1m
# The simulators start at a random seed, which they print; FIRST=N repeats a run.
ifndef FIRST
FIRST := $(shell od -An -N4 -tu4 /dev/urandom | tr -d ' ')
endif
SIM := cargo run --locked --profile sim --package synod-sim --bin synod-sim --

sim: rust ## Simulate the core with fresh seeds: make sim FOR=10m
	@echo 'Seeds from FIRST=$(FIRST)'
	@$(SIM) sweep --first $(FIRST) --for $(FOR) --report target/sim/report.json $(SIM_ARGS)

sim-explain: rust ## Explain how a seed violates an invariant: make sim-explain SEED=7
	@$(SIM) explain $(SEED)

OPSIM := cargo run --locked --profile sim --package synod-opsim --bin synod-opsim --

opsim: rust ## Simulate the operator with fresh seeds: make opsim FOR=10m, or SEEDS=10000
	@echo 'Seeds from FIRST=$(FIRST)'
	@$(OPSIM) sweep --first $(FIRST) $(if $(SEEDS),--seeds $(SEEDS),--for $(FOR)) $(OPSIM_ARGS)

opsim-explain: rust ## Explain how a seed violates a rule of the operator: make opsim-explain SEED=7
	@$(OPSIM) explain $(SEED) $(OPSIM_ARGS)

archive-sim: rust $(NEXTEST) ## Simulate restores, takeovers, erasures and tiering with fresh seeds
	@echo 'Seeds from FIRST=$(FIRST)'
	@export SYNOD_ARCHIVE_SEED=$(FIRST); for simulation in simulation lifecycle erasures tiering; do \
		$(SUITE) run backup --only "archive::$$simulation::" || exit; done

mutants: rust ## Search again for a sweep or test that kills each mutant of the core
	@$(call run,synod-mutants) $(MUTANTS_ARGS)

spec: ## Model-check the specification of the protocol with Spin; ONLY=TEXT selects cases
	@tests/sim/spec/check '$(ONLY)'

search: rust ## Visit every state of small clusters: make search SEARCH_ARGS='--help'
	@$(call run,synod-search) --depth-first $(SEARCH_ARGS)

fuzz: rust $(FUZZ) ## Fuzz every decoder, FOR each: make fuzz FOR=10m
	@CARGO_FUZZ='$(FUZZ)' tests/fuzz/run '$(FOR)' $(TARGETS)

TORTURE := cargo test --release --locked --package synod-cli --test process -- --nocapture --ignored
# Volumes of each kind that `make volumes` wipes, rolls back and swaps; cuts of `make powercut`.
RUNS ?= 200

torture: rust ## Kill, pause, stall and fill real members under load: make torture FOR=20m
	@tests/external/linearizability/build > /dev/null
	@SYNOD_TORTURE='$(FOR)' $(TORTURE) torture::nothing_acknowledged

volumes: rust ## Wipe, roll back and swap the volumes of real members: make volumes RUNS=200
	@SYNOD_VOLUMES='$(RUNS)' $(TORTURE) torture::volumes

powercut: rust ## Cut the power of all real members at once under load: make powercut RUNS=200
	@tests/external/linearizability/build > /dev/null
	@SYNOD_POWERCUT='$(RUNS)' $(TORTURE) torture::power_cut torture::a_power_cut

fault-pairs: rust ## Damage each file of a member while another is down; ONLY='wal-0 zero' selects cells
	@SYNOD_FAULT_PAIRS='$(ONLY)' cargo test --locked --workspace --test process -- --nocapture --ignored torture::pairs

chaos: rust ## Inject random faults into a local Kubernetes under load: make chaos FOR=1h [SEED=7]
	@tests/external/linearizability/build > /dev/null
	@$(call test_cluster); $(call run,chaos) $(FOR) $(SEED)

cover: rust $(TARPAULIN) ## Line coverage of sidecar/log and sidecar/paxos by their tests and some simulator seeds
	@'$(TARPAULIN)' tarpaulin --packages synod-log synod-paxos synod-sim --tests --engine llvm --skip-clean --locked \
	  --target-dir target/cover --output-dir target/cover --out Lcov --include-files 'sidecar/log/src/*' 'sidecar/paxos/src/*' \
	  --timeout 1800

##@ Benchmarks

bench: rust ## Compare with etcd, NATS, PostgreSQL and Kafka on this machine: make bench, QUICK=1, or BENCH_ARGS='--help' for more
	@cargo build --release --locked --package synod-cli --package synod-bench
	@SYNOD_BENCH_PEERS="$$(tests/bench/peers/build)" SYNOD_BENCH_PROGRAM=target/release/synod \
	  target/release/synod-bench $(BENCH_ARGS)
	@if [ '$(strip $(BENCH_ARGS))' = all ]; then $(MAKE) bench-applications BENCH_ARGS=; fi

bench-applications: rust ## Only commands, appends and scans beside PostgreSQL and Kafka; needs Go, Java, Maven, Python and PostgreSQL
	@cargo build --release --locked --package synod-cli --package synod-bench
	@tests/bench/applications/build > /dev/null
	@SYNOD_BENCH_PROGRAM=target/release/synod target/release/synod-bench applications $(BENCH_ARGS)

bench-page: ## Write the results of bench and bench-applications into the documentation
	@target/release/synod-bench page $(BENCH_ARGS)

bench-history: rust ## Measure history files, retention and erasure; needs root. BENCH_ARGS='--help' for sizes and a baseline
	@cargo build --release --locked --package synod-cli --package synod-bench
	@SYNOD_BENCH_PROGRAM=target/release/synod unshare --mount target/release/synod-bench history $(BENCH_ARGS)

bench-tiering: rust ## Measure tiering and distance; needs root, micromamba and 35 GB. BENCH_ARGS='--help' for parts and sizes
	@cargo build --release --locked --package synod-cli --package synod-bench
	@SYNOD_BENCH_S3="$$(tests/tools/s3 seaweedfs)" SYNOD_BENCH_PROGRAM=target/release/synod unshare --mount target/release/synod-bench tiering $(BENCH_ARGS)

bench-jobs: ## Measure timers, jobs, locks and tables beside River and etcd; needs Go and Debian's postgresql
	@$(MAKE) --no-print-directory bench BENCH_ARGS=jobs

bench-network: rust ## Measure failover, reads and catch-up on slow disks and links; needs root and Python. SYNOD_TEST_PROGRAM=PATH measures another build
	@$(TORTURE) --test-threads 1 network::benchmark::$(ONLY)

bench-celery: rust ## Measure Celery with Synod and with Redis as its broker; needs Python and Redis
	@cargo build --release --locked --package synod-cli
	@tests/tools/redis > /dev/null
	@SYNOD=target/release/synod sdk/python/judges/python sdk/python/judges/bench_celery.py $(BENCH_ARGS)

bench-backup: rust ## Measure backup and restore, beside PostgreSQL's WAL replay; needs Go and Debian's postgresql
	@cargo build --release --locked --package synod-cli --package synod-bench
	@SYNOD_BENCH_S3="$$(tests/tools/s3 gofakes3)" SYNOD_BENCH_PROGRAM=target/release/synod target/release/synod-bench backup

bench-operator: rust ## Measure the operator on a local Kubernetes; for its idle cost: BENCH_OPERATOR_ARGS='--many 500'
	@$(call test_cluster,--release); $(call run,bench-operator) $(BENCH_OPERATOR_ARGS)

##@ Releases and dependencies

release: rust ## Build images, install.yaml, chart, archives, SDK packages and SBOMs in target/dist; REGISTRY=HOST/PATH also pushes
	@release/programs
	@$(MAKE) --no-print-directory dist

# Separate, because the release workflow collects the programs of several platforms first.
dist: sbom
	@rm -rf target/dist
	@release/package target/programs target/dist $(REGISTRY)
	@release/sdks target/dist
	@cp target/sbom/*.json target/dist/
	@cd target/dist && find . -maxdepth 1 -type f ! -name SHA256SUMS -printf '%P\n' | LC_ALL=C sort | xargs sha256sum | tee SHA256SUMS
	@$(if $(REGISTRY),release/push target/dist)

sbom: rust $(CYCLONEDX) ## Write the SBOMs (CycloneDX) of the sidecar and the operator to target/sbom; needs Node
	@tests/repository/sbom '$(CYCLONEDX)' $(SBOM_ARGS)

advisories: rust $(DENY) ## Check the lock files against the current RustSec database; needs the internet
	@failed=0; for manifest in Cargo.toml tests/fuzz/Cargo.toml examples/kv-rust/Cargo.toml; do \
	  $(DENY) --locked --manifest-path "$$manifest" check --config deny.toml advisories || failed=1; \
	done; exit "$$failed"

try-arm64: rust ## Cross-compile for ARM64, and run the job of `make try` under qemu-user
	@tests/try/arm64 $(TARGET)/arm64

tools: rust $(NEXTEST) $(DENY) ## Install the test runner and the dependency checker, once

# Prerequisites of the targets above.

sdks: rust
	@for language in go python typescript; do "sdk/$$language/install" > /dev/null; done

lint: rust
	@cargo fmt --all --check
	@cargo clippy --workspace --all-targets --locked -- --deny warnings

$(NEXTEST) $(DENY) $(FUZZ) $(TARPAULIN) $(CYCLONEDX) $(MDBOOK) $(LYCHEE): | rust
	@tests/tools/install '$(patsubst %/bin/,%,$(dir $@))'

# Checks the prerequisites that cargo cannot install.
rust:
	@command -v cargo > /dev/null || { \
	  echo 'Rust is missing. Get it at https://rustup.rs (as root: `sudo -E make` keeps your PATH).' >&2; \
	  exit 1; }
	@command -v cc > /dev/null || { \
	  if [ "$$(id -u)" = 0 ] && command -v apt-get > /dev/null; then \
	    echo 'Installing gcc, which links Rust programs'; \
	    apt-get update -q > /dev/null; \
	    DEBIAN_FRONTEND=noninteractive apt-get install -y -q --no-install-recommends gcc libc6-dev > /dev/null; \
	  else echo 'A C compiler is missing: install gcc and libc6-dev, or your system'"'"'s equivalent.' >&2; exit 1; fi; }
