# The commands of this repository. `make` alone lists them.

SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help
.PHONY: help try test suite fix verify docs install cluster cluster-down demo demo-down
.PHONY: sim opsim mutants search fuzz torture cover bench release sbom advisories rust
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
BUF_VERSION := 1.66.0
NEXTEST := $(CACHE)/tools/cargo-nextest-$(NEXTEST_VERSION)/bin/cargo-nextest
DENY := $(CACHE)/tools/cargo-deny-$(DENY_VERSION)/bin/cargo-deny
FUZZ := $(CACHE)/tools/cargo-fuzz-$(FUZZ_VERSION)/bin/cargo-fuzz
TARPAULIN := $(CACHE)/tools/cargo-tarpaulin-$(TARPAULIN_VERSION)/bin/cargo-tarpaulin
CYCLONEDX := $(CACHE)/tools/cargo-cyclonedx-$(CYCLONEDX_VERSION)/bin/cargo-cyclonedx
MDBOOK := $(CACHE)/tools/mdbook-$(MDBOOK_VERSION)/bin/mdbook
LYCHEE := $(CACHE)/tools/lychee-$(LYCHEE_VERSION)/bin/lychee
BUF := $(CACHE)/tools/buf-$(BUF_VERSION)/bin/buf

TARGET := $(or $(CARGO_TARGET_DIR),target)
BIN := $(TARGET)/debug
# Builds a program and runs it. The whole workspace chooses the features of libraries, so that each is built once.
run = cargo build --locked --workspace --bin $(1); $(BIN)/$(1)
# Starts a cluster of the default Kubernetes version, or of another: KUBERNETES=1.33, 1.34 or 1.36.
VERSION = $(if $(KUBERNETES),--kubernetes '$(KUBERNETES)')

# Prints each `##@` line as a heading, and each target that has a `##` comment, in the order of this file.
help:
	@echo 'Usage: make TARGET. CONTRIBUTING.md leads through a first change.'
	@awk '/^##@ / { printf "\n%s\n", substr($$0, 5) } \
	  /^[a-z0-9-]+:.* ## / { printf "  %-13s %s\n", substr($$1, 1, length($$1) - 1), substr($$0, index($$0, " ## ") + 4) }' $(MAKEFILE_LIST)

##@ Every day

try: rust ## Build target/bin/synod, and append while a cluster scales and loses its leader; needs no root or Kubernetes
	@cargo build --locked --profile try --workspace --bin synod
	@mkdir -p target/bin && ln -sfr $(TARGET)/try/synod target/bin/synod
	@tests/try/run target/bin

# It reuses the build of `make try`; with TEST_PROFILE=dev, that of the suites, which is incremental.
TEST_PROFILE ?= try

test: rust ## Test the core, the storage, real processes and the operator; needs Rust and a C compiler, and no root
	@tests/suites/run-default $(TEST_PROFILE)

# Only the command line counts: an environment variable must not select a suite or a cluster.
explicit = $(if $(filter command line,$(origin $(1))),$($(1)))
unexport NAME

suite: rust ## Run a slower test suite: make suite NAME=process [ONLY=TEXT]; without NAME, list the suites
	@SYNOD_NEXTEST='$(NEXTEST)' FOR='$(FOR)' FIRST='$(FIRST)' EXPLICIT_CONTEXT='$(call explicit,CONTEXT)' \
	  tests/suites/run '$(call explicit,NAME)'

fix: rust ## Format the code and regenerate the generated files
	@cargo fmt --all
	@$(call run,crdgen)
	@SYNOD_WRITE=1 cargo test --locked --workspace --test proto > /dev/null
	@SYNOD_WRITE=1 cargo test --locked --workspace --test process --test operator -- --include-ignored _exports_what_ > /dev/null

verify: rust $(NEXTEST) $(DENY) $(BUF) ## Check without changing: format, clippy, linters and type checkers, protos, bans, licences, sources, generated files, suites
	@cargo fmt --all --check
	@$(BUF) lint proto
	@$(BUF) breaking proto --against proto/baseline.binpb --exclude-imports
	@tests/repository/lint
	@cargo clippy --workspace --all-targets --locked -- --deny warnings
	@$(DENY) --log-level warn check bans licenses sources
	@$(call run,crdgen) --check
	@export SYNOD_NEXTEST='$(NEXTEST)'; $(call run,synod-suites) check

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

##@ Search for bugs: simulation, model checking and fault injection

# How long `make sim` and `make torture` run, and `make fuzz` each target: 90s, 10m, 1h.
FOR ?= 1m
# The simulators start at a random seed, which they print; FIRST=N repeats a run.
ifndef FIRST
FIRST := $(shell od -An -N4 -tu4 /dev/urandom | tr -d ' ')
endif
SIM := cargo run --locked --profile sim --package synod-sim --bin synod-sim --

sim: rust ## Simulate the core with fresh seeds: make sim FOR=10m; SEED=7 explains how that seed violates an invariant
ifdef SEED
	@$(SIM) explain $(SEED) $(ARGS)
else
	@echo 'Seeds from FIRST=$(FIRST)'
	@$(SIM) sweep --first $(FIRST) --for $(FOR) --report target/sim/report.json $(ARGS)
endif

OPSIM := cargo run --locked --profile sim --package synod-opsim --bin synod-opsim --

opsim: rust ## Simulate the operator with fresh seeds: make opsim FOR=10m, or SEEDS=10000; SEED=7 explains that seed
ifdef SEED
	@$(OPSIM) explain $(SEED) $(ARGS)
else
	@echo 'Seeds from FIRST=$(FIRST)'
	@$(OPSIM) sweep --first $(FIRST) $(if $(SEEDS),--seeds $(SEEDS),--for $(FOR)) $(ARGS)
endif

mutants: rust ## Search again for a sweep or test that kills each mutant of the core
	@$(call run,synod-mutants) $(ARGS)

search: rust ## Visit every state of small clusters: make search ARGS='--help'
	@$(call run,synod-search) --depth-first $(ARGS)

fuzz: rust $(FUZZ) ## Fuzz every decoder, FOR each: make fuzz FOR=10m
	@CARGO_FUZZ='$(FUZZ)' tests/fuzz/run '$(FOR)' $(TARGETS)

TORTURE := cargo test --release --locked --package synod-cli --test process -- --nocapture --ignored

torture: rust ## Kill, pause, stall and fill real members under load: make torture FOR=20m
	@tests/external/linearizability/build > /dev/null
	@SYNOD_TORTURE='$(FOR)' $(TORTURE) torture::nothing_acknowledged

cover: rust $(TARPAULIN) ## Line coverage of sidecar/log and sidecar/paxos by their tests and some simulator seeds
	@'$(TARPAULIN)' tarpaulin --packages synod-log synod-paxos synod-sim --tests --engine llvm --skip-clean --locked \
	  --target-dir target/cover --output-dir target/cover --out Lcov --include-files 'sidecar/log/src/*' 'sidecar/paxos/src/*' \
	  --timeout 1800

##@ Benchmarks

bench: rust ## Run a benchmark: make bench NAME=results [ARGS=--help]; without NAME, list the benchmarks
	@tests/bench/run '$(call explicit,NAME)' $(ARGS)

##@ Releases and dependencies

# PROGRAMS=FOLDER packages programs that are already built, as the release workflow does for several platforms.
release: sbom ## Build images, install.yaml, chart, archives, SDK packages and SBOMs in target/dist; REGISTRY=HOST/PATH also pushes
	@$(if $(PROGRAMS),,release/programs)
	@rm -rf target/dist
	@release/package '$(or $(PROGRAMS),target/programs)' target/dist $(REGISTRY)
	@release/sdks '$(or $(PROGRAMS),target/programs)' target/dist
	@cp target/sbom/*.json target/dist/
	@cd target/dist && find . -maxdepth 1 -type f ! -name SHA256SUMS -printf '%P\n' | LC_ALL=C sort | xargs sha256sum | tee SHA256SUMS
	@$(if $(REGISTRY),release/push target/dist)

sbom: rust $(CYCLONEDX) ## Write the SBOMs (CycloneDX) of the sidecar and the operator to target/sbom; needs Node
	@tests/repository/sbom '$(CYCLONEDX)' $(SBOM_ARGS)

advisories: rust $(DENY) ## Check the lock files against the current RustSec database; needs the internet
	@failed=0; for manifest in Cargo.toml tests/fuzz/Cargo.toml examples/kv-rust/Cargo.toml; do \
	  $(DENY) --locked --manifest-path "$$manifest" check --config deny.toml advisories || failed=1; \
	done; exit "$$failed"

# Prerequisites of the targets above.

$(NEXTEST) $(DENY) $(FUZZ) $(TARPAULIN) $(CYCLONEDX) $(MDBOOK) $(LYCHEE) $(BUF): | rust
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
