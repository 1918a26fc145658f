"""`holdfast migrate vault-snapshot` with a snapshot of a real Vault. The tests are in the package `vault_snapshot`.

They are collected here because test files are distributed to workers, and each worker would need its own Vault.
"""

import contextlib
import importlib
import pkgutil
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from support.command import Holdfast
from support.running import Running, running_cluster
from support.vault_snapshots import Api, RaftVault, raft_vault

pytestmark = pytest.mark.slow

_PACKAGE = "integration.vault_snapshot"
pytest.register_assert_rewrite(_PACKAGE)
AREAS = [
    importlib.import_module(f"{_PACKAGE}.{module.name}")
    for module in pkgutil.iter_modules([str(Path(__file__).with_name("vault_snapshot"))])
]


def _needs_activation(test_class: type) -> bool:
    return any("activated" in mark.args for mark in getattr(test_class, "pytestmark", ()))


_CLASSES = [value for area in AREAS for name, value in vars(area).items() if name.startswith("Test")]
assert len({test_class.__name__ for test_class in _CLASSES}) == len(_CLASSES), "two areas use the same class name"
globals().update({test_class.__name__: test_class for test_class in sorted(_CLASSES, key=_needs_activation)})


@dataclass(frozen=True)
class Imported:
    """The finished import. `held` has the result of each area's `fill`, and `report` is the command's JSON output."""

    running: Running
    holdfast: Holdfast
    snapshot: Path
    held: dict[str, Any]
    exit_code: int
    report: dict[str, Any]

    def findings(self, prefix: str = "") -> list[dict[str, str]]:
        """Return the findings about objects whose names begin with `prefix`."""
        return [finding for finding in self.report["findings"] if finding["name"].startswith(prefix)]


@pytest.fixture(scope="module")
def vault() -> Iterator[RaftVault]:
    with raft_vault() as server:
        yield server


@pytest.fixture(scope="module")
def imported(request: pytest.FixtureRequest, vault: RaftVault) -> Iterator[Imported]:
    selected = {item.cls.__module__ for item in request.session.items if getattr(item, "cls", None)}
    with contextlib.ExitStack() as stack:
        held = {area.__name__: area.fill(vault, stack) for area in AREAS if area.__name__ in selected}
        snapshot = vault.save_snapshot(vault.directory / "vault.snap")
        running = stack.enter_context(running_cluster(1))
        holdfast = Holdfast(running)
        ended = holdfast.run("-format=json migrate vault-snapshot", str(snapshot), stdin="\n".join(vault.keys[1:]))
        assert ended.out, ended.err
        print(ended.out)
        yield Imported(running, holdfast, snapshot, held, ended.code, ended.json)


@pytest.fixture(scope="module")
def cluster(imported: Imported) -> Iterator[Api]:
    with contextlib.closing(Api.of_cluster(imported.running)) as api:
        yield api


@pytest.fixture(scope="module")
def activated(cluster: Api) -> None:
    cluster.write("sys/import/activate")


@pytest.fixture
def held(request: pytest.FixtureRequest, imported: Imported) -> Any:
    return imported.held[request.cls.__module__]
