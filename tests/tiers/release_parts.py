"""The parts of `make release-check`, in order: everything that CI omits. Each is a shell command."""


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
    "fuzz": "make fuzz",
    "h2spec": "make h2spec",
    "permissions": "make permissions",
    "simulate": "make simulate",
    "simulate-rebuilds": "make simulate-rebuilds",
    "simulate-founding": "make simulate-founding",
    "simulate-replication": "make simulate-replication",
    "simulate-stalls": "make simulate-stalls",
    "simulate-mistakes": "make simulate-mistakes",
    "simulate-clocks": "make simulate-clocks",
    "simulate-races": "make simulate-races",
    "simulate-ledger": "make simulate-ledger",
    "simulate-credentials": "make simulate-credentials",
    "random-migrations": "make random-migrations",
    "compare-histories": "make compare-histories",
    "reversals": "make reversals",
    "compare-ca-histories": "make compare-ca-histories",
    "simulate-agent": "make simulate-agent",
    "compare-agents": "make compare-agents",
    "compare-postgresql": "make compare-postgresql",
    "compare-cloud-histories": "make compare-cloud-histories",
    "compare-releases": "make compare-releases OLDER= NEWER= AREAS=",
    "network-matrix": "make network-matrix ROWS=",
    "azure-clients": "make test-azure-clients",
    "programs": "make test-programs PROGRAMS=",
    "pods": "make test-pods",
    "systemd": "make test-systemd",
    "races": "make races",
    "mutants": "make mutants",
    "mutants-replication": "make mutants-replication",
    "mutants-ca-histories": "make mutants-ca-histories",
    "mutants-agent": "make mutants-agent",
    "mutants-cloud-histories": "make mutants-cloud-histories",
    "mutants-histories": "make mutants-histories",
    "calls": "make bench-calls",
    "chaos": "make chaos",
    "soak": "make soak",
}
