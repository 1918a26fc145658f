"""A path that an empty variable has widened is rejected in every command that takes one, except in a revocation."""

import itertools
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from support.processes.command import CommandResult, Holdfast, run_as_vault
from support.processes.running import Running, running_cluster

from holdfast.client import Client, errors
from holdfast.client.cli.app import App

pytestmark = pytest.mark.slow

WARNING = "as if a variable were empty"

RECURSIVE_KV = [
    "kv delete -recursive {}",
    "kv undelete -recursive -since=1h {}",
    "kv destroy -recursive -permanent {}",
    "kv import {} -",
    "kv restore -recursive -at=now {}",
    "kv copy -recursive {} {other}",
    "kv move -recursive {} {other}",
    "kv move -recursive {other} {}",
]
RECURSIVE = [
    *RECURSIVE_KV,
    "secrets disable {}",
    "secrets move {} moved-{other}",
    "auth disable {}",
    "auth move {} moved-{other}",
    "namespace delete {}",
    "namespace lock {}",
    "namespace unlock {}",
]
REVOCATIONS = ["lease revoke -prefix {}", "token revoke -mode=path {}"]
READS = ["kv get {}", "kv metadata get {}"]
LISTS = ["kv list {}", "kv search {} db", "kv export {} -"]

_numbers = itertools.count()


class Cluster:
    """Runs command lines in which `{}` is a path, and `M` is a new mount with the secret `app/db`."""

    def __init__(self, running: Running, client: Client) -> None:
        self.client = client
        self.running = running
        self._holdfast = Holdfast(running)
        self.mount = f"m{next(_numbers)}"
        for mount in (self.mount, f"{self.mount}-other"):
            client.logical.write(f"sys/mounts/{mount}", {"type": "kv", "options": {"version": "2"}})
        client.kv.put("app/db", {"a": "1"}, mount=self.mount)

    def run(self, line: str, path: str, stdin: str = '{"app/db": {"a": "2"}}') -> CommandResult:
        words = line.format(path, other="M-other").replace("M", self.mount)
        return self._holdfast.run("", *shlex.split(words), stdin=stdin)

    def read_secret(self) -> dict[str, Any] | None:
        try:
            return self.client.kv.get("app/db", mount=self.mount).data
        except errors.NotFound:
            return None


@pytest.fixture(scope="module")
def running() -> Iterator[Running]:
    with running_cluster(1) as started:
        yield started


@pytest.fixture
def cluster(running: Running) -> Iterator[Cluster]:
    with running.client() as client:
        yield Cluster(running, client)


@pytest.mark.parametrize("line", REVOCATIONS)
def test_revocation_rejects_an_empty_path(cluster: Cluster, line: str) -> None:
    token = cluster.client.logical.write("auth/token/create", {"ttl": "1h"}).auth["client_token"]
    for path in ["''", "/", "//"]:
        assert cluster.run(line, path).code == 1, path
    assert cluster.client.logical.write("auth/token/lookup", {"token": token}).data


def test_lock_and_unlock_name_their_target(cluster: Cluster) -> None:
    assert cluster.run("namespace create {}", "M-team").code == 0
    for line in ("namespace lock {}", "namespace unlock {}"):
        result = cluster.run(line, "M-team")
        assert (result.code, "Target: " in result.err) == (0, True), result


@pytest.mark.parametrize("line", REVOCATIONS)
def test_stray_slashes_never_stop_a_revocation(cluster: Cluster, line: str) -> None:
    token = cluster.client.logical.write("auth/token/create", {"ttl": "1h"}).auth["client_token"]
    assert cluster.run(line, "/auth//token/create//").code == 0
    with pytest.raises(errors.HoldfastError):
        cluster.client.logical.write("auth/token/lookup", {"token": token})


@pytest.mark.parametrize("line", RECURSIVE)
def test_recursive_command_rejects_an_empty_path_and_an_empty_segment(cluster: Cluster, line: str) -> None:
    with_mount = ["-mount=M ''", "-mount=M app//", "-mount=M// app"] if line in RECURSIVE_KV else []
    for path in ["''", "/", "M//", "M//app", "//M", *with_mount]:
        result = cluster.run(line, path)
        assert result.code == 1, (path, result)
        assert " is empty" in result.err or "has an empty segment" in result.err, (path, result)
    assert cluster.read_secret() == {"a": "1"}


@pytest.mark.parametrize("line", RECURSIVE)
def test_recursive_command_rejects_a_slash_at_either_end(cluster: Cluster, line: str) -> None:
    with_mount = (
        ["-mount=M /app", "-mount=M /", "-mount=M/ app", "-mount=/M app", "-mount=/ M/app"]
        if line in RECURSIVE_KV
        else []
    )
    for path in ["M/", "M/app/", "/M", *with_mount]:
        result = cluster.run(line, path)
        assert (result.code, WARNING in result.err) == (1, True), (path, result)
    assert cluster.read_secret() == {"a": "1"}


@pytest.mark.parametrize(
    ("line", "path"),
    [
        ("kv destroy -recursive -permanent {}", "M/"),
        ("kv delete -recursive {}", "-mount=M /app"),
        ("kv delete -recursive {}", "-mount=M/ app"),
        ("kv delete {}", "-mount=M /app/db"),
        ("kv delete {}", "-mount=/ M/app/db"),
        ("kv move {} {other}", "M/"),
        ("secrets disable {}", "M/"),
        ("kv metadata delete {}", "M/app/db/"),
        ("kv delete {}", "M/app//db"),
        ("delete {}", "M/metadata//app/db"),
    ],
)
def test_doubtful_spelling_changes_nothing(cluster: Cluster, line: str, path: str) -> None:
    result = cluster.run(line, path)
    assert (result.code, result.err.count(WARNING)) == (1, 1), result
    assert cluster.read_secret() is not None


@pytest.mark.parametrize(("answer", "is_deleted"), [("yes\n", True), ("no\n", False)])
def test_only_a_person_confirms_a_doubtful_spelling(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, answer: str, is_deleted: bool
) -> None:
    monkeypatch.setattr(App, "interactive", True)
    result = cluster.run("kv delete -recursive -yes {}", "M/", stdin=answer)
    assert "Is this what you mean?" in result.err
    assert (cluster.read_secret() is None) == is_deleted


@pytest.mark.parametrize(
    ("line", "path"),
    [
        *itertools.product(READS, ["M//app/db", "-mount=M /app/db"]),
        *itertools.product(LISTS, ["M/app//", "-mount=M /app"]),
    ],
)
def test_read_with_an_empty_segment_is_rejected(cluster: Cluster, line: str, path: str) -> None:
    result = cluster.run(line, path)
    assert (result.code, WARNING in result.err, result.out) == (1, True, ""), result


@pytest.mark.parametrize(
    ("line", "path"),
    [
        *itertools.product(LISTS, ["M/", "M/app/", "-mount=M /"]),
        *itertools.product(RECURSIVE_KV[:-1], ["M", "M/app"]),
        ("kv get {}", "M/app/db"),
        ("kv put {} a=2", "-mount=M/ app/db"),
        ("kv move M/app/db {}", "M/old/"),
    ],
)
def test_unambiguous_spelling_causes_no_warning(cluster: Cluster, line: str, path: str) -> None:
    result = cluster.run(line, path)
    assert (result.code, WARNING in result.err) == (0, False), result


@pytest.mark.parametrize("line", REVOCATIONS)
def test_revocation_with_a_final_slash_is_never_rejected(cluster: Cluster, line: str) -> None:
    logical = cluster.client.logical
    logical.write(f"sys/auth/{cluster.mount}", {"type": "userpass"})
    logical.write(f"auth/{cluster.mount}/users/amy", {"password": "a long password"})
    login = logical.write(f"auth/{cluster.mount}/login/amy", {"password": "a long password"})
    result = cluster.run(line, "auth/M/login/")
    assert (result.code, "slash" in result.err) == (0, True), result
    with pytest.raises(errors.HoldfastError):
        logical.write("auth/token/lookup", {"token": login.auth["client_token"]})


def test_vault_command_ignores_empty_segments(cluster: Cluster, tmp_path: Path) -> None:
    running = cluster.running
    environment = {
        "VAULT_ADDR": f"https://{running.cluster.nodes[0].api_address}",
        "VAULT_CACERT": str(running.cluster.ca_file),
        "VAULT_TOKEN": running.token,
    }
    for words in (["kv", "get", f"{cluster.mount}//app/db"], ["secrets", "disable", f"{cluster.mount}//"]):
        result = run_as_vault(environment, tmp_path, *words)
        assert (result.code, result.err) == (0, ""), result
    assert cluster.read_secret() is None
