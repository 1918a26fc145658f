# Holdfast. `make help` lists the targets.
PYTHON ?= python3
VENV   ?= .venv
BIN    := $(VENV)/bin
NODES  ?= 3
SEEDS  ?= 1000
SEED   ?= 1
RACE_S ?= 600
LEASES ?= 1000
LIVES  ?= 1000
CASES  ?= 20000
MINUTES ?= 60
DIST   ?= dist
SINCE  ?= HEAD
# The suites with the longest files come first. tests/tiers/durations.py orders the files within a suite.
TESTS  := $(addprefix tests/,ui installation e2e integration simulation fuzz property unit)
# More processes than cores, because tests with real nodes often wait.
JOBS   := 5
PIP    := $(BIN)/pip --disable-pip-version-check -q
PYTEST := $(BIN)/pytest -q $(TEST_FLAGS)
PYTEST_BY_FILE := $(PYTEST) -n $(JOBS) --dist loadfile --no-loadscope-reorder
SIMULATE := env PYTHONPATH=tests $(BIN)/python tests/simulation/simulate.py
SIMULATE_REPLICATION := env PYTHONPATH=tests $(BIN)/python tests/simulation/simulate_replication.py
BUILD_RUST_CLIENT := CARGO_PROFILE_DEV_DEBUG=0 cargo build -q --locked --manifest-path tests/clients/rust/Cargo.toml --target-dir $(VENV)/rust
INSTALL := PYTHON=$(PYTHON) packaging/install-locked
NODE_EXTRAS := server,aws,azure,gcp,databases,mongodb,redis,pkcs11,ldap,radius,age,pgp
COMPILE := $(BIN)/pip-compile -q --generate-hashes --no-emit-index-url --no-emit-trusted-host --strip-extras \
  --no-emit-find-links --allow-unsafe --no-header

unexport PYTHONDONTWRITEBYTECODE # otherwise every process recompiles all modules

.DEFAULT_GOAL := help
.PHONY: help run dev system-deps vault-versions lint lint-platforms check quick test test-long test-exhaustive test-all test-vault-mode-off release-check release-status coverage fuzz h2spec simulate compare-histories reversals compare-releases mutants-histories simulate-agent compare-agents mutants-agent compare-postgresql compare-ca-histories mutants-ca-histories compare-cloud-histories mutants-cloud-histories random-migrations network-matrix simulate-rebuilds simulate-founding simulate-replication simulate-mistakes simulate-races simulate-clocks simulate-stalls simulate-ledger simulate-credentials races mutants-replication leases storm soak permissions mutants bench bench-requests bench-consensus bench-calls bench-stalls bench-fleet bench-isolation bench-sites bench-results chaos chaos-results chaos-tools fmt ui ui-check test-ui proto reference docs lock wheels test-image test-pods test-azure-clients test-programs test-systemd clean

help: ## list the targets
	@grep -hE '^[a-z-]+:.*## ' $(MAKEFILE_LIST) | sed -E 's/:.*## /\t/' | expand -t 22

$(VENV)/.run: requirements/build.txt requirements/run.txt pyproject.toml
	@echo "installing into $(VENV) (a minute or two the first time)"
	@test ! -x $(BIN)/pip || $(PIP) -q uninstall -y holdfast # the package name in release 0.1.0
	@EDITABLE=1 $(INSTALL) $(VENV) run . server
	@touch $@

$(VENV)/.dev: requirements/build.txt requirements/dev.txt pyproject.toml
	@echo "installing Holdfast and the development tools into $(VENV) (a few minutes the first time)"
	@test ! -x $(BIN)/pip || $(PIP) -q uninstall -y holdfast # the package name in release 0.1.0
	@EDITABLE=1 PIP_COMPILE=false $(INSTALL) $(VENV) dev . $(NODE_EXTRAS),chaos,bench,dev
	@$(BIN)/python -W ignore -m compileall -qq -j 0 -x /tests/ $(VENV)/lib || true # on all cores, unlike pip
	@touch $(VENV)/.run $@ # dev.txt contains run.txt

$(VENV)/protoc/.installed: requirements/proto.txt
	@$(INSTALL) $(@D) proto
	@touch $@

$(VENV)/docs/.installed: requirements/docs.txt
	@$(INSTALL) $(@D) docs
	@touch $@

run: $(VENV)/.run ## start a demo cluster on loopback (NODES=5 for five nodes) and run it until Ctrl-C
	@$(BIN)/python -m holdfast.client.demo --nodes $(NODES)

dev: $(VENV)/.dev ## install the development tools

system-deps: dev ## install the servers and tools that some tests require (Debian, root or sudo, micromamba)
	@tests/install-system-deps $(VENV)

vault-versions: dev ## install Vault 1.19 and 2.0 for the exhaustive tests, if micromamba is installed
	@! command -v micromamba > /dev/null || tests/install-system-deps $(VENV) vault-versions

lint: dev ## check formatting, lint rules, types, import contracts and .proto files; runs no tests
	@$(BIN)/ruff format --check --quiet . || { echo "run 'make fmt'"; exit 1; }
	@$(BIN)/ruff check --quiet .
	@$(BIN)/mypy
	@$(MAKE) --no-print-directory lint-platforms
	@$(BIN)/lint-imports --no-logo > $(VENV)/.imports || { cat $(VENV)/.imports; exit 1; }
	@$(BIN)/buf lint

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

check: lint ## run lint, then the unit, property and simulation tests
	@$(PYTEST) -n 2 -m "not slow and not exhaustive" tests/unit tests/property tests/simulation

quick: dev ## run lint and the in-process tests of the packages that changed since SINCE=HEAD
	@$(MAKE) -s lint & lint=$$!; \
	PYTHONPATH=tests $(BIN)/python -P -m tiers.quick $(SINCE) -q -n 2 $(TEST_FLAGS); status=$$?; \
	wait $$lint && exit $$status

test: dev ## run the tests of check and the cluster tests (SLOW=1: all of CI's); skips tests that need a missing program or root
	@$(PYTEST_BY_FILE) -m "$(if $(SLOW),,not slow and )not exhaustive" $(TESTS)

test-long: dev ## run only the slow tests: kills, failovers, migrations, memory scans, full disks, installs
	@$(PYTEST_BY_FILE) -m "slow and not exhaustive" $(TESTS)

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

test-all: test test-long test-exhaustive ## run test, test-long, test-exhaustive and 300 simulations
	@$(SIMULATE) 300

test-vault-mode-off: dev ## run all tests of the engines and auth methods with Vault mode off
	@HOLDFAST_TEST_VAULT_MODE=off $(PYTEST_BY_FILE) $(foreach suite,integration property unit,tests/$(suite)/engines tests/$(suite)/auth)

release-check: dev ## run everything that CI omits, resuming an earlier run on this commit (PARTS="mutants soak" runs only those)
	@PYTHONPATH=tests $(BIN)/python -P -m tiers.release $(PARTS)

release-status: dev ## list the parts of release-check, with the commit and result of each
	@PYTHONPATH=tests $(BIN)/python -P -m tiers.release --status

coverage: dev ## measure the branch coverage of CI's tests, in nodes and workers too (TESTS=tests/unit/auth ONLY='auth/*')
	@$(BIN)/coverage erase
	@$(BIN)/coverage run $(PYTEST_BY_FILE) -p tiers.process_coverage -m "not exhaustive" $(TESTS); status=$$?; \
	$(BIN)/coverage combine -q && $(BIN)/coverage report $(if $(ONLY),--include='$(ONLY)') && exit $$status

fuzz: dev ## fuzz every parser and encoder for crashes and cost per byte, and HTTP against h11 and h2 (CASES=20000, SEED=1)
	@$(PYTEST) tests/fuzz --fuzz-cases $(CASES) --fuzz-seed $(SEED) --timeout $$((600 + $(CASES) / 5))

$(VENV)/h2spec/h2spec:
	@command -v go > /dev/null || { echo "building h2spec needs Go"; exit 1; }
	@GOBIN="$(abspath $(@D))" go install github.com/summerwind/h2spec/cmd/h2spec@v2.2.1+incompatible

h2spec: dev $(VENV)/h2spec/h2spec ## run the HTTP/2 conformance tests against a node on loopback (needs Go)
	@PYTHONPATH=tests $(BIN)/python -m fuzz.h2spec $(VENV)/h2spec/h2spec

simulate: dev ## run SEEDS=1000 cluster simulations (SEEDS=17:17 replays seed 17) in two processes
	@$(SIMULATE) $(SEEDS)

simulate-rebuilds: dev ## run SEEDS=1000 simulations of an operator who wipes, rebuilds and revives machines
	@$(SIMULATE) --scenario rebuilds $(SEEDS)

simulate-replication: dev ## run SEEDS=1000 simulations of four replicating clusters (SEEDS=17:17 replays seed 17)
	@$(SIMULATE_REPLICATION) $(SEEDS)

simulate-mistakes: dev ## run SEEDS=1000 simulations of an operator who sends any command at any time (SEEDS=17:17 replays seed 17)
	@$(SIMULATE_REPLICATION) --scenario mistakes $(SEEDS)

simulate-races: dev ## run SEEDS=1000 simulations in which a write commits between two reads of a handler (SEEDS=17:17 replays seed 17)
	@$(SIMULATE_REPLICATION) --scenario races $(SEEDS)

simulate-stalls: SEEDS = 200
simulate-stalls: dev ## run SEEDS=200 simulations of disk stalls, CPU starvation and clock steps, which must need no operator
	@$(SIMULATE_REPLICATION) --scenario stalls $(SEEDS)

simulate-founding: SEEDS = 100
simulate-founding: dev ## run SEEDS=100 self-initializing clusters that grow and lose volumes (SEEDS=17:17 replays seed 17)
	@HOLDFAST_FOUNDING_SEEDS=$(SEEDS) $(BIN)/pytest -q tests/unit/server/initialization/test_founding_histories.py

simulate-clocks: SEEDS = 200
simulate-clocks: dev ## run SEEDS=200 simulations of wrong clocks, each beside a twin with correct ones
	@$(SIMULATE_REPLICATION) --scenario clocks $(SEEDS)

simulate-ledger: SEEDS = 200
simulate-ledger: dev ## run SEEDS=200 failovers and restores, after which every output that a client received must work unless it was retired
	@$(SIMULATE_REPLICATION) --scenario ledger $(SEEDS)

simulate-credentials: SEEDS = 200
simulate-credentials: dev ## run SEEDS=200 simulations that check leases and rotations against real PostgreSQL, Valkey and LDAP servers
	@$(SIMULATE_REPLICATION) --scenario credentials $(SEEDS)

random-migrations: SEEDS = 2
random-migrations: vault-versions ## cut over and roll back SEEDS=2 random installations for each pair of Vault versions (SEEDS=17:17 PAIRS=1.19-2.0 repeats one)
	@HOLDFAST_MIGRATION_SEEDS=$(SEEDS) HOLDFAST_MIGRATION_PAIRS="$(or $(PAIRS),all)" $(PYTEST) -s --no-skips -m exhaustive tests/integration/client/migration/test_random_installations.py

compare-histories: SEEDS = 200
compare-histories: dev ## run SEEDS=200 random histories of logins, tokens and transit keys on Holdfast and on real Vault (root; SEEDS=17:17 repeats seed 17)
	@HOLDFAST_HISTORY_SEEDS=$(SEEDS) $(PYTEST) -s --no-skips -m "not exhaustive" tests/integration/differential/test_histories.py

reversals: SEEDS = 200
reversals: dev ## reverse ciphertexts, encoded values and identity tokens after random changes, for SEEDS=200 (SEEDS=17:17 repeats seed 17)
	@HOLDFAST_REVERSAL_SEEDS=$(SEEDS) $(PYTEST) tests/property/*/test_*_reversal.py

compare-ca-histories: SEEDS = 200
compare-ca-histories: dev ## run SEEDS=200 random histories of CAs and revocations on Holdfast and on real Vault (SEEDS=17:17 repeats seed 17)
	@HOLDFAST_HISTORY_SEEDS=$(SEEDS) $(PYTEST) -s --no-skips -m slow tests/integration/differential/test_ca_histories.py

compare-postgresql: SEEDS = 200
compare-postgresql: dev ## run SEEDS=200 random histories of PostgreSQL users on Holdfast and on real Vault, with a standby and PgBouncer (SEEDS=17:17 repeats seed 17)
	@HOLDFAST_HISTORY_SEEDS=$(SEEDS) $(PYTEST) -s --no-skips -m slow tests/integration/differential/test_postgresql_histories.py

mutants-ca-histories: SEED =
mutants-ca-histories: dev ## inject known chain and revocation faults, and check that compare-ca-histories finds each from random seeds (SEED=17 starts there)
	@PYTHONPATH=tests $(BIN)/python -m mutants.ca_histories $(SEED)

simulate-agent: SEEDS = 2000
simulate-agent: dev ## break one input of the agent's schedule in virtual time, for SEEDS=2000 (SEEDS=17:17 repeats seed 17)
	@HOLDFAST_AGENT_SEEDS=$(SEEDS) $(PYTEST) tests/property/client/test_agent_schedule.py

compare-agents: SEEDS = 6
compare-agents: dev ## run random configurations with a broken input under the agent and real Vault Agent, five for each of SEEDS=6
	@HOLDFAST_AGENT_SEEDS=$(SEEDS) $(PYTEST) -s --no-skips -m slow tests/integration/client/agent/test_agent_over_time_against_vault.py

mutants-agent: SEED =
mutants-agent: dev ## inject known faults into the agent, and check that random configurations find each (SEED=17 starts there)
	@PYTHONPATH=tests $(BIN)/python -m mutants.agent_comparison $(SEED)

compare-cloud-histories: SEEDS = 200
compare-cloud-histories: dev ## run SEEDS=200 random histories of the AWS and GCP plugins against mocks, on Holdfast and on real Vault (SEEDS=17:17 repeats seed 17)
	@HOLDFAST_HISTORY_SEEDS=$(SEEDS) $(PYTEST) --no-skips tests/integration/differential/test_cloud_histories.py

mutants-cloud-histories: SEED =
mutants-cloud-histories: dev ## inject known faults of the cloud plugins, and check that compare-cloud-histories finds each from random seeds (SEED=17 starts there)
	@PYTHONPATH=tests $(BIN)/python -m mutants.cloud_histories $(SEED)

compare-releases: SEEDS = 10
compare-releases: dev ## compare the build's behavior with the last release's for SEEDS=10 (SEEDS=17:17 AREAS="kv pki" repeats a part; OLDER=0.5.0 NEWER=0.6.0)
	@HOLDFAST_COMPARE_SEEDS=$(SEEDS) HOLDFAST_COMPARE_OLDER=$(OLDER) HOLDFAST_COMPARE_NEWER=$(NEWER) HOLDFAST_COMPARE_AREAS="$(AREAS)" \
		$(PYTEST) -s --no-skips -m "not exhaustive" tests/integration/project/test_released_behavior.py

mutants-histories: SEED =
mutants-histories: dev ## inject known login and token faults, and check that compare-histories finds each from random seeds (SEED=17 starts there)
	@PYTHONPATH=tests $(BIN)/python -m mutants.vault_comparison $(SEED)

network-matrix: dev ## as root: each kind of connection on an impaired network, beside Vault (ROWS="seal audit" selects some)
	@PYTHONPATH=tests $(BIN)/python -P -m support.network_matrix.run $(ROWS)

races: dev ## send racing requests to three nodes with workers for RACE_S=600 seconds
	@HOLDFAST_RACE_S=$(RACE_S) $(PYTEST) -s -m slow tests/integration/server/test_racing_requests.py

mutants-replication: dev ## inject known replication and revocation faults, and check that the simulation finds each from random seeds
	@$(SIMULATE_REPLICATION) --mutants

leases: dev ## issue LEASES=1000 leases, kill nodes, check that no lease is lost or outlives its TTL, and report timings
	@LEASES=$(LEASES) $(BIN)/pytest -q tests/integration/core/test_leases.py

storm: dev ## expire LEASES=1000 database credentials within seconds, and measure reads before and during the expiry
	@LEASES=$(LEASES) $(BIN)/pytest -q -n 0 -m slow tests/integration/core/test_lease_storm.py

soak: dev ## load three nodes for MINUTES=60, and fail unless memory, descriptors, disk and record counts level off
	@PYTHONPATH=tests $(BIN)/python -m soak.run --minutes $(MINUTES) --samples bench-reports/soak.jsonl

permissions: dev ## compare LIVES=1000 random sequences of mount, policy, token and namespace operations with a reference model
	@LIVES=$(LIVES) $(BIN)/pytest -q tests/property/core/test_core_permissions_model.py

mutants: dev ## inject safety bugs into copies of the source and check that the tests detect each (ONLY=figure_8; EACH=1)
	@PYTHONPATH=tests $(BIN)/python -m mutants.run --only "$(ONLY)" $(if $(EACH),--each)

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
$(VENV)/bench-plugin: $(wildcard tests/plugins/*) | dev
	@PATH="$(abspath $(VENV))/go/bin:$$PATH" CGO_ENABLED=0 go build -C tests/plugins -buildvcs=false -o "$(abspath $@)" .

bench-isolation: dev ## outages, a noisy tenant, a rollout and overload, beside Vault (ISOLATION=more options)
	@PATH="$(abspath $(VENV))/vault/bin:$$PATH" $(BIN)/python -m holdfast.benchmarks isolation $(ISOLATION)

bench-sites: dev ## five nodes in three distant sites, beside Vault; needs root (SITES=more options)
	@PATH="$(abspath $(VENV))/vault/bin:$$PATH" $(BIN)/python -m holdfast.benchmarks sites $(SITES)

bench-fleet: PARTS = main reads release
bench-fleet: dev $(if $(filter other all,$(PARTS)),$(VENV)/bench-plugin) ## measure the targets, and write benchmarks/RESULTS.md: about 25 minutes (PARTS=other parts, FLEET=more options)
	@status=0; $(foreach part,$(PARTS),PATH="$(abspath $(VENV))/vault/bin:$$PATH" $(BIN)/python -m holdfast.benchmarks fleet \
		--part $(part) $(if $(filter other all,$(part)),--plugin $(VENV)/bench-plugin) \
		--json bench-reports/$(part).json --write benchmarks/RESULTS.md $(FLEET) || status=1;) exit $$status

bench-results: bench-fleet ## the same as bench-fleet

# Outside the checkout, because a node writes no audit log into its program's directory.
CHAOS_REPORTS ?= $(HOME)/.cache/holdfast/chaos-reports

chaos: dev ## run every chaos scenario and self-check (SEED=1; upgrades start from the last release, or from the installation FROM)
	@$(if $(FROM),,PYTHONPATH=tests $(BIN)/python -P -m tiers.last_release $(VENV)/last-release)
	@$(BIN)/holdfast-chaos run --all --jobs 2 --seed $(SEED) --from $(or $(FROM),$(VENV)/last-release) --out $(CHAOS_REPORTS)/all-$(SEED)

chaos-results: ## write chaos/RESULTS.md from the last `make chaos` with this SEED
	@$(BIN)/holdfast-chaos results $(CHAOS_REPORTS)/all-$(SEED) --write chaos/RESULTS.md

chaos-tools: ## install missing system tools for the chaos harness (Debian; as root)
	@for tool in nft ip unshare nsenter cc; do \
	  PATH="$$PATH:/usr/sbin:/sbin" command -v $$tool > /dev/null || missing=1; done; \
	echo '#include <stdio.h>' | cc -E - > /dev/null 2>&1 || missing=1; \
	test -z "$$missing" || { apt-get update -qq && \
	  apt-get install -y -qq --no-install-recommends nftables iproute2 util-linux gcc libc6-dev; } > /dev/null

fmt: dev ## format the code
	@$(BIN)/ruff format --quiet .
	@$(BIN)/ruff check --fix --quiet .

ui/node_modules/.package-lock.json: ui/package-lock.json
	@command -v npm > /dev/null || { echo "building the web UI needs Node.js and npm; running Holdfast does not"; exit 1; }
	@cd ui && npm ci --silent

ui: ui/node_modules/.package-lock.json ## build the web UI from ui/ into gateways/ui/static (needs Node.js)
	@cd ui && npm run --silent build

ui-check: ui/node_modules/.package-lock.json ## lint and type-check the web UI, and check that gateways/ui/static matches ui/
	@cd ui && npm run --silent lint && npm run --silent build -- ../build/ui
	@diff -rq build/ui gateways/ui/static || { echo "the web UI's bundle is out of date: run 'make ui'"; exit 1; }

test-ui: dev ui ## build the web UI and run its browser tests (UI_SCREENSHOTS=FOLDER saves every screen)
	@$(PYTEST) tests/ui

proto: dev $(VENV)/protoc/.installed ## generate the stubs from proto/v1/*.proto (needs Python 3.11 or 3.12)
	@$(VENV)/protoc/bin/python -m grpc_tools.protoc -Isrc --python_out=src --grpc_python_out=src \
	  --plugin=protoc-gen-mypy=$(BIN)/protoc-gen-mypy --mypy_out=quiet:src \
	  --plugin=protoc-gen-mypy_grpc=$(BIN)/protoc-gen-mypy_grpc --mypy_grpc_out=quiet:src \
	  src/holdfast/proto/v1/*.proto

reference: dev ## regenerate the reference of HTTP paths, commands, node.yaml, metrics and error codes in docs/reference/
	@PYTHONPATH=tests $(BIN)/python -m reference.generate
	@$(BIN)/python packaging/helm/generate.py

docs: $(VENV)/docs/.installed ## build the manual into site/, with search; fails if a link is broken
	@rm -rf site
	@$(VENV)/docs/bin/sphinx-build -q -E -W -j auto -c packaging/site -d $(VENV)/docs/doctrees . site
	@echo "open site/index.html"

lock: ## write requirements/*.txt from pyproject.toml and requirements/*.in (with Python 3.11)
	@$(COMPILE) -o requirements/build.txt requirements/build.in
	@$(COMPILE) -o requirements/proto.txt -c requirements/build.txt requirements/proto.in
	@$(COMPILE) -o requirements/docs.txt -c requirements/build.txt requirements/docs.in
	@$(COMPILE) -o requirements/run.txt --extra server pyproject.toml
	@$(COMPILE) -o requirements/dev.txt -c requirements/run.txt --all-extras pyproject.toml
	@$(COMPILE) -o requirements/full.txt -c requirements/dev.txt --extra $(NODE_EXTRAS) pyproject.toml
	@$(COMPILE) -o requirements/lowest.txt -c requirements/lowest.in pyproject.toml
	@$(COMPILE) -o requirements/protobuf6.txt -c requirements/protobuf6.in pyproject.toml

wheels: $(VENV)/.run ## build the wheels of holdfast-secrets and holdfast-client into DIST=dist
	@rm -rf build packaging/client/build # stale build output would be packaged too
	@$(PIP) wheel --no-index --no-deps --no-build-isolation -w $(DIST) . ./packaging/client
	@rm -rf packaging/client/*.egg-info

test-image: wheels ## build the container image with buildah and run a node in it (root; DEBOOTSTRAP=1 pulls no base image)
	@packaging/test-image

test-pods: dev ## build the image, and operate the Helm chart under a real kubelet (root; needs `make system-deps PODS=1`)
	@tests/pods/build-images $(VENV)
	@$(PYTEST) --no-skips --timeout 1800 tests/pods

test-azure-clients: dev ## install Azure's Java and JavaScript SDKs and az, and run them through restores and failovers
	@tests/clients/azure/install $(VENV)
	@$(PYTEST) --no-skips --timeout 900 tests/azure_clients

test-programs: dev ## install SOPS, Nomad and other tools, test them and the clients, and write their page (root; PROGRAMS="SOPS Nomad" selects some)
	@tests/clients/programs/install $(VENV)
	@$(BUILD_RUST_CLIENT)
	@PYTHONPATH=tests unshare --net sh -c 'ip link set lo up && exec $(BIN)/python -P -m support.programs $(PROGRAMS)'

test-systemd: dev ## run the production tutorial, an upgrade and its rollback under a real systemd (root, cgroup v1)
	@$(PYTEST) --no-skips --timeout 1800 tests/systemd

clean: ## remove the virtual environment, build output and caches (not the demo cluster's data)
	@rm -rf $(VENV) build packaging/client/build dist site src/*.egg-info .mypy_cache .ruff_cache .pytest_cache .hypothesis
