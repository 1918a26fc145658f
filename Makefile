# Holdfast. `make help` lists the targets.
PYTHON ?= python3
VENV   ?= .venv
BIN    := $(VENV)/bin
NODES  ?= 3
SEEDS  ?= 1000
SEED   ?= 1
LEASES ?= 1000
LIVES  ?= 1000
SECRETS ?= 100000
ROUNDS ?= 5
DIST   ?= dist
SERVERS ?= holdfast holdfast@4d218e3
PIP    := $(BIN)/pip --disable-pip-version-check -q

unexport PYTHONDONTWRITEBYTECODE # where it is set, every process compiles the whole product anew

.DEFAULT_GOAL := help
.PHONY: help run dev lint check test test-all simulate leases storm permissions mutants bench bench-requests bench-consensus bench-results chaos chaos-results chaos-tools ssh-server ldap-server login-servers database-servers acme-client fmt proto lock wheels clean kubernetes rabbitmq terraform

help: ## this list
	@grep -hE '^[a-z-]+:.*## ' $(MAKEFILE_LIST) | sed -E 's/:.*## /\t/' | expand -t 18

$(VENV)/.run: requirements/build.txt requirements/run.txt pyproject.toml
	@echo "installing into $(VENV) (a minute or two the first time)"
	@$(PYTHON) -m venv $(VENV)
	@$(PIP) install --require-hashes --no-deps -r requirements/build.txt
	@$(PIP) install --require-hashes --no-deps --no-build-isolation --use-pep517 -r requirements/run.txt
	@$(PIP) -q uninstall -y holdfast # the name that this had
	@$(PIP) install --no-build-isolation --no-deps -e .
	@touch $@

$(VENV)/.dev: $(VENV)/.run requirements/dev.txt
	@echo "installing the development tools into $(VENV)"
	@$(PIP) install --require-hashes --no-deps --no-build-isolation -r requirements/dev.txt
	@touch $@

run: $(VENV)/.run ## start a demonstration cluster on loopback (NODES=5 for five nodes) and follow it until Ctrl-C
	@$(BIN)/python -m holdfast.client.demo --nodes $(NODES)

dev: $(VENV)/.dev ## install the development tools

lint: dev ## format, lint, types, import contracts and protocol, without running a test
	@$(BIN)/ruff format --check --quiet . || { echo "run 'make fmt'"; exit 1; }
	@$(BIN)/ruff check --quiet .
	@$(BIN)/mypy
	@$(BIN)/lint-imports --no-logo > $(VENV)/.imports || { cat $(VENV)/.imports; exit 1; }
	@$(BIN)/buf lint

check: lint ## lint, then tidy, unit, property and simulation tests
	@$(BIN)/pytest -q -n 2 tests/unit tests/property tests/simulation

test: dev vault-clients ssh-server ldap-server login-servers database-servers acme-client ## everything in check's test suites, then integration and end-to-end tests with real processes
	@$(BIN)/pytest -q -n 4 --dist loadfile --no-loadscope-reorder -m "not slow" --durations=25 \
	  tests/integration tests/e2e tests/simulation tests/property tests/unit # the long ones first, so that both ends are busy

test-all: test kubernetes rabbitmq terraform ## test, then the long ones: repeated kills, searched memories, the chaos harness, full disks, many examples of each property, 300 simulated lives
	@$(BIN)/pytest -q -n 5 --dist loadfile --no-loadscope-reorder -m "slow or hypothesis" --hypothesis-profile=many --durations=25 \
	  tests/simulation tests/integration tests/e2e tests/property tests/unit # on two cores: they wait more than they work
	@$(MAKE) --no-print-directory simulate SEEDS=300

simulate: dev ## live SEEDS=1000 simulated lives of a cluster (SEEDS=17:17 replays one), in two processes
	@PYTHONPATH=tests $(BIN)/python tests/simulation/simulate.py $(SEEDS)

leases: dev ## give LEASES=1000 leases, kill nodes, see that none is lost or outlives its time, and measure
	@LEASES=$(LEASES) $(BIN)/pytest -q tests/integration/test_leases.py

storm: dev database-servers ## let LEASES=1000 database users end in the same seconds, and measure reads before and meanwhile
	@LEASES=$(LEASES) $(BIN)/pytest -q -n 0 -m slow tests/integration/test_lease_storm.py

permissions: dev ## compare LIVES=1000 random lives of mounts, policies, tokens and namespaces with a naive model
	@LIVES=$(LIVES) $(BIN)/pytest -q tests/property/core/test_core_permissions_model.py

mutants: dev ## put safety mistakes into copies of the source and see each noticed (ONLY=figure_8; EACH=1)
	@PYTHONPATH=tests $(BIN)/python -m mutants.run --only "$(ONLY)" $(if $(EACH),--each)

bench: bench-requests bench-consensus ## measure requests, then the consensus module alone

bench-requests: dev ## measure put and get on three nodes: p50, p95, p99 and throughput
	@$(BIN)/python -m holdfast.benchmarks requests

bench-consensus: dev ## measure consensus alone: writes, reads, failover, writes while a snapshot is sent
	@$(BIN)/python -m holdfast.benchmarks consensus

bench-results: dev ## measure every workload on SERVERS in ROUNDS=5, then SECRETS=100000, and write benchmarks/RESULTS.md
	@mkdir -p bench-reports
	@$(BIN)/python -m holdfast.benchmarks run get get-crowd put batch-get watch sdk-get sdk-cached-get \
	  --rounds $(ROUNDS) --json bench-reports/alone.json > bench-reports/alone.md
	@PATH="$(abspath $(BIN)):$(abspath $(VENV))/vault/bin:$$PATH" $(BIN)/python -m holdfast.benchmarks run all \
	  $(foreach server,$(SERVERS),--server "$(server)") --rounds $(ROUNDS) \
	  --json bench-reports/run.json --png bench-reports/run.png > bench-reports/run.md
	@$(BIN)/python -m holdfast.benchmarks results bench-reports/alone.json bench-reports/run.json --write benchmarks/RESULTS.md
	@$(BIN)/python -m holdfast.benchmarks scale --secrets $(SECRETS) --json bench-reports/scale.json > bench-reports/scale.md
	@$(BIN)/python -m holdfast.benchmarks results bench-reports/alone.json bench-reports/run.json bench-reports/scale.json --write benchmarks/RESULTS.md

chaos: dev ## run every chaos scenario and self-check (SEED=1; FROM=an older installation, for upgrades): 15 minutes
	@$(BIN)/holdfast-chaos run --all --jobs 3 --seed $(SEED) $(if $(FROM),--from $(FROM)) --out chaos-reports/all-$(SEED)

chaos-results: ## write chaos/RESULTS.md from the last `make chaos` with this SEED
	@$(BIN)/holdfast-chaos results chaos-reports/all-$(SEED) --write chaos/RESULTS.md

chaos-tools: ## install what the chaos harness uses of the system, where it is missing (Debian; as root)
	@for tool in nft ip unshare nsenter cc; do \
	  PATH="$$PATH:/usr/sbin:/sbin" command -v $$tool > /dev/null || missing=1; done; \
	echo '#include <stdio.h>' | cc -E - > /dev/null 2>&1 || missing=1; \
	test -z "$$missing" || { apt-get update -qq && \
	  apt-get install -y -qq --no-install-recommends nftables iproute2 util-linux gcc libc6-dev; } > /dev/null

vault-clients: $(VENV)/.node-vault $(VENV)/vault-client-go $(VENV)/vault/bin/vault ## build and install Vault and what tests try its clients with; Node.js and Go too where missing (Debian; as root)

$(VENV)/.node-vault: tests/clients/node/package-lock.json
	@command -v npm > /dev/null || { apt-get update -qq && apt-get install -y -qq npm; } > /dev/null
	@cd tests/clients/node && npm ci --silent --no-audit --no-fund
	@touch $@

$(VENV)/vault-client-go: tests/clients/go/main.go tests/clients/go/go.sum
	@command -v go > /dev/null || { apt-get update -qq && apt-get install -y -qq golang-go; } > /dev/null
	@cd tests/clients/go && go build -o $(abspath $@) .

$(VENV)/vault/bin/vault: # conda-forge's build; without it, tests beside a real Vault are skipped, and say so
	@if command -v vault > /dev/null; then mkdir -p $(@D) && ln -s "$$(command -v vault)" $@; \
	else micromamba create -q -y -p $(VENV)/vault -c conda-forge vault=1.21 > /dev/null || \
	  echo "no vault, and no micromamba that can install it: tests beside a real Vault will be skipped"; fi

kubernetes: $(VENV)/kubernetes/bin/kube-apiserver ## install the API server that logins of pods are tried with (micromamba)

$(VENV)/kubernetes/bin/kube-apiserver:
	@micromamba create -q -y -p $(VENV)/kubernetes -c conda-forge kubernetes-server=1.34 etcd=3.4 > /dev/null || \
	  echo "no micromamba that can install a Kubernetes API server: logins of pods will not be tried with it"

rabbitmq: $(VENV)/rabbitmq/bin/rabbitmq-server ## install the RabbitMQ that users are made in (micromamba)

$(VENV)/rabbitmq/bin/rabbitmq-server:
	@micromamba create -q -y -p $(VENV)/rabbitmq -c conda-forge rabbitmq-server=4.2 > /dev/null || \
	  echo "no micromamba that can install a RabbitMQ: its users will not be tried with it"

terraform: $(VENV)/terraform/bin/terraform ## install Terraform and its provider for Vault (micromamba)

$(VENV)/terraform/bin/terraform:
	@micromamba create -q -y -p $(VENV)/terraform -c conda-forge terraform=1.15 terraform-provider-vault=5.9 > /dev/null || \
	  echo "no micromamba that can install Terraform: clusters will not be managed with it"

ssh-server: ## install the SSH server that tests try certificates with, where it is missing (Debian; as root)
	@PATH="$$PATH:/usr/sbin" command -v sshd > /dev/null || { apt-get update -qq && \
	  apt-get install -y -qq --no-install-recommends openssh-server; } > /dev/null

ldap-server: ## install the directory server that logins are tried with, where it is missing (Debian; as root)
	@PATH="$$PATH:/usr/sbin" command -v slapd > /dev/null || { apt-get update -qq && \
	  DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends slapd; } > /dev/null

login-servers: ## install the RADIUS and Kerberos servers that logins are tried with, where they are missing (Debian; as root)
	@PATH="$$PATH:/usr/sbin"; command -v freeradius > /dev/null && command -v krb5kdc > /dev/null && \
	  command -v kadmin.local > /dev/null && command -v kinit > /dev/null || { apt-get update -qq && \
	  DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends \
	  freeradius krb5-kdc krb5-admin-server krb5-user; } > /dev/null

acme-client: ## install the client of ACME that the PKI engine is tried with, where it is missing (Debian; as root)
	@command -v lego > /dev/null || { apt-get update -qq && \
	  apt-get install -y -qq --no-install-recommends lego; } > /dev/null

database-servers: ## install the databases that tests make users in, where they are missing (Debian; as root)
	@ls /usr/lib/postgresql/*/bin/initdb > /dev/null 2>&1 && command -v mariadbd > /dev/null || { apt-get update -qq && \
	  apt-get install -y -qq --no-install-recommends postgresql mariadb-server; } > /dev/null

fmt: dev ## format the code
	@$(BIN)/ruff format --quiet .
	@$(BIN)/ruff check --fix --quiet .

proto: dev ## generate the stubs from proto/v1/*.proto
	@$(BIN)/python -m grpc_tools.protoc -Isrc --python_out=src --grpc_python_out=src \
	  --plugin=protoc-gen-mypy=$(BIN)/protoc-gen-mypy --mypy_out=quiet:src \
	  --plugin=protoc-gen-mypy_grpc=$(BIN)/protoc-gen-mypy_grpc --mypy_grpc_out=quiet:src \
	  src/holdfast/proto/v1/*.proto

lock: ## write requirements/*.txt from pyproject.toml
	@$(BIN)/pip-compile -q --generate-hashes --no-emit-index-url --no-emit-trusted-host --strip-extras \
	  --allow-unsafe --no-header --output-file requirements/build.txt requirements/build.in
	@$(BIN)/pip-compile -q --generate-hashes --no-emit-index-url --no-emit-trusted-host --strip-extras \
	  --allow-unsafe --no-header --extra server --output-file requirements/run.txt pyproject.toml
	@$(BIN)/pip-compile -q --generate-hashes --no-emit-index-url --no-emit-trusted-host --strip-extras \
	  --allow-unsafe --no-header --all-extras --constraint requirements/run.txt \
	  --output-file requirements/dev.txt pyproject.toml

wheels: $(VENV)/.run ## build the wheels of holdfast-secrets and holdfast-client into DIST=dist
	@rm -rf build packaging/client/build # what an earlier source left there would be packed too
	@$(PIP) wheel --no-deps -w $(DIST) . ./packaging/client
	@rm -rf src/holdfast_client.egg-info # or a checkout would seem to have both

clean: ## remove what make built (not the demonstration cluster's data)
	@rm -rf $(VENV) build packaging/client/build dist src/*.egg-info .mypy_cache .ruff_cache .pytest_cache .hypothesis
