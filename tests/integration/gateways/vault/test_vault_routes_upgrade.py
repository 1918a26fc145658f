"""A follower and its worker translate the responses of a leader that runs the last release."""

from contextlib import closing

import pytest
from support.processes.running import configure, eventually, running_cluster
from support.released import LAST_RELEASE, install
from support.vault.vault_snapshots import Api

pytestmark = [pytest.mark.exhaustive, pytest.mark.vault_mode(True)]

REQUESTS = (
    ("auth/token/revoke", {"token": "hfs.gone"}, 200, ""),
    ("auth/token/lookup", {"token": "hfs.gone"}, 403, "bad token"),
    ("sys/leases/renew", {"lease_id": "kv/gone"}, 400, "lease not found"),
    ("sys/mounts/kv", {"type": "kv"}, 400, "path is already in use at kv/"),
    ("database/reset/none", {}, 500, ""),
    ("kv/app", {}, 404, "vault kv put"),
    ("kv/data/app/", {"data": {"a": "c"}}, 400, ""),
    ("kv/destroy/app/", {"versions": [1]}, 400, ""),
    ("database/roles/app/", {"db_name": "none", "creation_statements": "select 1"}, 204, ""),
)


@pytest.mark.parametrize("workers", [0, 1])
def test_responses_of_a_released_leader_are_translated(workers: int) -> None:
    with running_cluster(3, lambda cluster: [install(node, LAST_RELEASE) for node in cluster.nodes]) as running:
        leader = eventually(running.cluster.leader, "a node leads")
        follower = next(node for node in running.cluster.nodes if node is not leader)
        follower.kill()
        install(follower, None)
        configure(follower, workers=workers)
        running.restart([follower])
        running.cluster.wait_serving()
        running.cluster.wait_for_workers()
        with closing(Api(f"https://{follower.api_address}", running.token, running.cluster.ca_file)) as api:
            api.write("sys/namespaces/team")
            api.write("team/sys/mounts/kv", type="kv-v2")
            api.write("team/sys/mounts/database", type="database")
            api.write("team/kv/data/app", data={"a": "b"})
            for path, body, status, phrase in REQUESTS:
                for prefix, namespace in (("team/", ""), ("", "team")):
                    response = api.request("POST", prefix + path, body, headers={"X-Vault-Namespace": namespace})
                    assert (response.status_code, phrase in response.text) == (status, True), (path, response.text)
            assert api.read("team/kv/data/app")["data"] == {"a": "b"}
        assert running.cluster.leader() is not follower
