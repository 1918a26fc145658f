"""`holdfast-vault` against a recording HTTP server: addresses, tokens, retries, and its table of differences."""

import contextlib
import json
import re
import socketserver
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from support.checkout import ROOT
from support.processes.command import CommandResult, run_as_vault, run_cli

from holdfast.client import ClientConfig, LocalError
from holdfast.client.cli.commands import policy_format
from holdfast.client.cli.differences import VAULT_COMMANDS, VAULT_VERSION, Difference, Scope
from holdfast.client.cli.main import cli
from holdfast.client.cli.vault import client as vault_client
from holdfast.client.cli.vault.address import Address, parse_vault_address
from holdfast.client.contexts.model import parse_context
from holdfast.client.contexts.store import ContextStore
from holdfast.core.policy import rules
from holdfast.gateways.vault.differences import API_VERSION

SECRET = json.dumps({"request_id": "r", "data": {"a": "b"}}).encode()


class Reply(NamedTuple):
    """A response. Without a status, the connection is closed instead."""

    status: int
    headers: tuple[tuple[str, str], ...] = ()
    body: bytes = b""


class Recorder(BaseHTTPRequestHandler):
    """Records each request, and sends the server's next reply or else a secret."""

    server: Any

    def do_GET(self) -> None:
        self.server.last_body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.server.requests.append((self.command, self.path, self.headers))
        reply = self.server.replies.pop(0) if self.server.replies else Reply(200, body=SECRET)
        if reply.status:
            self.send_response_only(reply.status)
            for name, value in reply.headers:
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(reply.body)

    do_PUT = do_GET  # noqa: N815

    def do_CONNECT(self) -> None:
        """Act as a proxy, and as the server behind it."""
        self.server.requests.append((self.command, self.path, self.headers))
        self.send_response_only(200)
        self.end_headers()
        self.close_connection = False


@contextlib.contextmanager
def serving(server: Any) -> Iterator[Any]:
    server.requests = []
    server.replies = []
    thread = threading.Thread(target=server.serve_forever, args=(0.01,))
    thread.start()
    with server:
        try:
            yield server
        finally:
            server.shutdown()
            thread.join()


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch) -> Iterator[Any]:
    monkeypatch.setattr(vault_client, "_RETRY_WAIT_S", 0)
    with serving(socketserver.TCPServer(("127.0.0.1", 0), Recorder)) as started:
        started.url = f"http://127.0.0.1:{started.server_address[1]}"
        yield started


Vault = Callable[..., CommandResult]


@pytest.fixture
def vault(server: Any, tmp_path: Path) -> Vault:
    return lambda line, **variables: run_as_vault({"VAULT_ADDR": server.url, **variables}, tmp_path, *line.split())


@pytest.mark.parametrize(
    ("text", "address"),
    [
        ("", Address("https://127.0.0.1:8200")),
        ("https://vault.example.org", Address("https://vault.example.org:443")),
        ("http://vault.example.org/", Address("http://vault.example.org:80")),
        ("https://[::1]:8443/vault/", Address("https://[::1]:8443", "/vault")),
        ("vault.example.org", Address("https://vault.example.org:8200")),
    ],
)
def test_address_has_vaults_default_port(text: str, address: Address) -> None:
    assert parse_vault_address(text) == address


@pytest.mark.parametrize("text", ["https://a:8200,https://b:8200", "ftp://a", "https://[", "https://a:0"])
def test_invalid_address_is_a_local_error(text: str) -> None:
    with pytest.raises(LocalError):
        parse_vault_address(text)


def test_path_prefix_precedes_the_api_path(vault: Vault, server: Any) -> None:
    assert vault("read -field=a kv//a?b", VAULT_ADDR=f"{server.url}/vault/").out == "b"
    assert server.requests[0][1] == "/vault/v1/kv/a%3Fb"


def test_agent_address_may_be_a_unix_socket(vault: Vault, server: Any) -> None:
    with (
        tempfile.TemporaryDirectory(dir="/tmp") as directory,  # a socket's path is short
        serving(socketserver.UnixStreamServer(f"{directory}/agent", Recorder)),
    ):
        assert vault("read -field=a kv/a", VAULT_AGENT_ADDR=f"unix://{directory}/agent").out == "b"
    assert not server.requests


def test_own_command_rejects_an_address_that_grpc_cannot_reach(vault: Vault) -> None:
    result = vault("operator attention", VAULT_ADDR="unix:///missing")
    assert (result.code, "needs the address of a node" in result.err) == (1, True)


def test_only_vaults_variables_and_token_file_are_read(vault: Vault, server: Any, tmp_path: Path) -> None:
    (tmp_path / ".holdfast-token").write_text("ours")
    vault("read kv/a", HOLDFAST_TOKEN="ours", BAO_TOKEN="other", HOLDFAST_NAMESPACE="team")
    (tmp_path / ".vault-token").write_text("stored\n")
    vault("read kv/a")
    vault("read kv/a", VAULT_TOKEN="variable")
    assert [headers["X-Vault-Token"] for _, _, headers in server.requests] == [None, "stored", "variable"]
    assert server.requests[0][2]["X-Vault-Namespace"] is None


def test_token_helper_stores_and_returns_the_token(vault: Vault, server: Any, tmp_path: Path) -> None:
    helper = tmp_path / "helper"
    helper.write_text('#!/bin/sh\nif [ "$1" = store ]; then cat > "$0.token"; else cat "$0.token"; fi')
    helper.chmod(0o700)
    (tmp_path / ".vault").write_text(f'token_helper = "{helper}"')
    assert vault("read kv/a").code == 1  # the helper fails
    server.replies = [Reply(200, body=b'{"request_id": "r", "auth": {"client_token": "issued"}}')]
    assert vault("login -no-print -method=userpass username=amy password=long").code == 0
    vault("read kv/a")
    assert [headers["X-Vault-Token"] for _, _, headers in server.requests] == [None, "issued"]
    assert not (tmp_path / ".vault-token").exists()


@pytest.mark.parametrize(
    ("line", "reply", "attempts"),
    [
        ("write kv/a a=b", Reply(503, (("X-Holdfast-Error", "reason=NO_LEADER"),)), 3),
        ("write kv/a a=b", Reply(504, (("X-Holdfast-Error", "reason=OUTCOME_UNKNOWN"),)), 1),
        ("write kv/a a=b", Reply(502), 1),
        ("write kv/a a=b", Reply(0), 1),
        ("read kv/a", Reply(502), 3),
        ("read kv/a", Reply(503, (("X-Holdfast-Error", "reason=SEALED"),)), 1),
    ],
)
def test_no_write_that_may_be_applied_is_retried(
    vault: Vault, server: Any, line: str, reply: Reply, attempts: int
) -> None:
    server.replies = [reply] * 9
    assert (vault(line).code, len(server.requests)) == (2, attempts)


def test_one_redirect_is_followed(vault: Vault, server: Any) -> None:
    server.replies = [Reply(307, (("Location", "/v1/kv/b"),))] * 9
    assert "Code: 307" in vault("read kv/a").err
    assert "Code: 307" in vault("read -disable-redirects kv/a").err
    assert [path for _, path, _ in server.requests] == ["/v1/kv/a", "/v1/kv/b", "/v1/kv/a"]


def test_redirect_never_leaves_tls() -> None:
    with pytest.raises(Exception, match="without TLS"):
        vault_client._follow(Address("https://127.0.0.1:1"), "/v1/a", "http://127.0.0.1:1/v1/a")


def test_truncated_snapshot_keeps_the_existing_file(vault: Vault, server: Any, tmp_path: Path) -> None:
    (file := tmp_path / "backup").write_text("yesterday")
    server.replies = [Reply(200, (("Content-Length", "100"),), b"part"), Reply(200, body=b"part")]
    assert all(vault(f"operator raft snapshot save {file}").code for _ in range(2))
    assert file.read_text() == "yesterday"


def test_an_inaccessible_file_is_reported_in_one_line(vault: Vault, tmp_path: Path) -> None:
    (loop := tmp_path / "loop").symlink_to(loop)
    result = vault(f"operator raft snapshot save {loop}")
    assert result.code == 1
    assert f"cannot access {loop}: Too many levels of symbolic links" in result.err


def test_printed_request_has_no_token_or_unseal_key(vault: Vault, server: Any) -> None:
    printed = vault("operator unseal -output-curl-string private", VAULT_TOKEN="private").out
    assert "$(vault print token)" in printed
    assert "private" not in printed
    assert not server.requests


def test_header_is_sent(vault: Vault, server: Any) -> None:
    vault("read -header=X-Team=web kv/a")
    assert server.requests[0][2]["X-Team"] == "web"


@pytest.mark.parametrize(
    "header", [("X-Vault-Token", "a"), ("x-holdfast-token", "a"), ("a b", "c"), ("a", "b\r\nc: d")]
)
def test_header_cannot_replace_a_setting(header: tuple[str, str]) -> None:
    with pytest.raises(LocalError, match="a header must be"):
        ClientConfig(headers=(header,))


def test_monitor_exits_with_1_after_an_error(vault: Vault, server: Any) -> None:
    server.replies = [Reply(403, (("X-Holdfast-Error", "reason=PERMISSION_DENIED"),), b'{"errors": ["denied"]}')]
    result = vault("monitor")
    assert (result.code, "denied" in result.err) == (1, True)


@pytest.mark.parametrize(
    ("line", "code"), [("read -field=standby sys/health", 0), ("read -format=raw sys/health", 0), ("read kv/a", 2)]
)
def test_status_429_is_an_error_except_for_a_standbys_health(vault: Vault, server: Any, line: str, code: int) -> None:
    server.replies = [Reply(429, body=b'{"standby": true}')]
    result = vault(line)
    assert (result.code, "true" in result.out) == (code, code == 0)


def test_login_prints_its_mfa_request_instead_of_an_empty_token(vault: Vault, server: Any) -> None:
    auth = {"client_token": "", "mfa_requirement": {"mfa_request_id": "pending", "mfa_constraints": {}}}
    server.replies = [Reply(200, body=json.dumps({"request_id": "r", "auth": auth}).encode())]
    assert "pending" in vault("login -token-only -method=userpass username=amy password=long").out


def test_request_passes_through_a_proxy(vault: Vault, server: Any) -> None:
    assert vault("read -field=a kv/a", VAULT_ADDR="http://vault.invalid", VAULT_PROXY_ADDR=server.url).out == "b"
    assert [request[:2] for request in server.requests] == [("CONNECT", "vault.invalid:80"), ("GET", "/v1/kv/a")]


def test_migrate_is_absent(vault: Vault) -> None:
    assert "No such command 'migrate'" in vault("migrate vault").err
    assert "migrate" not in vault("-h").out


def test_request_imports_neither_grpc_nor_protobuf(server: Any, tmp_path: Path) -> None:
    """They are most of the start of `holdfast`. The script is linked, as users do."""
    (tmp_path / "vault").symlink_to(Path(sys.executable).with_name("holdfast-vault"))
    environment = {"VAULT_ADDR": server.url, "HOME": str(tmp_path), "PYTHONPROFILEIMPORTTIME": "1"}
    ran = subprocess.run(
        [tmp_path / "vault", "read", "-field=a", "kv/a"], env=environment, capture_output=True, check=True
    )
    assert ran.stdout == b"b"
    assert not re.search(rb"\| +(asyncio|grpc|google|urllib3|yaml)\b", ran.stderr)


def test_code_follows_exactly_the_declared_differences() -> None:
    source = "".join(file.read_text() for file in (ROOT / "client/cli").rglob("*.py"))
    removed = {difference.name for difference in Difference if difference.value.scope is not Scope.NOWHERE}
    assert set(re.findall(r"(?:follows\(|`)Difference\.(\w+)", source)) == removed  # a dialect names its rows


def test_vaults_commands_exist() -> None:
    for name in VAULT_COMMANDS:
        command: Any = cli
        for word in name.split():
            command = command.part(word)
        assert command is not None, name


def test_version_is_that_of_the_api() -> None:
    assert VAULT_VERSION == API_VERSION


@pytest.mark.parametrize("command", ["agent", "proxy"])
@pytest.mark.parametrize("address", ["unix:///missing", "https://127.0.0.1:1/vault"])
def test_agent_sends_no_credentials_to_another_address(
    vault: Vault, tmp_path: Path, command: str, address: str
) -> None:
    """Without the socket or the path, the address is that of another server."""
    (tmp_path / "token").write_text("private")
    (config := tmp_path / "agent.hcl").write_text(
        f'auto_auth {{\n method "token_file" {{ config = {{ token_file_path = "{tmp_path}/token" }} }}\n'
        f' sink "file" {{ config = {{ path = "{tmp_path}/sink" }} }}\n}}\n'
    )
    assert vault(f"{command} -check -config={config}").code == 0
    result = vault(f"{command} -check -config={config}", VAULT_ADDR=address)
    assert (result.code, "needs the address of a node" in result.err) == (1, True)


def test_redirect_does_not_take_a_contexts_token_elsewhere(server: Any, tmp_path: Path) -> None:
    store = ContextStore(tmp_path)
    context = parse_context("prod", {"addresses": server.url}, tmp_path)
    store.save(context)
    store.save_token(context, "stored")
    with serving(socketserver.TCPServer(("127.0.0.1", 0), Recorder)) as other:
        for origin, code in ((server.url, 0), (f"http://127.0.0.1:{other.server_address[1]}", 2)):
            server.replies = [Reply(307, (("Location", f"{origin}/v1/kv/b"),))]
            assert run_cli({}, tmp_path, "read -context=prod -format=raw kv/a").code == code
    assert not other.requests


def test_later_file_replaces_a_key_and_later_pair_adds_to_it(vault: Vault, server: Any, tmp_path: Path) -> None:
    (tmp_path / "base.json").write_text('{"a": "base", "b": "base", "c": "base"}')
    (tmp_path / "prod.json").write_text('{"b": "prod"}')
    assert vault(f"write kv/a a=first @{tmp_path}/base.json @{tmp_path}/prod.json c=last").code == 0
    assert json.loads(server.last_body) == {"a": "base", "b": "prod", "c": ["base", "last"]}


@pytest.mark.parametrize(
    ("words", "body"),
    [
        (["put", "-cas=-1", "kv/a", "b=c"], {"data": {"b": "c"}, "options": {}}),
        (["metadata", "put", "-max-versions", "-1", "-delete-version-after=-1ns", "kv/a"], {}),
        (["destroy", "-versions=5, 6", "kv/a"], {"versions": [5, 6]}),
    ],
)
def test_printed_defaults_and_spaces_are_accepted(server: Any, tmp_path: Path, words: list[str], body: object) -> None:
    mount = {"request_id": "r", "data": {"path": "kv/", "type": "kv", "options": {"version": "2"}}}
    server.replies = [Reply(200, body=json.dumps(mount).encode()), Reply(204)]
    assert run_as_vault({"VAULT_ADDR": server.url}, tmp_path, "kv", *words).code == 0
    assert json.loads(server.last_body) == body


@pytest.mark.parametrize("flag", ["-wrap-ttl=", "-timeout=", "-ca-cert=", "-client-cert= -client-key="])
def test_empty_shared_flag_counts_as_not_given(vault: Vault, flag: str) -> None:
    assert vault(f"read {flag} -field=a kv/a") == CommandResult(0, "b", "")


@pytest.mark.parametrize("name", ["lookup", "renew"])
def test_empty_token_argument_means_the_callers_token(server: Any, tmp_path: Path, name: str) -> None:
    run_as_vault({"VAULT_ADDR": server.url}, tmp_path, "token", name, "")
    assert [path for _, path, _ in server.requests] == [f"/v1/auth/token/{name}-self"]


@pytest.mark.parametrize(
    ("file", "content", "words", "warning"),
    [
        (".vault", 'token-helper = "/bin/true"', ["read", "kv/a"], "unknown key 'token-helper'"),
        (".vault-token", "permission denied", ["read", "kv/a"], "the stored token is malformed"),
        ("p.hcl", 'path "a" {\n  capabilities = ["reed"]\n}\n', ["policy", "fmt", "p.hcl"], "'reed' is not a"),
        ("unused", "", ["read", "kv/a "], "white space"),
        ("unused", "", ["policy", "read", "-format=json", "root"], "the root policy is built in"),
    ],
)
def test_mistake_gets_a_warning(
    server: Any, tmp_path: Path, file: str, content: str, words: list[str], warning: str
) -> None:
    (tmp_path / file).write_text(content)
    with contextlib.chdir(tmp_path):
        result = run_as_vault({"VAULT_ADDR": server.url}, tmp_path, *words)
    assert (result.code, warning in result.err) == (0, True), result


def test_formatter_knows_the_servers_capabilities() -> None:
    assert {*rules.Capability, *rules._IGNORED_CAPABILITIES} == policy_format.CAPABILITIES


def test_own_command_warns_that_it_ignores_the_agent(server: Any, tmp_path: Path) -> None:
    variables = {"VAULT_ADDR": server.url, "VAULT_AGENT_ADDR": f"{server.url}/agent"}
    result = run_as_vault(variables, tmp_path, "operator", "attention", "-output-curl-string")
    assert f"ignores VAULT_AGENT_ADDR, and goes to {server.url}" in result.err


def test_root_policy_is_listed_last_and_a_yaml_field_ends_its_line(vault: Vault, server: Any) -> None:
    server.replies = [Reply(200, body=b'{"request_id": "r", "data": {"keys": ["default", "root", "web"]}}')]
    assert vault("policy list").out == "default\nweb\nroot\n"
    assert vault("read -format=yaml -field=a kv/a").out == "b\n"


def test_token_that_the_helper_cannot_store_is_printed(vault: Vault, server: Any, tmp_path: Path) -> None:
    (tmp_path / ".vault").write_text('token_helper = "/bin/false"')
    server.replies = [Reply(200, body=b'{"request_id": "r", "auth": {"client_token": "issued"}}')]
    result = vault("login -method=userpass username=amy password=long")
    assert (result.code, "issued" in result.out) == (1, True)
