# defib's commands. `make help` lists them. On Debian and Ubuntu they install what they need, except Rust, a C compiler
# and Go.
SHELL := /bin/bash
.SHELLFLAGS := -eu -o pipefail -c
.DEFAULT_GOAL := help
MAKEFLAGS += --no-print-directory

CACHE := $(or $(XDG_CACHE_HOME),$(HOME)/.cache)
TOOLS := $(CACHE)/defib-tools
BIN := target/release
# The lab needs root: namespaces, cgroups and mounts are root's.
SUDO := $(if $(filter 0,$(shell id -u)),,sudo -E)

# All of these build the whole workspace. With `-p` Cargo would choose other features, and compile most crates again.
TEST := cargo test --locked --workspace
# Cargo enables the tests' features only if it builds a test, so this builds the smallest one, too.
BUILD := cargo build --locked --workspace --test runner
AS_ROOT := $(if $(SUDO),--config 'target."cfg(unix)".runner = "sudo -E"')
OPTIMIZED_E2E_TESTS := cargo test --release --locked -p defib --test e2e $(AS_ROOT) --
TEST_MESSAGES := target/test-programs.json
RUN_TESTS := target/debug/defib-test

.PHONY: help setup build-tools build demo demo-programs demo-down rehearse play diagnose check policy lint doc \
  test-programs test lab-test-setup test-lab faults ci nightly ci-nightly fresh-seeds time-limits msrv dist release macos publish pictures \
  cargo-install-test install-test lab-up lab-down \
  drill drill-ten drill-lost-caller starved healthy repairs kubeadm kubeadm-repairs kubeadm-other kube-vip backups etcd-versions newest-versions lab-programs \
  kills bench bench-tools simulate fuzz mutants clean

help: ## list the targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / {printf "  make %-18s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

build-tools:
	@deploy/setup.sh build

setup: build-tools
	@deploy/setup.sh lab

build: setup ## build optimized defib and lab binaries in target/release
	@echo "== building defib and its lab (a few minutes the first time)"
	cargo build --release --locked -p defib -p defib-lab

STORY ?= incident-a
rehearse: build-tools ## watch an outage on a simulated cluster; no root required (STORY=incident-b; see defib rehearse --list)
	@echo "== building defib (5 to 8 minutes the first time)"
	@$(BUILD) --bin defib
	@target/debug/defib rehearse $(STORY)

demo: ## start a real control plane, break it and watch defib repair it (KEEP=1 leaves it running with the dashboard)
	@KEEP="$(KEEP)" deploy/demo.sh

demo-programs: setup
	$(BUILD) --bin defib --bin defib-lab
	target/debug/defib-lab build

demo-down: ## stop and remove the lab that `make demo KEEP=1` left running
	@$(SUDO) target/debug/defib-lab down

play: build-tools ## run one case file and print its events and status screen (CASE=FILE; BUNDLE=PATH also writes the bundle's summary)
	@$(BUILD) --quiet --bin defib-play
	@target/debug/defib-play "$${CASE:-}"

diagnose: build-tools ## run public and generated outages and report how many defib diagnoses and ends (CASES=PATH for one file or directory)
	@ALL_COMBINATIONS=1 $(TEST) --quiet --test cases diagnose -- --nocapture
	@[ -n "$(CASES)" ] || $(TEST) --quiet --test simulation root_causes::

check: policy lint doc ## run the quick checks (format, licenses, lints, docs, unit tests, scenarios); no root or Go required
	$(TEST) --lib --test scenarios --test cases --test tidy --test older

doc: build-tools ## build the Rust API documentation, with warnings as errors
	RUSTDOCFLAGS="-D warnings" cargo doc --locked --workspace --no-deps

TIER := local
test-programs: build-tools
	@mkdir -p target
	@targets=--workspace; \
	if [ -n "$${ONLY:-}" ]; then \
	  $(BUILD) --quiet --bin defib-test; \
	  targets=$$(cargo metadata --locked --no-deps --format-version=1 | $(RUN_TESTS) targets $(TIER) "$$ONLY"); \
	fi; \
	echo "== building the tests: $$targets (several minutes the first time)"; \
	cargo test --locked $$targets --no-run --message-format=json-render-diagnostics > $(TEST_MESSAGES)

test: test-programs ## run all tests that do not require root or Go (ONLY=TEXT builds and runs those whose "suite name" has TEXT)
	@$(RUN_TESTS) local $(TEST_MESSAGES) "$${ONLY:-}"

lab-test-setup:
	@deploy/lab-possible.sh
	@$(MAKE) setup
	@deploy/setup.sh judges
	@deploy/setup.sh kubeadm
	@$(BUILD) --bin defib-lab
	@target/debug/defib-lab build --judges

test-lab: lab-test-setup ## run all tests on real components; requires root and Go (ONLY=TEXT as for `make test`)
	@$(MAKE) test-programs TIER=lab
	@$(SUDO) $(RUN_TESTS) lab $(TEST_MESSAGES) "$${ONLY:-}"

faults: lab-test-setup ## play the fault library on real kubeadm and Talos (ONLY=TEXT selects by name, JOBS=n labs at once, KEEP=1 keeps them, KUBE_VIP=FILE adds those of kube-vip)
	@E2E_CASE=fault_library::play_selected $(TEST) --test e2e $(AS_ROOT)

ci: ## run every check that a change must pass; requires root and Go
	$(SUDO) env "PATH=$$PATH" .ci/run

# .github/workflows/nightly.yaml lists the same parts.
PARTS ?= msrv install-test cargo-install-test kills fresh-seeds diagnose simulate time-limits drill-ten healthy starved repairs kubeadm-repairs kubeadm-other kube-vip backups etcd-versions newest-versions faults bench
NIGHTLY_SETTINGS_kills := KILLS=100
NIGHTLY_SETTINGS_simulate := SEEDS=3000
NIGHTLY_SETTINGS_starved := CHECK_TIME_LIMITS=1 LONG=
NIGHTLY_SETTINGS_kubeadm := CHECK_TIME_LIMITS=1
NIGHTLY_SETTINGS_kubeadm-repairs := CHECK_TIME_LIMITS=1
NIGHTLY_SETTINGS_kubeadm-other := CHECK_TIME_LIMITS=1
nightly: ## run the slow checks, which take hours (PARTS="msrv kills" runs only those targets)
	@failed=; $(foreach part,$(PARTS),$(MAKE) $(part) $(NIGHTLY_SETTINGS_$(part)) || failed+=" $(part)";) \
	  [ -z "$$failed" ] || { echo "failed parts:$$failed" >&2; exit 1; }

ci-nightly: ## run `make nightly` as root, with the programs that the tests need when CI is set
	@deploy/setup.sh judges
	$(SUDO) env "PATH=$$PATH" make nightly PARTS="$(PARTS)"

fresh-seeds: SEED ?= $(shell date +%s)
fresh-seeds: build-tools ## run the property and bad input tests with a new seed (SEED=n repeats a run)
	seed=$(SEED); SEED=$$seed PROPTEST_RNG_SEED=$$seed $(TEST) --lib --test bad_input --test quantile --test probe_history

time-limits: ## run the tests and drills one at a time and enforce their time limits; requires an idle host
	CHECK_TIME_LIMITS=1 $(MAKE) test
	CHECK_TIME_LIMITS=1 $(MAKE) test-lab ONLY=drill::

MSRV := $(shell sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
msrv: build-tools ## compile everything with the minimum Rust version in Cargo.toml (requires rustup)
	rustup toolchain install $(MSRV) --profile minimal --no-self-update
	CARGO_TARGET_DIR="$(CURDIR)/target/msrv" cargo +$(MSRV) check --locked --workspace --all-targets

dist: build-tools ## build the binaries, packages, images, Helm chart and SBOM for x86-64 and ARM in dist (requires rustup)
	@deploy/setup.sh dist
	@deploy/dist.sh

release: build-tools ## check the version, changelog and public surface, then build the release artifacts in dist; does not tag or upload
	@deploy/setup.sh dist
	@deploy/release.sh

MACOS_TARGETS := aarch64-apple-darwin x86_64-apple-darwin
macos: build-tools ## on macOS, build the binaries for `make release MACOS_DIR=target/macos` and rehearse an outage
	rustup target add $(MACOS_TARGETS)
	cargo build --profile dist --locked -p defib $(addprefix --target=,$(MACOS_TARGETS))
	mkdir -p target/macos
	$(foreach target,$(MACOS_TARGETS),cp target/$(target)/dist/defib target/macos/$(target) &&) true
	target/macos/$(subst arm64,aarch64,$(shell uname -m))-apple-darwin rehearse --speed max

publish: ## upload dist as a draft release on GitHub (RELEASE_TAG=v0.1.0; requires the gh command)
	gh release create "$$RELEASE_TAG" --draft --verify-tag --title "defib $${RELEASE_TAG#v}" --notes-file dist/NOTES.md \
	  dist/defib* dist/SHA256SUMS

pictures: build-tools ## regenerate the screenshots and the terminal recording in docs/images from rehearsals
	@deploy/setup.sh pictures
	@$(BUILD) --bin defib
	@deploy/pictures.sh target/debug/defib

cargo-install-test: build-tools ## install the last commit with `cargo install --git`, and rehearse an outage outside the checkout
	@deploy/cargo-install-test.sh

install-test: dist demo-programs ## install the package as documented, with real systemd and a real control plane, then upgrade and remove it
	@deploy/setup.sh install
	@$(SUDO) deploy/install-test.sh target/debug/defib-lab

policy: build-tools ## check formatting and dependency licenses and sources; takes seconds
	cargo fmt --all --check
	deploy/tool.sh cargo-deny --offline check bans licenses sources || deploy/tool.sh cargo-deny check bans licenses sources

lint: build-tools ## run clippy, shellcheck and actionlint, with warnings as errors
	@if [ -n "$${CI:-}" ]; then deploy/setup.sh lint; fi
	@if command -v shellcheck > /dev/null; then shellcheck .ci/run deploy/*.sh deploy/node/*.sh tests/faults/*/*.sh; else echo "skipped: needs shellcheck"; fi
	@if [ -n "$${CI:-}" ] || command -v micromamba > /dev/null || command -v go > /dev/null; then deploy/tool.sh actionlint; \
	  else echo "skipped: actionlint needs micromamba or Go"; fi
	cargo clippy --workspace --all-targets --locked -- -D warnings

lab-up: build ## start the lab and leave it running
	@$(BIN)/defib-lab build
	@$(SUDO) $(BIN)/defib-lab up

lab-down: ## stop the lab
	@$(SUDO) $(BIN)/defib-lab down

DRILL ?= back-off
drill: build ## run a drill once (DRILL=incident-a; see defib-lab drill --help)
	@$(BIN)/defib-lab build
	@$(SUDO) $(BIN)/defib-lab drill $(DRILL)

WITH ?= 10
drill-ten: WITHOUT ?= 3
drill-ten: build ## run a drill ten times with defib and three times without (DRILL=incident-a WITH=10 WITHOUT=3); takes about an hour
	@$(BIN)/defib-lab build
	@$(SUDO) rm -rf target/drill-ten
	@$(SUDO) $(BIN)/defib-lab repeat $(DRILL) --with $(WITH) --without $(WITHOUT) --keep target/drill-ten

ROUNDS ?= 100
drill-lost-caller: build ## interrupt defib during a kubelet restart, 100 times (ROUNDS=100); takes about an hour
	@$(BIN)/defib-lab build
	@$(SUDO) $(BIN)/defib-lab lost-caller --rounds $(ROUNDS) --keep target/drill-lost-caller

# The tests would otherwise compile these programs under sudo, beside a running lab.
lab-programs: build
	@deploy/setup.sh judges
	@$(BIN)/defib-lab build --judges

MINUTES ?= 10
# With LONG= it plays every long case, those on real Talos too.
LONG ?= defib_cpu_starvation::
starved: lab-programs ## limit defib to 5% of a CPU on a healthy control plane and check for false findings (MINUTES=10)
	STARVED_MINUTES=$(MINUTES) $(OPTIMIZED_E2E_TESTS) --ignored $(addprefix --skip=,kubeadm:: repair_series:: backups:: talos_restore:: talos_library:: etcd_versions::) $(LONG)

healthy: lab-programs ## monitor a healthy cluster with and without Talos and check that there are no findings (MINUTES=10)
	HEALTHY_MINUTES=$(MINUTES) $(OPTIMIZED_E2E_TESTS) healthy_cluster::
	HEALTHY_MINUTES=$(MINUTES) $(OPTIMIZED_E2E_TESTS) talos::repairs_real_nodes

repairs: build ## run the reboots and other slow playbooks five times each on real components; takes over an hour
	@$(BIN)/defib-lab build
	$(OPTIMIZED_E2E_TESTS) --ignored repair_series::

kubeadm: lab-programs ## run all tests on real kubeadm clusters; takes hours and requires micromamba (ONLY=PREFIX selects tests)
	@deploy/setup.sh kubeadm
	@deploy/setup.sh fencing
	$(OPTIMIZED_E2E_TESTS) --include-ignored --test-threads 1 $(SKIP:%=--skip kubeadm::%) kubeadm::$(ONLY)

# Each half fits into one job of the nightly workflow. Most repair tests begin with "re", as in `restores_etcd`.
kubeadm-repairs:
	@$(MAKE) kubeadm ONLY=re
kubeadm-other:
	@$(MAKE) kubeadm SKIP=re

kube-vip: lab-programs ## test the repairs with real kube-vip (KUBE_VIP=FILE names an existing binary)
	@deploy/setup.sh kubeadm
	$(if $(KUBE_VIP),$(OPTIMIZED_E2E_TESTS) --include-ignored --test-threads 1 kube_vip::$(ONLY),@echo "NOT RUN: it needs KUBE_VIP=FILE")

backups: lab-programs ## test backups with failures and 2 GB, and restores on real Talos; takes half an hour and requires micromamba
	$(OPTIMIZED_E2E_TESTS) --include-ignored --test-threads 1 backups::
	$(OPTIMIZED_E2E_TESTS) --include-ignored --test-threads 1 talos_restore::

etcd-versions: lab-programs ## test health, quorum loss, NOSPACE and snapshots on etcd 3.5 and 3.7
	$(OPTIMIZED_E2E_TESTS) --ignored --test-threads 1 etcd_versions::

NEWEST_FAULTS := apiserver-unknown-flag apiserver-missing-etcd-key audit-volume-full containerd-invalid-config \
  controller-manager-wrong-user encryption-key-missing etcd-damaged-database etcd-no-space etcd-wrong-key \
  event-storm-fills haproxy-unknown-keyword kubelet-unknown-feature-gate kubelet-wrong-ca leader-short-of-cpu \
  peer-port-blocked scheduler-binding-deleted scheduler-invalid-flag-value service-account-key-differs vrrp-blocked \
  webhook-blocks-writes
newest-versions: export DEFIB_LAB_KUBERNETES := 1.37.2
newest-versions: lab-programs ## check against Talos 1.15's library, and run a restore and twenty faults on Kubernetes 1.37 with etcd 3.7
	@deploy/setup.sh kubeadm
	$(OPTIMIZED_E2E_TESTS) --ignored --test-threads 1 talos_library::
	$(OPTIMIZED_E2E_TESTS) --ignored kubeadm::reports_recovery_after_restore
	@$(MAKE) faults ONLY="$(addprefix kubeadm/,$(NEWEST_FAULTS))"

KILLS ?= 1000
kills: build-tools ## kill the journal writer and the notifier 1000 times each and check that nothing is lost (KILLS=1000); takes a few minutes
	KILLS=$(KILLS) $(TEST) --test crash random_kills:: -- --nocapture
	KILLS=$(KILLS) $(TEST) --test cli through_every_kill -- --nocapture

simulate: build-tools ## run defib against a simulated cluster with new seeds (SEEDS=1000, FIRST_SEED=n repeats a range), one seed with its scenario (SEED=n), or a safety check disabled (WITHOUT=quorum)
	@$(if $(SEED),SEED=$(SEED),SEEDS=$(or $(SEEDS),$(if $(WITHOUT),2000,1000))) $(if $(WITHOUT),WITHOUT=$(WITHOUT)) $(TEST) --quiet --test simulation

STATIC_TARGET = $(shell uname -m)-unknown-linux-musl
BUILD_STATIC = cargo build --profile dist --locked -p defib --target $(STATIC_TARGET)
STATIC_BINARY = $(CURDIR)/target/$(STATIC_TARGET)/dist/defib
BASELINE_BINARY = $(BASELINE:%=target/bench/defib-%)
bench: bench-tools $(BASELINE_BINARY) ## measure the static binary for docs/performance.md (BASELINE=COMMIT compares it with that commit's; QUICK=1 takes a tenth of the samples)
	@echo "== building (15 minutes the first time)"
	$(BUILD_STATIC)
	cargo build --release --locked -p defib-lab -p defib-bench
	@$(BIN)/defib-lab build
	@$(SUDO) env DEFIB_BIN="$(STATIC_BINARY)" $(BIN)/defib-bench $(if $(QUICK),--quick) $(BASELINE_BINARY:%=--baseline %) \
	  --json target/bench/figures.json

bench-tools: setup
	@deploy/setup.sh bench
	rustup target add $(STATIC_TARGET)
	@mkdir -p target/bench

target/bench/defib-%: | bench-tools
	rm -rf $@.source && mkdir $@.source && git archive $* | tar -x -C $@.source
	cd $@.source && $(BUILD_STATIC) --target-dir target
	cp $@.source/target/$(STATIC_TARGET)/dist/defib $@ && rm -rf $@.source

FUZZ_VERSION := 0.13.2
TARGET ?= playbook
SECONDS ?= 60
fuzz: setup ## run coverage-guided fuzzing (TARGET=recording SECONDS=600; see tests/bad_input/targets.rs)
	@test -x "$(TOOLS)/bin/cargo-fuzz" || { echo "== installing cargo-fuzz $(FUZZ_VERSION) once into $(TOOLS)"; \
	  cargo install --quiet --root "$(TOOLS)" --locked --version $(FUZZ_VERSION) cargo-fuzz; }
	CORPUS="$(CURDIR)/target/fuzz/corpus" cargo test --quiet --locked -p defib --test bad_input
	CARGO_TARGET_DIR="$(CURDIR)/target/fuzz" RUSTC_BOOTSTRAP=1 TARGET=$(TARGET) "$(TOOLS)/bin/cargo-fuzz" run --fuzz-dir tests/fuzz \
	  --sanitizer none any target/fuzz/corpus/$(TARGET) -- -max_total_time=$(SECONDS) -max_len=65536 -rss_limit_mb=1024 -timeout=20 -artifact_prefix=target/fuzz/

MUTANTS_VERSION := 27.1.0
MUTATED = --package defib-engine --file 'src/engine/safety_check/*.rs' --file src/engine/safety/action_ledger.rs \
  --file src/engine/safety/action_ledger/budget.rs $(if $(ONLY),--re '$(ONLY)') \
  --output target/mutants --baseline skip --timeout 120 --cargo-arg=--locked
mutants: setup ## run mutation tests on the safety checks and the ledger; takes hours (ONLY=defib_not_isolated runs a subset)
	@test -x "$(TOOLS)/bin/cargo-mutants" || { echo "== installing cargo-mutants $(MUTANTS_VERSION) once into $(TOOLS)"; \
	  cargo install --quiet --root "$(TOOLS)" --locked --version $(MUTANTS_VERSION) cargo-mutants; }
	@# No first run without a change, for `make test` is that; the scenarios are played where the engine's own tests noticed
	@# nothing. Survivors end it with 2, a test that ran too long with 3.
	"$(TOOLS)/bin/cargo-mutants" mutants $(MUTATED) \
	  --test-package defib-engine --cargo-arg=--lib || [ $$? = 2 ] || [ $$? = 3 ]
	FAIL_FAST=1 "$(TOOLS)/bin/cargo-mutants" mutants $(MUTATED) --iterate \
	  --test-package defib-scenarios || [ $$? = 2 ] || [ $$? = 3 ]
	@echo "== survivors are in target/mutants/mutants.out/missed.txt; each needs a test (CONTRIBUTING.md, Mutation tests)"

clean: ## remove build artifacts
	cargo clean
	rm -rf dist
