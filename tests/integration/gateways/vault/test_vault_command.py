"""The unmodified `vault` CLI against three real nodes over TLS, from initialization to sealing, with a leader kill.

Output is checked as scripts read it: by phrases, `-field`, `-format=json` and exit codes.
"""

import contextlib
import json
import os
import re
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import IO, Any

import pytest
from support.processes.fork_server import extend_election_timeouts
from support.processes.running import configure_test_mode, eventually, started_cluster, with_leases
from support.servers.vault_server import vault_command

from holdfast.client.local import LocalCluster, free_ports

pytestmark = pytest.mark.recommended_mode


class Vault:
    """Runs the command without a terminal, with a home of its own."""

    def __init__(self, cluster: LocalCluster, home: Path) -> None:
        self.cluster = cluster
        self._command = vault_command()
        self.environment = {
            "PATH": os.environ["PATH"],
            "HOME": str(home),
            "CHECKPOINT_DISABLE": "1",
            "VAULT_CACERT": str(cluster.ca_file.resolve()),
            "VAULT_ADDR": f"https://{cluster.nodes[0].api_address}",
        }

    def __call__(self, line: str, *words: str, code: int = 0, stdin: str = "", **environment: str) -> str:
        """Run a command, and return its output or else its standard error."""
        ended = subprocess.run(
            [self._command, *line.split(), *words],
            env=self.environment | environment,
            cwd=self.environment["HOME"],
            input=stdin,
            capture_output=True,
            text=True,
            timeout=90,
            check=False,
        )
        assert ended.returncode == code, (line, words, ended)
        return (ended.stdout or ended.stderr).strip()

    @contextlib.contextmanager
    def begun(self, line: str, log: IO[str]) -> Iterator[subprocess.Popen[str]]:
        """Start a long-running command."""
        with subprocess.Popen(
            [self._command, *line.split()],
            env=self.environment,
            cwd=self.environment["HOME"],
            stdout=log,
            stderr=log,
            text=True,
        ) as process:
            try:
                yield process
            finally:
                process.terminate()

    def json(self, line: str, *words: str, **more: Any) -> Any:
        """Run a command with -format=json after its name, and return the parsed output."""
        return json.loads(self(line, "-format=json", *words, **more))


@pytest.fixture(scope="module")
def vault(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Vault]:
    def prepare(cluster: LocalCluster) -> None:
        with_leases(cluster)
        configure_test_mode(cluster)
        extend_election_timeouts(cluster.nodes)  # these clients may repeat a write after an election, or give up

    with started_cluster(prepare=prepare) as cluster:
        vault = Vault(cluster, tmp_path_factory.mktemp("home"))
        vault("status", code=2)
        vault("operator init -status", code=2)
        eventually(cluster.leader, "a node leads")  # each attempt of the command costs more than this
        made = eventually(lambda: _made(vault), "the keys are made")
        shares = re.findall(r"^Unseal Key \d+: (.+)$", made, re.MULTILINE)
        [token] = re.findall(r"^Initial Root Token: (.+)$", made, re.MULTILINE)
        assert len(shares) == 3
        first, *others = cluster.nodes
        for share in (shares[0], shares[0], shares[1]):  # a duplicate share is not an error
            vault("operator unseal", share, VAULT_ADDR=f"https://{first.api_address}")
        for node in others:
            cluster.unseal(node, shares)
        vault("login -no-print", token)
        cluster.wait_serving()
        eventually(lambda: _serves(vault), "the cluster serves")
        yield vault


def _made(vault: Vault) -> str:
    try:
        return vault("operator init -key-shares=3 -key-threshold=2")
    except AssertionError:  # no leader yet
        return ""


def _serves(vault: Vault) -> bool:
    try:
        return "root" in vault("token lookup")
    except AssertionError:
        return False


def _works(vault: Vault, name: str, then: Callable[[], None]) -> None:
    """Run a typical workflow on dedicated paths. then: called in the middle of it."""
    vault("policy write", name, "-", stdin=f'path "{name}/data/app/*" {{ capabilities = ["read"] }}')
    vault("secrets enable", f"-path={name}", "kv-v2")
    assert f"path is already in use at {name}/" in vault("secrets enable", f"-path={name}", "kv-v2", code=2)
    vault("kv put", f"{name}/app/db", "user=admin", "password=s3cr3t")
    vault("kv patch", f"{name}/app/db", "port=5432")
    vault("auth enable", f"-path={name}", "userpass")
    vault("auth tune -user-lockout-threshold=4 -user-lockout-counter-reset-duration=1h", name)
    assert vault("read -field=user_lockout_threshold", f"sys/auth/{name}/tune") == "4"
    assert vault("read -field=user_lockout_counter_reset_duration", f"sys/auth/{name}/tune") == "3600"
    vault("write", f"auth/{name}/users/amy", "password=long enough", f"policies={name}")
    then()
    assert vault("kv get -field=port", f"{name}/app/db") == "5432"
    assert vault.json("kv list", name) == ["app/"]
    vault("kv get", f"{name}/none", code=2)
    assert "did not match" in vault("kv put -cas=1", f"{name}/app/db", "a=1", code=2)
    vault("kv delete", f"{name}/app/db")
    vault("kv undelete -versions=2", f"{name}/app/db")
    vault("kv destroy -versions=1", f"{name}/app/db")
    assert vault.json("kv metadata get", f"{name}/app/db")["data"]["versions"]["1"]["destroyed"] is True

    login = ("login -method=userpass -no-store -field=token", f"-path={name}", "username=amy")
    assert "invalid username or password" in vault(*login, "password=wrong", code=2)
    amy = vault(*login, "password=long enough")
    assert vault("kv get -field=user", f"{name}/app/db", VAULT_TOKEN=amy) == "admin"
    assert "permission denied" in vault("kv put", f"{name}/app/db", "a=1", VAULT_TOKEN=amy, code=2)
    assert vault("token capabilities", amy, f"{name}/data/app/db") == "read"

    made = vault.json("token create -ttl=1h", f"-policy={name}")["auth"]["client_token"]
    assert vault.json("token renew -increment=10m", made)["auth"]["lease_duration"] == 600
    vault("token revoke", made)
    vault("token revoke", made)
    assert "bad token" in vault("token lookup", made, code=2)

    vault("secrets enable", f"-path={name}-leases", "leasing")
    vault("write", f"{name}-leases/config/app", "ttl=1h")
    lease = vault.json("read", f"{name}-leases/creds/app")["lease_id"]
    assert vault.json("lease renew", lease)["lease_id"] == lease
    vault("lease revoke -sync", lease)
    assert "invalid lease" in vault("lease lookup", lease, code=2)

    wrapped = vault("read -wrap-ttl=1m -field=wrapping_token", f"{name}/data/app/db")
    assert vault.json("unwrap", wrapped)["data"]["data"]["user"] == "admin"
    assert "wrapping token is not valid or does not exist" in vault("unwrap", wrapped, code=2)


def test_missing_objects_are_reported_as_in_vault(vault: Vault) -> None:
    vault("secrets enable -path=odd kv-v2")
    assert "unrecognized parameters: [colour]" in vault("write odd/config max_versions=5 colour=red")
    peers = vault.json("operator raft list-peers")["data"]["config"]["servers"]
    assert len(peers) == len(vault.json("operator members")["Nodes"]) == 3


def test_enable_replication_primary(vault: Vault) -> None:
    vault("write -f sys/replication/dr/primary/enable")
    assert vault("write -field=token sys/replication/dr/primary/secondary-token id=paris").startswith("hfr1.")
    status = vault.json("read sys/replication/status")["data"]
    assert (status["dr"]["mode"], status["dr"]["known_secondaries"]) == ("primary", [])
    assert vault.json("operator generate-root -dr-token -status")["started"] is False
    vault("write sys/replication/dr/primary/revoke-secondary id=paris")
    vault("write -f sys/replication/dr/primary/disable")
    assert vault.json("read sys/replication/dr/status")["data"]["mode"] == "disabled"


def test_mount_list_shows_local_flag(vault: Vault) -> None:
    vault("secrets enable -local -path=home kv")
    shown = vault("secrets list -detailed").splitlines()
    [home], [shared] = ([line for line in shown if line.startswith(path)] for path in ("home/", "secret/"))
    assert (" local " in home, " replicated " in shared) == (True, True)
    vault("secrets disable home")


def test_snapshot_restore_recovers_secret(vault: Vault) -> None:
    vault("kv put secret/kept a=1")
    vault("operator raft snapshot save state.snap")
    vault("kv metadata delete secret/kept")
    vault("operator raft snapshot restore state.snap")
    vault.cluster.wait_serving()
    assert eventually(lambda: _serves(vault), "the cluster serves")
    assert vault("kv get -field=a secret/kept") == "1"


LOGS_IN = """
vault { address = "ADDRESS" }
auto_auth {
  method "approle" {
    config = {
      role_id_file_path = "role"
      secret_id_file_path = "secret"
      remove_secret_id_file_after_reading = false
    }
  }
}
"""

RENDERS = """
template_config { static_secret_render_interval = "1s" }
template {
  contents = "{{ with secret \\"secret/data/agent\\" }}{{ .Data.data.a }}{{ end }}"
  destination = "rendered"
}
"""

ANSWERS = """
api_proxy { use_auto_auth_token = true }
listener "tcp" {
  address = "127.0.0.1:PORT"
  tls_disable = true
}
"""


def _is_of_a_role(vault: Vault, accessor: str) -> bool:
    return bool(vault.json("token lookup -accessor", accessor)["data"]["path"] == "auth/approle/login")


@pytest.fixture(scope="module")
def home(vault: Vault) -> Path:
    """The folder with the login credentials of the agent and the proxy."""
    home = Path(vault.environment["HOME"])
    vault("kv put secret/agent a=1")
    vault("policy write agent -", stdin='path "secret/data/agent" { capabilities = ["read"] }')
    vault("auth enable approle")
    vault("write auth/approle/role/agent token_policies=agent token_ttl=1h")
    (home / "role").write_text(vault("read -field=role_id auth/approle/role/agent/role-id"))
    (home / "secret").write_text(vault("write -f -field=secret_id auth/approle/role/agent/secret-id"))
    return home


def test_vault_agent_updates_template_and_reauthenticates(vault: Vault, home: Path) -> None:
    rendered = home / "rendered"
    (home / "agent.hcl").write_text(LOGS_IN.replace("ADDRESS", vault.environment["VAULT_ADDR"]) + RENDERS)

    def shows(text: str) -> bool:
        assert agent.poll() is None, (home / "agent.log").read_text()
        return rendered.exists() and rendered.read_text() == text

    with (home / "agent.log").open("w") as log, vault.begun("agent -config=agent.hcl", log) as agent:
        eventually(lambda: shows("1"), "the file is written")
        accessors = [found for found in vault.json("list", "auth/token/accessors") if _is_of_a_role(vault, found)]
        assert accessors
        for accessor in accessors:  # a lost login response leaves an extra token
            vault("token revoke -accessor", accessor)
        vault("kv put secret/agent a=2")
        eventually(lambda: shows("2"), "it logs in again, and the file follows")


def test_vault_proxy_serves_clients_without_token(vault: Vault, home: Path) -> None:
    [port] = free_ports(1)
    config = LOGS_IN.replace("ADDRESS", vault.environment["VAULT_ADDR"]) + ANSWERS.replace("PORT", str(port))
    (home / "proxy.hcl").write_text(config)
    vault("kv put secret/agent a=3")

    def answers() -> bool:
        assert proxy.poll() is None, (home / "proxy.log").read_text()
        with contextlib.suppress(AssertionError):  # it does not listen yet, or has not logged in
            without = {"VAULT_ADDR": f"http://127.0.0.1:{port}", "HOME": "/nowhere"}
            return vault("kv get -field=a secret/agent", **without) == "3"
        return False

    with (home / "proxy.log").open("w") as log, vault.begun("proxy -config=proxy.hcl", log) as proxy:
        eventually(answers, "the proxy answers")


def test_cli_workflow_matches_vault_during_leader_kill(vault: Vault) -> None:
    leader = vault.cluster.wait_serving()
    assert vault.json("read sys/leader")["data"]["leader_address"].startswith("https://")
    other = next(node for node in vault.cluster.nodes if node is not leader)
    vault.environment["VAULT_ADDR"] = f"https://{other.api_address}"
    _works(vault, "stormy", then=leader.kill)
    vault("operator seal")
    assert "Vault is sealed" in vault("kv get stormy/app/db", code=2)
    assert vault("status", code=2)
