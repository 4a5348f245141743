# The commands for developers. Every target works from a fresh checkout.

.PHONY: help build local run quick release package test-package install setup setup-release setup-test demo containers kubernetes at-rest check test test-binaries test-build lint lint-scripts deny unit process old-upgrades interop \
	simulation simulate trial figures doc reference soak soak-simulation soak-processes fuzz mutants baseline bench microbench fmt fmt-check

# Scripts and tests look for the binaries in this directory.
export CARGO_TARGET_DIR = $(CURDIR)/target
# Cargo compiles a crate again when its features change, so debug builds always use the features of the whole workspace.
# The benchmark adds no feature, so it can be left out.
WORKSPACE = --workspace --exclude starling-baseline
PROGRAMS = $(WORKSPACE) --bin starling --bin starling-node
# The optimised simulator, for thousands of seeds. It takes minutes to build, needs no RocksDB, and is twice as fast as
# the debug build that CI runs.
SIMULATOR = --profile simulation --package starling-simulation
# Optimised binaries report the last commit that changed their sources, so other commits cause no rebuild.
SOURCES = Cargo.toml Cargo.lock .cargo admin benches/load chaos cli client core dynamodb gossip node proto security storage \
	clients/javascript/src/check.js ':!*.md' ':!*/tests/*' ':!*/examples/*'
STARLING_COMMIT ?= $(shell git log -1 --abbrev=12 --format=%h -- $(SOURCES) 2>/dev/null)
PRODUCT = --package starling-cli --package starling-node
OPTIMISED = STARLING_COMMIT=$(STARLING_COMMIT) cargo build $(PRODUCT)
# The modules of the process tests that have long variants.
SOAKED = $(shell cd tests/processes && grep -rl --exclude-dir harness --exclude-dir kubernetes -e short_or_soak -e Load::on | sed 's,\(/mod\)\?\.rs$$,,; s,/,::,g' | paste -sd '|')
SEEDS ?= 1000
FIRST ?= 1
SECONDS ?= 60

help:            ## This list
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  make %-15s %s\n", $$1, $$2 }' Makefile

setup:           ## Install what the build needs, including RocksDB, once for this machine
	@scripts/setup

setup-release:
	@scripts/setup --release

setup-test:
	@scripts/setup --test

build: setup     ## Build starling-node and starling as the tests use them (target/debug)
	cargo build $(PROGRAMS)

local: setup     ## Build them in the shortest time, without optimisation (target/local)
	cargo build $(PRODUCT) --profile local

run: local       ## The same, and start five nodes on this machine
	target/local/starling local up

quick: setup     ## Build them optimised, for repeated edits (target/quick); ALSO="-p starling-baseline" adds the benchmark
	$(OPTIMISED) --profile quick $(ALSO)

release: setup-release ## Build them with fat LTO, as in the packages (target/release)
	$(OPTIMISED) --release

install: setup   ## Build them optimised and install them (~/.cargo/bin)
	$(OPTIMISED) --profile optimised
	install -D -s -t "$${CARGO_HOME:-$$HOME/.cargo}/bin" target/optimised/starling target/optimised/starling-node
	@! scripts/rocksdb --missing --source || echo 'For a RocksDB with hardware checksums, run `scripts/setup --release` and install again.'

package:         ## A Debian package, and a tarball for any Linux with glibc 2.28 (target/package)
	@scripts/setup --package
	scripts/release-build
	scripts/package

test-package:    ## Try what `make package` built in containers: install, upgrade, remove, kill one node of five
	scripts/test-package

demo: build      ## Start five nodes, load a real data set, kill a node, and lose nothing
	scripts/demo $(DEMO)

containers: build ## Nodes in containers: killed, cut off, hardened, and overloaded in 256 MiB (skipped without an engine)
	scripts/containers
	scripts/hardened-containers

kubernetes: setup-test ## The Helm chart on a real Kubernetes of one machine, under load (needs root, cgroup v1, Docker and micromamba)
	scripts/kubernetes

at-rest: build   ## The runbook for encryption at rest, on disk images with a real node (the images need root)
	scripts/with-tools --at-rest scripts/encryption-at-rest

check: setup-test ## Uncommitted changes in a minute: format, clippy, and quick tests of the crates that they touch
	@scripts/check

test: setup-test ## Everything that CI checks, and how long each step takes
	@rm -f target/skipped.txt
	@DEMO=--small scripts/steps fmt-check lint-scripts deny test-build test-binaries build unit+simulation,lint interop+doc demo,at-rest+containers
	@[ ! -e target/skipped.txt ] || { printf '\nSkipped on this machine:\n'; sort -u target/skipped.txt | sed 's/^/  /'; }

# The steps of `make test` that start real nodes often wait. Everything is compiled first, so that other steps can run beside them.
# Containers must not run beside `interop`, because Chromium aborts its requests when a network interface appears.
test-build: setup
	cargo test $(WORKSPACE) --no-run

test-binaries: setup
	cargo build $(PROGRAMS) --bin starling-simulate --example siblings --example cart

fmt-check:
	cargo fmt --all --check

lint: setup fmt-check ## Format and clippy, warnings are errors
ifeq ($(RUSTC_WORKSPACE_WRAPPER),clippy-driver)
	@# CI lints each target while it compiles that target. This compiles the targets that no test needs.
	cargo build $(WORKSPACE) --tests --bins --examples --bench '*'
else
	cargo clippy --workspace --all-targets -- -D warnings
endif
	@# Nothing is linked, so libFuzzer need not be compiled.
	CUSTOM_LIBFUZZER_PATH=none/libfuzzer.a cargo clippy --locked --manifest-path tests/fuzz/Cargo.toml --target-dir target -- -D warnings
	cargo clippy --locked --manifest-path tests/mutants/Cargo.toml --target-dir target --all-targets -- -D warnings

lint-scripts:    ## JavaScript and shell scripts: eslint, tsc --checkJs, shellcheck
	scripts/with-tools --lint scripts/lint-scripts

deny: setup-test ## Licences, bans and sources of all dependencies
	cargo deny check bans licenses sources

# Cargo builds the binaries along with the tests of their packages.
unit: setup-test ## Unit, property, conformance, CLI and process tests
	cargo test --quiet --locked --manifest-path tests/mutants/Cargo.toml --target-dir target
	older=$$(scripts/older) && STARLING_OLDER_NODE=$$older cargo nextest run $(WORKSPACE) --test-threads $$(($$(nproc) * 4))
	@sed -n 's/.*skipped: /some tests: /p' target/nextest/default/junit.xml | sort -u | xargs -r -d '\n' scripts/skipped

old-upgrades: setup-test test-binaries ## Tests with the binaries of earlier releases: clients work, peers are refused, directories open
	for release in 5c3b54d c5a66c9; do \
		older=$$(scripts/older $$release) && STARLING_OLDER_NODE=$$older cargo nextest run $(WORKSPACE) --run-ignored all \
			-E "package(starling-tests) & test(/$$release|older_release/)" || exit; \
	done
	older=$$(scripts/older c6244a5b) && STARLING_OLDER_NODE=$$older cargo nextest run $(WORKSPACE) --run-ignored all \
		-E "package(starling-tests) & test(/c6244a5b|an_older_release/)"

process: setup-test test-binaries ## The process tests alone
	cargo nextest run $(WORKSPACE) -E 'package(starling-tests)'

interop: test-binaries ## The clients for Python and JavaScript, the dashboard in a browser, OpenAPI, Prometheus [ONLY=page]
	scripts/with-tools --interop scripts/interop $(if $(ONLY),-k $(ONLY))

simulation: test-binaries ## What CI simulates: the same seeds twice, broken builds, many seeds
	target/debug/starling-simulate twice --seeds 5
	target/debug/starling-simulate trial --quick --searches 1 --first 200001 --seeds 400
	target/debug/starling-simulate campaign --seeds 50
	target/debug/starling-simulate campaign --sloppy --seeds 6
	target/debug/starling-simulate twice --regions --seeds 1
	target/debug/starling-simulate campaign --regions --seeds 3
	target/debug/starling-simulate campaign --ordered --indexes --seeds 4
	target/debug/starling-simulate campaign --ordered --indexes --strict --seeds 2
	target/debug/starling-simulate campaign --transactions --seeds 2
	target/debug/starling-simulate campaign --backups --seeds 2
	target/debug/starling-simulate campaign --tables --seeds 2
	target/debug/starling-simulate campaign --stretched --strict --seeds 3

simulate:        ## Whole clusters in simulated time: SEEDS=1000 [FIRST=1 LOG=FILE], or SEED=1 [TRACE=1|all KEY=carts/k0 SMALLER=FLAGS]; [FAULT=NAME]
ifdef SEED
	@cargo run --quiet $(SIMULATOR) -- run --seed $(SEED) $(if $(TRACE),--trace=$(TRACE)) $(if $(KEY),--key $(KEY)) $(if $(FAULT),--fault $(FAULT)) $(SMALLER)
else
	@cargo run --quiet $(SIMULATOR) -- campaign --seeds $(SEEDS) --first $(FIRST) $(if $(FAULT),--fault $(FAULT)) $(if $(LOG),--log $(LOG)) $(SMALLER)
endif

trial:           ## Does the simulation find every deliberate fault? [FAULT=NAME SEEDS=1000]
	@cargo run --quiet $(SIMULATOR) -- trial --seeds $(SEEDS) $(if $(FAULT),--fault $(FAULT))

figures: setup-test ## What a node costs and how soon it notices, as the process tests measure it
	cargo nextest run $(WORKSPACE) -E 'test(/^figures::/)' --no-capture

doc: setup       ## Doc tests, and docs without warnings
	cargo test --doc $(WORKSPACE)
	RUSTC_WORKSPACE_WRAPPER= RUSTDOCFLAGS="-D warnings" cargo doc --workspace --no-deps
	@# `cargo doc` has checked all that the benchmark depends on, so checking the benchmark takes only seconds.
	RUSTC_WORKSPACE_WRAPPER= cargo check --workspace --bin starling-baseline
	@# `make simulate` builds the node without its default features.
	RUSTC_WORKSPACE_WRAPPER= cargo check --package starling-simulation

reference: setup-test ## Rewrite the generated pages of docs/reference from the code
	STARLING_UPDATE_DOCS=1 cargo nextest run $(WORKSPACE) -E 'test(/reference_is_current$$/)'

soak: soak-simulation soak-processes old-upgrades baseline ## The long variants of all tests; FIRST=1 is the first seed

soak-simulation: setup-test test-binaries
	target/debug/starling-simulate twice --seeds 20 --first $(FIRST)
	target/debug/starling-simulate campaign --seeds 200 --first $(FIRST)
	target/debug/starling-simulate campaign --sloppy --seeds 200 --first $(FIRST)
	target/debug/starling-simulate campaign --sloppy --ordered --indexes --seeds 50 --first $(FIRST)
	target/debug/starling-simulate campaign --regions --seeds 20 --first $(FIRST)
	target/debug/starling-simulate campaign --ordered --indexes --seeds 100 --first $(FIRST)
	target/debug/starling-simulate campaign --ordered --indexes --strict --seeds 30 --first $(FIRST)
	target/debug/starling-simulate campaign --ordered --indexes --regions --seeds 10 --first $(FIRST)
	target/debug/starling-simulate twice --transactions --seeds 3 --first $(FIRST)
	target/debug/starling-simulate campaign --transactions --seeds 50 --first $(FIRST)
	target/debug/starling-simulate twice --backups --seeds 3 --first $(FIRST)
	target/debug/starling-simulate campaign --backups --seeds 50 --first $(FIRST)
	target/debug/starling-simulate twice --tables --seeds 3 --first $(FIRST)
	target/debug/starling-simulate campaign --tables --seeds 50 --first $(FIRST)
	target/debug/starling-simulate campaign --stretched --seeds 50 --first $(FIRST)
	target/debug/starling-simulate scale --nodes 10,30,100
	cargo nextest run $(WORKSPACE) --profile soak --run-ignored only -E 'test(/^transaction::model::/)' --no-capture

soak-processes: setup-test test-binaries
	older=$$(scripts/older) && STARLING_OLDER_NODE=$$older STARLING_SOAK=1 STARLING_BACKUP_SEEDS=$(FIRST)-$$(($(FIRST) + 14)) \
		cargo nextest run $(WORKSPACE) --profile soak -E 'package(starling-tests) & test(/^($(SOAKED))::/)' --no-capture

fuzz:            ## Random bytes for what reads bytes: SECONDS=60 each (a nightly compiler, and cargo-fuzz)
	@cargo fuzz --version >/dev/null 2>&1 || cargo install --quiet --locked cargo-fuzz
	for target in contexts expressions frames numbers records signatures statements; do \
		cargo +nightly fuzz run --fuzz-dir tests/fuzz $$target -- -max_total_time=$(SECONDS) -max_len=65536 -rss_limit_mb=4096 || exit 1; done

mutants: FILES = core/src node/src/services/coordinator storage/src/record_batch.rs storage/src/trees.rs storage/src/trees \
	storage/src/writer.rs storage/src/writer
mutants: SEEDS = 20
mutants: setup   ## Which small changes of the code does no test notice? [FILES=core/src/get.rs SEEDS=20 AGAIN=1]
	cargo run --quiet --locked --manifest-path tests/mutants/Cargo.toml --target-dir target/mutants/tool -- \
		--seeds $(SEEDS) $(if $(AGAIN),--again) $(FILES)

baseline: setup-test ## Lint and test the benchmark, which `make test` only type-checks
	cargo clippy --workspace --all-targets -- -D warnings
	cargo nextest run --workspace -E 'package(starling-baseline)'

bench: setup-release ## Starling beside etcd, Valkey and MongoDB: about 2.5 hours, writes benches/results.md and the manual's summary; ARGS=ranges runs one scenario
	$(OPTIMISED) --release --package starling-baseline
	target/release/starling-baseline run $(ARGS) --write benches/results.md --summary docs/reference/performance.md

microbench: setup ## Single steps, such as a synced commit, each beside its lower bound
	cargo bench --workspace

fmt:             ## Format
	cargo fmt --all
