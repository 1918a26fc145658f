"""A configuration has the same effect in Holdfast's agent as in Vault Agent: files, owners, connections and exit codes.

Each scenario returns what it observed. The exhaustive run confirms the expected values with Vault Agent.
"""

import contextlib
import itertools
import json
import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import requests
from support.fakes.stub_http_server import stub_http_server
from support.processes.command import Holdfast
from support.processes.fork_server import extend_election_timeouts
from support.processes.running import Running, configured, eventually, running_cluster, with_leases
from support.pytest_plugins.prerequisites import require
from support.servers.vault_server import vault_command

from holdfast.client.local import LocalCluster, free_ports

pytestmark = pytest.mark.slow

HOLDFAST = str(Path(sys.executable).with_name("holdfast"))
EXITS = "template_config { exit_on_retry_failure = true }"
SECRET = "{{ with secret `secret/app` }}{{ .Data.data.a }}{{ end }}"
NUMBERS = itertools.count()


def template(contents: str = SECRET, settings: str = "", destination: str = "out") -> str:
    return f'template {{\ncontents = "{contents}"\ndestination = "{destination}"\n{settings}\n}}\n'


class Agent:
    """Runs one product's agent in a folder."""

    def __init__(self, command: str, cluster: Running, home: Path) -> None:
        self.command, self.cluster, self.home = command, cluster, home
        self.address = f"https://{cluster.cluster.nodes[0].api_address}"
        self.holdfast = Holdfast(cluster)
        self.environment = {"HOME": str(home), "PATH": os.environ["PATH"], "CHECKPOINT_DISABLE": "1"}
        for name in ("token", ".vault-token", ".holdfast-token"):
            (home / name).write_text(cluster.token)
            (home / name).chmod(0o600)
        self.method = 'method "token_file" { config = { token_file_path = "token" } }'

    @contextlib.contextmanager
    def start(self, config: str, *words: str, address: str = "", **variables: str) -> Iterator[subprocess.Popen[bytes]]:
        (self.home / "agent.hcl").write_text(
            f'vault {{\naddress = "{address or self.address}"\nca_cert = "{self.cluster.cluster.ca_file}"\n}}\n'
            f"auto_auth {{\n{self.method}\n}}\n{config}"
        )
        command = [self.command, *(words or ["agent"]), "-config=agent.hcl"]
        with (
            (self.home / "stderr").open("wb") as log,
            subprocess.Popen(command, cwd=self.home, env=self.environment | variables, stderr=log) as process,
        ):
            try:
                yield process
            finally:
                process.terminate()
                print(self.read("stderr"))

    def once(self, config: str, *flags: str, **more: str) -> int:
        with self.start(config, "agent", "-exit-after-auth", *flags, **more) as process:
            return process.wait(120)

    def read(self, name: str = "out") -> str:
        return (self.home / name).read_text() if (self.home / name).exists() else ""


@pytest.fixture(scope="module")
def cluster() -> Iterator[Running]:
    def prepare(cluster: LocalCluster) -> None:
        configured(vault_mode=True)(cluster)
        with_leases(cluster)
        extend_election_timeouts(cluster.nodes)

    with running_cluster(1, prepare) as running:
        holdfast = Holdfast(running)
        holdfast("kv put secret/app a=1")
        holdfast("secrets enable -path=lease leasing")
        holdfast("write lease/config/web ttl=10m max_ttl=1h")
        holdfast("policy write app -", stdin='path "lease/creds/*" { capabilities = ["read"] }')
        holdfast("auth enable approle")
        holdfast("write auth/approle/role/app token_policies=app token_ttl=1h")
        yield running


def owners(agent: Agent) -> Any:
    require("root")
    settings = {"kept": "", "perms": 'perms = "0600"', "user": 'user = "34"', "group": 'group = "34"'}
    for name in settings:
        (agent.home / name).write_text("old")
        (agent.home / name).chmod(0o640)
        os.chown(agent.home / name, 33, 33)
    agent.once("".join(template(f"{SECRET}{name}", setting, name) for name, setting in settings.items()))
    stats = {name: (agent.home / name).stat() for name in settings}
    return {name: f"{stat.st_uid}:{stat.st_gid} {stat.st_mode & 0o777:o}" for name, stat in stats.items()}


def sink_owner(agent: Agent) -> Any:
    """A user who created the sink's file in a shared directory does not get the token."""
    require("root")
    sink = agent.home / "sink"
    sink.touch()
    os.chown(sink, 33, 33)
    agent.method += '\nsink "file" { config = { path = "sink" } }'
    agent.once("")
    return sink.stat().st_uid, sink.stat().st_gid == os.getegid(), agent.read("sink") == agent.cluster.token


def wait(agent: Agent) -> Any:
    path = f"secret/wait-{next(NUMBERS)}"
    agent.holdfast(f"kv put {path} a=old")
    config = template(SECRET.replace("secret/app", path), 'wait { min = "2s" }\ncommand = "echo >> runs"')
    with agent.start(config + 'template_config { static_secret_render_interval = "1s" }') as process:
        eventually(lambda: agent.read("runs"), "the first rendering")
        changed_s = time.monotonic()
        agent.holdfast(f"kv put {path} a=new")
        eventually(lambda: agent.read() == "new", "the change is written")
        waited = time.monotonic() - changed_s >= 2
        eventually(lambda: agent.read("runs") == "\n\n", "the command runs again")
        process.terminate()
        return waited, process.wait(60)


def variable_overrides_address(agent: Agent) -> Any:
    asked: list[Any] = []
    with stub_http_server(lambda request: (asked.append(request), (503, b""))[1]) as old:
        code = agent.once(template(), address=old, VAULT_ADDR=agent.address)
    return code, agent.read(), [one for one in asked if "/sys/health" not in one.path or "X-Vault-Token" in one.headers]


def missing_key(agent: Agent) -> Any:
    config = template(SECRET.replace(".a ", ".absent "), "error_on_missing_key = true") + EXITS
    return agent.once(config), agent.read()


def failed_command(agent: Agent) -> Any:
    config = template(settings='command = "exit 3"') + EXITS
    with agent.start(config) as process:
        return process.wait(60), agent.read()


def command_environment(agent: Agent) -> Any:
    agent.once(template(settings='command = "env > variables"'))
    variables = dict(line.partition("=")[::2] for line in agent.read("variables").splitlines())
    expected = {"VAULT_ADDR": agent.address, "VAULT_CACERT": str(agent.cluster.cluster.ca_file)}
    return {name: value == expected.get(name) for name, value in variables.items() if name.startswith("VAULT_")}


def json_log(agent: Agent) -> Any:
    code = agent.once(template() + 'log_file = "own.log"', "-log-format=json")
    lines = [json.loads(line) for line in agent.read("own.log").splitlines()]
    return code, sorted(set.intersection(*map(set, lines)) - {"@module"})


def persistent_cache(agent: Agent) -> Any:
    """An init container and its sidecar, as the Kubernetes injector configures them."""
    (port,) = free_ports(1)
    (agent.home / "role").write_text(agent.holdfast("read -field=role_id auth/approle/role/app/role-id"))
    (agent.home / "secret").write_text(agent.holdfast("write -f -field=secret_id auth/approle/role/app/secret-id"))
    (agent.home / "jwt").write_text("the pod's token")
    (agent.home / "cache").mkdir()
    agent.method = """method "approle" { config = {
      role_id_file_path = "role", secret_id_file_path = "secret", remove_secret_id_file_after_reading = false } }
      sink "file" { config = { path = "sink" } }"""
    config = f"""
      cache {{ persist = {{ type = "kubernetes", path = "cache", service_account_token_file = "jwt" }} }}
      api_proxy {{ use_auto_auth_token = true }}
      listener "tcp" {{ address = "127.0.0.1:{port}", tls_disable = true }}
      {template("{{ (secret `lease/creds/web`).LeaseID }}")}"""

    def render() -> tuple[str, str, str]:
        for name in ("out", "sink"):
            (agent.home / name).unlink(missing_ok=True)
        with agent.start(config):
            eventually(lambda: agent.read() and agent.read("sink"), "the agent renders")
            proxied = requests.get(f"http://127.0.0.1:{port}/v1/lease/creds/web", timeout=60).json()["lease_id"]
        return agent.read(), agent.read("sink"), proxied

    first = render()
    [(file, stored)] = [(file.stat().st_mode & 0o777, file.read_bytes()) for file in (agent.home / "cache").iterdir()]
    readable = [value for value in first if value.encode() in stored and not value.startswith("lease/")]
    return oct(file), readable, render() == first, list((agent.home / "cache").iterdir())


def proxy(agent: Agent) -> Any:
    (port,) = free_ports(1)
    config = f"""api_proxy {{ use_auto_auth_token = true }}
      listener "tcp" {{ address = "127.0.0.1:{port}", tls_disable = true, proxy_api {{ enable_quit = true }} }}"""

    def is_served() -> bool:
        with contextlib.suppress(requests.ConnectionError, requests.Timeout):
            return requests.get(f"http://127.0.0.1:{port}/v1/secret/data/app", timeout=5).ok
        return False

    with agent.start(config, "proxy") as process:
        eventually(is_served, "the proxy serves a secret")
        with contextlib.suppress(requests.ConnectionError):
            requests.post(f"http://127.0.0.1:{port}/proxy/v1/quit", timeout=60)
        return process.wait(60)


def generated_config(agent: Agent) -> Any:
    agent.holdfast("kv put secret/tree/my-db user=ada")
    agent.holdfast("kv put secret/tree/deep/web key=k")
    variables = agent.environment | {"VAULT_ADDR": agent.address, "VAULT_CACERT": str(agent.cluster.cluster.ca_file)}
    for flags in ("generate-config -type=env-template -path=secret/app -path=secret/tree/*", "-config=agent.hcl"):
        command = [agent.command, "agent", *flags.split()]
        done = subprocess.run(command, cwd=agent.home, env=variables, capture_output=True, text=True, check=True)
    return sorted(line for line in done.stdout.splitlines() if line.startswith(("APP_", "MY_", "WEB_")))


EXPECTED: dict[Callable[[Agent], Any], Any] = {
    owners: {"kept": "33:33 640", "perms": "33:33 600", "user": "34:33 640", "group": "33:34 640"},
    sink_owner: (0, True, True),
    wait: (True, 0),
    variable_overrides_address: (0, "1", []),
    missing_key: (1, ""),
    failed_command: (1, "1"),
    command_environment: {"VAULT_ADDR": True, "VAULT_CACERT": True},
    json_log: (0, ["@level", "@message", "@timestamp"]),
    persistent_cache: ("0o600", [], True, []),
    proxy: 0,
    generated_config: ["APP_A=1", "MY_DB_USER=ada", "WEB_KEY=k"],
}


@pytest.mark.parametrize("scenario", EXPECTED)
@pytest.mark.parametrize("product", ["holdfast", pytest.param("vault", marks=pytest.mark.exhaustive)])
def test_settings_behave_as_in_vault_agent(
    cluster: Running, product: str, scenario: Callable[[Agent], Any], tmp_path: Path
) -> None:
    command = HOLDFAST if product == "holdfast" else vault_command()
    assert scenario(Agent(command, cluster, tmp_path)) == EXPECTED[scenario]


def test_variable_overrides_the_block_and_failed_command_stops_the_agent_with_the_mode_off(
    cluster: Running, tmp_path: Path
) -> None:
    agent = Agent(HOLDFAST, cluster, tmp_path)
    agent.holdfast("kv put secret/modes a=old")
    config = template(SECRET.replace("/app", "/modes"), 'command = "exit 3"') + EXITS
    cluster.set_vault_mode(enabled=False)
    try:
        with (
            stub_http_server(lambda _: (200, b"{}")) as other,
            agent.start(config, address=other, VAULT_ADDR=agent.address) as process,
        ):
            assert process.wait(60) == 1
        assert agent.read() == "old"
    finally:
        cluster.set_vault_mode(enabled=True)
