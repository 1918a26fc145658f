"""Upgrades and rollbacks under client traffic, with good and bad values."""

import secrets

import pytest
from support.contained.machine import CommandError

from pods.release import Release, wait_for


def test_restart_replaces_all_pods_and_fails_no_request(cluster: Release) -> None:
    before = cluster.container_ids()
    with cluster.traffic():
        cluster.upgrade({"podAnnotations": {"restarted": "once"}})
        assert not before & cluster.container_ids()


def test_misspelled_setting_fails_the_upgrade_and_reaches_no_pod(cluster: Release) -> None:
    show_generation = "kubectl get statefulset vault -o jsonpath={.metadata.generation}"
    before = cluster.run(show_generation)
    with cluster.traffic(), pytest.raises(CommandError, match="pre-upgrade"):
        cluster.upgrade({"config": {"max_lease_tll": "1h"}})
    assert "max_lease_tll" in cluster.run("kubectl logs -l app.kubernetes.io/name=holdfast-check")
    assert cluster.run(show_generation) == before


def test_revision_that_cannot_start_gets_one_pod_and_is_rolled_back(cluster: Release) -> None:
    with cluster.traffic():
        cluster.upgrade({"config": {"api": {"tls": {"key_file": "/missing"}}}}, flags="")
        wait_for(lambda: cluster.restarts("vault-2") >= 2, "the updated pod fails repeatedly")
        assert cluster.pods_that_are("ready") == ["vault-0", "vault-1"]
        cluster.roll_back()


def test_container_that_restarts_during_a_failed_rollout_keeps_its_revision(cluster: Release) -> None:
    with cluster.interrupted_traffic():
        cluster.upgrade({"config": {"max_lease_tll": "1h"}}, flags="--no-hooks")
        wait_for(lambda: cluster.restarts("vault-2") >= 2, "the updated pod fails repeatedly")
        cluster.run("kubectl exec vault-0 -- sh -c 'kill 1'")
        wait_for(lambda: cluster.restarts("vault-0"), "the container restarts")
        wait_for(lambda: cluster.pods_that_are("ready") == ["vault-0", "vault-1"], "both outdated pods serve")
        cluster.roll_back()


def test_added_name_is_served_under_the_same_ca_and_fails_no_request(cluster: Release) -> None:
    status = "vault status -tls-server-name=vault.example.com"
    with pytest.raises(CommandError, match="certificate is valid for"):
        cluster.run(status)
    with cluster.traffic():
        cluster.upgrade({"tls": {"extraDnsNames": ["vault.example.com"]}})
    cluster.run(status)


def test_rotating_the_cluster_secret_fails_no_request(cluster: Release) -> None:
    old = cluster.run("kubectl get secret vault-cluster -o jsonpath={.data.secret} | base64 -d")
    new = secrets.token_hex(24)
    with cluster.traffic():
        for step, lines in enumerate([(old, new), (new, old), (new,)]):
            cluster.run(f"kubectl create secret generic step-{step} --from-file=secret=<(cat)", "\n".join(lines))
            cluster.upgrade({"clusterSecret": {"existingSecret": f"step-{step}"}})
    for pod in cluster.pod_names():
        assert cluster.run(f"kubectl exec {pod} -- cat /etc/holdfast/cluster/secret") == new
