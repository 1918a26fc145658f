"""`holdfast migrate vault-snapshot` with a snapshot of a real Vault. The tests are in the package `vault_snapshot`.

They are collected here because test files are distributed to workers, and each worker would need its own Vault.

To test another source, set SNAPSHOT_SOURCE to the path of its program, such as OpenBao's. With two paths separated by a
colon, the first program writes the data, and the second takes the snapshot after an upgrade.
"""

import contextlib
import importlib
import os
import pkgutil
import signal
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from support.processes.command import Holdfast
from support.processes.fork_server import extend_election_timeouts
from support.processes.running import Running, running_cluster
from support.vault.vault_snapshots import Api, RaftVault, raft_vault

from holdfast.client.cli.migrate.snapshot_output import as_json
from holdfast.client.migration.json_api import JsonApi
from holdfast.client.migration.snapshot import importer
from holdfast.client.migration.snapshot.seals import ShamirSeal
from holdfast.client.migration.snapshot.unseal_keys import parse_keys
from holdfast.client.migration.verification.checks import verify_live, verify_snapshot
from holdfast.client.migration.verification.comparison import Result

pytestmark = [pytest.mark.slow, pytest.mark.loopback_only]

_SOURCE, _, _UPGRADE = os.environ.get("SNAPSHOT_SOURCE", "").partition(":")

_PACKAGE = "integration.client.migration.vault_snapshot"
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
    """The finished import. `held` has the result of each area's `fill`, and `report` is the command's JSON output.

    The import ran twice. The first run was interrupted after its last step, with the report `interrupted_report`, and
    `interrupted_status` is the HTTP status of a read with Vault's root token between the runs.
    """

    running: Running
    holdfast: Holdfast
    snapshot: Path
    held: dict[str, Any]
    exit_code: int
    report: dict[str, Any]
    interrupted_report: dict[str, Any]
    interrupted_status: int
    verification: Result
    """The comparison with the snapshot, before any test has changed the cluster."""
    live_verification: Result

    def findings(self, prefix: str = "") -> list[dict[str, str]]:
        """Return the findings about objects whose names begin with `prefix`."""
        return [finding for finding in self.report["findings"] if finding["name"].startswith(prefix)]


@pytest.fixture(scope="module")
def vault() -> Iterator[RaftVault]:
    with raft_vault(_SOURCE) as server:
        yield server


@pytest.fixture(scope="module")
def imported(request: pytest.FixtureRequest, vault: RaftVault) -> Iterator[Imported]:
    selected = {item.cls.__module__ for item in request.session.items if getattr(item, "cls", None)}
    if selected & {
        f"{_PACKAGE}.damaged_records",
        f"{_PACKAGE}.altered_parameters",
    }:  # they use the records of all areas
        selected = {area.__name__ for area in AREAS}
    with contextlib.ExitStack() as stack:
        held = {area.__name__: area.fill(vault, stack) for area in AREAS if area.__name__ in selected}
        if _UPGRADE:
            vault.stop()
            vault.start(_UPGRADE)
        snapshot = vault.save_snapshot(vault.directory / "vault.snap")
        running = stack.enter_context(running_cluster(1, lambda cluster: extend_election_timeouts(cluster.nodes)))
        holdfast = Holdfast(running)
        command, keys = ("-format=json migrate vault-snapshot", str(snapshot)), "\n".join(vault.keys[1:])
        with mock.patch.object(importer, "finish_import", side_effect=KeyboardInterrupt) as finish:
            ended = holdfast.run(*command, stdin=keys)
        assert ended.code == -signal.SIGINT, ended.err
        assert "Run the same command again" in ended.err
        with contextlib.closing(Api.of_cluster(running)) as api:
            status = api.request("GET", "sys/mounts", token=vault.token).status_code
        ended = holdfast.run(*command, stdin=keys)
        assert ended.out, ended.err
        print(ended.out)
        interrupted = as_json(finish.call_args.args[1])
        seal = ShamirSeal(parse_keys(keys, "the keys"), 2)
        with (
            snapshot.open("rb") as file,
            importer.open_snapshot(file, lambda _: seal) as barrier,
            running.client() as client,
            JsonApi(vault.url, {"X-Vault-Token": vault.token}) as source,
        ):
            verification = verify_snapshot(barrier, client)
            live = verify_live(client, source)
        yield Imported(
            running, holdfast, snapshot, held, ended.code, ended.json, interrupted, status, verification, live
        )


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
