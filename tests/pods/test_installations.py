"""Installations with other values: manual unsealing, a rendered chart, audit and backup volumes, and plugins."""

import json

from pods.manual import documented_values
from pods.release import AGE_SEAL, CHART, ONE_MACHINE, Release, wait_for

BACKUP_CLAIM = """
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: backups}
spec: {accessModes: [ReadWriteMany], resources: {requests: {storage: 1Gi}}}
"""


def test_rollout_waits_until_each_pod_is_unsealed_by_hand(release: Release) -> None:
    release.install({})
    release.initialize()
    release.unseal()
    wait_for(lambda: len(release.read("sys/storage/raft/autopilot/state")["voters"]) == 3, "the pods join")
    release.unseal(flags="-cluster")
    release.wait_until_healthy()
    with release.traffic():
        release.upgrade({"podAnnotations": {"restarted": "once"}}, flags="")
        for pod in reversed(release.pod_names()):
            wait_for(lambda pod=pod: pod not in release.pods_that_are("ready"), f"{pod} is replaced")
            release.wait_until_started()
            assert set(release.pod_names()) - set(release.pods_that_are("ready")) == {pod}
            release.unseal(pod)


def issue_certificate(release: Release, common_name: str) -> None:
    """Store a new certificate in the Secret `certificate`, as cert-manager does."""
    names = f"DNS:{release.host},DNS:*.vault-internal.{release.namespace}.svc.cluster.local"
    release.run(f"""
        create() {{ OPENSSL_CONF=/dev/null openssl req -x509 -newkey rsa:2048 -nodes "$@"; }}
        [[ -e ca.crt ]] || create -keyout ca.key -out ca.crt -subj /CN=ca -addext basicConstraints=critical,CA:true
        create -keyout tls.key -out tls.crt -subj /CN={common_name} -CA ca.crt -CAkey ca.key \
          -addext 'subjectAltName={names}'
        kubectl create secret generic certificate --from-file=ca.crt,tls.crt,tls.key --dry-run=client -o yaml |
          kubectl apply -f -
    """)


def test_rendered_chart_is_applied_again_and_its_certificate_renewed_without_a_restart(release: Release) -> None:
    sync = f"helm template vault {CHART} --values=- | kubectl apply -f -"
    values = json.dumps(ONE_MACHINE | AGE_SEAL | {"tls": {"existingSecret": "certificate"}})
    issue_certificate(release, "first")
    release.run(sync, values)
    release.initialize()
    release.wait_until_healthy()
    before = release.container_ids()
    with release.traffic():
        release.run(sync, values)
        issue_certificate(release, "renewed")
        for pod in release.pod_names():
            connect = f"openssl s_client -connect {pod}.vault-internal.{release.namespace}.svc:8200"
            wait_for(lambda connect=connect: "renewed" in release.run(connect), f"{pod} has the new certificate")
    assert release.container_ids() == before


def test_audit_volume_is_added_later_and_the_sidecar_ships_its_entries(release: Release) -> None:
    release.install(AGE_SEAL | {"replicas": 1})
    release.initialize()
    release.wait_until_healthy()
    with release.interrupted_traffic():
        release.run("kubectl delete statefulset vault")
        release.upgrade(documented_values("Audit"))
    wait_for(lambda: "secret/data/traffic" in release.run("kubectl logs vault-0 -c audit"), "the sidecar's output")


def test_backups_are_saved_to_a_claim(release: Release) -> None:
    release.run("kubectl create -f -", BACKUP_CLAIM)
    release.install(AGE_SEAL | {"replicas": 1, "backups": {"existingClaim": "backups"}})
    release.initialize()
    volume = release.run("kubectl get pvc backups -o jsonpath={.spec.volumeName}").removeprefix("volume-")
    wait_for(lambda: release.run(f"find /volumes/{volume} -name '*.hfsnap'"), "a backup is on the volume")


def test_documented_values_run_a_plugin(release: Release) -> None:
    release.install(AGE_SEAL | {"replicas": 1} | documented_values("Plugins"))
    release.initialize()
    release.wait_until_healthy()
    checksum, _ = release.run("kubectl exec vault-0 -- sha256sum /plugins/bin/example").split()
    release.holdfast(f"plugin register -sha256={checksum} secret example")
    release.run("vault secrets enable example; vault write example/data/a text=stored-by-the-plugin")
    assert "stored-by-the-plugin" in release.run("vault read example/data/a")
    release.run("kubectl exec vault-0 -- test ! -w /plugins/bin/example")
