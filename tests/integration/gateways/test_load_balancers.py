"""A cluster behind real HAProxy and nginx, with their default settings. The client connects from its own address."""

import contextlib
import http.client
import json
import socket
import ssl
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import grpc
import pytest
import yaml
from support.clients.websocket_client import open_websocket
from support.inputs.client_certificates import Authority
from support.processes.fork_server import extend_election_timeouts
from support.processes.running import Running, eventually, running_cluster
from support.pytest_plugins.prerequisites import require

from holdfast.client.local import LocalCluster
from holdfast.client.local.node import LOOPBACK, free_ports
from holdfast.proto.v1 import kv_pb2

pytestmark = [pytest.mark.slow, pytest.mark.requires("haproxy", "nginx", "openssl")]

CLIENT, OTHER_CLIENT, BALANCER = "127.0.0.7", "127.0.0.8", "127.0.0.9"
FRONTENDS = ("haproxy_http", "haproxy_v1", "haproxy_v2", "nginx")

# `inter` is also the timeout of a health check, and one timeout can take the only server out of service.
HAPROXY = """
global
  max-spread-checks 1ms
defaults
  default-server inter 60s fastinter 200ms downinter 200ms
  timeout connect 30s
  timeout client 60s
  timeout server 60s
  option httpchk GET /v1/sys/health?standbyok=true
  source {balancer}
listen http
  mode http
  bind 127.0.0.1:{haproxy_http}
  option forwardfor
  server node {node} ssl verify none check
listen v1
  bind 127.0.0.1:{haproxy_v1}
  server node {node} send-proxy check check-ssl verify none
listen v2
  bind 127.0.0.1:{haproxy_v2}
  server node {node} send-proxy-v2 check check-ssl verify none
listen stats
  mode http
  bind 127.0.0.1:{stats}
  stats uri /
"""

NGINX = """
daemon off;
master_process off;
pid {folder}/nginx.pid;
events {{}}
http {{
  access_log off;
  client_body_temp_path {folder}; proxy_temp_path {folder};
  fastcgi_temp_path {folder}; uwsgi_temp_path {folder}; scgi_temp_path {folder};
  server {{
    listen 127.0.0.1:{nginx};
    location / {{
      proxy_pass https://{node};
      proxy_bind {balancer};
      proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;
    }}
    location /v1/sys/events/ {{
      proxy_pass https://{node};
      proxy_bind {balancer};
      proxy_http_version 1.1;
      proxy_set_header Upgrade $http_upgrade;
      proxy_set_header Connection $http_connection;
    }}
  }}
}}
"""


class Site(NamedTuple):
    """The load balancers send everything to one follower. ports: by front end; "direct" is the follower's own."""

    running: Running
    ports: dict[str, int]
    folder: Path

    def connect(self, frontend: str, source: str = CLIENT, certificate: Path | None = None) -> Any:
        options: dict[str, Any] = {"timeout": 60, "source_address": (source, 0)}
        if frontend in ("haproxy_http", "nginx", "stats"):
            return contextlib.closing(http.client.HTTPConnection(LOOPBACK, self.ports[frontend], **options))
        context = ssl.create_default_context(cafile=self.running.cluster.ca_file)
        if certificate is not None:
            context.load_cert_chain(certificate)
        return contextlib.closing(
            http.client.HTTPSConnection(LOOPBACK, self.ports[frontend], context=context, **options)
        )

    def call(self, frontend: str, path: str, body: Any = None, source: str = CLIENT, **headers: str) -> tuple[int, Any]:
        with self.connect(frontend, source) as connection:
            return request(connection, path, body, {"X-Vault-Token": self.running.token, **headers})

    def write(self, path: str, /, **body: Any) -> Any:
        status, response = self.call("direct", path, body)
        assert status in (200, 204), response
        return response

    def find_audited(self, path: str) -> list[dict[str, Any]]:
        entries = (
            json.loads(line) for file in self.folder.glob("audit*.log") for line in file.read_text().splitlines()
        )
        return [
            entry["request"] for entry in entries if entry["type"] == "request" and entry["request"]["path"] == path
        ]


def request(connection: Any, path: str, body: Any, headers: dict[str, str]) -> tuple[int, Any]:
    method, data = ("GET", None) if body is None else ("POST", json.dumps(body))
    connection.request(method, f"/v1/{path}", data, headers)
    response = connection.getresponse()
    return response.status, json.loads(response.read() or b"null")


@contextlib.contextmanager
def run_balancer(command: list[str], port: int) -> Iterator[None]:
    def is_listening() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex((LOOPBACK, port)) == 0

    with subprocess.Popen(command) as process:
        try:
            eventually(is_listening, f"{command[0]} listens")
            yield
        finally:
            process.terminate()


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    folder = tmp_path_factory.mktemp("lb")

    def trust_balancer(cluster: LocalCluster) -> None:
        extend_election_timeouts(cluster.nodes)
        for node in cluster.nodes:
            config = yaml.safe_load(node.config_file.read_text())
            config["api"] |= {
                "proxy_protocol_behavior": "allow_authorized",
                "proxy_protocol_authorized_addrs": [BALANCER],
                "x_forwarded_for_authorized_addrs": [BALANCER],
                "listeners": [{"bind": f"unix:{folder}/{node.node_id}"}],
            }
            node.config_file.write_text(yaml.safe_dump(config))

    with running_cluster(3, trust_balancer) as running, contextlib.ExitStack() as stack:
        leader = eventually(running.cluster.leader, "a leader is elected")
        follower = next(node for node in running.cluster.nodes if node is not leader)
        ports = dict(zip((*FRONTENDS, "stats"), free_ports(5), strict=True))
        values = {**ports, "node": follower.api_address, "balancer": BALANCER, "folder": folder}
        (folder / "haproxy.cfg").write_text(HAPROXY.format(**values))
        (folder / "nginx.conf").write_text(NGINX.format(**values))
        stack.enter_context(run_balancer([require("haproxy"), "-f", f"{folder}/haproxy.cfg"], ports["stats"]))
        nginx = [require("nginx"), "-e", "stderr", "-c", f"{folder}/nginx.conf"]
        stack.enter_context(run_balancer(nginx, ports["nginx"]))
        site = Site(running, ports | {"direct": int(follower.api_address.rpartition(":")[2])}, folder)
        site.write("sys/audit/file", type="file", options={"file_path": f"{folder}/audit-{{node_id}}.log"})
        yield site


def test_the_default_health_checks_of_haproxy_pass(site: Site) -> None:
    def count_passed() -> int:
        with site.connect("stats") as connection:
            connection.request("GET", "/;csv")
            return int(connection.getresponse().read().count(b"L7OK,200"))

    eventually(lambda: count_passed() == 3, "all three health checks pass")


@pytest.mark.parametrize("frontend", FRONTENDS)
def test_the_leader_audits_the_client_address_and_headers_of_a_forwarded_write(site: Site, frontend: str) -> None:
    site.write("sys/config/auditing/request-headers/X-Trace")
    site.call("direct", "sys/config/auditing/request-headers")  # the follower has applied the write
    path, headers = f"secret/metadata/{frontend}", {"X-Forwarded-For": "192.0.2.1", "X-Trace": "t"}
    assert site.call(frontend, path, {"max_versions": 2}, **headers)[0] == 204  # only the leader evaluates this path
    [audited] = site.find_audited(path)
    assert (audited["remote_address"], audited["headers"]) == (CLIENT, {"x-trace": ["t"]})
    assert audited["forwarded_from"]


@pytest.mark.parametrize("frontend", FRONTENDS)
def test_the_event_stream_passes_through(site: Site, frontend: str) -> None:
    is_plain = frontend in ("haproxy_http", "nginx")
    url = f"{'ws' if is_plain else 'wss'}://{LOOPBACK}:{site.ports[frontend]}/v1/sys/events/subscribe/kv*?json=true"
    context = None if is_plain else ssl.create_default_context(cafile=site.running.cluster.ca_file)
    with open_websocket(url, site.running.token, context) as stream:
        site.write(f"secret/data/{frontend}", data={"a": "b"})
        assert json.loads(stream.receive())["data"]["event"]["metadata"]["path"] == f"secret/data/{frontend}"


def test_cidr_bindings_network_rules_and_quotas_apply_to_the_client(site: Site) -> None:
    site.write("sys/auth/userpass", type="userpass")
    site.write("auth/userpass/users/bound", password="password", token_bound_cidrs=[CLIENT])
    site.write("sys/network-rules/rule/a", path="secret/data/ruled", cidrs=[CLIENT], mode="enforced")
    site.write("sys/quotas/rate-limit/a", path="cubbyhole/", rate=1, interval="1h")
    for frontend in FRONTENDS:
        for source, allowed in ((CLIENT, True), (OTHER_CLIENT, False)):
            claim = {"X-Forwarded-For": CLIENT}
            login = site.call(frontend, "auth/userpass/login/bound", {"password": "password"}, source, **claim)
            write = site.call(frontend, "secret/data/ruled", {"data": {"a": 1}}, source, **claim)
            assert (login[0] == 200, write[0] == 200) == (allowed, allowed), (frontend, login, write)
    for number, frontend in enumerate(FRONTENDS):
        assert [site.call(frontend, "cubbyhole/a", source=f"127.0.1.{number}")[0] for _ in range(2)] == [404, 429]


def test_grpc_passes_through_haproxy_and_a_unix_socket_serves_it_too(site: Site) -> None:
    site.write("secret/data/grpc", data={"a": 1})
    credentials = grpc.ssl_channel_credentials(site.running.cluster.ca_file.read_bytes())
    for channel in (
        grpc.secure_channel(f"{LOOPBACK}:{site.ports['haproxy_v2']}", credentials),
        grpc.insecure_channel(f"unix:{site.folder}/{site.running.cluster.nodes[0].node_id}"),
    ):
        with channel:
            message = kv_pb2.GetRequest(mount="secret", path="grpc").SerializeToString()
            channel.unary_unary("/holdfast.v1.KvService/Get")(
                message, metadata=[("x-holdfast-token", site.running.token)]
            )
    reads = [entry for entry in site.find_audited("secret/data/grpc") if entry["operation"] == "read"]
    assert sorted(entry["remote_address"] for entry in reads) == ["", LOOPBACK]


def test_certificate_login_works_on_connection_older_than_role(site: Site) -> None:
    authority, folder = Authority(), site.folder
    (folder / "ca.pem").write_text(authority.pem + authority.held.key_pem)
    (folder / "key.pem").write_text(key := authority.issue().key_pem)
    csr = subprocess.check_output([require("openssl"), "req", "-new", "-key", folder / "key.pem", "-subj", "/CN=old"])
    # Before version 3.2, OpenSSL issues an X.509 version 1 certificate here.
    pem = subprocess.check_output([require("openssl"), "x509", "-req", "-CA", folder / "ca.pem"], input=csr)
    (folder / "known.pem").write_text(pem.decode() + key)
    impostor = Authority().issue()  # its CA has the name of the real CA
    (folder / "unknown.pem").write_text("".join(impostor.chain) + impostor.key_pem)
    token = {"X-Vault-Token": site.running.token}
    with (
        site.connect("haproxy_v2", certificate=folder / "known.pem") as known,
        site.connect("haproxy_v2", certificate=folder / "unknown.pem") as unknown,
    ):
        assert [request(link, "auth/token/lookup-self", None, token)[0] for link in (known, unknown)] == [200, 200]
        site.write("sys/auth/cert", type="cert")
        site.write("auth/cert/certs/web", certificate=authority.pem)
        status, response = request(known, "auth/cert/login", {}, {})
        assert status == 200, response
        assert request(unknown, "auth/cert/login", {}, {})[0] in (400, 403)
        assert request(unknown, "auth/token/lookup-self", None, token)[0] == 200
