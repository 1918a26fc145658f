"""The followers and workers of a performance secondary evaluate the writes that stay in their cluster."""

import pytest
from support.processes.running import configure, eventually, running_cluster

from holdfast.client.local import LocalCluster

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive]

BASE, APPLIED = "sys/replication/performance", 'holdfast_batch_submissions_total{outcome="APPLIED"}'


@pytest.mark.parametrize("workers", [0, 1])
def test_logins_are_evaluated_by_a_follower_and_secrets_are_written_at_the_primary(workers: int) -> None:
    def prepare(cluster: LocalCluster) -> None:
        for node in cluster.nodes:
            configure(node, workers=workers, raft={"election_timeout": "8s"}, seal={"quorum_loss_grace": "60s"})

    with running_cluster(1) as primary, running_cluster(3, prepare) as secondary, primary.client() as there:
        there.logical.write("sys/auth/approle", {"type": "approle"})
        there.logical.write("auth/approle/role/app", {"token_ttl": "1h"})
        login = dict(there.logical.read("auth/approle/role/app/role-id").data)
        login["secret_id"] = there.logical.write("auth/approle/role/app/secret-id", {}).data["secret_id"]
        there.kv.put("shared", {"from": "primary"})
        there.logical.write(f"{BASE}/primary/enable", {})
        token = there.logical.write(f"{BASE}/primary/secondary-token", {"id": "s"}).data["token"]
        with secondary.client() as client:
            client.logical.write(f"{BASE}/secondary/enable", {"token": token})
        follower = next(node for node in secondary.cluster.nodes if node is not secondary.cluster.leader())

        def log_in() -> str:
            with secondary.client(follower.api_address, token="") as anonymous:
                return str(anonymous.logical.write("auth/approle/login", login).auth["client_token"])

        issued = eventually(log_in, "the follower serves")  # this login creates the entity, at the primary
        secondary.cluster.wait_for_workers()

        def is_evaluated(path: str, data: dict[str, str], token: str) -> bool:
            """A follower forwards a write that is occasional, conflicts or finds it lagging, so one may not suffice."""
            applied = secondary.metric(follower, APPLIED) or 0
            with secondary.client(follower.api_address, token=token) as application:
                for _ in range(2):
                    assert application.logical.write(path, data).auth
            return (secondary.metric(follower, APPLIED) or 0) > applied

        eventually(lambda: is_evaluated("auth/approle/login", login, ""), "the follower evaluates a login")
        eventually(lambda: is_evaluated("auth/token/renew-self", {}, issued), "the follower evaluates a renewal")
        before = secondary.metric(follower, APPLIED)
        with secondary.client(follower.api_address) as here:
            assert [here.kv.put("shared", {"from": "secondary"}).version for _ in range(2)] == [2, 3]
        assert there.kv.get("shared").data == {"from": "secondary"}
        assert secondary.metric(follower, APPLIED) == before
