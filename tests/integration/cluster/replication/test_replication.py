"""Two real clusters, and the commands of docs/operations/replication.md as an operator types them."""

import os
import re
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from support.manual.administrator import log_in
from support.manual.logins import as_root
from support.processes.running import Running, eventually, own_cluster, running_cluster

from holdfast.client import errors
from holdfast.client.replication import promote

PAGES = Path(__file__).resolve().parents[4] / "docs/operations"
PAGE = (PAGES / "replication.md").read_text()


def blocks(name: str, page: str = "replication") -> str:
    text = (PAGES / f"{page}.md").read_text()
    found = re.findall(rf"<!-- try: {name} -->\n *```sh\n(.*?) *```", text, re.DOTALL)
    assert found
    return "\n".join(found)


@pytest.fixture(scope="module")
def both() -> Iterator[tuple[Running, Running]]:
    with running_cluster(1) as london, running_cluster(1) as paris:
        yield london, paris


rome = own_cluster(1)


@pytest.fixture(scope="module")
def paste(both: tuple[Running, Running], tmp_path_factory: pytest.TempPathFactory) -> Callable[[str], str]:
    """Run lines in a shell with the environment that the page assumes."""
    folder = tmp_path_factory.mktemp("desk")
    for name, running in zip(("london", "paris"), both, strict=True):
        settings = {
            "ADDR": running.cluster.nodes[0].api_address,
            "CACERT": running.cluster.ca_file,
            "TOKEN": log_in(running) if name == "london" else running.token,  # paris is a new cluster
        }
        (folder / f"{name}.env").write_text("".join(f"export HOLDFAST_{k}={v}\n" for k, v in settings.items()))
    (folder / "paris-keys.txt").write_text("\n".join(both[1].shares) + "\n")
    functions = re.findall(r"^(?:at|london|paris)\(\) .*$", PAGE, re.MULTILINE)
    environment = os.environ | {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}", "HOME": str(folder)}

    def run(lines: str) -> str:
        pasted = subprocess.run(
            ["bash", "-e", "-o", "pipefail", "-c", "\n".join([*functions, lines])],
            cwd=folder,
            env=environment,
            capture_output=True,
            text=True,
            timeout=120,
            check=False,
        )
        assert pasted.returncode == 0, f"{lines}\n{pasted.stdout}\n{pasted.stderr}"
        return pasted.stdout

    return run


def status(running: Running, kind: str = "dr") -> dict:
    with running.cluster.client() as client:
        return client.logical.read(f"sys/replication/{kind}/status").data


def test_performance_secondary_uses_own_tokens_and_forwards_writes(
    both: tuple[Running, Running], rome: Running
) -> None:
    london, _ = both
    base = "sys/replication/performance"
    with london.client() as there, rome.client() as here:
        there.kv.put("shared", {"from": "london"})
        there.logical.write("sys/mounts/hidden", {"type": "kv", "options": {"version": "2"}})
        there.logical.write("hidden/data/x", {"data": {"a": "1"}})
        there.logical.write("sys/mounts/own", {"type": "kv", "local": True})
        there.logical.write("own/data/x", {"data": {"a": "london"}})
        there.logical.write(f"{base}/primary/enable", {})
        with pytest.raises(errors.InvalidArgument, match="at least 10s"):
            there.logical.write("sys/replication/dr/primary/config", {"stop_writes_after": "2s"})
        token = there.logical.write(f"{base}/primary/secondary-token", {"id": "rome"}).data["token"]
        here.logical.write(f"{base}/secondary/enable", {"token": token})
        eventually(lambda: here.kv.get("shared").data == {"from": "london"}, "rome serves, under its own token")
        with pytest.raises(errors.Unauthenticated):
            rome.cluster.client(token=london.token).kv.get("shared")
        made = there.logical.write("auth/token/create-orphan", {"type": "batch", "policies": ["default"]}).auth
        with rome.cluster.client(token=made["client_token"]) as traveller:
            assert traveller.logical.read("auth/token/lookup-self").data["type"] == "batch"
        assert here.kv.put("shared", {"from": "rome"}).version == 2
        assert here.kv.get("shared").data == there.kv.get("shared").data == {"from": "rome"}
        with pytest.raises(errors.NotFound):
            here.logical.read("own/data/x")
        here.logical.write("own/data/x", {"data": {"a": "rome"}})
        assert there.logical.read("own/data/x").data["data"] == {"a": "london"}
        there.logical.write("sys/namespaces/team", {})
        in_team = eventually(lambda: here.logical.write("team/auth/token/create", {}).auth, "tokens of a new namespace")
        known = here.logical.write("team/auth/token/lookup", {"token": in_team["client_token"]}).data
        assert known["accessor"] == in_team["accessor"]
        assert here.logical.read("hidden/data/x").data["data"] == {"a": "1"}
        there.logical.write(f"{base}/primary/paths-filter/rome", {"mode": "deny", "paths": ["hidden"]})

        def gone() -> bool:
            try:
                return here.logical.read("hidden/data/x").data is None
            except errors.FailedPrecondition as error:
                return errors.MOUNT_GONE.items() <= error.details.items()

        eventually(gone, "what is filtered out is gone, but does not look deleted")
        there.logical.write("sys/mounts/empty", {"type": "kv"})
        eventually(lambda: "empty/" in here.logical.read("sys/mounts").data, "a new mount arrives")
        with pytest.raises(errors.NotFound):
            here.logical.read("empty/data/x")
        with pytest.raises(errors.FailedPrecondition, match="paths filter"):
            here.logical.delete("sys/mounts/hidden")
        report = here.logical.write(f"{base}/secondary/promote", {"dry_run": True}).data
        assert report["promotable"]
        assert "hidden/" in report["missing_paths"]
        there.logical.delete(f"{base}/primary/paths-filter/rome")


def test_excluded_secrets_do_not_look_deleted_after_a_promotion() -> None:
    base = "sys/replication/performance"
    with running_cluster(1) as oslo, running_cluster(1) as bern, oslo.client() as there, bern.client() as here:
        there.kv.put("shared", {"a": "1"})
        there.logical.write("sys/mounts/hidden", {"type": "kv", "options": {"version": "2"}})
        there.logical.write("hidden/data/x", {"data": {"a": "1"}})
        there.logical.write(f"{base}/primary/enable", {})
        token = there.logical.write(f"{base}/primary/secondary-token", {"id": "bern"}).data["token"]
        there.logical.write(f"{base}/primary/paths-filter/bern", {"mode": "deny", "paths": ["hidden"]})
        here.logical.write(f"{base}/secondary/enable", {"token": token})
        eventually(lambda: here.kv.get("shared").data, "bern serves")
        oslo.cluster.nodes[0].kill()
        here.logical.write(f"{base}/secondary/promote", {"force": True})
        eventually(lambda: status(bern, "performance")["mode"] == "primary", "bern is promoted")
        for read, path in ((here.logical.read, "hidden/data/x"), (here.logical.list, "hidden/metadata")):
            with pytest.raises(errors.FailedPrecondition, match="unsent apply"):
                read(path)
        here.logical.write("hidden/data/y", {"data": {"a": "1"}})
        here.logical.write("sys/mounts/empty", {"type": "kv"})
        for mount in ("secret", "hidden", "empty"):
            with pytest.raises(errors.NotFound):
                here.logical.read(f"{mount}/data/x")


def test_dr_secondary_replaces_performance_secondary(both: tuple[Running, Running], rome: Running) -> None:
    london, _ = both
    assert status(rome, "performance")["mode"] == "secondary", "the test before has left it so"
    with running_cluster(1) as milan, london.client() as there:
        with rome.client() as client, milan.client() as here:
            client.logical.write("sys/replication/dr/primary/enable", {})
            key = here.logical.write("sys/replication/dr/secondary/generate-public-key", {}).data
            asked = {"id": "milan", **key}
            token = client.logical.write("sys/replication/dr/primary/secondary-token", asked).data["token"]
            address = f" https://{rome.cluster.nodes[0].api_address}/"
            given = {"token": token, "primary_api_addr": address}
            here.logical.write("sys/replication/dr/secondary/enable", given)
            eventually(lambda: status(milan)["whole"], "milan has a copy")
            own = client.logical.write("auth/token/create", {"policies": ["root"]}).auth["client_token"]
            eventually(lambda: status(rome)["secondaries"][0]["lag_entries"] == 0, "milan has that token")
            health = client.logical.read("sys/health").data
            assert (health["replication_dr_mode"], health["replication_performance_mode"]) == ("primary", "secondary")
        rome.cluster.nodes[0].kill()
        there.kv.put("shared", {"from": "london, late"})
        with milan.cluster.client(token=own) as here:
            promote(here, milan.shares)
            eventually(lambda: here.kv.get("shared").data == {"from": "london, late"}, "milan follows london")
            here.kv.put("shared", {"from": "milan"})
        assert there.kv.get("shared").data == {"from": "milan"}
        there.logical.write("sys/replication/performance/primary/revoke-secondary", {"id": "rome"})
        for path in ("mounts/hidden", "mounts/own", "namespaces/team"):
            there.logical.delete(f"sys/{path}")


def test_documented_failover_promotes_secondary_and_old_primary_rejoins(
    both: tuple[Running, Running], paste: Callable[[str], str]
) -> None:
    london, paris = both
    failover = blocks("setup", "operation-token") + blocks("(?:check|promote)", "failover")
    begin = blocks("replication").replace(
        " > paris-token.txt", " | fold -w 70 > paris-token.txt"
    )  # as mail and terminals do
    with london.client() as client:
        client.kv.put("myapp/db", {"password": "1"})
        with as_root("operations/replication", paris.token):
            assert "secondary" in paste(f"{begin}grep _TOKEN= london.env >> paris.env")
        eventually(lambda: status(paris)["whole"], "paris has a copy")
        client.kv.put("myapp/db", {"password": "2"})
        eventually(lambda: status(london)["secondaries"][0]["lag_entries"] == 0, "paris has everything")
    with (
        paris.cluster.client(token=london.token, timeout_s=2) as client,
        pytest.raises(errors.Unavailable, match="serves nothing"),
    ):
        client.kv.get("myapp/db")
    with paris.cluster.client(token=london.token) as client:
        assert client.sys.health().state == "dr_secondary"
        assert "Records Checked" in paste(failover)
        assert client.kv.get("myapp/db").data == {"password": "2"}
        client.kv.put("myapp/db", {"password": "3"})
        eventually(lambda: status(london)["mode"] == "secondary" and status(london)["whole"], "london follows")
        eventually(lambda: status(paris)["secondaries"][0]["connection_status"] == "connected", "paris knows of london")


def test_old_primary_retains_unsent_writes_for_review(
    both: tuple[Running, Running], paste: Callable[[str], str]
) -> None:
    london, paris = both
    assert status(paris)["mode"] == "primary", "the test before has left it so"
    london.cluster.nodes[0].kill()
    with paris.cluster.client(token=london.token) as client:
        client.kv.put("myapp/db", {"password": "only in paris"})
    paris.cluster.nodes[0].kill()
    london.restart(london.cluster.nodes)
    with london.client() as client:
        promote(client, london.shares)
        eventually(lambda: client.kv.get("myapp/db").data == {"password": "3"}, "london serves")
    paris.restart(paris.cluster.nodes)
    eventually(lambda: status(paris)["mode"] == "secondary" and status(paris)["whole"], "paris follows")
    assert status(paris)["has_unsent"]
    shown = paste(blocks("unsent", "unsent-changes").replace("london", "paris"))
    assert "secret/myapp/db" in shown
    assert "only in paris" in shown
    with london.client() as client:
        assert client.kv.get("myapp/db").data == {"password": "only in paris"}
    assert "secret/myapp/db" not in paste("paris read sys/replication/dr/unsent")
