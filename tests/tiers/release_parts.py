"""The table of generated and stress tests, and the parts of `make release-check`.

Each row of `GENERATED` is a make target, a line of `make help` and a part of the release check. The Makefile reads this
file before `.venv` exists, so it imports only the standard library.
"""

from collections.abc import Mapping
from dataclasses import dataclass


@dataclass(frozen=True)
class GeneratedTest:
    """A test whose size its caller chooses."""

    description: str
    command: str
    """A shell command. Besides its own variables, it gets VENV, BIN, PYTEST and CHAOS_REPORTS from the Makefile."""
    defaults: Mapping[str, object]
    """The variables that `make NAME VARIABLE=VALUE` can set. Those that choose the size have a value."""
    in_release_check: bool = True


_PYTHON = "PYTHONPATH=tests $BIN/python"
_SIMULATE = f"{_PYTHON} tests/simulation/simulate.py"
_SIMULATE_REPLICATION = f"{_PYTHON} tests/simulation/simulate_replication.py"
_SEEDED_PYTEST = "HOLDFAST_SEEDS=$SEEDS $PYTEST"
"""For tests that take their seeds from `support.seeds`."""
_COMPARE = f"{_SEEDED_PYTEST} -s --no-skips"

GENERATED = {
    "fuzz": GeneratedTest(
        "fuzz every parser and encoder for crashes and cost per byte, and HTTP against h11 and h2",
        "$PYTEST tests/fuzz --fuzz-cases $CASES --fuzz-seed $SEED --timeout $((600 + CASES / 5))",
        {"CASES": 20000, "SEED": 1},
    ),
    "h2spec": GeneratedTest(
        "run the HTTP/2 conformance tests against a node on loopback (needs Go)",
        f"make -s $VENV/h2spec/h2spec && {_PYTHON} -m fuzz.h2spec $VENV/h2spec/h2spec",
        {},
    ),
    "permissions": GeneratedTest(
        "compare random sequences of mount, policy, token and namespace operations with a reference model",
        "$PYTEST tests/property/core/test_core_permissions_model.py",
        {"LIVES": 1000},
    ),
    "simulate": GeneratedTest(
        "simulate a cluster under faults, in two processes",
        f"{_SIMULATE} $SEEDS",
        {"SEEDS": 1000},
    ),
    "simulate-rebuilds": GeneratedTest(
        "simulate an operator who wipes, rebuilds and revives machines",
        f"{_SIMULATE} --scenario rebuilds $SEEDS",
        {"SEEDS": 1000},
    ),
    "simulate-founding": GeneratedTest(
        "simulate self-initializing clusters that grow and lose volumes",
        f"{_SEEDED_PYTEST} tests/unit/server/initialization/test_founding_histories.py",
        {"SEEDS": 100},
    ),
    "simulate-replication": GeneratedTest(
        "simulate four replicating clusters",
        f"{_SIMULATE_REPLICATION} $SEEDS",
        {"SEEDS": 1000},
    ),
    "simulate-stalls": GeneratedTest(
        "simulate disk stalls, pauses, CPU starvation and clock steps, which must need no operator",
        f"{_SIMULATE_REPLICATION} --scenario stalls $SEEDS",
        {"SEEDS": 200},
    ),
    "simulate-members": GeneratedTest(
        "simulate a cluster that grows and shrinks, and nodes that return from old disk images and from pauses",
        f"{_SIMULATE_REPLICATION} --scenario members $SEEDS",
        {"SEEDS": 500},
    ),
    "simulate-handovers": GeneratedTest(
        "simulate every pair of impairments on two of three nodes, also with the last release",
        f"{_SIMULATE_REPLICATION} --scenario handovers $SEEDS",
        {"SEEDS": 576},
    ),
    "simulate-mistakes": GeneratedTest(
        "simulate an operator who sends any command at any time",
        f"{_SIMULATE_REPLICATION} --scenario mistakes $SEEDS",
        {"SEEDS": 1000},
    ),
    "simulate-clocks": GeneratedTest(
        "simulate wrong clocks, each run beside a twin with correct ones",
        f"{_SIMULATE_REPLICATION} --scenario clocks $SEEDS",
        {"SEEDS": 200},
    ),
    "simulate-races": GeneratedTest(
        "simulate writes that commit between two reads of a handler",
        f"{_SIMULATE_REPLICATION} --scenario races $SEEDS",
        {"SEEDS": 1000},
    ),
    "simulate-ledger": GeneratedTest(
        "simulate failovers and restores, after which every output that was not retired must work",
        f"{_SIMULATE_REPLICATION} --scenario ledger $SEEDS",
        {"SEEDS": 200},
    ),
    "simulate-credentials": GeneratedTest(
        "simulate leases and rotations against real PostgreSQL, Valkey and LDAP servers",
        f"{_SIMULATE_REPLICATION} --scenario credentials $SEEDS",
        {"SEEDS": 200},
    ),
    "simulate-accounts": GeneratedTest(
        "delete, recreate, merge, remove and restore the accounts of each auth method, also through Terraform",
        f"{_SEEDED_PYTEST} -m exhaustive tests/simulation/test_account_histories.py"
        " tests/integration/gateways/vault/test_terraform_accounts.py",
        {"SEEDS": 20},
    ),
    "simulate-agent": GeneratedTest(
        "break one input of the agent's schedule, in virtual time",
        f"{_SEEDED_PYTEST} tests/property/client/test_agent_schedule.py",
        {"SEEDS": 2000},
    ),
    "reversals": GeneratedTest(
        "reverse ciphertexts, encoded values and identity tokens after random changes",
        f"{_SEEDED_PYTEST} tests/property/*/test_*_reversal.py",
        {"SEEDS": 200},
    ),
    "random-migrations": GeneratedTest(
        "cut over and roll back random installations for each pair of Vault versions, such as 1.19-2.0",
        'make -s vault-versions && HOLDFAST_MIGRATION_PAIRS="$PAIRS" '
        f"{_COMPARE} -m exhaustive tests/integration/client/migration/test_random_installations.py",
        {"SEEDS": 2, "PAIRS": "all"},
    ),
    "compare-histories": GeneratedTest(
        "run random histories of logins, tokens and transit keys on Holdfast and on real Vault (root)",
        f"{_COMPARE} -m 'not exhaustive' tests/integration/differential/test_histories.py",
        {"SEEDS": 200},
    ),
    "compare-ca-histories": GeneratedTest(
        "run random histories of CAs and revocations on Holdfast and on real Vault",
        f"{_COMPARE} -m slow tests/integration/differential/test_ca_histories.py",
        {"SEEDS": 200},
    ),
    "compare-agents": GeneratedTest(
        "run five random configurations for each seed, with a broken input, under the agent and Vault Agent",
        f"{_COMPARE} -m slow tests/integration/client/agent/test_agent_over_time_against_vault.py",
        {"SEEDS": 6},
    ),
    "compare-postgresql": GeneratedTest(
        "run random histories of PostgreSQL users on Holdfast and on real Vault, with a standby and PgBouncer",
        f"{_COMPARE} -m slow tests/integration/differential/test_postgresql_histories.py",
        {"SEEDS": 200},
    ),
    "compare-cloud-histories": GeneratedTest(
        "run random histories of the AWS and GCP plugins against mocks, on Holdfast and on real Vault",
        f"{_SEEDED_PYTEST} --no-skips tests/integration/differential/test_cloud_histories.py",
        {"SEEDS": 200},
    ),
    "network-matrix": GeneratedTest(
        'run each kind of connection, or rows such as "seal audit", on an impaired network beside Vault (root)',
        f"{_PYTHON} -P -m support.network_matrix.run $ROWS",
        {"ROWS": ""},
    ),
    "races": GeneratedTest(
        "send racing requests to three nodes with workers",
        "HOLDFAST_RACE_S=$RACE_S $PYTEST -s -m slow tests/integration/server/test_racing_requests.py",
        {"RACE_S": 600},
    ),
    "leases": GeneratedTest(
        "issue leases, kill nodes, check that no lease is lost or outlives its TTL, and report timings",
        "$PYTEST tests/integration/core/test_leases.py",
        {"LEASES": 1000},
        in_release_check=False,
    ),
    "storm": GeneratedTest(
        "expire database credentials within seconds, and measure reads before and during the expiry",
        "$PYTEST -n 0 -m slow tests/integration/core/test_lease_storm.py",
        {"LEASES": 1000},
        in_release_check=False,
    ),
    "mutants": GeneratedTest(
        "inject safety bugs into copies of the source, and check that the tests detect each",
        f'{_PYTHON} -m mutants.run --only "$ONLY" ${{EACH:+--each}}',
        {"ONLY": "", "EACH": ""},
    ),
    "mutants-replication": GeneratedTest(
        "check that the simulation finds known replication and revocation faults from random seeds",
        f"{_SIMULATE_REPLICATION} --mutants",
        {},
    ),
    "mutants-ca-histories": GeneratedTest(
        "check that compare-ca-histories finds known chain and revocation faults from random seeds",
        f"{_PYTHON} -m mutants.ca_histories $SEED",
        {"SEED": ""},
    ),
    "mutants-agent": GeneratedTest(
        "check that random configurations find known faults of the agent",
        f"{_PYTHON} -m mutants.agent_comparison $SEED",
        {"SEED": ""},
    ),
    "mutants-cloud-histories": GeneratedTest(
        "check that compare-cloud-histories finds known faults of the cloud plugins from random seeds",
        f"{_PYTHON} -m mutants.cloud_histories $SEED",
        {"SEED": ""},
    ),
    "mutants-histories": GeneratedTest(
        "check that compare-histories finds known login and token faults from random seeds",
        f"{_PYTHON} -m mutants.vault_comparison $SEED",
        {"SEED": ""},
    ),
    "chaos": GeneratedTest(
        "run every chaos scenario and self-check; upgrades start from the last release or the installation FROM",
        f'{{ test -n "$FROM" || {_PYTHON} -P -m tiers.last_release $VENV/last-release; }} && $BIN/holdfast-chaos run '
        '--all --jobs 2 --seed $SEED --from "${FROM:-$VENV/last-release}" --out "$CHAOS_REPORTS/all-$SEED"',
        {"SEED": 1, "FROM": ""},
    ),
    "soak": GeneratedTest(
        "load three nodes, and fail unless memory, descriptors, disk and record counts level off",
        f"{_PYTHON} -m soak.run --minutes $MINUTES --samples bench-reports/soak.jsonl",
        {"MINUTES": 60},
    ),
    "test-all": GeneratedTest(
        "run test, test-long, test-exhaustive and simulate, but not the rest of release-check",
        f"make -s test test-long test-exhaustive && {_SIMULATE} $SEEDS",
        {"SEEDS": 300},
        in_release_check=False,
    ),
}

_RELEASE_TESTS = {name: test for name, test in GENERATED.items() if test.in_release_check}

SIZE_VARIABLES = sorted({name for test in _RELEASE_TESTS.values() for name in test.defaults} - {"SEED", "FROM", "EACH"})
"""The variables that can shorten a part of the release check."""


def _exhaustive(*directories: str, ignore: tuple[str, ...] = ()) -> str:
    paths = [f"tests/{directory}" for directory in directories]
    paths += [f"--ignore=tests/{directory}" for directory in ignore]
    return f"make test-exhaustive TEST_FLAGS='--no-skips --durations=20' TESTS='{' '.join(paths)}'"


_SUBJECTS = {
    "in-process": ("simulation", "fuzz", "property", "unit"),
    "cluster": ("integration/cluster",),
    "server": ("integration/server", "integration/project"),
    "client": ("integration/client",),
    "engines": ("integration/engines", "integration/auth"),
    "protocols": ("integration/gateways", "integration/differential"),
    "tools": ("integration/chaos", "integration/benchmarks"),
    "ui": ("ui",),
    "manual": ("installation", "e2e"),
}
"""The directories of each part of the exhaustive tests. The part `other` runs the rest, so none can be forgotten."""

PARTS = {
    **{name: _exhaustive(*directories) for name, directories in _SUBJECTS.items()},
    "other": _exhaustive("", ignore=sum(_SUBJECTS.values(), ())),
    "vault-mode-off": "make test-vault-mode-off TEST_FLAGS=--no-skips",
    "azure-clients": "make test-azure-clients",
    "programs": "make test-programs PROGRAMS=",
    "dist": "make check-dist IMAGES='amd64 arm64'",
    "pods": "make test-pods",
    "controllers": "make test-controllers",
    "systemd": "make test-systemd",
    "calls": "make bench-calls",
    "speed": "make bench-release",
    **{name: f"make {name}" for name in _RELEASE_TESTS},
}
"""The shell commands of `make release-check`, in order: everything that CI omits."""
