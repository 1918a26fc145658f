"""Fallbacks and failed calls on a follower and its worker."""

from pathlib import Path

import pytest
import requests
from support.fakes.stub_http_server import stub_http_server
from support.inputs.client_certificates import Authority
from support.network.faulty_peers import faulty_peer
from support.processes.command import Holdfast
from support.processes.running import Running, configured, eventually, own_cluster

from holdfast.proto.errors import Unavailable

pytestmark = pytest.mark.slow

running = own_cluster(3, configured(workers=1, telemetry={"usage_interval": "1s"}))


def test_leader_lists_the_fallbacks_of_a_follower_and_its_worker(running: Running, tmp_path: Path) -> None:
    leader = eventually(running.cluster.leader, "there is a leader")
    follower = next(node for node in running.cluster.nodes if node is not leader)
    eventually(lambda: running.metric(follower, "holdfast_workers") == 1, "the worker serves")
    authority = Authority()
    held = authority.issue()
    (pem := tmp_path / "client.pem").write_text(held.pem + held.key_pem)
    roles = [f"role-{number:02}" for number in range(16)]
    with running.client(leader.api_address) as admin, faulty_peer("refuses") as port:
        admin.logical.write("sys/auth/cert", {"type": "cert"})
        ocsp = {"ocsp_enabled": True, "ocsp_fail_open": True, "ocsp_servers_override": f"http://127.0.0.1:{port}"}
        for role in roles:  # each connection may reach another process
            admin.logical.write(f"auth/cert/certs/{role}", {"certificate": authority.pem, **ocsp})
            url = f"https://{follower.api_address}/v1/auth/cert/login"
            requests.post(
                url, json={"name": role}, cert=str(pem), verify=running.cluster.ca_file, timeout=30
            ).raise_for_status()

        def list_roles() -> list[str]:
            items = admin.logical.read("sys/attention").data["items"]
            return sorted(item["path"].rpartition("/")[2] for item in items if follower.node_id in item["detail"])

        eventually(lambda: list_roles() == roles, "every process has reported")
    gauge = f'holdfast_attention_items{{kind="dependency",reason="fallback"}} {len(roles)}'
    eventually(lambda: any(gauge in running.metrics(node) for node in running.cluster.nodes), "the leader counts them")

    with stub_http_server(lambda _: (403, b"")) as url, running.client(follower.api_address, max_retries=0) as client:
        client.logical.write("sys/auth/jwt", {"type": "jwt"})
        with pytest.raises(Unavailable, match="HTTP status 403"):  # the follower does not retry until the deadline
            client.logical.write("auth/jwt/config", {"jwks_url": url})

    follower.kill()
    assert follower.node_id in " ".join(Holdfast(running).json("operator attention")["warnings"])
