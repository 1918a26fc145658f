"""The last release's programs, and the data of releases up to 0.7.0, work with the current build (`tests/released`).

The archive of 0.7.0 has every earlier kind of state, so CI starts nodes on it and on the oldest. Later archives have
only the kinds that their release added, and a test file each.
"""

import json
import os
import subprocess
import sys
import time
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

import pytest
from support.processes.command import run_cli
from support.processes.http_node import Node
from support.processes.running import Running, eventually
from support.released import (
    LAST_RELEASE,
    RELEASED,
    RELEASES,
    api_surface,
    extract,
    rewound,
    self_initialized,
    source_path,
    surface,
)
from support.released import level_2 as released_level_2
from support.released import level_3 as released_level_3
from support.released import level_4 as released_level_4
from support.released import level_5 as released_level_5
from support.released import level_6 as released_level_6
from support.released import state as released_state
from support.released.breaks import Missing, find_protocol_breaks, find_unannounced

from holdfast.client.local import LocalCluster
from holdfast.storage.feature_level import FLOOR_LEVEL, NEWEST_LEVEL

ROOT = Path(__file__).parents[3]
LAST_COMMIT = RELEASES[LAST_RELEASE]

ROLE_ID, SECRET_ID = "820a7a0c-9957-4dec-94c8-35b37f880034", "5f73f826-13c4-4923-a16e-8f277706db57"
PERIODIC_TOKEN = "hfs.S5dYWyIBQjPGSOHhWeCc4pmvc6cGDZakFNmKZdnj_-8"
PERIODIC_TOKEN_EXPIRES_S = 1829146507  # 2027-12-18T16:15:07Z
STORED_JSON = {"text": "line1\nline2", "nested": {"list": [1, 2.5, True, None, "x"]}, "big": 12345678901234567890}


def select_releases(releases: Iterable[str], *in_ci: str) -> list[Any]:
    """Return these releases as parameters. Only the release check runs those that are not `in_ci`."""
    return [one if one in in_ci else pytest.param(one, marks=pytest.mark.exhaustive) for one in releases]


def assert_announced(missing: Missing) -> None:
    unannounced = find_unannounced(missing, (ROOT / "CHANGELOG.md").read_text())
    assert not unannounced, "keep these, or name them in backticks in CHANGELOG.md, with the upgrade step"


def test_documented_names_commands_and_settings_remain() -> None:
    released = set((RELEASED / f"surface-{LAST_COMMIT}.txt").read_text().splitlines())
    assert_announced(surface.name_missing(released - surface.list_implemented()))


def test_surface_for_the_next_release_has_only_what_the_manual_shows() -> None:
    documented = surface.list_documented()
    assert {"flag holdfast kv get --mount", "setting api.bind", "name holdfast.client.Client.kv.get"} <= documented
    assert documented < surface.list_implemented()


def test_grpc_services_are_not_broken() -> None:
    assert_announced(find_protocol_breaks(RELEASED / f"protocol-{LAST_COMMIT}.binpb"))


@pytest.mark.slow
def test_routes_parameters_and_metrics_remain() -> None:
    released = (RELEASED / f"api-{LAST_COMMIT}.txt").read_text()
    assert_announced(api_surface.find_missing(released, api_surface.surface()))


class Command:
    """The `holdfast` command as a script runs it: a release's (with `pythonpath`) as a process, today's in process."""

    def __init__(self, environment: Mapping[str, str], pythonpath: Path | None = None) -> None:
        clean = {k: v for k, v in os.environ.items() if not k.startswith(("HOLDFAST_", "VAULT_", "BAO_", "PYTHONPATH"))}
        self._environment = clean | environment | ({"PYTHONPATH": str(pythonpath)} if pythonpath else {})

    def run(self, *arguments: str, **environment: str) -> subprocess.CompletedProcess[str]:
        if "PYTHONPATH" not in self._environment:
            ended = run_cli(self._environment | environment, Path(self._environment["HOME"]), "", *arguments)
            return subprocess.CompletedProcess(arguments, ended.code, ended.out, ended.err)
        command = [sys.executable, "-P", "-m", "holdfast.client.cli.main", *arguments]
        return subprocess.run(command, capture_output=True, text=True, env=self._environment | environment, timeout=60)

    def data(self, *arguments: str, **environment: str) -> Any:
        done = self.run(*arguments, "-format=json", **environment)
        assert done.returncode == 0, f"holdfast {' '.join(arguments)}: {done.stderr or done.stdout}"
        answer = json.loads(done.stdout)
        return answer["data"] if isinstance(answer, dict) and "data" in answer else answer

    def secret(self, *arguments: str, **environment: str) -> Any:
        return self.data("kv", "get", *arguments, **environment)["data"]

    def program(self, text: str) -> None:
        done = subprocess.run([sys.executable, "-c", text], capture_output=True, text=True, env=self._environment)
        assert done.returncode == 0, done.stderr


@pytest.fixture
def stored(tmp_path: Path) -> Iterator[Command]:
    """A current node on the data folder of 0.1.0, with new certificates, unsealed with the original shares."""
    folder = extract("data-4d218e3.tar.gz", tmp_path / "released")
    cluster = LocalCluster.create(tmp_path / "cluster", 1)
    node, token = cluster.nodes[0], (folder / "root-token.txt").read_text().strip()
    (folder / "data").rename(node.data_dir)
    with cluster:
        cluster.start()
        cluster.wait_listening()
        with cluster.client(token=token) as client:
            for share in (folder / "shares.txt").read_text().split()[:3]:
                eventually(lambda share=share: client.sys.unseal(share), "a share is taken")
            eventually(lambda: client.kv.list(""), "the node serves")
        environment = {"ADDR": node.api_bind, "CACERT": str(cluster.ca_file), "TOKEN": token}
        yield Command({f"HOLDFAST_{name}": value for name, value in environment.items()} | {"HOME": str(tmp_path)})


def test_data_from_0_1_0_is_readable(stored: Command) -> None:
    for version in (1, 2, 3):
        found = stored.secret(f"-version={version}", "secret/app/db")
        assert found == {"username": "admin", "password": f"pw-{version}"}
    assert stored.secret("secret/app/json") == STORED_JSON
    assert stored.secret("secret/ünï cödé/näme") == {"clé": "välue €"}
    assert stored.secret("secret/app/destroyed") == {"a": "2"}
    assert stored.secret("secret/app/after-rotation") == {"new": "key"}
    assert stored.secret("-mount=team/two", "s") == {"y": "2"}
    assert stored.secret("-namespace=tenant", "secret/t") == {"z": "3"}
    assert stored.data("read", "plain/one") == {"x": "1"}
    deleted = stored.run("kv", "get", "secret/app/deleted")
    assert (deleted.returncode, "version 2 is deleted" in deleted.stderr) == (2, True)
    assert stored.run("kv", "undelete", "-versions=2", "secret/app/deleted").returncode == 0
    assert stored.secret("secret/app/deleted") == {"a": "2"}
    metadata = stored.data("kv", "metadata", "get", "secret/app/db")
    assert (metadata["custom_metadata"], metadata["max_versions"]) == ({"owner": "team-a"}, 5)
    assert {"app", "default", "root"} <= set(stored.data("policy", "list"))
    read = stored.run("kv", "get", "secret/app/db", HOLDFAST_TOKEN=PERIODIC_TOKEN)
    assert read.returncode == (0 if time.time() < PERIODIC_TOKEN_EXPIRES_S else 2), read.stderr
    assert stored.run("kv", "put", "secret/app/db", "a=b", HOLDFAST_TOKEN=PERIODIC_TOKEN).returncode == 2
    for login in (
        ("-method=userpass", "username=amy", "password=pw-amy"),
        ("-method=approle", f"role_id={ROLE_ID}", f"secret_id={SECRET_ID}"),
    ):
        token = stored.run("login", "-no-store", "-field=token", *login)
        assert token.returncode == 0, token.stderr
        assert stored.secret("secret/app/db", HOLDFAST_TOKEN=token.stdout.strip())


@pytest.mark.slow
@pytest.mark.exhaustive
def test_data_from_0_2_0_works_from_directory_and_snapshot(tmp_path: Path) -> None:
    folder = extract("data-facea219.tar.gz", tmp_path / "released")
    facts = json.loads((folder / "facts.json").read_text())
    with Node(tmp_path / "upgraded", folder / "data") as node:
        released_state.check(node, facts)
        assert node.http("POST", "/v1/sys/feature-level", {"levle": 1})[0] == 400
        assert node.read("sys/feature-level")["level"] == FLOOR_LEVEL
        assert node.write("sys/feature-level")["level"] == NEWEST_LEVEL
        released_state.check_transit_decrypts(node, facts)
    with Node(tmp_path / "restored") as node:
        node.restore(folder / "state.hfsnap", folder / "keys.json")
        released_state.check(node, facts)


CHECKS = {
    "0.3.0": released_level_2,
    "0.4.0": released_level_3,
    "0.5.0": released_level_4,
    "0.6.0": released_level_5,
    "0.7.0": released_level_6,
}


def node_for_archive(root: Path, data: Path | None = None) -> Node:
    """Return a node with the plugins and the settings that the archives need."""
    node = Node(root, data)
    node.configure(azure={"domain": released_level_5.AZURE_DOMAIN})
    (root / "revoked").mkdir()  # before the start, because one more failure would delay a revocation for minutes
    released_level_4.add_accounts_plugin(node, root / "revoked")
    released_level_6.add_buckets_plugin(node)
    return node


@pytest.fixture
def archive(release: str, tmp_path: Path) -> tuple[Path, dict[str, Any]]:
    """A release's extracted archive, and what the release returned when it wrote the archive."""
    folder = extract(f"data-{RELEASES[release]}.tar.gz", tmp_path / "released")
    return folder, json.loads((folder / "facts.json").read_text())


@pytest.mark.slow
@pytest.mark.parametrize("release", select_releases(CHECKS, "0.7.0"))
def test_released_primary_data_works(release: str, archive, tmp_path: Path) -> None:
    folder, facts = archive
    with node_for_archive(tmp_path / "upgraded", folder / "data") as node:
        assert node.read("sys/feature-level")["level"] == FLOOR_LEVEL
        CHECKS[release].check(node, facts)
        CHECKS[release].check_primary(node)
        if "history" in facts:
            replica = json.loads(node.run("operator", "raft", "replica", "-format=json"))
            assert replica["data"]["history_id"] == facts["history"]
        released_level_2.check_erasure_log(node, facts, folder / "earlier.hfsnap")


@pytest.mark.slow
@pytest.mark.exhaustive
@pytest.mark.parametrize("release", CHECKS)
def test_released_dr_secondary_works_after_promotion_at_the_newest_level(release: str, archive, tmp_path: Path) -> None:
    folder, facts = archive
    with node_for_archive(tmp_path / "promoted", folder / "secondary/data") as node:
        released_level_2.promote(node, folder / "secondary/keys.json")
        node.token = json.loads((folder / "keys.json").read_text())["root_token"]
        for former_primary in node.read(f"{released_level_2.DR}/status")["known_secondaries"]:  # blocks a new level
            batch_token = facts["tokens"].pop("batch")
            assert released_level_3.is_valid(node, batch_token) or time.time() > released_state.FIRST_EXPIRY_S
            node.write(f"{released_level_2.DR}/primary/revoke-secondary", id=former_primary)
            assert not released_level_3.is_valid(node, batch_token)
        assert node.write("sys/feature-level")["level"] == NEWEST_LEVEL
        CHECKS[release].check(node, facts)


@pytest.mark.slow
@pytest.mark.exhaustive
@pytest.mark.parametrize("release", CHECKS)
def test_released_snapshot_works_in_a_new_cluster(release: str, archive, tmp_path: Path) -> None:
    folder, facts = archive
    with node_for_archive(tmp_path / "restored") as node:
        node.restore(folder / "state.hfsnap", folder / "keys.json")
        CHECKS[release].check(node, facts)


@pytest.mark.slow
@pytest.mark.parametrize("release", select_releases(["0.4.0", "0.5.0", "0.6.0", "0.7.0"], "0.7.0"))
def test_released_drill_returns_to_its_safety_copy(archive, tmp_path: Path) -> None:
    folder = archive[0] / "drill"
    with node_for_archive(tmp_path / "upgraded", folder / "data") as node:
        released_level_3.check_drill(node, folder / "former-keys.json")


@pytest.mark.slow
@pytest.mark.parametrize("release", select_releases(["0.6.0", "0.7.0"], "0.7.0"))
def test_released_self_initialized_cluster_unseals_and_repairs_its_restore(archive, tmp_path: Path) -> None:
    folder, facts = archive
    with self_initialized.SelfInitializedNode(tmp_path / "upgraded", folder / "unattended") as node:
        self_initialized.check(node, facts["unattended"])


@pytest.mark.slow
@pytest.mark.parametrize("release", ["0.7.0"])
def test_released_rewound_cluster_recovers_its_keys(archive, tmp_path: Path) -> None:
    folder, facts = archive
    with Node(tmp_path / "upgraded", folder / "rewound/data") as node:
        rewound.check(node, facts["rewound"])


@pytest.mark.slow
@pytest.mark.exhaustive
@pytest.mark.parametrize("release", ["0.7.0"])
def test_released_snapshot_of_a_rewound_cluster_recovers_its_keys(archive, tmp_path: Path) -> None:
    folder, facts = archive
    with Node(tmp_path / "restored") as node:
        node.restore(folder / "rewound/state.hfsnap", folder / "rewound/keys.json")
        rewound.check(node, facts["rewound"])


PROGRAM = """
import asyncio
from holdfast.client import AsyncClient, Client, errors

with Client() as client:
    assert client.kv.put("old/db", {"username": "admin", "password": "pw-1"}).version == 1
    assert client.kv.put("old/db", {"username": "admin", "password": "pw-2"}, cas=1).version == 2
    assert client.kv.get("old/db").data["password"] == "pw-2"
    assert client.kv.get("old/db", version=1).data["password"] == "pw-1"
    try:
        client.kv.put("old/db", {}, cas=1)
    except errors.Conflict:
        pass
    else:
        raise AssertionError("check-and-set was not checked")
    try:
        client.kv.get("old/none")
    except errors.NotFound:
        pass
    else:
        raise AssertionError("there is no such secret")
    assert client.sys.seal_status().sealed is False
    assert sorted(peer.node_id for peer in client.raft.list_peers().peers) == ["node-1", "node-2", "node-3"]
    client.kv.put("old/large", {"text": "x" * 900_000})
    assert len(client.kv.get("old/large").data["text"]) == 900_000

async def main():
    async with AsyncClient() as client:
        await asyncio.gather(*(client.kv.put(f"old/many/{n}", {"n": n}) for n in range(20)))
        found = await asyncio.gather(*(client.kv.get(f"old/many/{n}") for n in range(20)))
        assert [secret.data["n"] for secret in found] == list(range(20))

asyncio.run(main())
"""


@pytest.mark.slow
def test_released_client_and_cli_work_with_current_nodes(running: Running, tmp_path: Path) -> None:
    source = source_path(LAST_RELEASE)
    addresses = ",".join(node.api_address for node in running.cluster.nodes)
    old = Command(
        {
            "HOLDFAST_ADDR": addresses,
            "HOLDFAST_CACERT": str(running.cluster.ca_file.resolve()),
            "HOLDFAST_TOKEN": running.token,
            "HOME": str(tmp_path),
        },
        pythonpath=source,
    )
    old.program(f"import holdfast; assert holdfast.__file__.startswith({str(source)!r}), holdfast.__file__")
    old.program(PROGRAM)
    assert old.secret("secret/old/db") == {"username": "admin", "password": "pw-2"}
    assert old.run("kv", "metadata", "put", "-max-versions=3", "secret/old/db").returncode == 0
    assert old.data("kv", "metadata", "get", "secret/old/db")["max_versions"] == 3
    policy = tmp_path / "app.hcl"
    policy.write_text('path "secret/data/old/*" { capabilities = ["read"] }\n')
    assert old.run("policy", "write", "app", str(policy)).returncode == 0
    made = old.run("token", "create", "-policy=app", "-ttl=5m", "-field=token")
    assert old.secret("secret/old/db", HOLDFAST_TOKEN=made.stdout.strip())["password"] == "pw-2"
    assert old.run("kv", "put", "secret/old/db", "a=b", HOLDFAST_TOKEN=made.stdout.strip()).returncode == 2
    assert old.run("status").returncode == 0
    snapshot = tmp_path / "state.snap"
    saved = old.run("operator", "raft", "snapshot", "save", str(snapshot))
    assert (saved.returncode, snapshot.stat().st_size > 0) == (0, True), saved.stderr
    assert old.run("operator", "raft", "autopilot", "state").returncode == 0
