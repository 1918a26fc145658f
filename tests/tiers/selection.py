"""A pytest plugin that divides CI's tests between `make test` (`--tier=short`) and `make test-long` (`--tier=long`).

The short tier has the `REQUIRED` tests, the cheapest file of each directory of unit tests, and then the cheapest other
files that fit into its budget. A file without a recorded duration is always in it, and a `slow` test is not.
"""

import sys
from collections.abc import Iterator, Mapping
from pathlib import Path

import pytest

from tiers.durations import RECORDED, Duration, read_durations

SHORT_BUDGET_CPU_S = 450
"""The recorded CPU time of the short tier's files. Collection and shared fixtures get the rest of 600 s."""

SHORT_WALL_S_MAX = 8
"""A file that takes longer occupies a worker, even if it only waits."""

MAIN_TESTS = {
    "audit_devices": "tests/unit/audit_devices/test_audit_file.py",
    "auth": "tests/unit/auth/approle/test_roles.py",
    "benchmarks": "tests/unit/benchmarks/test_benchmarks_measure.py",
    "chaos": "tests/unit/chaos/test_chaos_checkers.py",
    "client": "tests/unit/client/cli/test_client_cli.py",
    "cluster": "tests/unit/cluster/raft/test_raft_node.py",
    "common": "tests/unit/common/test_http.py",
    "core": "tests/unit/core/pipeline/test_core_request_path.py",
    "engines": "tests/unit/engines/kv/test_engines_kv.py",
    "gateways": "tests/unit/gateways/vault/test_vault_routes.py",
    "proto": "tests/unit/project/test_project_rules.py",
    "server": "tests/unit/server/test_server_main.py",
    "storage": "tests/unit/storage/test_storage_transaction.py",
}
"""For each package, the file that tests its main job. The cheapest files often test only a detail."""

REQUIRED = (
    *MAIN_TESTS.values(),
    "tests/integration/cluster/raft/test_node_kill_under_load.py",
    "tests/integration/cluster/replication/test_replication.py",
    (
        "tests/integration/cluster/seal/test_seal_on_quorum_loss.py"
        "::test_isolated_leader_seals_and_full_partition_seals_every_node"
    ),
)
"""The files and functions that are in the short tier at any cost. The budget is charged for whole files.

Name the file if its tests share a cluster, because the long tier would run the others without their predecessor.
"""

_REQUIRED_FILES = {test.partition("::")[0] for test in REQUIRED}

_BROWSER_TESTS = "tests/ui/"
"""These only look cheap: the first file pays for the browser and its cluster."""

_PROGRESS_FILES = 50


def select_short_files(durations: Mapping[str, Duration], budget_s: float = SHORT_BUDGET_CPU_S) -> set[str]:
    """Return the recorded files that are in the short tier, apart from the required ones."""
    candidates = [file for file in durations if file not in _REQUIRED_FILES and not file.startswith(_BROWSER_TESTS)]
    candidates.sort(key=lambda file: (durations[file].cpu_s, durations[file].wall_s, file))
    cheapest: dict[Path, str] = {}
    for file in candidates:
        if file.startswith("tests/unit/") and durations[file].wall_s > 0:  # otherwise CI may run none of its tests
            cheapest.setdefault(Path(file).parent, file)
    selected = set(cheapest.values())
    left_s = budget_s - compute_short_cpu_s(selected, durations)
    for file in candidates:
        duration = durations[file]
        if file not in selected and duration.wall_s <= SHORT_WALL_S_MAX and duration.cpu_s <= left_s:
            selected.add(file)
            left_s -= duration.cpu_s
    return selected


def compute_short_cpu_s(files: set[str], durations: Mapping[str, Duration]) -> float:
    """Return the recorded CPU time of these files and the required ones."""
    return sum(durations[file].cpu_s for file in sorted(files | _REQUIRED_FILES) if file in durations)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--tier", choices=("short", "long"), help="run the tests of `make test`, or those that it omits")
    parser.addoption("--durations-table", type=Path, default=RECORDED, help="the durations that decide the tiers")


def pytest_configure(config: pytest.Config) -> None:
    if tier := config.getoption("--tier"):
        durations = read_durations(config.getoption("--durations-table"))
        long_files = durations.keys() - select_short_files(durations)
        if tier == "long":
            config.pluginmanager.register(_LongTier(long_files))
        else:
            config.pluginmanager.register(_ShortTier(config, long_files, durations))
    if getattr(config, "workerinput", {}).get("workerid") == "gw0":
        config.pluginmanager.register(_CollectionProgress())


def _is_short(item: pytest.Item, long_files: set[str]) -> bool:
    file = item.nodeid.partition("::")[0]
    if item.nodeid.partition("[")[0] in REQUIRED:
        return True
    return (file not in long_files or file in REQUIRED) and not item.get_closest_marker("slow")


def _deselect(config: pytest.Config, items: list[pytest.Item], omitted: set[pytest.Item]) -> None:
    config.hook.pytest_deselected(items=[item for item in items if item in omitted])
    items[:] = [item for item in items if item not in omitted]


class _LongTier:
    def __init__(self, long_files: set[str]) -> None:
        self._long_files = long_files

    def pytest_collection_modifyitems(self, config: pytest.Config, items: list[pytest.Item]) -> None:
        _deselect(config, items, {item for item in items if _is_short(item, self._long_files)})


class _ShortTier:
    """Omits the long files, unless the command line names them, and says so."""

    def __init__(self, config: pytest.Config, long_files: set[str], durations: Mapping[str, Duration]) -> None:
        self._config = config
        self._durations = durations
        named = {(config.invocation_params.dir / argument.partition("::")[0]).resolve() for argument in config.args}
        paths = {file: config.rootpath / file for file in long_files - set(REQUIRED)}
        self._omitted = {file for file, path in paths.items() if not named.isdisjoint(path.parents)}
        self._omitted -= {file for file, path in paths.items() if path in named}
        self._ignored = {paths[file] for file in self._omitted - _REQUIRED_FILES}

    def pytest_ignore_collect(self, collection_path: Path) -> bool | None:
        """Importing the omitted files would take as long as collecting the others."""
        return True if collection_path in self._ignored else None

    def pytest_collection_modifyitems(self, config: pytest.Config, items: list[pytest.Item]) -> None:
        _deselect(config, items, {item for item in items if not _is_short(item, self._omitted)})

    @pytest.hookimpl(wrapper=True, tryfirst=True)  # after all other summaries
    def pytest_sessionfinish(self) -> Iterator[None]:
        yield
        if hasattr(self._config, "workerinput"):
            return
        cpu_s = sum(self._durations[file].cpu_s for file in self._omitted)
        terminal = self._config.get_terminal_writer()
        terminal.line()
        terminal.line(
            f"Omitted: the tests marked slow, and {len(self._omitted)} long files ({cpu_s:.0f} s of CPU time)."
        )
        terminal.line("`make test-long` runs those. `make test SLOW=1` runs both tiers, as CI does.")
        terminal.line("`make release-check` runs the exhaustive, generated and stress tests, which CI omits too.")


class _CollectionProgress:
    """In one worker: xdist prints nothing until all workers have collected their tests."""

    def __init__(self) -> None:
        self._files = 0

    def pytest_collectreport(self, report: pytest.CollectReport) -> None:
        if report.nodeid.endswith(".py"):
            self._files += 1
            if self._files % _PROGRESS_FILES == 0:
                print(f"collected {self._files} files", file=sys.stderr, flush=True)
