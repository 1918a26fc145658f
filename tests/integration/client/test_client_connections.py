"""Proxies, trusted CAs, the default port and every documented variable, against a real node."""

import asyncio
import contextlib
import copy
import re
import shutil
import signal
import ssl
import subprocess
import sys
import threading
from base64 import b64encode
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import NamedTuple

import pytest
from support.network.connect_proxy import SILENT, ConnectProxy, connect_proxy
from support.processes.fork_server import extend_election_timeouts
from support.processes.running import Running, eventually, running_cluster

from holdfast.client import AsyncClient, Client, ClientConfig, errors
from holdfast.client.agent.proxy.messages import Request
from holdfast.client.agent.proxy.nodes import Nodes
from holdfast.client.cli.tls_skip_verify import trust_presented_certificate
from holdfast.client.local.node import free_ports
from holdfast.client.migration.json_api import JsonApi
from holdfast.client.transport import dialer
from holdfast.client.transport.http_tls import tls_context
from holdfast.common import http
from holdfast.common.default_roots import GRPC_ROOTS_VARIABLE, default_roots
from holdfast.server.certificates.pki import create_ca, issue_node

HOST = "vault.invalid"
FIRST = f"{HOST}:8200"
FALLBACK = f"{HOST}:443"
COMMAND = f"{sys.prefix}/bin/holdfast"
MANUAL = Path(__file__).resolve().parents[3] / "docs/reference/cli.md"


@pytest.fixture(scope="module")
def running() -> Iterator[Running]:
    with running_cluster(1, lambda cluster: extend_election_timeouts(cluster.nodes)) as running:
        with running.client() as client:
            client.kv.put("app", {"a": "stored"})
        yield running


@pytest.fixture
def proxy(running: Running) -> Iterator[ConnectProxy]:
    with connect_proxy({FIRST: running.cluster.nodes[0].api_port}) as proxy:
        yield proxy


@pytest.fixture
def variables(running: Running, proxy: ConnectProxy) -> dict[str, str]:
    return {
        "VAULT_ADDR": f"https://{HOST}",
        "VAULT_CACERT": str(running.cluster.ca_file),
        "VAULT_TOKEN": running.token,
        "VAULT_TLS_SERVER_NAME": "localhost",
        "VAULT_PROXY_ADDR": proxy.url,
    }


# --- each way to connect


def read_blocking(config: ClientConfig) -> None:
    with Client(config) as client:
        assert client.kv.get("app").data == {"a": "stored"}


def read_async(config: ClientConfig) -> None:
    async def read() -> None:
        async with AsyncClient(config) as client:
            assert (await client.kv.get("app")).data == {"a": "stored"}

    asyncio.run(read())


def read_with_grpc_web(config: ClientConfig) -> None:
    with Client(config) as client:
        client._state.http1_addresses.add(FIRST)
        assert client.kv.get("app").data == {"a": "stored"}


def watch(config: ClientConfig) -> None:
    with Client(config) as client, client.kv.watch(["app"]) as changes:
        assert next(changes.events())


def forward(config: ClientConfig) -> None:
    with contextlib.closing(Nodes(config)) as nodes:
        request = Request(method="GET", target="/v1/secret/data/app", headers=(), body=b"", token=config.token)
        assert b"stored" in nodes.send(request).body


def read_unverified(config: ClientConfig) -> None:
    read_blocking(trust_presented_certificate(config))


def read_migration_source(config: ClientConfig) -> None:
    with JsonApi(FIRST, {}, tls=tls_context(config, verify=False), proxy_url=config.proxy_url) as api:
        assert api.get("/v1/sys/seal-status")[0] == 200


WAYS = [read_blocking, read_async, read_with_grpc_web, watch, forward]


@pytest.mark.parametrize("read", [*WAYS, read_unverified, read_migration_source])
def test_proxy_receives_its_password(read, variables, proxy, monkeypatch) -> None:
    monkeypatch.setenv("no_proxy", HOST)
    variables["VAULT_PROXY_ADDR"] = proxy.url.replace("//", "//user:p%40ss@")
    read(ClientConfig.from_environment(variables))
    assert proxy.authorizations == {f"Basic {b64encode(b'user:p@ss').decode()}"}


@pytest.mark.parametrize("read", [read_blocking, read_with_grpc_web])
def test_rejection_names_the_proxy_and_its_status(read, variables, proxy) -> None:
    proxy.routes.clear()
    variables["VAULT_PROXY_ADDR"] = proxy.url.replace("//", "//user:hidden@")
    with pytest.raises(errors.Unavailable, match=r"\b403\b.*VAULT_PROXY_ADDR") as caught:
        read(ClientConfig.from_environment(variables, addresses=FIRST, max_retries=0))
    assert "hidden" not in caught.value.message


@pytest.mark.parametrize("read", [read_blocking, read_with_grpc_web])
def test_certificate_must_name_the_server_and_not_the_proxy(read, variables) -> None:
    with pytest.raises(errors.HoldfastError, match="for another name"):
        read(ClientConfig.from_environment(variables, tls_server_name=""))


# --- an address without a port


@pytest.mark.parametrize("read", WAYS)
def test_port_443_is_used_if_8200_is_closed(read, variables, proxy) -> None:
    proxy.routes[FALLBACK] = proxy.routes.pop(FIRST)
    read(ClientConfig.from_environment(variables))
    assert proxy.targets[-1] == FALLBACK


def test_port_443_is_used_if_8200_is_silent(variables, proxy, monkeypatch) -> None:
    monkeypatch.setattr(dialer, "FIRST_PORT_S", 0.05)
    proxy.routes = {FALLBACK: proxy.routes[FIRST], FIRST: SILENT}
    read_blocking(ClientConfig.from_environment(variables))


def test_port_8200_is_preferred_and_kept_during_an_outage(variables, proxy, monkeypatch) -> None:
    monkeypatch.setattr(dialer, "FIRST_PORT_S", 60)
    proxy.routes[FALLBACK] = proxy.routes[FIRST]
    config = ClientConfig.from_environment(variables, max_retries=1)
    assert dialer.Dialer(config, tls_context(config)).select_port(FIRST, 180) == FIRST
    del proxy.routes[FIRST]
    with Client(config) as client, copy.copy(client) as derived, pytest.raises(errors.Unavailable):
        derived.kv.get("app")
    assert FALLBACK not in proxy.targets


@pytest.mark.parametrize(
    "address", [{"VAULT_ADDR": f"https://{FIRST}"}, {"VAULT_ADDR": HOST}, {"HOLDFAST_ADDR": f"https://{HOST}"}]
)
def test_other_addresses_never_use_port_443(address, variables, proxy) -> None:
    proxy.routes[FALLBACK] = proxy.routes.pop(FIRST)
    with pytest.raises(errors.Unavailable):
        read_blocking(ClientConfig.from_environment(variables | address, max_retries=0))
    assert FALLBACK not in proxy.targets


@pytest.mark.parametrize("read", [read_blocking, read_unverified])
def test_unverified_server_at_443_is_not_used(read, variables, proxy) -> None:
    proxy.routes[FALLBACK] = proxy.routes.pop(FIRST)
    config = ClientConfig.from_environment(variables, tls_server_name="", max_retries=0)
    with pytest.raises(errors.Unavailable, match=FIRST):
        read(config)
    assert config.needs_port(FIRST)


def test_another_product_at_443_receives_no_token(running, variables, proxy) -> None:
    received: list[str] = []

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            received.append(str(self.headers))
            self.wfile.write(b'HTTP/1.0 200 OK\r\n\r\n{"version": "1.21.0"}')

    def is_probed() -> bool:
        with pytest.raises(errors.Unavailable, match=FIRST):
            read_blocking(config)
        return bool(received)

    files = issue_node(running.cluster.certs_dir, "other", ["localhost"])
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(files.cert_file, files.key_file)
    config = ClientConfig.from_environment(variables, max_retries=0)
    with HTTPServer(("127.0.0.1", 0), Handler) as server, contextlib.ExitStack() as stack:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        proxy.routes = {FALLBACK: server.server_port}
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        stack.callback(server.shutdown)
        eventually(is_probed, "port 443 is probed")
    assert running.token not in "".join(received)
    assert config.needs_port(FIRST)


# --- trust


def test_system_cas_are_added_to_the_bundled_ones(running, monkeypatch, tmp_path) -> None:
    monkeypatch.delenv(GRPC_ROOTS_VARIABLE, raising=False)
    monkeypatch.setenv("SSL_CERT_FILE", str(running.cluster.ca_file))
    monkeypatch.setenv("SSL_CERT_DIR", str(tmp_path))
    (tmp_path / "damaged").write_text("-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----")
    assert len(default_roots()) > 50
    read_blocking(running.config(ca_file=None))
    forward(running.config(ca_file=None))
    with pytest.raises(errors.HoldfastError, match="did not sign"):
        read_blocking(running.config(ca_file=create_ca(tmp_path / "other", "other").cert_file))


@pytest.mark.parametrize("setting", ["ca_cert", pytest.param("ca_path", marks=pytest.mark.exhaustive)])
def test_agent_follows_a_replaced_ca(setting, running, variables, tmp_path) -> None:
    (trusted := tmp_path / "trusted").mkdir()
    ca_file = Path(shutil.copy(create_ca(tmp_path / "old", "old").cert_file, trusted))
    (port,) = free_ports(1)
    (tmp_path / "agent.hcl").write_text(f"""
        vault {{ {setting} = "{ca_file if setting == "ca_cert" else trusted}" }}
        listener "tcp" {{ address = "127.0.0.1:{port}" tls_disable = true }}
        api_proxy {{}}
        template {{
          destination = "{tmp_path}/rendered"
          contents = "{{{{ (secret `secret/data/app`).Data.data.a }}}}"
        }}""")
    del variables["VAULT_CACERT"]
    variables["VAULT_ADDR"] += ":8200"  # for an agent, the default is the scheme's port
    log = tmp_path / "log"
    command = [COMMAND, "agent", f"-config={tmp_path}/agent.hcl"]
    with log.open("w") as output, subprocess.Popen(command, env=variables, stdout=output, stderr=output) as agent:
        try:
            eventually(lambda: "did not sign" in log.read_text(), "the agent rejects the node")
            ca_file.write_text("incomplete")
            agent.send_signal(signal.SIGHUP)
            eventually(lambda: "keep their current TLS files" in log.read_text(), "the agent rejects the file")
            shutil.copy(running.cluster.ca_file, ca_file)
            agent.send_signal(signal.SIGHUP)
            eventually((tmp_path / "rendered").exists, "the agent renders")
            url = f"http://127.0.0.1:{port}/v1/sys/seal-status"
            assert http.request("GET", url, limits=http.Limits(60, 4096)).status == 200
        finally:
            agent.kill()


# --- the documented variables, in a process of the command


class Case(NamedTuple):
    """A variable's value, a text that the command prints only with it, and changes to the other variables."""

    value: str
    expected: str
    others: dict[str, str] | None = None


_NO_CA = {"VAULT_CACERT": ""}
_NO_PROXY = {"VAULT_PROXY_ADDR": ""}
_UNRESOLVABLE = f"{'a' * 64}.invalid"  # the label is too long for a DNS query
_EXCLUDING = Case("invalid", "not be resolved", _NO_PROXY | {"HTTPS_PROXY": "{proxy}", "VAULT_ADDR": _UNRESOLVABLE})
_PROXYING = Case("{proxy}", "stored", _NO_PROXY)
_PLAIN = Case("{proxy}", "code 403", _NO_PROXY | {"VAULT_ADDR": f"http://{HOST}:1"})
CASES = {
    "HOLDFAST_ADDR": Case(f"{HOST}:1", f"{HOST}:1 could not be reached"),
    "HOLDFAST_CACERT": Case("{ca}", "stored", _NO_CA),
    "HOLDFAST_CACERT_BYTES": Case("{pem}", "stored", _NO_CA),
    "HOLDFAST_CAPATH": Case("{directory}", "stored", _NO_CA),
    "HOLDFAST_CLIENT_CERT": Case("/missing", "client certificate /missing", {"VAULT_CLIENT_KEY": "{directory}/ca.key"}),
    "HOLDFAST_CLIENT_KEY": Case("/missing", "client key /missing", {"VAULT_CLIENT_CERT": "{ca}"}),
    "HOLDFAST_CONTEXT": Case("absent", "absent"),
    "HOLDFAST_TLS_SERVER_NAME": Case("other.invalid", "for another name"),
    "HOLDFAST_TOKEN": Case("{token}", "stored", {"VAULT_TOKEN": ""}),
    "HOLDFAST_NAMESPACE": Case("missing", "namespace"),
    "HOLDFAST_MFA": Case("malformed", "METHOD:CODE"),
    "HOLDFAST_WRAP_TTL": Case("60s", "wrapping_token"),
    "HOLDFAST_SKIP_VERIFY": Case("true", "stored", _NO_CA),
    "HOLDFAST_CLIENT_TIMEOUT": Case("100ms", "did not respond in time", {"VAULT_ADDR": f"{HOST}:2"}),
    "HOLDFAST_FORMAT": Case("json", '"a": "stored"'),
    "HOLDFAST_MAX_RETRIES": Case("1001", "max_retries must be"),
    "HOLDFAST_PROXY_ADDR": _PROXYING,
    "HOLDFAST_HTTP_PROXY": _PROXYING,
    **dict.fromkeys(("HTTPS_PROXY", "https_proxy", "grpc_proxy"), _PROXYING),
    **dict.fromkeys(("HTTP_PROXY", "http_proxy"), _PLAIN),
    **dict.fromkeys(("NO_PROXY", "no_proxy", "no_grpc_proxy"), _EXCLUDING),
    "SSL_CERT_FILE": Case("{ca}", "stored", _NO_CA),
    "SSL_CERT_DIR": Case("/missing:{directory}", "stored", _NO_CA),
    GRPC_ROOTS_VARIABLE: Case("{ca}", "stored", _NO_CA),
}
_SPELLINGS = {
    name.replace("HOLDFAST", prefix): case for name, case in CASES.items() for prefix in ("HOLDFAST", "VAULT")
}
del _SPELLINGS["VAULT_CONTEXT"]  # Vault has no contexts
_IN_CI = ("HTTPS_PROXY", "NO_PROXY", "SSL_CERT_DIR")


def test_every_documented_variable_has_a_case() -> None:
    section = MANUAL.read_text().partition("\n## Settings\n")[2].partition("\n## ")[0]
    documented = set(re.findall(r"`([A-Z]+_[A-Z_]+|\w+_proxy)`", section))
    assert {name.replace("VAULT", "HOLDFAST") for name in documented} == set(CASES)


@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=() if name in _IN_CI else pytest.mark.exhaustive) for name in _SPELLINGS]
)
def test_variable_takes_effect_in_the_command(name, running, variables, proxy, tmp_path) -> None:
    case = _SPELLINGS[name]
    ca = running.cluster.ca_file
    values = {"proxy": proxy.url, "ca": ca, "pem": ca.read_text(), "directory": ca.parent, "token": running.token}
    proxy.routes[f"{HOST}:2"] = SILENT
    variables |= {"HOME": str(tmp_path), "VAULT_ADDR": FIRST, "VAULT_MAX_RETRIES": "0"}
    variables |= {key: value.format(**values) for key, value in {**(case.others or {}), name: case.value}.items()}
    ended = subprocess.run(
        [COMMAND, "read", "secret/data/app"], env=variables, capture_output=True, text=True, check=False
    )
    assert case.expected in " ".join((ended.stdout + ended.stderr).split())
