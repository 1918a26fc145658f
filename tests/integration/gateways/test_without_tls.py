"""Real nodes with `tls_disable`, configured as Vault's Helm chart does: everything that names or dials their API."""

import os
import secrets
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import hvac
import pytest
import requests
from support.processes.fork_server import PATIENT_ENVIRONMENT
from support.processes.running import eventually

from holdfast.client import Client, ClientConfig
from holdfast.client.local import node as local_node
from holdfast.client.local.node import daemon_command, free_ports
from holdfast.client.system.parent_watch import kill_on_exit
from holdfast.proto.errors import FailedPrecondition
from holdfast.server.certificates.pki import create_ca, issue_node
from holdfast.server.join import join_token

pytestmark = pytest.mark.slow

CHART = """
ui = true
disable_mlock = true
default_lease_ttl = "1h"
listener "tcp" {{
  tls_disable = 1
  address = "127.0.0.{number}:{api_port}"
  cluster_address = "127.0.0.{number}:{cluster_port}"
}}
storage "raft" {{
  path = "data-{number}"
  {joins}
}}
service_registration "kubernetes" {{}}
"""
DR = "sys/replication/dr"


@dataclass
class Pods:
    """Runs nodes, each with a loopback address as its pod's address."""

    folder: Path
    api_port: int
    cluster_port: int

    def url(self, number: int) -> str:
        return f"http://127.0.0.{number}:{self.api_port}"

    def environment(self, number: int) -> dict[str, str]:
        return os.environ | {
            "VAULT_RAFT_NODE_ID": f"vault-{number}",
            "VAULT_API_ADDR": self.url(number),
            "VAULT_CLUSTER_ADDR": f"https://127.0.0.{number}:{self.cluster_port}",
            "HOLDFAST_CLUSTER_SECRET_FILE": str(self.folder / "secret"),
        }

    @contextmanager
    def run(self, number: int, *peers: int, extra: str = "", **variables: str) -> Iterator[hvac.Client]:
        joins = "\n".join(f'retry_join {{ leader_api_addr = "{self.url(peer)}" }}' for peer in peers)
        file, log = self.folder / f"{number}.hcl", self.folder / f"{number}.log"
        file.write_text(CHART.format(number=number, joins=joins, **vars(self)) + extra)
        with log.open("wb") as sink:
            command = [*daemon_command(), "server", f"-config={file}"]
            node = local_node._spawn(command, sink.fileno(), self.environment(number) | PATIENT_ENVIRONMENT | variables)
        kill_on_exit(node.pid)
        try:
            eventually(lambda: '"event": "ready"' in log.read_text() or node.poll() is not None, "the node starts", 120)
            assert node.poll() is None, log.read_text()
            yield hvac.Client(self.url(number), token="")
        finally:
            node.terminate()
            assert node.wait(60) == 0, log.read_text()

    def holdfastd(self, *arguments: str) -> str:
        command = [*daemon_command(), *arguments]
        result = subprocess.run(command, env=self.environment(1), capture_output=True, text=True, check=False)
        return result.stdout + result.stderr


@pytest.fixture
def pods(tmp_path: Path) -> Pods:
    (tmp_path / "secret").write_text(secrets.token_urlsafe(32))
    (tmp_path / "secret").chmod(0o600)
    return Pods(tmp_path, *free_ports(2))


def initialize(client: hvac.Client) -> str:
    """Initialize and unseal a node, give the client the root token, and return the key share."""
    keys = client.sys.initialize(1, 1)
    client.token = keys["root_token"]
    client.sys.submit_unseal_key(keys["keys"][0])
    return keys["keys"][0]


def write(client: hvac.Client, path: str, **data: Any) -> dict[str, Any]:
    with Client(ClientConfig(addresses=client.url, token=client.token)) as retrying:
        return dict(retrying.logical.write(path, data).data or {})


def check_identity_token_of_another_node(leader: hvac.Client, follower: hvac.Client) -> None:
    """Check that each node accepts the other's identity tokens."""
    write(leader, "identity/oidc/key/app", allowed_client_ids="*")
    write(leader, "identity/oidc/role/app", key="app")
    write(leader, "sys/policies/acl/app", policy='path "identity/oidc/token/app" { capabilities = ["read"] }')
    write(leader, "sys/auth/approle", type="approle")
    write(leader, "auth/approle/role/app", token_policies="app", role_id="app-role-id")
    secret_id = write(leader, "auth/approle/role/app/secret-id")["secret_id"]
    token = leader.auth.approle.login("app-role-id", secret_id, use_token=False)["auth"]["client_token"]
    for signer, verifier in ((leader, follower), (follower, leader)):
        signed = hvac.Client(signer.url, token).read("identity/oidc/token/app")["data"]["token"]
        assert verifier.secrets.identity.introspect_signed_id_token(signed) == {"active": True}


def test_pods_form_a_cluster_and_advertise_their_current_addresses(pods: Pods) -> None:
    with pods.run(1, 1, 2) as first:
        with pods.run(2, 1, 2) as second:
            share = initialize(first)
            second.token = first.token
            eventually(second.sys.is_initialized, "the second pod joins", 120)
            with Client(ClientConfig(addresses=first.url)) as client:
                assert all(member.unsealed for member in client.sys.unseal_cluster(share).members)
            assert second.auth.token.create(policies=["default"])["auth"]["lease_duration"] == 3600
            assert second.sys.read_leader_status()["leader_address"] == first.url

            headers = {"X-Vault-Token": first.token, "X-Vault-No-Request-Forwarding": "true"}
            response = requests.get(f"{second.url}/v1/sys/mounts", headers=headers, timeout=60)
            assert (response.status_code, response.url) == (200, f"{first.url}/v1/sys/mounts")
            assert first.secrets.identity.read_well_known_configurations()["issuer"] == f"{first.url}/v1/identity/oidc"
            assert second.secrets.identity.read_well_known_configurations()["issuer"] == f"{first.url}/v1/identity/oidc"
            check_identity_token_of_another_node(first, second)

            report = pods.holdfastd("diagnose", "--config", str(pods.folder / "1.hcl"))
            assert "unsealed; vault-1 leads" in report

            with pytest.raises(hvac.exceptions.VaultError, match=r"tls_disable.*cluster.retry_join"):
                first.write_data("sys/join-token", data={})
            token = join_token.JoinToken(bytes(32), (first.url.removeprefix("http://"),), bytes(32))
            node = ("--node-id=new", "--cluster-address=127.0.0.3:8201", "--api-address=127.0.0.3:8200")
            folders = (f"--config-dir={pods.folder}/new", f"--data-dir={pods.folder}/new-data")
            output = pods.holdfastd("join", f"--join-token={join_token.encode(token)}", *node, *folders)
            assert "a join token is only sent over TLS" in output

        with pods.run(2, 1, 2, VAULT_API_ADDR="http://127.0.0.12:8200") as second:
            second.sys.submit_unseal_key(share)

            def addresses() -> list[str]:
                with Client(ClientConfig(addresses=first.url, token=first.token)) as client:
                    return [peer.api_address for peer in client.raft.list_peers().peers]

            eventually(lambda: "127.0.0.12:8200" in addresses(), "the cluster records the new address", 120)


def test_replication_is_activated_only_through_a_listener_with_tls(pods: Pods) -> None:
    create_ca(pods.folder / "ca", "test")
    files = issue_node(pods.folder / "ca", "api", ip_addresses=["127.0.0.1"])
    tls_address = f"127.0.0.1:{free_ports(1)[0]}"
    listener = f"""listener "tcp" {{
      address = "{tls_address}"
      tls_cert_file = "{files.cert_file}"
      tls_key_file = "{files.key_file}"
    }}"""
    with pods.run(1) as primary:
        share, root_token = initialize(primary), primary.token
        write(primary, f"{DR}/primary/enable")
        with pytest.raises(FailedPrecondition, match=r"tls_disable.*primary_api_addr"):
            write(primary, f"{DR}/primary/secondary-token", id="other")

    moved = f"http://127.0.0.11:{pods.api_port}"
    with pods.run(1, extra=listener, VAULT_API_ADDR=moved) as primary:
        primary.sys.submit_unseal_key(share)
        eventually(lambda: primary.sys.read_leader_status()["leader_address"] == moved, "sys/leader is updated", 120)

    with pods.run(1, extra=listener) as primary, pods.run(2) as secondary:
        primary.sys.submit_unseal_key(share)
        primary.token = root_token
        eventually(
            lambda: primary.sys.read_leader_status()["leader_address"] == primary.url, "the address returns", 120
        )
        initialize(secondary)
        token = write(primary, f"{DR}/primary/secondary-token", id="other")["token"]
        for address in ("", primary.url):
            with pytest.raises(hvac.exceptions.VaultError, match=r"needs TLS.*primary_api_addr"):
                secondary.write_data(f"{DR}/secondary/enable", data={"token": token, "primary_api_addr": address})
        write(secondary, f"{DR}/secondary/enable", token=token, primary_api_addr=f"https://{tls_address}")
        eventually(
            lambda: secondary.read(f"{DR}/status")["data"]["state"] == "stream-wals", "the secondary replicates", 120
        )
