# `make` without a target lists the everyday targets, which are marked with ##.

.DEFAULT_GOAL := help
.PHONY: help help-all setup build-tools build images demo demo-down test test-changed test-seeds test-slice test-tier slices test-all test-tools vm compat upgrade package release lint advisories fmt doc manual reference bench soak chaos fuzz

# The programs report this commit with their version. It is empty outside a clone.
BERTH_COMMIT ?= $(shell git rev-parse --short=8 HEAD 2>/dev/null)
export BERTH_COMMIT := $(BERTH_COMMIT)

# Gives a command access to Docker, also for a user with sudo who is not in its group.
ENGINE = tools/with-engine.sh

# Cargo shares a build with tests/run.sh only if both name one wrapper.
BUILD = RUSTC_WORKSPACE_WRAPPER='$(CURDIR)/tests/rustc.sh' cargo build --locked

help: ## list the everyday targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  %-12s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

help-all: help ## list the targets for maintainers and CI too
	@awk -F ':.*#: ' '/^[a-z-]+:.*#: / { printf "  %-12s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

setup: #: install missing dependencies, and start a container engine if none responds
	@tools/setup.sh

build-tools:
	@tools/setup.sh build

build: build-tools ## build all binaries
	$(BUILD) --package berth --package berth-controller --package berth-agent --package berth-proxy

images: setup #: build the test application and import it as berth-app:1 and :2, and with a shell as berth-shell:1
	@$(ENGINE) tools/images.sh

demo: setup build ## run three controllers, three agents and a service, and simulate three failures
	@$(ENGINE) tools/images.sh app
	@$(ENGINE) tools/demo.sh up

demo-down: ## stop the demo and remove its containers and data
	@$(ENGINE) tools/demo.sh down
	@$(ENGINE) tools/images.sh remove

test: test-tools ## formatting, lints and the quick tests; BERTH_UPDATE=1 rewrites expected files
	@$(ENGINE) tests/run.sh --tier quick $(if $(SLICE),--slice $(SLICE))

SINCE = origin/main
test-changed: test-tools ## the slow tests whose subject has changed since the commit SINCE (origin/main)
	@$(ENGINE) tests/run.sh --changed '$(SINCE)'

test-seeds: test-tools #: the simulations and property tests with new seeds; SEED=N repeats a run
	@$(ENGINE) tests/run.sh --seeds $(SEED)

test-slice: test-tools #: only the slice SLICE of the slow tests
	@$(ENGINE) tests/run.sh --slice $(or $(SLICE),next)

test-tier: test-tools #: only the tier TIER (slow) of tests/tiers.txt
	@$(ENGINE) tests/run.sh --tier $(or $(TIER),slow)

slices: #: list the slices, or suggest one for a new test
	@python3 tests/tiers.py

test-all: test-tools ## every test, in several hours; continues where an earlier run stopped
	@$(ENGINE) tests/run.sh --all

test-tools:
	@tools/setup.sh tests
	@$(ENGINE) tools/images.sh tests

vm: setup build #: run the systemd and kernel tests in a Debian virtual machine
	@tests/vm.sh test

compat: test-tools #: run the tests with large outside tools: OpenTofu, CDK and a Debian system; needs root
	@$(ENGINE) tests/run.sh --tier compat
	@tests/compat/arm64.sh

upgrade: test-tools #: rolling upgrades from formats 1 to 6, while a client writes
	@$(ENGINE) tests/run.sh --tier upgrade

# Only the command line sets these, because other tools use environment variables of the same names.
ARCH =
STEP = all
package: build-tools ## build a .deb, an .rpm and an archive, for this machine or for ARCH="amd64 arm64"
	@tools/package.sh all $(ARCH)

release: #: write the signed folder that users download from; needs BERTH_RELEASE_URL and BERTH_SIGNING_KEY
	@tools/release.sh $(STEP) $(ARCH)

lint: build-tools #: formatting and lints, as `make test` checks them
	cargo fmt --all --check
	tests/lint.sh
	cargo clippy --locked --workspace --all-targets -- -D warnings

advisories: #: check the dependencies for security advisories; downloads the RustSec database
	@deny=$$(tools/conda-program.sh cargo-deny=0.19.0 cargo-deny) && "$$deny" --locked check $(DENY_FLAGS) advisories

fmt: ## format the source and the prose
	cargo fmt --all
	@tools/prose.sh fmt

doc: build-tools #: build the API documentation, with broken links as errors
	RUSTDOCFLAGS='-D warnings -A rustdoc::private-intra-doc-links' cargo doc --locked --keep-going --workspace --no-deps --document-private-items

manual: ## build docs/ as a site with search in target/manual, with broken links as errors; needs Python 3.15 with venv
	@venv=$$(tools/venv.sh manual-tools tools/manual/requirements.txt) && "$$venv/bin/python" tools/manual/build.py $(or $(CARGO_TARGET_DIR),target)

reference: ## regenerate docs/reference from the binaries that `make build` built
	@"$$(tools/aws-clients.sh)/bin/python" tools/reference.py $(or $(BERTH_BIN_DIR),$(or $(CARGO_TARGET_DIR),target)/debug)
	@tests/schema_test.sh --write

bench: images ## run the benchmarks; prints results, asserts nothing
	cargo build --locked --workspace --release
	cargo bench --locked --workspace --bench '*'
	@$(ENGINE) $(or $(CARGO_TARGET_DIR),target)/release/berth-bench

soak: images #: churn for SOAK_MINUTES (10) and watch memory and disk
	$(BUILD) --workspace
	@$(ENGINE) $(or $(CARGO_TARGET_DIR),target)/debug/berth-soak $(or $(SOAK_MINUTES),10)

chaos: images #: inject faults for CHAOS_MINUTES (10) from CHAOS_SEED, or test the checks with CHAOS_PLANT=all; needs root
	$(BUILD) --workspace
	@$(ENGINE) $(or $(CARGO_TARGET_DIR),target)/debug/berth-chaos --minutes $(or $(CHAOS_MINUTES),10) \
		$(if $(CHAOS_SEED),--seed $(CHAOS_SEED)) $(if $(CHAOS_PLANT),--plant $(CHAOS_PLANT))

fuzz: build-tools #: fuzz the parsers, FUZZ_SECONDS (60) for each target
	@tools/fuzz.sh $(or $(FUZZ_SECONDS),60)
