"""The agent's proxy: token selection, response caching and failover."""

import http.client
import ipaddress
import json
import queue
import socket
import ssl
import stat
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from cryptography import x509
from support.inputs.client_certificates import Authority
from support.network.peers import closed_port
from support.processes.running import eventually

from holdfast.client.agent.proxy import disconnects, lease_cache, server
from holdfast.client.agent.proxy import proxy as proxying
from holdfast.client.agent.proxy.lease_cache import LeaseCache
from holdfast.client.agent.proxy.messages import ProxyResponse, Request, Unreachable, header
from holdfast.client.agent.proxy.nodes import WHOLE_BYTES_MAX, Nodes
from holdfast.client.agent.proxy.proxy import Proxy
from holdfast.client.agent.proxy.server import Listener
from holdfast.client.agent.proxy.settings import AutoAuthTokenMode, ListenerSettings, ProxySettings, ServerTls
from holdfast.client.config import ClientConfig
from holdfast.client.local.node import free_ports
from holdfast.client.local_errors import LocalError
from holdfast.common.clock import elapsed_s
from holdfast.common.tls import client_context

JSON = (("Content-Type", "application/json"),)


def answer(**members: Any) -> ProxyResponse:
    return ProxyResponse(200, JSON, json.dumps(members).encode())


def lease(number: int, duration_s: int = 60) -> ProxyResponse:
    return answer(lease_id=f"db/creds/web/{number}", renewable=True, lease_duration=duration_s, data={"n": number})


def login(token: str, **more: Any) -> ProxyResponse:
    return answer(
        auth={"client_token": token, "accessor": f"a-{token}", "renewable": True, "lease_duration": 60, **more}
    )


def body(found: ProxyResponse) -> Any:
    assert isinstance(found.body, bytes)
    return json.loads(found.body)


class Cluster:
    """Issues a new lease for every request and accepts every login."""

    def __init__(self) -> None:
        self.now = 0.0
        self.asked: list[Request] = []
        self.renewal: Callable[[], ProxyResponse] = lambda: answer(lease_duration=60, auth=None)
        self.kept = LeaseCache(self.send, lambda: "own", lambda: self.now)
        self.kept._renewing = threading.current_thread()  # a background thread would race with the tests' renewals

    def send(self, request: Request) -> ProxyResponse:
        self.asked.append(request)
        if "renew" in request.path:
            return self.renewal()
        if "revoke" in request.path:
            return ProxyResponse(204)
        if request.path.endswith("/login"):
            return login(f"t{len(self.asked)}", orphan=True)
        if request.path.endswith("/create"):
            return login(f"t{len(self.asked)}", orphan=False)
        if request.path.startswith("/v1/secret"):
            return answer(data={"a": 1}, renewable=False, lease_id="")
        return lease(len(self.asked))

    def ask(self, path: str = "db/creds/web", by: str = "own", method: str = "GET", **data: str) -> Any:
        return self.kept.ask(Request(method, f"/v1/{path}", (), json.dumps(data).encode(), by))

    def keeps(self, path: str = "db/creds/web", token: str = "own", method: str = "GET") -> bool:
        """Return whether a response is cached between requests."""
        return [self.ask(path, token, method).age_s for _ in range(2)][1] is not None


def test_leased_response_is_cached_for_known_tokens() -> None:
    cluster = Cluster()
    assert cluster.ask().response == cluster.ask().response
    cluster.now = 7
    assert cluster.ask().age_s == 7
    assert not cluster.keeps("secret/data/app")
    assert not cluster.keeps(token="somebody")
    assert cluster.keeps("auth/approle/login", "", "POST")
    logged_in = body(cluster.ask("auth/approle/login", "", "POST").response)["auth"]["client_token"]
    assert cluster.keeps(token=logged_in)
    assert cluster.keeps("auth/token/create", logged_in, "POST")
    assert not cluster.keeps("auth/token/create", "somebody", "POST")
    cluster.renewal = lambda: login("own", orphan=True)
    assert not cluster.keeps("auth/token/renew-self", "own", "PUT")
    cluster.renewal = lambda: lease(1)
    assert not cluster.keeps("team/sys/leases/renew/db/creds/web/1", "own", "PUT")


def test_cache_key_includes_namespace_body_and_token() -> None:
    cluster = Cluster()
    path = "/v1/db/creds/web"
    asked = [
        Request("GET", path, (), b"", "own"),
        Request("GET", path, (("X-Vault-Namespace", "a"),), b"", "own"),
        Request("GET", path + "?a=1", (), b"", "own"),
        Request("POST", path, (), b"", "own"),
        Request("POST", path, (), b"{}", "own"),
    ]
    assert [cluster.kept.ask(one).age_s for one in asked] == [None] * 5
    assert [cluster.kept.ask(one).age_s for one in asked] == [0] * 5
    assert cluster.kept.ask(Request("GET", path, (("X-Vault-Index", "x"),), b"", "own")).age_s == 0


@pytest.mark.parametrize(
    ("path", "data", "ends"),
    [
        ("sys/leases/revoke", {"lease_id": "db/creds/web/3"}, ["lease"]),
        ("sys/leases/revoke/db/creds/web/3", {}, ["lease"]),
        ("sys/leases/revoke-prefix/db/creds", {}, ["lease"]),
        ("sys/leases/revoke-force/other", {}, []),
        ("team/sys/leases/revoke-prefix/db", {}, []),
        ("team/sys/leases/revoke", {"lease_id": "db/creds/web/3"}, ["lease"]),
        ("team/sys/leases/revoke-prefix/db/creds/web/3", {}, ["lease"]),
        ("auth/token/revoke", {"token": "t2\n"}, ["child"]),
        ("auth/token/revoke", {"token": "t1"}, ["login", "child", "lease"]),
        ("auth/token/revoke-orphan", {"token": "t1"}, ["login", "lease"]),
        ("auth/token/revoke-accessor", {"accessor": "a-t2"}, ["child"]),
        ("auth/token/revoke-self", {}, ["login", "child", "lease"]),
    ],
)
def test_revocation_through_proxy_evicts_cache_entry(path: str, data: dict[str, str], ends: Sequence[str]) -> None:
    cluster = Cluster()
    kept = {
        "login": ("auth/approle/login", "", "POST"),
        "child": ("auth/token/create", "t1", "POST"),
        "lease": ("db/creds/web", "t1", "GET"),
    }
    for one in kept.values():
        cluster.ask(*one)
    cluster.ask(path, "t1", "PUT", **data)
    assert [name for name, one in kept.items() if cluster.ask(*one).age_s is None] == list(ends)


def test_lease_is_renewed_until_near_max_ttl() -> None:
    cluster = Cluster()
    cluster.ask()
    for cluster.now in (39, 41, 79, 82):
        cluster.kept.renew()
    renewals = [one for one in cluster.asked if one.path == "/v1/sys/leases/renew"]
    assert [json.loads(one.body)["lease_id"] for one in renewals] == ["db/creds/web/1"] * 2
    assert renewals[0].token == "own"
    assert cluster.ask().age_s == 82
    cluster.renewal = lambda: answer(lease_duration=10)
    cluster.now = 125
    cluster.kept.renew()
    assert cluster.ask().age_s is None


def down() -> ProxyResponse:
    raise Unreachable("down")


@pytest.mark.parametrize("refusal", [down, lambda: ProxyResponse(429)])
def test_cache_entry_survives_short_outage_or_rate_limit(
    refusal: Callable[[], ProxyResponse],
) -> None:
    cluster = Cluster()
    cluster.ask()
    cluster.renewal = refusal
    for cluster.now in (41, 50):
        cluster.kept.renew()
        assert cluster.ask().age_s == cluster.now
    cluster.now = 61
    assert cluster.ask().age_s is None


def test_failed_token_renewal_evicts_its_leases() -> None:
    cluster = Cluster()
    cluster.ask("auth/approle/login", "", "POST")
    cluster.ask(by="t1")
    cluster.renewal = lambda: ProxyResponse(403)
    cluster.now = 41
    cluster.kept.renew()
    assert cluster.ask(by="t1").age_s is None


def test_identical_concurrent_requests_are_coalesced(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = Cluster()
    asked, go_on = threading.Event(), threading.Event()
    send = cluster.send

    def slow(request: Request) -> ProxyResponse:
        asked.set()
        assert go_on.wait(30)
        return send(request)

    monkeypatch.setattr(cluster.kept, "_send", slow)
    found: list[Any] = []
    threads = [threading.Thread(target=lambda: found.append(cluster.ask())) for _ in range(5)]
    for thread in threads:
        thread.start()
        assert asked.wait(30)
    go_on.set()
    for thread in threads:
        thread.join(30)
    assert len(found) == 5
    assert len({one.response.body for one in found}) == len(cluster.asked) == 1


def test_cache_size_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lease_cache, "KEPT_MAX", 1)
    cluster = Cluster()
    assert cluster.keeps()
    assert not cluster.keeps("db/creds/other")


# --- over real sockets, with a TLS listener as the node


@pytest.fixture(autouse=True)
def _closed_quickly(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "POLL_S", 0.01)
    monkeypatch.setattr(disconnects, "SILENCE_S", 0.01)


class Node:
    """answers: one response per request; the last one repeats."""

    def __init__(self, folder: Path, authority: Authority) -> None:
        held = authority.issue(names=[x509.IPAddress(ipaddress.ip_address("127.0.0.1"))])
        (folder / "node.pem").write_text(held.pem)
        (folder / "node.key").write_text(held.key_pem)
        self.asked: list[Request] = []
        self.responses: list[ProxyResponse] = [answer(data={"a": 1})]
        tls = ServerTls(str(folder / "node.pem"), str(folder / "node.key"))
        self.listener = Listener(ListenerSettings("127.0.0.1", 0, tls=tls), self.serve)
        self.address = f"127.0.0.1:{self.listener.port}"

    def serve(self, request: Request, _at: ListenerSettings) -> ProxyResponse:
        self.asked.append(request)
        return self.responses.pop(0) if len(self.responses) > 1 else self.responses[0]


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> Authority:
    return Authority()


@pytest.fixture
def node(tmp_path: Path, authority: Authority) -> Iterator[Node]:
    (tmp_path / "ca.pem").write_text("\ufeff" + authority.pem)
    made = Node(tmp_path, authority)
    yield made
    made.listener.close()


class ProxyClient:
    """A client of the agent's socket."""

    def __init__(self, path: Path) -> None:
        self._path = str(path)

    def connect(self) -> http.client.HTTPConnection:
        connection = http.client.HTTPConnection("localhost", timeout=30)
        connection.sock = socket.socket(socket.AF_UNIX)
        connection.sock.connect(self._path)
        return connection

    def __call__(
        self, path: str = "/v1/secret/data/app", method: str = "GET", body: Any = None, **headers: str
    ) -> tuple[int, Any, http.client.HTTPMessage]:
        connection = self.connect()
        connection.request(method, path, body, {name.replace("_", "-"): value for name, value in headers.items()})
        response = connection.getresponse()
        found = response.read()
        connection.close()
        return response.status, found, response.headers


@contextmanager
def proxy(
    tmp_path: Path, *addresses: str, ended: Callable[[], None] = lambda: None, **settings: Any
) -> Iterator[ProxyClient]:
    at = {name: settings.pop(name) for name in ("metrics_only", "needs_header", "quits", "mode") if name in settings}
    patience_s = settings.pop("patience_s", 30.0)
    config = ClientConfig(
        addresses, ca_file=tmp_path / "ca.pem", timeout_s=patience_s, attempt_timeout_s=patience_s, namespace="team"
    )
    listening = ListenerSettings(path=str(tmp_path / "sock"), **at)
    made = Proxy(ProxySettings([listening], **settings), config, own=lambda: "own", ended=ended, quits=ended)
    try:
        yield ProxyClient(tmp_path / "sock")
    finally:
        made.close()


@pytest.mark.parametrize(
    ("token_mode", "headers", "token"),
    [
        (AutoAuthTokenMode.NEVER, {}, ""),
        (AutoAuthTokenMode.NEVER, {"X_Vault_Token": "mine"}, "mine"),
        (AutoAuthTokenMode.MISSING, {}, "own"),
        (AutoAuthTokenMode.MISSING, {"X_Vault_Token": "mine"}, "mine"),
        (AutoAuthTokenMode.MISSING, {"Authorization": "Bearer mine"}, ""),
        (AutoAuthTokenMode.ALWAYS, {"X_Vault_Token": "mine", "Authorization": "Bearer mine"}, "own"),
    ],
)
def test_auto_auth_token_is_used_as_configured(
    tmp_path: Path, node: Node, token_mode: AutoAuthTokenMode, headers: dict[str, str], token: str
) -> None:
    with proxy(tmp_path, node.address, token_mode=token_mode) as ask:
        assert ask(**headers)[0] == 200
    assert node.asked[0].token == token
    bearer = [value for name, value in node.asked[0].headers if name == "Authorization"]
    assert bearer == (
        ["Bearer mine"] if "Authorization" in headers and token_mode is not AutoAuthTokenMode.ALWAYS else []
    )


def test_auto_auth_token_is_hidden_from_clients(tmp_path: Path, node: Node) -> None:
    node.responses = [answer(data={"id": "own", "accessor": "a", "ttl": 5}), answer(data={"id": "mine"})]
    with proxy(tmp_path, node.address, token_mode=AutoAuthTokenMode.MISSING) as ask:
        assert json.loads(ask("/v1/auth/token/lookup-self")[1]) == {"data": {"ttl": 5}}
        assert json.loads(ask("/v1/auth/token/lookup-self", X_Vault_Token="mine")[1]) == {"data": {"id": "mine"}}


def test_auto_auth_token_is_hidden_in_every_spelling_of_the_path(tmp_path: Path, node: Node) -> None:
    with proxy(tmp_path, node.address, token_mode=AutoAuthTokenMode.MISSING) as ask:
        for path in ("/v1/auth/token/{}-self/", "/v1/team/auth/token/{}-self", "/v1/auth/token/{}%2Dself"):
            node.responses = [answer(data={"id": "own"}), answer(auth={"client_token": "own", "accessor": "a"})]
            assert json.loads(ask(path.format("lookup"))[1]) == {"data": {}}
            assert json.loads(ask(path.format("renew"))[1]) == {"auth": {"client_token": "", "accessor": ""}}


def chunked(response: ProxyResponse) -> ProxyResponse:
    return ProxyResponse(response.status, response.headers, iter([response.body[:5], response.body[5:]]))


def test_auto_auth_token_is_hidden_in_chunked_and_long_responses(tmp_path: Path, node: Node) -> None:
    node.responses = [chunked(answer(data={"id": "own"})), answer(data={"id": "own"}, warnings=["x" * WHOLE_BYTES_MAX])]
    with proxy(tmp_path, node.address, token_mode=AutoAuthTokenMode.MISSING) as ask:
        assert [json.loads(ask("/v1/auth/token/lookup-self")[1])["data"] for _ in range(2)] == [{}, {}]


def test_chunked_lease_is_cached(tmp_path: Path, node: Node) -> None:
    node.responses = [chunked(lease(1, 3600)), chunked(lease(2, 3600))]
    with proxy(tmp_path, node.address, token_mode=AutoAuthTokenMode.MISSING, keeps=True) as ask:
        assert [json.loads(ask("/v1/db/creds/web")[1])["data"] for _ in range(2)] == [{"n": 1}] * 2


def test_chunked_rejection_of_the_token_is_reported_to_agent(tmp_path: Path, node: Node) -> None:
    reported: list[int] = []
    node.responses = [chunked(ProxyResponse(403, JSON, b'{"errors":["permission denied: invalid token"]}'))]
    with proxy(tmp_path, node.address, token_mode=AutoAuthTokenMode.MISSING, ended=lambda: reported.append(1)) as ask:
        assert (ask()[0], reported) == (403, [1])


def test_expired_token_is_reported_to_agent(tmp_path: Path, node: Node) -> None:
    reported: list[int] = []
    node.responses = [
        ProxyResponse(403, JSON, b'{"errors":["permission denied"]}'),
        ProxyResponse(403, JSON, b'{"errors":["permission denied: invalid token"]}'),
    ]
    with proxy(tmp_path, node.address, token_mode=AutoAuthTokenMode.MISSING, ended=lambda: reported.append(1)) as ask:
        assert (ask()[0], reported) == (403, [])
        assert (ask(X_Vault_Token="mine")[0], reported) == (403, [])
        assert (ask()[0], reported) == (403, [1])


def test_request_is_forwarded_unchanged(tmp_path: Path, node: Node) -> None:
    (tmp_path / "long").write_bytes(b"x" * 100_000)
    with proxy(tmp_path, node.address, prepends=True) as ask:
        ask("/v1/a%2Fb/c%20d?x=%26&y", "PATCH", b'{"a": "b"}', X_Vault_Namespace="web/", X_Vault_MFA="m:1")
        ask("/v1/x", "LIST")
        with (tmp_path / "long").open("rb") as pieces:
            ask("/v1/x", "POST", iter(lambda: pieces.read(7000), b""))
    first, second, third = node.asked
    assert (first.method, first.target, first.body) == ("PATCH", "/v1/a%2Fb/c%20d?x=%26&y", b'{"a": "b"}')
    assert first.namespace == "team/web"
    assert ("X-Vault-MFA", "m:1") in first.headers
    assert (second.method, second.namespace) == ("LIST", "team")
    assert len(third.body) == 100_000


def test_large_responses_are_streamed(tmp_path: Path, node: Node) -> None:
    node.responses = [ProxyResponse(200, (), iter([b"a" * 70_000] * 200))]
    with proxy(tmp_path, node.address) as ask:
        status, found, _ = ask("/v1/sys/storage/raft/snapshot")
    assert (status, len(found)) == (200, 14_000_000)


def test_stream_delivers_its_headers_and_each_line_before_it_continues(tmp_path: Path, node: Node) -> None:
    lines: queue.SimpleQueue[bytes] = queue.SimpleQueue()
    node.responses = [ProxyResponse(200, (("Content-Type", "text/plain"),), iter(lines.get, b""))]
    with proxy(tmp_path, node.address) as ask, closing(ask.connect()) as connection:
        try:
            connection.sock.settimeout(30)
            connection.request("GET", "/v1/sys/monitor")
            response = connection.getresponse()
            for line in (b"one\n", b"two\n"):
                lines.put(line)
                assert response.readline() == line
        finally:
            lines.put(b"")
        assert response.read() == b""


def test_silent_stream_ends_at_the_node_when_its_client_disconnects(tmp_path: Path, node: Node) -> None:
    lines: queue.SimpleQueue[bytes] = queue.SimpleQueue()
    ended = threading.Event()
    node.responses = [ProxyResponse(200, (), iter(lines.get, b""), ended.set, lambda: lines.put(b""))]
    with proxy(tmp_path, node.address) as ask:
        with closing(ask.connect()) as connection:
            connection.request("GET", "/v1/sys/monitor")
            response = connection.getresponse()
            assert not ended.wait(10 * disconnects.SILENCE_S)
            lines.put(b"one\n")
            assert response.readline() == b"one\n"
        assert ended.wait(30)


@pytest.mark.parametrize("length", [None, WHOLE_BYTES_MAX + 1])
@pytest.mark.parametrize("version", ["1.0", "1.1"])
def test_truncated_stream_is_incomplete_for_the_client(
    tmp_path: Path, node: Node, version: str, length: int | None
) -> None:
    def truncated() -> Iterator[bytes]:
        yield b"start"
        raise Unreachable

    node.responses = [ProxyResponse(200, (), truncated(), length=length)]
    config = ClientConfig((node.address,), ca_file=tmp_path / "ca.pem")
    settings = ProxySettings([ListenerSettings(host="127.0.0.1", port=(port := free_ports(1)[0]))])
    with (
        closing(Proxy(settings, config, own=lambda: "own", ended=lambda: None, quits=lambda: None)),
        socket.create_connection(("127.0.0.1", port), timeout=30) as connection,
    ):
        connection.sendall(f"GET /v1/sys/storage/raft/snapshot HTTP/{version}\r\n\r\n".encode())
        with http.client.HTTPResponse(connection) as response:
            response.begin()
            is_unframed = version == "1.0" and length is None
            with pytest.raises(ConnectionResetError if is_unframed else http.client.IncompleteRead):
                response.read()


def test_stream_without_framing_ends_with_a_tls_close_alert_if_it_is_complete(node: Node, tmp_path: Path) -> None:
    node.responses = [ProxyResponse(200, (), iter([b"whole"]))]
    host, _, port = node.address.rpartition(":")
    context = client_context(cafile=tmp_path / "ca.pem")
    context.options &= ~ssl.OP_IGNORE_UNEXPECTED_EOF
    with context.wrap_socket(
        socket.create_connection((host, int(port)), timeout=30), server_hostname=host, suppress_ragged_eofs=False
    ) as connection:
        connection.sendall(b"GET /v1/sys/storage/raft/snapshot HTTP/1.0\r\n\r\n")
        assert b"".join(iter(lambda: connection.recv(4096), b"")).endswith(b"\r\n\r\nwhole")


def test_stream_without_framing_is_reset_if_the_process_exits() -> None:
    port = free_ports(1)[0]
    program = f"""if True:
        import os, threading
        from holdfast.client.agent.proxy.messages import ProxyResponse
        from holdfast.client.agent.proxy.server import Listener
        from holdfast.client.agent.proxy.settings import ListenerSettings

        def pieces():
            yield b"start"
            os._exit(0)

        Listener(ListenerSettings(host="127.0.0.1", port={port}), lambda *_: ProxyResponse(200, (), pieces()))
        print(flush=True)
        threading.Event().wait(30)
    """
    with subprocess.Popen([sys.executable, "-c", program], stdout=subprocess.PIPE) as process:
        process.stdout.readline()
        with socket.create_connection(("127.0.0.1", port), timeout=30) as connection:
            connection.sendall(b"GET /v1/sys/storage/raft/snapshot HTTP/1.0\r\n\r\n")
            with pytest.raises(ConnectionResetError):
                b"".join(iter(lambda: connection.recv(4096), b""))


def test_failover_preserves_write_request_id(tmp_path: Path, node: Node, authority: Authority) -> None:
    down = closed_port()
    node.responses = [ProxyResponse(503, (), b'{"errors":["no leader"]}'), answer(data={})]
    with proxy(tmp_path, down, node.address) as ask:
        assert ask(method="POST", body=b"{}")[0] == 200
        ids = [[value for name, value in one.headers if name == "x-holdfast-request-id"] for one in node.asked]
        assert len(ids) == 2
        assert ids[0] == ids[1] != []
        assert [name for name, _ in node.asked[1].headers].count("x-holdfast-request-age-ms") == 1
    with proxy(tmp_path, down, patience_s=0.3) as ask:
        status, found, _ = ask()
        assert status == 500
        assert b"no node is available" in found


def test_sealed_error_is_not_retried(tmp_path: Path, node: Node) -> None:
    node.responses = [ProxyResponse(503, (), b'{"errors":["Vault is sealed"]}')]
    with proxy(tmp_path, node.address) as ask:
        assert (ask()[0], len(node.asked)) == (503, 1)


def test_untrusted_node_receives_no_request(tmp_path: Path, node: Node) -> None:
    (tmp_path / "ca.pem").write_text(Authority("Another").pem)
    with proxy(tmp_path, node.address) as ask:
        status, found, _ = ask(X_Vault_Token="mine")
    assert (status, node.asked) == (500, [])
    assert b"certificate that is not trusted" in found


def test_agent_serves_its_own_endpoints(tmp_path: Path, node: Node) -> None:
    reported: list[int] = []
    node.responses = [lease(1)]
    with proxy(
        tmp_path,
        node.address,
        token_mode=AutoAuthTokenMode.MISSING,
        keeps=True,
        quits=True,
        ended=lambda: reported.append(1),
    ) as ask:
        assert [ask("/v1/db/creds/web")[2]["X-Cache"] for _ in range(2)] == ["MISS", "HIT"]
        clear = "/agent/v1/cache-clear"
        for asked, status in (({"type": "x"}, 400), ({"type": "lease"}, 500), ({"type": "lease", "value": "x"}, 200)):
            assert ask(clear, "POST", json.dumps(asked))[0] == status
        assert ask("/v1/db/creds/web")[2]["X-Cache"] == "HIT"
        assert ask(clear, "POST", json.dumps({"type": "request_path", "value": "/v1/db"}))[0] == 200
        assert ask("/v1/db/creds/web")[2]["X-Cache"] == "MISS"
        assert b"vault_agent_cache_hit 2" in ask("/agent/v1/metrics?format=prometheus")[1]
        assert "Counters" in json.loads(ask("/agent/v1/metrics")[1])
        assert (ask("/agent/v1/quit")[0], ask("/agent/v1/quit", "POST")[0]) == (405, 200)
        eventually(lambda: reported, "the agent is told to end")


def test_the_agent_quits_only_after_it_has_sent_the_response(tmp_path: Path, node: Node) -> None:
    quitting, received = threading.Event(), threading.Event()
    send = server._Handler._send

    def send_late(handler: Any, response: ProxyResponse) -> None:
        if not quitting.wait(0.3):  # a process that has exited sends nothing
            send(handler, response)
        handler.close_connection = True

    def exit_agent() -> None:
        quitting.set()
        received.wait()  # nor does it flush a buffer

    with (
        mock.patch.object(server._Handler, "_send", send_late),
        proxy(tmp_path, node.address, quits=True, ended=exit_agent) as ask,
    ):
        try:
            assert ask("/agent/v1/quit", "POST")[0] == 200
        finally:
            received.set()
        assert quitting.wait(60)


def test_listener_access_restrictions_are_configurable(tmp_path: Path, node: Node) -> None:
    with proxy(tmp_path, node.address, needs_header=True) as ask:
        assert (ask()[0], ask(X_Vault_Request="true")[0], ask("/agent/v1/quit", "POST")[0]) == (412, 200, 404)
        assert stat.S_IMODE((tmp_path / "sock").stat().st_mode) == 0o600
        with pytest.raises(LocalError, match="cannot listen"), proxy(tmp_path, node.address):
            pass
    assert not (tmp_path / "sock").exists()
    with proxy(tmp_path, node.address, metrics_only=True, mode=0o666) as ask:
        assert (ask()[0], ask("/agent/v1/metrics")[0], ask("/agent/v1/cache-clear", "POST")[0]) == (404, 200, 404)
        assert stat.S_IMODE((tmp_path / "sock").stat().st_mode) == 0o666


@pytest.mark.parametrize(
    ("sent", "status"),
    [
        (b"GET http://127.0.0.1/v1/x HTTP/1.1\r\n\r\n", 400),
        (b"BREW /v1/x HTTP/1.1\r\n\r\n", 405),
        (b"GET /v1/x HTTP/1.x\r\n\r\n", 400),
        (b"GET /".ljust(65_537, b"x"), 414),  # all that the agent reads: unread bytes would reset the connection
        (b"POST /v1/x HTTP/1.1\r\nContent-Length: -1\r\n\r\n", 400),
        (b"POST /v1/x HTTP/1.1\r\nContent-Length: 99999999\r\n\r\n", 413),
        (b"POST /v1/x HTTP/1.1\r\nContent-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n", 400),
        (b"POST /v1/x HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n-5\r\n", 400),
    ],
)
def test_malformed_request_gets_json_error(tmp_path: Path, node: Node, sent: bytes, status: int) -> None:
    with proxy(tmp_path, node.address), socket.socket(socket.AF_UNIX) as asking:
        asking.settimeout(30)
        asking.connect(str(tmp_path / "sock"))
        asking.sendall(sent)
        found = b"".join(iter(lambda: asking.recv(65536), b""))
    assert found.startswith(b"HTTP/1.1 %d " % status), found
    assert json.loads(found.partition(b"\r\n\r\n")[2])["errors"]
    assert node.asked == []


def test_listener_requires_client_certificates_and_reloads_its_own(tmp_path: Path, authority: Authority) -> None:
    (tmp_path / "ca.pem").write_text(authority.pem)
    node = Node(tmp_path, authority)
    node.listener.close()
    tls = ServerTls(str(tmp_path / "node.pem"), str(tmp_path / "node.key"), str(tmp_path / "ca.pem"))
    listener = Listener(ListenerSettings("127.0.0.1", 0, tls=tls), node.serve)

    def ask(*, shows: bool) -> str:
        context = client_context(cafile=tmp_path / "ca.pem")
        if shows:
            context.load_cert_chain(tmp_path / "node.pem", tmp_path / "node.key")
        connection = http.client.HTTPSConnection("127.0.0.1", listener.port, context=context, timeout=30)
        with closing(connection):
            connection.request("GET", "/v1/x")
            assert connection.getresponse().status == 200
            return connection.sock.getpeercert()["serialNumber"]

    try:
        first = ask(shows=True)
        with pytest.raises((ssl.SSLError, ConnectionError)):
            ask(shows=False)
        node.listener.close()
        Node(tmp_path, authority).listener.close()  # which writes a new certificate
        listener.reload()
        assert ask(shows=True) != first
        (tmp_path / "node.key").write_text("nonsense")
        with pytest.raises(LocalError, match="cannot load the listener's TLS files"):
            listener.reload()
    finally:
        listener.close()


def test_write_is_not_retried_after_idempotency_window(
    tmp_path: Path, node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The request's age includes slow calls and the time that the machine is suspended."""
    now = [0.0]

    def sleeps(_: float) -> None:
        now[0] += 25

    node.responses = [ProxyResponse(503, (), b'{"errors":["no leader"]}')]
    config = ClientConfig(node.address, ca_file=tmp_path / "ca.pem", timeout_s=3600)
    with closing(Nodes(config, clock=lambda: now[0], sleep=sleeps)) as nodes:
        assert nodes.send(Request("POST", "/v1/x")).status == 503
    ages = [int(header(one.headers, "x-holdfast-request-age-ms") or 0) for one in node.asked]
    assert ages == [0, 25_000, 50_000]
    assert Nodes.__init__.__kwdefaults__["clock"] is elapsed_s


@pytest.mark.parametrize(
    ("host", "client_ca_file", "token_mode", "warns"),
    [
        ("0.0.0.0", "", AutoAuthTokenMode.MISSING, True),
        ("0.0.0.0", "ca.pem", AutoAuthTokenMode.MISSING, False),
        ("0.0.0.0", "", AutoAuthTokenMode.NEVER, False),
        ("127.0.0.1", "", AutoAuthTokenMode.MISSING, False),
    ],
)
def test_exposed_auto_auth_token_causes_warning(
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
    host: str,
    client_ca_file: str,
    token_mode: AutoAuthTokenMode,
    *,
    warns: bool,
) -> None:
    monkeypatch.setattr(proxying, "Listener", mock.Mock())  # nothing listens
    at = ListenerSettings(host, 1, tls=ServerTls("c", "k", client_ca_file))
    proxying.Proxy(
        ProxySettings([at], token_mode=token_mode), ClientConfig(), own=str, ended=lambda: None, quits=lambda: None
    )
    assert any("can use the agent's token" in record.getMessage() for record in caplog.records) is warns
