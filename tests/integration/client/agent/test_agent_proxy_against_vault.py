"""The agent's proxy returns the same responses as Vault Agent with the same configuration."""

import contextlib
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import hvac
import pytest
import requests
from support.processes.command import Holdfast
from support.processes.running import Running, eventually
from support.pytest_plugins.prerequisites import require
from support.servers.vault_server import vault_command

from holdfast.client.local import free_ports

CONFIG = """
vault {{ address = "https://{address}" }}
auto_auth {{
  method "approle" {{
    config = {{ role_id_file_path = "role" secret_id_file_path = "secret" remove_secret_id_file_after_reading = false }}
  }}
  sink "file" {{ config = {{ path = "token" }} }}
}}
cache {{}}
api_proxy {{ use_auto_auth_token = true }}
listener "tcp" {{ address = "127.0.0.1:{0}" tls_disable = true agent_api {{ enable_quit = true }} }}
listener "tcp" {{ address = "127.0.0.1:{1}" tls_disable = 1 require_request_header = true }}
listener "tcp" {{ address = "127.0.0.1:{2}" tls_disable = true role = "metrics_only" }}
listener "unix" {{ address = "{home}/sock" tls_disable = true }}
"""

POLICY = """
path "secret/data/app" { capabilities = ["read"] }
path "lease/creds/*" { capabilities = ["read"] }
path "auth/token/create" { capabilities = ["update"] }
"""


class Beside:
    """The ports of one agent."""

    def __init__(self, home: Path, ports: list[int], process: subprocess.Popen[bytes]) -> None:
        self.home, self.ports, self.process = home, ports, process

    def ask(self, path: str, method: str = "GET", port: int = 0, **more: Any) -> requests.Response:
        return requests.request(method, f"http://127.0.0.1:{self.ports[port]}{path}", **{"timeout": 60, **more})

    def answers(self) -> bool:
        """Vault Agent never responds to a request that it proxies before it has its own token."""
        assert self.process.poll() is None, (self.home / "log").read_text()
        with contextlib.suppress(requests.ConnectionError, requests.ReadTimeout):
            return (self.home / "token").exists() and self.ask("/v1/secret/data/app", timeout=5).status_code == 200
        return False


@pytest.fixture(scope="module")
def agents(running: Running, tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Beside, Beside]]:
    """Run Holdfast's agent and Vault Agent."""
    holdfast = Holdfast(running)
    holdfast("kv put secret/app a=1")
    holdfast("secrets enable -path=lease leasing")
    holdfast("write lease/config/web ttl=10m max_ttl=1h")
    holdfast("write lease/config/still ttl=10m max_ttl=1h renewable=false")
    holdfast("policy write app -", stdin=POLICY)
    holdfast("auth enable approle")
    holdfast("write auth/approle/role/app token_policies=app token_ttl=1h")
    role = holdfast("read -field=role_id auth/approle/role/app/role-id")
    secret = holdfast("write -f -field=secret_id auth/approle/role/app/secret-id")
    with contextlib.ExitStack() as stack:
        made = []
        for command in (str(Path(sys.executable).with_name("holdfast")), vault_command()):
            home = tmp_path_factory.mktemp("agent")
            ports = free_ports(3)
            (home / "role").write_text(role)
            (home / "secret").write_text(secret)
            (home / "agent.hcl").write_text(
                CONFIG.format(*ports, address=running.cluster.nodes[0].api_address, home=home)
            )
            environment = {"HOME": str(home), "PATH": os.environ["PATH"], "CHECKPOINT_DISABLE": "1"}
            environment["VAULT_CACERT"] = str(running.cluster.ca_file.resolve())
            log = stack.enter_context((home / "log").open("wb"))
            process = stack.enter_context(
                subprocess.Popen(
                    [command, "agent", "-config=agent.hcl"], cwd=home, env=environment, stdout=log, stderr=log
                )
            )
            stack.callback(process.terminate)
            made.append(Beside(home, ports, process))
        for agent in made:
            eventually(agent.answers, "the agent has logged in and answers")
        yield made[0], made[1]


UNKNOWN = ("num_uses", "token_type")
"""Further fields that Vault Agent omits when it hides its token."""


def shape(value: Any) -> Any:
    """Return a response without its nondeterministic values."""
    if isinstance(value, dict):
        return {name: shape(inner) for name, inner in value.items() if inner is not None and name not in UNKNOWN}
    if isinstance(value, list):
        return sorted(value) if all(isinstance(one, str) for one in value) else [shape(one) for one in value]
    return type(value) if not isinstance(value, bool) else value


def seen(answer: requests.Response) -> Any:
    body = answer.json() if "json" in answer.headers.get("Content-Type", "") and answer.content else answer.text
    return answer.status_code, answer.headers.get("X-Cache"), shape(body)


def test_grpc_web_is_not_proxied(agents: tuple[Beside, Beside]) -> None:
    headers = {"Content-Type": "application/grpc-web+proto"}
    assert agents[0].ask("/holdfast.v1.KvService/Get", "POST", data=bytes(5), headers=headers).status_code == 421


def test_proxy_responses_match_vault_agent(running: Running, agents: tuple[Beside, Beside]) -> None:
    root, clear = {"X-Vault-Token": running.token}, "/agent/v1/cache-clear"
    asked: list[tuple[str, dict[str, Any]]] = [
        ("/v1/secret/data/app", {}),
        ("/v1/secret/data/app", {"method": "HEAD"}),
        ("/v1/secret/data/none", {"headers": root}),
        ("/v1/secret/metadata", {"method": "LIST", "headers": root}),
        ("/v1/secret/data/other", {"method": "POST", "json": {"data": {"b": "2"}}, "headers": root}),
        ("/v1/secret/data/other", {}),
        ("/v1/secret/data/app", {"headers": {"X-Vault-Token": "nobody"}}),
        ("/v1/auth/token/renew-self", {"method": "PUT"}),
        ("/v1/auth/token/lookup-self", {}),
        ("/v1/auth/token/lookup-self", {"headers": root}),
        ("/v1/lease/creds/web", {}),
        ("/v1/lease/creds/web", {}),
        ("/v1/lease/creds/web", {"headers": {"X-Vault-Wrap-TTL": "60"}}),
        ("/v1/lease/creds/web", {"headers": root}),
        ("/v1/lease/creds/web", {"headers": root}),
        ("/v1/lease/creds/still", {}),
        ("/v1/lease/creds/still", {}),
        ("/v1/auth/token/create", {"method": "POST", "json": {"ttl": "5m"}}),
        ("/v1/auth/token/create", {"method": "POST", "json": {"ttl": "5m"}}),
        ("/v1/auth/token/create", {"method": "POST", "json": {"ttl": "6m"}}),
        ("/v1/sys/health?standbyok=true", {}),
        ("/elsewhere", {}),
        (clear, {}),
        (clear, {"method": "POST", "json": {"type": "lease", "value": "none"}}),
        ("/v1/lease/creds/web", {}),
        (clear, {"method": "POST", "json": {"type": "request_path", "value": "/v1/lease"}}),
        (clear, {"method": "POST", "json": {"type": "all"}}),
        ("/v1/secret/data/app", {"port": 1}),
        ("/v1/secret/data/app", {"port": 1, "headers": {"X-Vault-Request": "true"}}),
        ("/v1/secret/data/app", {"port": 2}),
        (clear, {"port": 2, "method": "POST", "json": {"type": "all"}}),
    ]
    own, vaults = agents
    answers = [(path, more, seen(own.ask(path, **more)), seen(vaults.ask(path, **more))) for path, more in asked]
    different = [f"{path} {more}\n{ours}\n{theirs}" for path, more, ours, theirs in answers if ours != theirs]
    assert not different, "\n".join(different)
    for path, more in (
        (clear, {"method": "POST", "json": {}}),
        (clear, {"method": "POST", "json": {"type": "x"}}),
        (clear, {"method": "POST", "json": {"type": "token"}}),
        ("/agent/v1/metrics", {"port": 2}),
        ("/agent/v1/metrics", {"method": "POST"}),
        ("/agent/v1/metrics?format=x", {}),
        ("/agent/v1/quit", {}),
        ("/agent/v1/quit", {"port": 1, "method": "POST"}),
    ):
        assert own.ask(path, **more).status_code == vaults.ask(path, **more).status_code, (path, more)


def test_client_libraries_work_through_the_proxy(running: Running, agents: tuple[Beside, Beside]) -> None:
    for agent in agents:
        client = hvac.Client(url=f"http://127.0.0.1:{agent.ports[1]}", token="")
        assert client.secrets.kv.v2.read_secret_version("app", raise_on_deleted_version=True)["data"]["data"] == {
            "a": "1"
        }
        command = [require("curl"), "-sS", "--unix-socket", f"{agent.home}/sock", "http://localhost/v1/secret/data/app"]
        assert '"a":"1"' in subprocess.run(command, capture_output=True, text=True, check=True).stdout
        environment = {"VAULT_ADDR": f"http://127.0.0.1:{agent.ports[1]}", "HOME": str(agent.home)}
        read = [vault_command(), "kv", "get", "-field=a", "-mount=secret", "app"]
        assert subprocess.run(read, env=environment, capture_output=True, text=True, check=True).stdout.strip() == "1"


def test_agent_logs_in_again_after_token_revocation(running: Running, agents: tuple[Beside, Beside]) -> None:
    holdfast, own = Holdfast(running), agents[0]
    for accessor in holdfast.json("list auth/token/accessors"):
        found = holdfast.run(f"-format=json token lookup -accessor {accessor}")
        if found.code == 0 and found.json["data"]["path"] == "auth/approle/login":
            holdfast(f"token revoke -accessor {accessor}")
    eventually(own.answers, "it has another token")


def test_quit_endpoint_stops_the_agent_when_allowed(agents: tuple[Beside, Beside]) -> None:
    own, vaults = agents
    assert own.ask("/agent/v1/quit", "POST").status_code == 200
    with contextlib.suppress(requests.ConnectionError):  # Vault's agent may exit before it has sent the response
        assert vaults.ask("/agent/v1/quit", "POST").status_code == 200
    for agent in agents:
        assert agent.process.wait(60) == 0
        assert not (agent.home / "sock").exists()
        assert "hfs." not in (agent.home / "log").read_text()
