"""The cutover that the migration guide describes, with a real Vault, Vault agent, HAProxy and PostgreSQL."""

import contextlib
import json
import os
import re
import socket
import subprocess
import tempfile
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import hvac
import pytest
from support.processes.command import Holdfast
from support.processes.running import Running, eventually, running_cluster
from support.pytest_plugins.prerequisites import require
from support.servers.postgres import CREATION, Postgres, postgres
from support.vault.vault_snapshots import Api, RaftVault, raft_vault

from holdfast.client.local.node import LOOPBACK, free_ports

pytestmark = [pytest.mark.slow, pytest.mark.requires("haproxy", "vault", "initdb")]

PAGE = Path(__file__).parents[4] / "docs/getting-started/migrating-from-vault.md"

POLICY = """
path "secret/data/app" { capabilities = ["read", "update"] }
path "secret/data/{{identity.entity.id}}/*" { capabilities = ["read"] }
path "database/creds/app" { capabilities = ["read"] }
path "sys/leases/revoke" { capabilities = ["update"] }
"""

AGENT = """
vault {{ address = "{url}" }}
auto_auth {{
  method "approle" {{
    config = {{ role_id_file_path = "role-id", secret_id_file_path = "secret-id" }}
  }}
  sink "file" {{
    config = {{ path = "token" }}
  }}
}}
api_proxy {{ use_auto_auth_token = true }}
listener "tcp" {{
  address = "{listener}"
  tls_disable = true
}}
template_config {{ static_secret_render_interval = "1s" }}
template {{
  destination = "database.json"
  contents = "{{{{ with secret \\"database/creds/app\\" }}}}{{{{ . | toJSON }}}}{{{{ end }}}}"
}}
template {{
  destination = "static"
  contents = "{{{{ with secret \\"secret/data/app\\" }}}}{{{{ .Data.data.value }}}}{{{{ end }}}}"
}}
"""


@contextlib.contextmanager
def run(command: list[str], folder: Path) -> Iterator[None]:
    environment = {"HOME": str(folder), "PATH": os.environ["PATH"], "CHECKPOINT_DISABLE": "1"}
    with (folder / f"{Path(command[0]).name}.log").open("wb") as log:
        process = subprocess.Popen(command, cwd=folder, env=environment, stdout=log, stderr=log)
    try:
        yield
    finally:
        process.kill()
        process.wait()


class Balancer:
    """HAProxy with the page's configuration. Only its addresses and files are replaced."""

    def __init__(self, folder: Path, vault: RaftVault, running: Running) -> None:
        address = f"{LOOPBACK}:{free_ports(1)[0]}"
        self.url, self._folder = f"http://{address}", folder
        (config,) = re.findall(r"<!-- try: haproxy -->\n```haproxy\n(.*?)```", PAGE.read_text(), re.DOTALL)
        for old, new in {
            ":8200 ssl crt /etc/haproxy/secrets.pem": address,
            "vault-1.example:8200 check ssl ca-file /etc/haproxy/vault-ca.pem": f"{vault.url.removeprefix('http://')}",
            "holdfast-1.example:8200": running.cluster.nodes[0].api_address,
            "/etc/haproxy/holdfast-ca.pem": str(running.cluster.ca_file),
            "/etc/haproxy": str(folder),
            "/run/haproxy": str(folder),
        }.items():
            assert old in config
            config = config.replace(old, new)
        (folder / "haproxy.cfg").write_text(config)
        (folder / "cutover.map").write_text("writes open\nbackend vault\n")

    def set(self, key: str, value: str) -> None:
        with socket.socket(socket.AF_UNIX) as admin:
            admin.connect(str(self._folder / "admin.sock"))
            admin.sendall(f"set map {self._folder}/cutover.map {key} {value}\n".encode())
            assert not admin.makefile().read().strip()


@contextlib.contextmanager
def reading_continuously(url: str, token: str) -> Iterator[list[int]]:
    """Read a secret until the block ends. The list has the status of each response."""
    statuses, done = list[int](), threading.Event()

    def read() -> None:
        with contextlib.closing(Api(url, token)) as api:
            while not done.wait(0.05):
                statuses.append(0)  # remains if the request raises
                statuses[-1] = api.request("GET", "secret/data/app").status_code

    thread = threading.Thread(target=read)
    thread.start()
    try:
        yield statuses
    finally:
        done.set()
        thread.join()


def fill(vault: RaftVault, database: Postgres, folder: Path) -> None:
    vault.write("sys/mounts/secret", type="kv", options={"version": "2"})
    eventually(lambda: vault.request("POST", "secret/data/app", {"data": {"value": "first"}}).ok, "KV is ready")
    vault.write("secret/data/numbers", data={"ratio": 1.0, "id": 2**63 + 1})  # Vault returns these as doubles
    vault.write("secret/config", max_versions=20)
    vault.write("secret/metadata/app", max_versions=5)  # Vault applies the mount's 20, so the import stores that
    vault.write("sys/mounts/database", type="database")
    vault.write("database/config/shop", **database.config)
    vault.write("database/roles/app", db_name="shop", creation_statements=CREATION, default_ttl="1h")
    vault.write("sys/policies/acl/app", policy=POLICY)
    vault.write("sys/mounts/transit", type="transit")
    vault.write("transit/keys/app")
    vault.write("identity/group", name="ops")
    vault.write("identity/entity", name="ann")
    vault.write("sys/auth/approle", type="approle")
    vault.write("auth/approle/role/app", token_policies="app", token_ttl="1h", secret_id_num_uses=1)
    (folder / "role-id").write_text(vault.read("auth/approle/role/app/role-id")["role_id"])
    (folder / "secret-id").write_text(vault.write("auth/approle/role/app/secret-id")["data"]["secret_id"])


def log_in(vault: RaftVault, url: str) -> hvac.Client:
    client = hvac.Client(url=url, token="")
    secret_id = vault.write("auth/approle/role/app/secret-id")["data"]["secret_id"]
    client.auth.approle.login(vault.read("auth/approle/role/app/role-id")["role_id"], secret_id)
    return client


def read_file(path: Path) -> str:
    return path.read_text() if path.exists() else ""


def assert_verify_finds_later_changes(
    vault: RaftVault, holdfast: Holdfast, client: hvac.Client, lease_id: str, spare_token: str
) -> None:
    """Change Vault behind the load balancer. These changes are lost, as the page says."""
    accessor = vault.write("auth/token/lookup", token=client.token)["data"]["accessor"]
    vault.write("auth/token/renew", token=client.token, increment="2h")
    vault.write("secret/data/late", data={"value": "late"})
    vault.write("sys/policies/acl/app", policy=POLICY.replace('"read", "update"', '"read"'))
    vault.write("secret/delete/app", versions=[1])
    vault.write("identity/entity/name/ann", disabled=True)
    vault.write("identity/group/name/ops", policies=["app"])
    vault.write("transit/keys/app/rotate")
    vault.write("secret/config", cas_required=True)
    vault.write("database/roles/app", max_ttl="1h")
    vault.write("auth/approle/role/app/secret-id")
    vault.write("sys/leases/renew", lease_id=lease_id, increment="30m")
    vault.write("auth/token/revoke", token=spare_token)
    ended = holdfast.run("migrate verify -format=json")
    assert "rotate-root" in " ".join(ended.json["not_compared"])
    found = {(difference["kind"], difference["problem"]) for difference in ended.json["differences"]}
    assert found == {
        ("token", "differs in expire_time"),
        ("token", "only in Holdfast"),
        ("secret", "only in Vault"),
        ("secret", "differs in version 1"),
        ("entity", "differs in disabled"),
        ("group", "differs in policies"),
        ("transit key", "differs in keys, latest_version"),
        ("kv configuration", "differs in cas_required"),
        ("database role", "differs in max_ttl"),
        ("secret ID", "only in Vault"),
        ("lease", "differs in expire_time"),
        ("policy", "differs in policy"),
        ("capabilities", "differs in secret/data/app"),
    }
    assert (ended.code, accessor in ended.out) == (2, True)


def test_an_agent_and_a_client_keep_their_tokens_and_leases_through_the_cutover() -> None:
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="holdfast-test-")))
        vault, database = stack.enter_context(raft_vault()), stack.enter_context(postgres())
        running = stack.enter_context(running_cluster(1))
        holdfast = Holdfast(running, VAULT_ADDR=vault.url, VAULT_TOKEN=vault.token)
        fill(vault, database, folder)
        balancer = Balancer(folder, vault, running)
        stack.enter_context(run([require("haproxy"), "-f", "haproxy.cfg"], folder))
        eventually((folder / "admin.sock").exists, "HAProxy starts")

        listener = f"{LOOPBACK}:{free_ports(1)[0]}"
        (folder / "agent.hcl").write_text(AGENT.format(url=balancer.url, listener=listener))
        stack.enter_context(run([require("vault"), "agent", "-config=agent.hcl"], folder))
        agent = stack.enter_context(contextlib.closing(Api(f"http://{listener}")))
        agent_secret = json.loads(eventually(lambda: read_file(folder / "database.json"), "the agent renders"))
        agent_token = eventually(lambda: read_file(folder / "token"), "the agent writes its token")
        client, spare, revoked_early, revoked_late = (log_in(vault, balancer.url) for _ in range(4))
        lease: Any = client.read("database/creds/app")
        late_user = revoked_late.read("database/creds/app")["data"]["username"]
        revoked_early.auth.token.revoke_self()
        client.secrets.kv.v2.create_or_update_secret("app", {"value": "the last write"})
        users = database.users()

        with reading_continuously(balancer.url, client.token) as statuses:
            balancer.set("writes", "paused")
            for blocked in (lambda: client.read("database/creds/app"), client.auth.token.renew_self):
                with pytest.raises(hvac.exceptions.VaultDown, match="writes are paused"):
                    blocked()
            snapshot = vault.save_snapshot(folder / "final.snap")
            holdfast("migrate vault-snapshot", str(snapshot), stdin="\n".join(vault.keys[:2]))
            assert holdfast("migrate verify").endswith("No differences were found.")
            assert_verify_finds_later_changes(vault, holdfast, client, lease["lease_id"], spare.token)
            balancer.set("backend", "holdfast")
            assert "is Holdfast" in holdfast("migrate verify", f"-source={balancer.url}", code=1)
            switched = len(statuses)
            eventually(lambda: len(statuses) > switched, "the last read that was sent to Vault ends")
            vault.stop()
            holdfast("token revoke", revoked_late.token, VAULT_ADDR="", VAULT_TOKEN="")
            holdfast("read database/creds/app", code=2, VAULT_ADDR="", VAULT_TOKEN="")
            count = len(statuses)
            eventually(lambda: len(statuses) > count + 1, "a read is served by the inactive cluster")
            assert database.users() == users
            holdfast("migrate activate")
            balancer.set("writes", "open")
        assert set(statuses) == {200}

        assert client.read("secret/data/app")["data"]["data"] == {"value": "the last write"}
        assert not revoked_early.is_authenticated()
        client.auth.token.renew_self()
        client.sys.renew_lease(lease["lease_id"], increment=7200)
        assert agent.write("auth/token/renew-self")["auth"]["lease_duration"] == 3600
        agent.write("sys/leases/renew", lease_id=agent_secret["LeaseID"], increment=7200)
        for account in (lease["data"], agent_secret["Data"]):
            renewed = "SELECT rolvaliduntil > now() + '90 minutes' FROM pg_roles WHERE rolname = current_user"
            assert database.sql(renewed, user=account["username"], password=account["password"]) == [(True,)]

        client.secrets.kv.v2.create_or_update_secret("app", {"value": "written to Holdfast"})
        eventually(lambda: read_file(folder / "static") == "written to Holdfast", "the agent reads from Holdfast")
        assert read_file(folder / "token") == agent_token
        assert json.loads(read_file(folder / "database.json"))["LeaseID"] == agent_secret["LeaseID"]

        client.sys.revoke_lease(lease["lease_id"])
        remaining = users - {lease["data"]["username"], late_user}
        eventually(lambda: database.users() == remaining, "Holdfast drops the users of both revoked leases")
