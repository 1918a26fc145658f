# Holdfast. `make help` lists the targets.
VENV   ?= .venv
BIN    := $(VENV)/bin
NODES  ?= 3
DIST   ?= dist
SINCE  ?= HEAD
# The suites with the longest files come first. tests/tiers/durations.py orders the files within a suite.
TESTS  := $(addprefix tests/,ui installation e2e integration simulation fuzz property unit)
# More processes than cores, because tests with real nodes often wait.
JOBS   := 5
PYTEST := $(BIN)/pytest -q $(TEST_FLAGS)
PYTEST_BY_FILE := $(PYTEST) -n $(JOBS) --dist loadfile --no-loadscope-reorder
# Any Python from 3.11 on, for the steps before $(VENV) exists. It is found from /, where pyenv ignores .python-version.
ANY_PYTHON := $(shell for name in $(PYTHON) python3 $(addprefix python3.,14 15 13 12 11); do \
  path=$$(realpath -s "$$(command -v $$name)" 2> /dev/null) && \
  (cd / && "$$path" -c 'import sys, tomllib; print(sys.executable)' 2> /dev/null) && break; done)
ifeq ($(ANY_PYTHON),)
  $(error Python 3.11 or later is not in PATH. Install your distribution's python3)
endif
# The table in tests/tiers/release_parts.py defines these targets.
GENERATED := PYTHONPATH=tests "$(ANY_PYTHON)" -m tiers.generated
GENERATED_TESTS := $(shell $(GENERATED) --names)
BUILD_RUST_CLIENT := CARGO_PROFILE_DEV_DEBUG=0 cargo build -q --locked --manifest-path tests/clients/rust/Cargo.toml --target-dir $(VENV)/rust
UV := $(VENV)/tools/uv
# --inexact keeps other packages, such as plugins. Without build isolation, the locked setuptools builds pysyncobj and Holdfast.
SYNC = UV_PROJECT_ENVIRONMENT="$(abspath $(@D))" $(UV) sync -q --frozen --inexact --no-build-isolation --python $(BIN)/python

unexport PYTHONDONTWRITEBYTECODE # otherwise every process recompiles all modules

.DEFAULT_GOAL := help
# Every target with a description is a command.
DESCRIBED := \#\#
.PHONY: $(shell sed -n 's/^\([a-z0-9-]*\):.*$(DESCRIBED) .*/\1/p' $(MAKEFILE_LIST)) $(GENERATED_TESTS)

##@ Everyday

run: $(VENV)/.run ## start a demo cluster on loopback (NODES=5 for five nodes) and run it until Ctrl-C
	@$(BIN)/python -m holdfast.client.demo --nodes $(NODES)

dev: $(VENV)/.dev ## install the development tools

quick: dev ## run lint and the in-process tests of the packages that changed since SINCE=HEAD
	@$(MAKE) -s lint & lint=$$!; \
	PYTHONPATH=tests $(BIN)/python -P -m tiers.quick $(SINCE) -q -n 2 $(TEST_FLAGS); status=$$?; \
	wait $$lint && exit $$status

# Each process collects all tests of its tier, and the short ones seldom wait.
test: JOBS := $(if $(SLOW),$(JOBS),3)
test: dev ## test every package and real clusters in about five minutes, and say what was omitted (SLOW=1: all of CI's tests)
	@echo "collecting the tests in $(JOBS) processes"
	@$(PYTEST_BY_FILE) -m "not exhaustive" $(if $(SLOW),,--tier=short) $(TESTS)

test-long: dev ## run the tests of CI that test omits: simulations, kills, failovers, migrations, full disks, installs
	@$(PYTEST_BY_FILE) -m "not exhaustive" --tier=long $(TESTS)

check: lint ## run lint, then all unit, property and simulation tests that are not marked slow
	@$(PYTEST) -n 2 -m "not slow and not exhaustive" tests/unit tests/property tests/simulation

lint: dev ## check formatting, lint rules, types, import contracts and .proto files; runs no tests
	@$(BIN)/ruff format --check --quiet . || { echo "run 'make fmt'"; exit 1; }
	@$(BIN)/ruff check --quiet .
	@$(BIN)/mypy
	@$(MAKE) --no-print-directory lint-platforms
	@$(BIN)/lint-imports --no-logo > $(VENV)/.imports || { cat $(VENV)/.imports; exit 1; }
	@$(BIN)/buf lint

fmt: dev ## format the code
	@$(BIN)/ruff format --quiet .
	@$(BIN)/ruff check --fix --quiet .

durations: dev ## measure the test files that tests/tiers/durations.tsv lacks, or those in FILES=…
	@PYTHONPATH=tests $(BIN)/python -P -m tiers.record $(FILES)

reference: dev ## regenerate the reference of HTTP paths, commands, node.yaml, metrics and error codes in docs/reference/
	@PYTHONPATH=tests $(BIN)/python -m reference.generate
	@$(BIN)/python packaging/helm/generate.py

docs: $(VENV)/docs/.installed ## build the manual into site/, with search; fails if a link is broken
	@rm -rf site
	@$(VENV)/docs/bin/sphinx-build -q -E -W -j auto -c packaging/site -d $(VENV)/docs/doctrees . site
	@echo "open site/index.html"

system-deps: dev ## install the servers and tools that some tests require (Debian, root or sudo, micromamba)
	@tests/install-system-deps $(VENV)

help: ## list the targets
	@awk -F ':.*## ' '/^##@ / { print "\n" substr($$0, 5) } /^[a-z0-9-]+:.*## / { printf "  %-24s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)
	@$(GENERATED) --describe

##@ Setup and generated files

$(UV): uv.lock
	@"$(ANY_PYTHON)" packaging/toolchain.py uv $@
	@touch $@

$(VENV)/pyvenv.cfg: | $(UV)
	@"$(ANY_PYTHON)" packaging/toolchain.py venv $(VENV) $(UV)

$(VENV)/.run: uv.lock pyproject.toml | $(UV) $(VENV)/pyvenv.cfg
	@echo "installing into $(VENV)"
	@$(SYNC) --only-group build --only-group pip
	@$(SYNC) --no-default-groups --group run
	@touch $@

$(VENV)/.dev: $(VENV)/.run
	@echo "installing the development tools into $(VENV)"
	@$(SYNC) --group dev
	@$(BIN)/python -W ignore -m compileall -qq -j 0 -x /tests/ $(VENV)/lib || true # some files are not valid Python
	@touch $@

$(VENV)/protoc/.installed: requirements/lowest/uv.lock | $(UV) $(VENV)/pyvenv.cfg
	@$(SYNC) --project requirements/lowest --only-group proto
	@touch $@

$(VENV)/docs/.installed: uv.lock | $(UV) $(VENV)/pyvenv.cfg
	@$(SYNC) --only-group docs
	@touch $@

vault-versions: dev ## install Vault 1.19 and 2.0 for the exhaustive tests, if micromamba is installed
	@! command -v micromamba > /dev/null || tests/install-system-deps $(VENV) vault-versions

chaos-tools: ## install missing system tools for the chaos harness (Debian; as root)
	@for tool in nft ip unshare nsenter cc; do \
	  PATH="$$PATH:/usr/sbin:/sbin" command -v $$tool > /dev/null || missing=1; done; \
	echo '#include <stdio.h>' | cc -E - > /dev/null 2>&1 || missing=1; \
	test -z "$$missing" || { apt-get update -qq && \
	  apt-get install -y -qq --no-install-recommends nftables iproute2 util-linux gcc libc6-dev; } > /dev/null

proto: dev $(VENV)/protoc/.installed ## generate the stubs from proto/v1/*.proto
	@$(VENV)/protoc/bin/python -m grpc_tools.protoc -Isrc --python_out=src --grpc_python_out=src \
	  --plugin=protoc-gen-mypy=$(BIN)/protoc-gen-mypy --mypy_out=quiet:src \
	  --plugin=protoc-gen-mypy_grpc=$(BIN)/protoc-gen-mypy_grpc --mypy_grpc_out=quiet:src \
	  src/holdfast/proto/v1/*.proto

ui/node_modules/.package-lock.json: ui/package-lock.json
	@command -v npm > /dev/null || { echo "building the web UI needs Node.js and npm; running Holdfast does not"; exit 1; }
	@cd ui && npm ci --silent

ui: ui/node_modules/.package-lock.json ## build the web UI from ui/ into gateways/ui/static (needs Node.js)
	@cd ui && npm run --silent build

lock: | $(UV) $(VENV)/pyvenv.cfg ## update uv.lock from pyproject.toml (UPGRADE=1 takes the latest releases)
	@$(UV) lock --python $(BIN)/python $(if $(UPGRADE),--upgrade)
	@$(UV) lock --python $(BIN)/python $(if $(UPGRADE),--upgrade) --project requirements/lowest

wheels: $(VENV)/.run ## build the wheels of holdfast-secrets and holdfast-client into DIST=dist
	@packaging/build-wheels $(VENV) . $(DIST)

dist: ## build every file of a release from the last commit into an empty DIST=dist (root; TAG=vX.Y.Z must match the version; IMAGES="amd64 arm64")
	@packaging/release/build $(DIST)

# Outside the checkout, because a node writes no audit log into its program's directory.
CHAOS_REPORTS ?= $(HOME)/.cache/holdfast/chaos-reports

chaos-results: ## write chaos/RESULTS.md from the last `make chaos` with this SEED
	@$(BIN)/holdfast-chaos results $(CHAOS_REPORTS)/all-$(or $(SEED),1) --write chaos/RESULTS.md

clean: ## remove the virtual environment, build output and caches (not the demo cluster's data)
	@rm -rf $(VENV) build packaging/client/build dist site src/*.egg-info .mypy_cache .ruff_cache .pytest_cache .hypothesis

##@ More checks

# Only the files that import a system module, without their dependencies, which takes seconds.
# The disabled error codes need those dependencies.
SYSTEM_MODULES = asyncio|ctypes|errno|fcntl|grp|mmap|os|pty|pwd|resource|select|signal|socket|socketserver|subprocess|termios|time|tty
lint-platforms: dev ## type-check the client's system calls for Windows and macOS
	@for platform in win32 darwin; do \
	  MYPYPATH=src $(BIN)/mypy --config-file= --platform $$platform --cache-dir .mypy_cache/$$platform --explicit-package-bases \
	    --no-site-packages --follow-imports=skip --ignore-missing-imports --no-error-summary \
	    $(addprefix --disable-error-code=,has-type misc type-var valid-type var-annotated) src/holdfast/common/clock.py \
	    $$(grep -rlE --include='*.py' '^ *(import|from) ($(SYSTEM_MODULES))\b' src/holdfast/client/ src/holdfast/proto/) || exit 1; \
	done

ui-check: ui/node_modules/.package-lock.json ## lint and type-check the web UI, and check that gateways/ui/static matches ui/
	@cd ui && npm run --silent lint && npm run --silent build -- ../build/ui
	@diff -rq build/ui gateways/ui/static || { echo "the web UI's bundle is out of date: run 'make ui'"; exit 1; }

test-ui: dev ui ## build the web UI and run its browser tests (UI_SCREENSHOTS=FOLDER saves every screen)
	@$(PYTEST) tests/ui

coverage: dev ## measure the branch coverage of CI's tests, in nodes and workers too (TESTS=tests/unit/auth ONLY='auth/*')
	@$(BIN)/coverage erase
	@$(BIN)/coverage run $(PYTEST_BY_FILE) -p tiers.process_coverage -m "not exhaustive" $(TESTS); status=$$?; \
	$(BIN)/coverage combine -q && $(BIN)/coverage report $(if $(ONLY),--include='$(ONLY)') && exit $$status

release-check: dev ## run everything that CI omits, resuming an earlier run on this commit (PARTS="mutants soak" runs only those)
	@PYTHONPATH=tests $(BIN)/python -P -m tiers.release $(PARTS)

release-status: dev ## list the parts of release-check, with the commit and result of each
	@PYTHONPATH=tests $(BIN)/python -P -m tiers.release --status

test-exhaustive: vault-versions ## run the tests that CI omits: repetitions, full comparisons with Vault, more property examples, self-checks of the tools
	@! command -v cargo > /dev/null || $(BUILD_RUST_CLIENT)
	@! command -v go > /dev/null || CGO_ENABLED=0 go build -C tests/plugins -buildvcs=false '-gcflags=all=-N -l -dwarf=false' \
		-o "$(abspath $(VENV))/vault-plugin-secrets-kv" github.com/hashicorp/vault-plugin-secrets-kv/cmd/vault-plugin-secrets-kv
	@! command -v micromamba > /dev/null || test -d $(VENV)/terraform-aws/plugins || \
		micromamba create -q -y -p "$(abspath $(VENV))/terraform-aws" -c conda-forge terraform-provider-aws=6.46
	@export PATH="$(abspath $(BIN)):$(abspath $(VENV))/go/bin:$$PATH"; \
		! { command -v go && command -v mvn && command -v npm; } > /dev/null || $(MAKE) -s -C examples
	@! command -v micromamba > /dev/null || test -d $(VENV)/compose || \
		micromamba create -q -y -p "$(abspath $(VENV))/compose" -c conda-forge docker-compose
	@$(PYTEST_BY_FILE) -m "exhaustive or hypothesis" --hypothesis-profile=many $(TESTS)

test-vault-mode-off: dev ## run all tests of the engines, auth methods and third-party clients with Vault mode off
	@HOLDFAST_TEST_VAULT_MODE=off $(PYTEST_BY_FILE) $(foreach suite,integration property unit,tests/$(suite)/engines tests/$(suite)/auth)
	@HOLDFAST_TEST_VAULT_MODE=off $(PYTEST_BY_FILE) -m recommended_mode tests/integration/gateways

test-image: $(VENV)/.run ## build the container image with buildah and run a node in it (root; DEBOOTSTRAP=1 pulls no base image)
	@VENV=$(VENV) packaging/test-image

test-dist: dev ## check the files of `make dist` in DIST=dist and their bill of materials, and run a node in the image (root)
	@HOLDFAST_DIST=$(DIST) $(PYTEST) --no-skips --timeout 1800 tests/artifacts

check-dist: ## run dist and test-dist in a temporary directory (root)
	@files=$$(mktemp -d) && trap 'rm -rf "$$files"' EXIT && $(MAKE) -s dist DIST="$$files" && $(MAKE) -s test-dist DIST="$$files"

test-pods: dev ## build the image, and operate the Helm chart under a real kubelet (root; needs `make system-deps PODS=1`)
	@tests/pods/build-images $(VENV)
	@$(PYTEST) --no-skips --timeout 1800 tests/pods

test-controllers: dev ## build External Secrets and cert-manager, and run their recipes against the Helm chart through outages (root; needs Go)
	@tests/clients/kubernetes/install $(VENV)
	@$(PYTEST) --no-skips --timeout 1800 tests/controllers

test-azure-clients: dev ## install Azure's Java and JavaScript SDKs and az, and run them through restores and failovers
	@tests/clients/azure/install $(VENV)
	@$(PYTEST) --no-skips --timeout 900 tests/azure_clients

test-programs: dev ## install SOPS, Nomad and other tools, test them and the clients in both modes, and write their page (root; PROGRAMS="SOPS Nomad" selects some)
	@tests/clients/programs/install $(VENV)
	@$(BUILD_RUST_CLIENT)
	@failed=0; for mode in on off; do HOLDFAST_TEST_VAULT_MODE=$$mode PYTHONPATH=tests unshare --net \
		sh -c 'ip link set lo up && exec $(BIN)/python -P -m support.programs $(PROGRAMS)' || failed=1; done; exit $$failed

test-systemd: dev ## run the tutorials, upgrades and the Linux packages under a real systemd (root, cgroup v1)
	@$(PYTEST) --no-skips --timeout 1800 tests/systemd

##@ Benchmarks

bench: bench-requests bench-consensus ## measure requests, then the consensus module alone

bench-requests: dev ## measure put and get on three nodes: p50, p95, p99 and throughput
	@$(BIN)/python -m holdfast.benchmarks requests

bench-consensus: dev ## measure consensus alone: writes, reads, failover, writes while a snapshot is sent
	@$(BIN)/python -m holdfast.benchmarks consensus

bench-calls: dev ## check that reads, writes, logins and renewals stay within their budget of Python calls
	@$(BIN)/python -m holdfast.benchmarks calls --check

bench-stalls: dev ## measure how long the most expensive requests block the event loop
	@$(BIN)/python -m holdfast.benchmarks stalls

# The tests' build is not optimized, which would add the same cost to both servers and so flatter the slower one.
build/bench-plugin: $(wildcard tests/plugins/*) | dev
	@PATH="$(abspath $(VENV))/go/bin:$$PATH" CGO_ENABLED=0 go build -C tests/plugins -buildvcs=false -o "$(abspath $@)" .

bench-isolation: dev ## outages, a noisy tenant, a rollout and overload, beside Vault (ISOLATION=more options)
	@PATH="$(abspath $(VENV))/vault/bin:$$PATH" $(BIN)/python -m holdfast.benchmarks isolation $(ISOLATION)

bench-sites: dev ## five nodes in three distant sites, beside Vault; needs root (SITES=more options)
	@PATH="$(abspath $(VENV))/vault/bin:$$PATH" $(BIN)/python -m holdfast.benchmarks sites $(SITES)

bench-results: dev $(if $(SECTIONS),$(if $(filter requests,$(SECTIONS)),build/bench-plugin),build/bench-plugin) ## run every published benchmark on an idle machine, and write the pages: about 50 minutes (root; SECTIONS="main release" runs only those; TRIAL=1 only tries them)
	@PATH="$(abspath $(VENV))/vault/bin:$$PATH" $(BIN)/python -m holdfast.benchmarks publish $(if $(TRIAL),--trial) $(SECTIONS)

bench-summary: dev ## generate the benchmark pages again from the saved results, without measuring
	@$(BIN)/python -m holdfast.benchmarks publish --pages-only

bench-fleet: dev $(if $(filter requests other all,$(PARTS)),build/bench-plugin) ## measure and publish only the headline figures; with PARTS=other parts or FLEET=more options, only print the results
ifeq ($(PARTS)$(FLEET),)
	@$(MAKE) -s -o dev bench-results SECTIONS=main
else
	@status=0; $(foreach part,$(or $(PARTS),main),PATH="$(abspath $(VENV))/vault/bin:$$PATH" $(BIN)/python -m holdfast.benchmarks fleet \
		--part $(part) $(if $(filter requests other all,$(part)),--plugin build/bench-plugin) \
		--json bench-reports/$(part).json $(FLEET) || status=1;) exit $$status
endif

bench-release: dev ## compare CPU time, memory and sequential writers with the last release: about 13 minutes (FLEET=more options)
	@$(BIN)/python -m holdfast.benchmarks fleet --part release --json bench-reports/release.json $(FLEET)

##@ Generated and stress tests, with their [variables]. SEEDS=17:17 repeats seed 17

$(VENV)/h2spec/h2spec:
	@command -v go > /dev/null || { echo "building h2spec needs Go"; exit 1; }
	@GOBIN="$(abspath $(@D))" go install github.com/summerwind/h2spec/cmd/h2spec@v2.2.1+incompatible

$(GENERATED_TESTS): export PYTEST := $(PYTEST)
$(GENERATED_TESTS): dev
	@VENV="$(VENV)" BIN="$(BIN)" CHAOS_REPORTS="$(CHAOS_REPORTS)" $(GENERATED) $@
