"""The routine operations of docs/operations/kubernetes.md, under client traffic."""

import json
import re
from functools import partial

import pytest
from support.contained.machine import CommandError

from pods.manual import PAGE, documented_commands
from pods.release import Release, wait_for


def test_diagnose_passes_in_a_pod(cluster: Release) -> None:
    assert " 0 fail" in cluster.holdfast("operator diagnose -config=/etc/holdfast/config/node.yaml")


def test_evicting_the_leader_fails_no_request_and_blocks_other_evictions(cluster: Release) -> None:
    def evict(pod: str) -> str:
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}
        path = f"/api/v1/namespaces/{cluster.namespace}/pods/{pod}/eviction"
        return cluster.run(f"kubectl create --raw {path} -f -", json.dumps(eviction))

    with cluster.traffic():
        leader = cluster.leader()
        wait_for(partial(evict, leader), "the disruption budget allows an eviction")
        with pytest.raises(CommandError, match="disruption budget"):
            evict(next(pod for pod in cluster.pod_names() if pod != leader))


def test_scaling_up_and_down_restarts_no_pod_and_fails_no_request(cluster: Release) -> None:
    before = cluster.container_ids()
    with cluster.traffic():
        cluster.upgrade({"replicas": 5})
        cluster.wait_until_healthy()
        for replicas in (4, 3):
            cluster.upgrade({"replicas": replicas})
            cluster.run(f"kubectl wait --for=delete --timeout=5m pod/vault-{replicas}")
            cluster.holdfast(f"operator raft remove-peer vault-{replicas}")
            cluster.run(f"kubectl delete pvc data-vault-{replicas}")
    assert cluster.container_ids() == before


def test_replacing_the_leaders_volume_fails_no_request(cluster: Release) -> None:
    leader = cluster.leader()
    show_volume = f"kubectl get pvc data-{leader} -o jsonpath={{.spec.volumeName}}"
    before = cluster.run(show_volume)
    with cluster.traffic():
        cluster.replace(f"pvc/data-{leader} pod/{leader}")
    assert cluster.run(show_volume) != before


def test_streamed_snapshot_is_restored(cluster: Release) -> None:
    save, restore = documented_commands("Backups", cluster)
    cluster.run("vault kv put secret/backup state=saved")
    cluster.run("kubectl exec -i vault-0 -- holdfast login -", cluster.log_in())
    with cluster.traffic():
        cluster.run(save.splitlines()[0])
    cluster.run("vault kv put secret/backup state=changed")
    cluster.run(restore.replace("snapshot restore", "snapshot restore -yes"))
    cluster.wait_until_healthy()
    assert wait_for(lambda: cluster.run("vault kv get -field=state secret/backup"), "a read") == "saved"


def test_lost_quorum_is_recovered_from_one_volume(cluster: Release) -> None:
    survivor = cluster.leader()
    data = "-data-dir=/var/lib/holdfast/data"
    others = [pod for pod in cluster.pod_names() if pod != survivor]
    with cluster.interrupted_traffic() as failures:
        cluster.replace(" ".join(f"pvc/data-{pod} pod/{pod}" for pod in others), "--grace-period=1")
        wait_for(lambda: not cluster.pods_that_are("ready"), "the survivor leaves the Service")
        cluster.run(re.search("`(kubectl debug .*?)`", PAGE)[1].replace("vault-0", survivor))
        # The copy is ready only without the node's probes, which would kill it during the recovery.
        cluster.run("kubectl wait --for=condition=Ready --timeout=5m pod/recovery")
        cluster.upgrade({"replicas": 0})
        cluster.run("kubectl wait --for=delete --timeout=5m pod vault-{0,1,2}")
        cluster.holdfast(f"operator raft recover inspect {data} -out=/tmp/report.json", "recovery")
        cluster.holdfast("operator raft recover plan /tmp/report.json", "recovery")
        cluster.holdfast(f"operator raft recover apply {data} -confirm=vault", "recovery")
        cluster.run(f"kubectl delete --grace-period=1 pod/recovery {' '.join(f'pvc/data-{pod}' for pod in others)}")
        cluster.upgrade({"replicas": 3})
    assert failures
