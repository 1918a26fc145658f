"""Vault's event stream on real nodes, with `vault events subscribe`, `vault proxy` and a WebSocket client."""

import contextlib
import http.client
import json
import os
import random
import ssl
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from support.clients.websocket_client import WebSocketClient, open_websocket
from support.node.subscriptions import SUBSCRIBE, grant
from support.processes.running import Running, configure, eventually, eventually_passes, running_cluster
from support.processes.vault_process import run_vault
from support.released import LAST_RELEASE, install
from websockets.frames import Opcode

from holdfast.client.local import LocalCluster, free_ports
from holdfast.client.local.node import LocalNode

pytestmark = pytest.mark.slow

WAIT_S = 60.0
PATH = "sys/events/subscribe/kv*?json=true"


@pytest.fixture(scope="module")
def running() -> Iterator[Running]:
    """Three nodes. The first serves its clients through a worker."""

    def prepare(cluster: LocalCluster) -> None:
        for node in cluster.nodes:
            configure(node, workers=int(node is cluster.nodes[0]), seal={"quorum_loss_grace": "120s"})

    with running_cluster(3, prepare) as running:
        write(running, "sys/mounts/plain", type="kv", options={"version": "1"})
        write(running, "sys/namespaces/team")
        write(running, "team/sys/mounts/secret", type="kv", options={"version": "2"})
        yield running


def trusted(running: Running) -> ssl.SSLContext:
    return ssl.create_default_context(cafile=running.cluster.ca_file)


def write(running: Running, path: str, /, **data: Any) -> Any:
    with running.client() as client:
        return client.logical.write(path, data)


def create_token(running: Running, *rules: str) -> str:
    name = os.urandom(4).hex()
    write(running, f"sys/policies/acl/{name}", policy="".join(rules))
    return write(running, "auth/token/create", policies=[name]).auth["client_token"]


def subscribe(
    running: Running, node: LocalNode, path: str = PATH, token: str = ""
) -> contextlib.AbstractContextManager[WebSocketClient]:
    return open_websocket(f"wss://{node.api_address}/v1/{path}", token or running.token, trusted(running))


def test_every_node_sends_the_same_event_without_the_value(running: Running) -> None:
    with contextlib.ExitStack() as stack:
        sockets = [stack.enter_context(subscribe(running, node, f"team/{PATH}")) for node in running.cluster.nodes]
        with running.client(namespace="team") as client:
            client.kv.put("app/é", {"password": "hunter2"})
        events = [json.loads(socket.receive()) for socket in sockets]
        for socket in sockets[:2]:  # the third disconnects without a close frame
            socket.protocol.send_ping(b"ping")
            assert socket.receive(Opcode.PONG) == b"ping"
            socket.protocol.send_close(1000)
            assert socket.await_close() == (1000, "")
    assert [event["source"] for event in events] == [f"vault://{node.node_id}" for node in running.cluster.nodes]
    assert events[0]["data"] == events[1]["data"] == events[2]["data"]
    assert "hunter2" not in json.dumps(events)
    assert events[0]["data"]["namespace"] == "team/"
    assert events[0]["data"]["event"]["metadata"] == {
        "current_version": "1",
        "oldest_version": "0",
        "added_version": "1",
        "value_changed": "true",
        "modified": "true",
        "operation": "data-write",
        "path": "secret/data/app/é",
        "data_path": "secret/data/app/é",
    }
    for node in running.cluster.nodes:
        eventually(lambda node=node: running.metric(node, "holdfast_watches") == 0, "the subscription is released")


@pytest.mark.exhaustive
def test_upgraded_follower_reports_the_writes_of_a_leader_on_the_last_release() -> None:
    with running_cluster(3, lambda cluster: [install(node, LAST_RELEASE) for node in cluster.nodes]) as running:
        leader = running.cluster.wait_serving()
        follower = next(node for node in running.cluster.nodes if node is not leader)
        follower.kill()
        install(follower, None)
        running.restart([follower])
        token = create_token(running, SUBSCRIBE, grant("secret/*"))
        with running.client(follower.api_address) as client:
            eventually(lambda: client.logical.read("sys/mounts"), "the follower serves")
        with subscribe(running, follower, token=token) as socket, running.client(leader.api_address) as client:
            client.kv.put("app", {"a": "1"})
            client.kv.put("app", {"a": "2"})
            events = [json.loads(socket.receive())["data"]["event"]["metadata"] for _ in range(2)]
        assert [event["current_version"] for event in events] == ["1", "2"]
        assert {event["path"] for event in events} == {"secret/data/app"}


def test_vault_command_prints_the_selected_events_as_lines(running: Running, tmp_path: Path) -> None:
    node = running.cluster.nodes[1]
    token = create_token(running, SUBSCRIBE, grant("plain/app/*"))
    arguments = "events", "subscribe", "-filter=data_path != plain/app/filtered", "kv-v1/*"
    with run_vault(running, node, tmp_path, token, *arguments) as output:
        eventually(lambda: running.metric(node, "holdfast_watches") == 1, "it subscribes")
        for name in ("denied", "app/filtered", "app/a", "app/b"):
            write(running, f"plain/{name}", a="b")
        eventually(lambda: output.read_text().count("\n") == 2, "it prints two events")
        write(running, "auth/token/revoke", token=token)
        eventually(lambda: "invalid token" in output.read_text(), "it says why the stream ended")
    events = [json.loads(line)["data"]["event"] for line in output.read_text().splitlines()[:2]]
    assert [event["metadata"]["path"] for event in events] == ["plain/app/a", "plain/app/b"]


def test_holdfast_command_prints_events_until_its_token_ends(running: Running, tmp_path: Path) -> None:
    node = running.cluster.nodes[2]
    token = create_token(running, SUBSCRIBE, grant("team/secret/*"))
    [closed_port] = free_ports(1)
    environment = {
        "HOME": str(tmp_path),
        "HOLDFAST_ADDR": f"127.0.0.1:{closed_port},{node.api_address}",
        "HOLDFAST_CACERT": str(running.cluster.ca_file.resolve()),
        "HOLDFAST_TOKEN": token,
    }
    flags = "-namespaces=other", "-namespaces=team", "-filter=data_path != secret/data/filtered"
    command = [Path(sys.executable).with_name("holdfast"), "events", "subscribe", *flags, "kv-v2/data-*"]
    output = tmp_path / "output"
    with (
        output.open("w") as file,
        subprocess.Popen(command, env=environment, stdout=file, stderr=subprocess.PIPE, text=True) as process,
    ):
        try:

            def has_printed() -> bool:
                for name in ("filtered", "printed"):
                    write(running, f"team/secret/data/{name}", data={})
                return output.read_text().count("\n") > 2

            eventually(has_printed, "it prints events", every_s=0.3)
            write(running, "auth/token/revoke", token=token)
            assert "invalid token" in process.communicate(timeout=WAIT_S)[1]
        finally:
            process.kill()
    assert process.returncode == 2
    events = [json.loads(line)["data"]["event"] for line in output.read_text().splitlines()]
    assert {event["metadata"]["path"] for event in events} == {"secret/data/printed"}
    rejected = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=WAIT_S, check=False)
    assert rejected.returncode == 2
    assert "invalid token" in rejected.stderr


@pytest.mark.parametrize("number", [0, 1], ids=["worker", "main"])
def test_rejection_has_a_status_and_a_reason(running: Running, number: int) -> None:
    node = running.cluster.nodes[number]
    for path, token, status, reason in (
        (PATH, "unknown", 403, b"invalid token"),
        (PATH, create_token(running, grant("secret/*")), 403, b"permission denied"),
        (f"{PATH}&filter=a", "", 400, b"the filter is not supported"),
    ):
        with subscribe(running, node, path, token) as socket:
            assert (socket.response.status_code, reason in socket.response.body) == (status, True)
    for headers, reason in (({}, b"needs a WebSocket"), ({"Upgrade": "websocket"}, b"handshake is invalid")):
        with contextlib.closing(http.client.HTTPSConnection(node.api_address, context=trusted(running))) as connection:
            connection.request("GET", f"/v1/{PATH}", headers={"X-Vault-Token": running.token, **headers})
            response = connection.getresponse()
            assert (response.status, reason in response.read()) == (400, True)


@pytest.mark.parametrize("number", [0, 1], ids=["worker", "main"])
def test_client_that_sends_a_message_or_floods_with_pings_is_disconnected(running: Running, number: int) -> None:
    with subscribe(running, running.cluster.nodes[number]) as socket:
        socket.protocol.send_text(b"hello")
        assert socket.await_close()[0] == 1008
    with subscribe(running, running.cluster.nodes[number]) as socket:
        for _ in range(100):
            socket.protocol.send_ping(bytes(100))
        assert socket.await_close()[0] == 1008


@pytest.mark.parametrize("attempts", [1, 5000])
def test_last_of_the_tokens_that_vault_proxy_accumulates_counts(running: Running, attempts: int) -> None:
    earlier = [("X-Vault-Namespace", "team/")] * attempts + [("X-Vault-Token", f"ended-{n}") for n in range(attempts)]
    url = f"wss://{running.cluster.nodes[0].api_address}/v1/{PATH}"
    with open_websocket(url, running.token, trusted(running), earlier) as socket:
        assert socket.response.status_code == 101
        write(running, "team/secret/data/attempts", data={"a": "b"})
        assert json.loads(socket.receive())["data"]["namespace"] == "team/"


def test_restore_closes_the_stream(running: Running, tmp_path: Path) -> None:
    with running.client() as client, contextlib.ExitStack() as stack:
        client.snapshots.save(tmp_path / "state.snap")
        sockets = [stack.enter_context(subscribe(running, node)) for node in running.cluster.nodes]
        client.snapshots.restore(tmp_path / "state.snap")
        assert [socket.await_close()[0] for socket in sockets] == [1013] * 3
    running.cluster.wait_serving()


MOUNTS = "secret/*", "plain/*", "team/*"

TOKEN_FILE = 'method "token_file" { config = { token_file_path = "token" } }'

PROXY = """
auto_auth {
  METHOD
}
cache { cache_static_secrets = true }
api_proxy { use_auto_auth_token = true }
listener "tcp" {
  address = "127.0.0.1:PORT"
  tls_disable = true
}
"""


class History:
    """Changes a few secrets at random, and compares what a proxy and a node return."""

    def __init__(self, running: Running, seed: int, port: int) -> None:
        self._running = running
        self._rng = random.Random(seed)
        self._port = port
        self._versioned = [f"{mount}/ROUTE/{seed}/{name}" for mount in ("secret", "team/secret") for name in "ab"]
        self._plain = f"plain/{seed}"
        self._newest = dict.fromkeys(self._versioned, 0)
        self.hits = 0

    def change(self, count: int) -> None:
        with self._running.client(timeout_s=WAIT_S) as client:
            for _ in range(count):
                self._change(client.logical)

    def _change(self, logical: Any) -> None:
        rng = self._rng
        secret = rng.choice(self._versioned)
        value = {"value": rng.random()}
        route = rng.choice([*["data"] * 5, "delete", "undelete", "destroy", "metadata", "plain", "plain"])
        path = secret.replace("ROUTE", route)
        is_deletion = rng.random() < 0.2
        if route == "plain":
            logical.delete(self._plain) if is_deletion else logical.write(self._plain, value)
        elif is_deletion and route in ("data", "metadata"):
            logical.delete(path)
        elif route == "data":
            self._newest[secret] = logical.write(path, {"data": value}).data["version"]
        elif route == "metadata":
            logical.write(path, {"max_versions": rng.randint(1, 3), "custom_metadata": {"value": str(rng.random())}})
        else:
            logical.write(path, {"versions": [max(1, self._newest[secret] - rng.randint(0, 1))]})

    def settle(self, *, versions: bool) -> None:
        """versions: compare the values of given versions too, which the proxy does not reread after it reconnects."""
        paths = [self._plain, *(secret.replace("ROUTE", "data") for secret in self._versioned)]
        for secret, newest in self._newest.items() if versions else ():
            paths += [f"{secret.replace('ROUTE', 'data')}?version={n}" for n in range(max(1, newest - 3), newest + 1)]
        address = self._running.cluster.wait_serving().api_address
        node = http.client.HTTPSConnection(address, context=trusted(self._running), timeout=WAIT_S)
        proxy = http.client.HTTPConnection("127.0.0.1", self._port, timeout=WAIT_S)
        with contextlib.closing(node), contextlib.closing(proxy):
            for path in paths:
                eventually_passes(lambda path=path: self._compare(proxy, node, path), f"the proxy settles on {path}")

    def _compare(self, proxy: http.client.HTTPConnection, node: http.client.HTTPConnection, path: str) -> None:
        cached = self._get(proxy, path, {})
        assert cached[0] in (200, 404)
        assert cached == self._get(node, path, {"X-Vault-Token": self._running.token})

    def _get(self, connection: http.client.HTTPConnection, path: str, headers: dict[str, str]) -> tuple[int, Any]:
        connection.request("GET", f"/v1/{path}", headers=headers)
        response = connection.getresponse()
        body = response.read()
        self.hits += response.getheader("X-Cache") == "HIT"
        if response.status != 200:
            return response.status, None
        data = json.loads(body)["data"]
        return 200, data["data"] if "?" in path else data


@pytest.mark.parametrize("seed", [1, *(pytest.param(seed, marks=pytest.mark.exhaustive) for seed in range(2, 7))])
def test_vault_proxy_settles_on_what_a_node_returns_through_leader_kills(
    running: Running, tmp_path: Path, seed: int
) -> None:
    rules = [grant(path, capabilities='"read", "list", "subscribe"') for path in MOUNTS]
    (tmp_path / "token").write_text(create_token(running, SUBSCRIBE, *rules))
    [port] = free_ports(1)
    (tmp_path / "proxy.hcl").write_text(PROXY.replace("PORT", str(port)).replace("METHOD", TOKEN_FILE))
    history = History(running, seed, port)
    leader = running.cluster.wait_serving()
    own = random.Random(seed).choice([node for node in running.cluster.nodes if node is not leader])
    with run_vault(running, own, tmp_path, "", "proxy", "-config=proxy.hcl"):
        eventually(lambda: running.metric(own, "holdfast_watches") == 1, "the proxy subscribes")
        for _ in range(15):
            history.change(4)
            history.settle(versions=True)
        assert history.hits > 50
        for victim in (leader, own):  # the second kill ends the stream, and the proxy waits for ten seconds
            victim.kill()
            history.change(10)
            running.restart([victim])
            history.change(5)
            history.settle(versions=False)
        eventually(lambda: running.metric(own, "holdfast_watches") == 1, "the proxy subscribes again")
        history.hits = 0
        for _ in range(5):
            history.change(4)
            history.settle(versions=False)
        assert history.hits


APPROLE = """method "approle" {
    config = { role_id_file_path = "role-id", secret_id_file_path = "secret-id" }
  }"""


@pytest.mark.exhaustive
def test_vault_proxy_subscribes_again_after_a_new_login(running: Running, tmp_path: Path) -> None:
    policy = SUBSCRIBE + "".join(grant(path, capabilities='"read", "list", "subscribe"') for path in MOUNTS)
    write(running, "sys/policies/acl/proxy", policy=policy)
    write(running, "sys/auth/approle", type="approle")
    write(running, "auth/approle/role/proxy", token_policies=["proxy"], role_id="proxy")
    (tmp_path / "role-id").write_text("proxy")
    (tmp_path / "secret-id").write_text(write(running, "auth/approle/role/proxy/secret-id").data["secret_id"])
    [port] = free_ports(1)
    (tmp_path / "proxy.hcl").write_text(PROXY.replace("PORT", str(port)).replace("METHOD", APPROLE))
    history = History(running, 0, port)
    own = running.cluster.nodes[0]
    with run_vault(running, own, tmp_path, "", "proxy", "-config=proxy.hcl") as output:
        eventually(lambda: running.metric(own, "holdfast_watches") == 1, "the proxy subscribes")
        history.change(10)
        history.settle(versions=False)
        write(running, "sys/leases/revoke-prefix/auth/approle")
        eventually(lambda: "invalid token" in output.read_text(), "the stream ends")
        eventually(lambda: running.metric(own, "holdfast_watches") == 1, "the proxy subscribes again")
        history.change(10)
        history.settle(versions=False)


def test_lost_quorum_closes_the_stream_before_the_node_seals(running: Running) -> None:
    survivor, *others = reversed(running.cluster.nodes)
    running.cluster.wait_serving()
    with subscribe(running, survivor) as socket:
        for node in others:
            node.kill()
        code, reason = socket.await_close()
    assert (code, reason.partition(":")[0]) == (1013, "events may have been missed")
    assert not running.seal_status(survivor).sealed
