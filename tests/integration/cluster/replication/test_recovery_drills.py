"""docs/operations/drills.md as an operator types it, against real nodes and a real database."""

import json
import os
import re
import socket
import ssl
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from support.manual.administrator import log_in
from support.manual.logins import as_root
from support.processes.running import Running, configured, eventually, running_cluster
from support.servers.postgres import postgres

from holdfast.client import errors
from holdfast.client.replication import DR

pytestmark = pytest.mark.slow

PAGE = (Path(__file__).resolve().parents[4] / "docs/operations/drills.md").read_text()


def block(name: str) -> str:
    [lines] = re.findall(rf"<!-- try: {name} -->\n```sh\n(.*?)```", PAGE, re.DOTALL)
    return lines


class Terminal:
    """A directory with the files that the page assumes."""

    def __init__(self, folder: Path, **clusters: Running) -> None:
        self.folder = folder
        for name, running in clusters.items():
            address, ca_file = running.cluster.nodes[0].api_address, running.cluster.ca_file
            token = log_in(running) if name == "london" else running.token  # the others are new clusters
            settings = {"ADDR": address, "CACERT": ca_file, "TOKEN": token}
            (folder / f"{name}.env").write_text("".join(f"export HOLDFAST_{k}={v}\n" for k, v in settings.items()))
            (folder / f"{name}-keys.txt").write_text("\n".join(running.shares) + "\n")

    def run(self, lines: str, *, code: int = 0) -> str:
        path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
        done = subprocess.run(
            ["bash", "-e", "-o", "pipefail", "-c", block("setup") + lines],
            cwd=self.folder,
            env=os.environ | {"PATH": path, "HOME": str(self.folder)},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=300,
            check=False,
        )
        assert done.returncode == code, done.stdout
        return done.stdout


def write(running: Running, path: str, /, **data: object) -> Any:
    with running.client() as client:
        return client.logical.write(path, data).data


def read(running: Running, path: str) -> Any:
    with running.client() as client:
        return client.logical.read(path).data


def follow(paris: Running, london: Running) -> None:
    write(london, f"{DR}/primary/enable")
    write(paris, f"{DR}/secondary/enable", token=write(london, f"{DR}/primary/secondary-token", id="paris")["token"])
    paris.token = london.token
    eventually(lambda: read(paris, f"{DR}/status")["whole"], "paris has a copy")


def health(running: Running) -> dict[str, Any]:
    context = ssl.create_default_context(cafile=running.cluster.ca_file)
    url = f"https://{running.cluster.nodes[0].api_address}/v1/sys/health"
    with urllib.request.urlopen(url, context=context, timeout=30) as response:
        return dict(json.load(response))


@pytest.fixture
def receiver() -> Iterator[socket.socket]:
    """An audit receiver. The datagrams of one test fit its buffer or are dropped, so nothing needs to read them."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as udp:
        udp.bind(("127.0.0.1", 0))
        udp.setblocking(False)
        yield udp


def received(receiver: socket.socket) -> bytes:
    """Return what has arrived since the previous call."""
    data = b""
    try:
        while True:
            data += receiver.recv(65536)
    except BlockingIOError:
        return data


def test_restore_drill_does_not_affect_production_until_ended(tmp_path: Path, receiver: socket.socket) -> None:
    target = tmp_path / "snapshots"
    saving = configured(snapshots={"target": str(target), "interval": "10s", "keep": 1})
    with ExitStack() as stack:
        database = stack.enter_context(postgres())
        london = stack.enter_context(running_cluster(1, saving))
        oslo = stack.enter_context(running_cluster(1, configured(workers=1)))
        write(london, "secret/data/myapp/db", data={"password": "from production"})
        write(london, "sys/mounts/db", type="database")
        write(london, "db/config/pg", **database.config)
        write(london, "db/roles/app", db_name="pg", creation_statements=['CREATE ROLE "{{name}}"'], default_ttl="1h")
        user = read(london, "db/creds/app")["username"]
        address = "{}:{}".format(*receiver.getsockname())
        write(london, "sys/audit/siem", type="socket", options={"address": address, "socket_type": "udp"})
        terminal = Terminal(tmp_path, london=london, oslo=oslo)

        with as_root("operations/drills", oslo.token):
            shown = terminal.run(block("restore"))
        assert "from production" in shown
        assert "may still be running" not in shown
        eventually(lambda: list(target.glob("*.hfsnap")), "production has saved a snapshot")
        london.cluster.nodes[0].kill()
        production_snapshots = set(target.glob("*.hfsnap"))
        oslo.token, oslo.shares = london.token, london.shares
        [node] = oslo.cluster.nodes
        saving(oslo.cluster)
        received(receiver)
        node.kill()
        oslo.restart([node])
        oslo.cluster.wait_serving()
        oslo.cluster.wait_for_workers()

        assert (health(oslo)["drill"], oslo.seal_status(node).drill) == (True, True)
        assert oslo.metric(node, "holdfast_drill") == 1
        write(oslo, "sys/leases/revoke-prefix/db", sync=False)
        with oslo.client() as client:
            client.kv.put("written/in-drill", {"a": "1"})
            for attempt in (
                lambda: client.logical.read("db/creds/app"),
                lambda: client.logical.write("sys/audit/other", {"type": "socket", "options": {"address": address}}),
                client.snapshots.list,
            ):
                with pytest.raises(errors.FailedPrecondition, match="drill"):
                    attempt()
        assert "written/in-drill" in terminal.run("oslo audit search -path=secret/data/written/in-drill")
        assert not received(receiver)
        assert database.users() == {user}

        terminal.run(block("end"))
        assert "drill" not in health(oslo)
        eventually(lambda: not database.users(), "the held revocation runs")
        eventually(lambda: read(oslo, "secret/data/myapp/db") and received(receiver), "the receiver gets entries")
        eventually(lambda: set(target.glob("*.hfsnap")) - production_snapshots, "the copy saves a snapshot")
        with oslo.client() as client:
            assert len(client.snapshots.list().snapshots) > len(production_snapshots)


@pytest.mark.exhaustive
def test_a_failover_drill_and_the_return_to_service(tmp_path: Path) -> None:
    with running_cluster(1) as london, running_cluster(1) as paris:
        write(london, "secret/data/myapp/db", data={"password": "from production"})
        follow(paris, london)
        terminal = Terminal(tmp_path, london=london, paris=replace(paris, token=""))

        assert "from production" in terminal.run(block("failover"))
        assert read(paris, "sys/drill") == {"drill": True, "origin": "dr-promotion"}
        write(paris, "secret/data/myapp/db", data={"password": "from the drill"})

        terminal.run(block("return"))
        status = read(paris, f"{DR}/status")
        assert (status["drill"], status["revoked"], status["has_unsent"]) == (False, False, False)
        assert read(london, "secret/data/myapp/db")["data"] == {"password": "from production"}


@pytest.mark.exhaustive
def test_a_restore_warns_without_drill_and_begins_one_over_http(tmp_path: Path) -> None:
    with running_cluster(1) as london, running_cluster(1) as oslo, as_root("operations/drills", oslo.token):
        shown = Terminal(tmp_path, london=london, oslo=oslo).run(
            "london operator raft snapshot save a.hfsnap; oslo operator raft snapshot restore -yes -force a.hfsnap"
        )
        assert "may still be running" in shown
        assert not oslo.seal_status(oslo.cluster.nodes[0]).drill

        url = f"https://{london.cluster.nodes[0].api_address}/v1/sys/storage/raft/snapshot?drill=true"
        request = urllib.request.Request(url, (tmp_path / "a.hfsnap").read_bytes(), {"X-Vault-Token": london.token})
        context = ssl.create_default_context(cafile=london.cluster.ca_file)
        urllib.request.urlopen(request, context=context, timeout=120).close()
        assert read(london, "sys/drill") == {"drill": True, "origin": "restore"}
