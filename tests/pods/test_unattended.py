"""The manual's unattended installation, with moto as KMS and S3."""

import base64
import gzip
import json
import re
import subprocess
import sys
from collections.abc import Iterator
from functools import reduce
from pathlib import Path

import pytest
from support.contained.machine import Machine
from support.pytest_plugins.prerequisites import require
from support.servers.moto_server import ENVIRONMENT, REGION

from holdfast.cluster.seal.shares import payload_of
from pods.kubernetes import NODE_ADDRESS
from pods.manual import documented_commands, documented_values
from pods.release import ONE_MACHINE, Release, merge, wait_for

pytestmark = pytest.mark.requires("gpg")

AWS_URL = f"http://{NODE_ADDRESS}:5000"
AWS_VARIABLES = ENVIRONMENT | {"AWS_ENDPOINT_URL": AWS_URL, "AWS_DEFAULT_REGION": REGION}
AWS_SERVER = f"""
import sys, boto3
from moto.server import ThreadedMotoServer
ThreadedMotoServer("{NODE_ADDRESS}", 5000, verbose=False).start()
kms = boto3.client("kms")
kms.create_alias(AliasName="alias/holdfast", TargetKeyId=kms.create_key()["KeyMetadata"]["KeyId"])
boto3.client("s3").create_bucket(Bucket="my-bucket", CreateBucketConfiguration={{"LocationConstraint": "{REGION}"}})
print("ready", flush=True)
sys.stdin.read()
"""
S3_GET = f"curl -fsS --aws-sigv4 aws:amz:{REGION}:s3 --user test:test {AWS_URL}/my-bucket"
HOLDERS = ("alice", "bob", "carol")
APPLICATION = """
apiVersion: v1
kind: Pod
metadata: {name: application}
spec:
  securityContext: {runAsNonRoot: true, runAsUser: 1000, seccompProfile: {type: RuntimeDefault}}
  containers:
    - name: application
      image: hashicorp/vault:1.21
      securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
      volumeMounts: [{name: ca, mountPath: /ca}]
  volumes: [{name: ca, secret: {secretName: vault-tls, items: [{key: ca.crt, path: ca.crt}]}}]
"""


@pytest.fixture
def aws(machine: Machine) -> Iterator[None]:
    command = [require("nsenter"), f"--target={machine.pid}", "--net", sys.executable, "-Pc", AWS_SERVER]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=AWS_VARIABLES) as server:
        assert server.stdout.readline()
        yield


@pytest.fixture
def installed(aws: None, release: Release) -> Release:
    """A cluster after one `helm install` and one `terraform apply`, and an application's pod."""
    for holder in HOLDERS:
        release.run(f"""
            gpg --homedir . --batch --passphrase '' --quick-generate-key {holder} future-default
            gpg --homedir . --armor --export {holder} > {holder}.asc
        """)
    documented = map(documented_values, ("Install", "Unattended installation", "Backups"))
    local = {
        "extraEnv": [{"name": name, "value": value} for name, value in AWS_VARIABLES.items()],
        "backups": {"interval": "1m"},
        "config": {"audit": {"devices": [{"type": "file", "options": {"file_path": "stdout"}}]}},
    }
    release.values = reduce(merge, [*documented, ONE_MACHINE, local])
    release.run("cat > values.yaml", json.dumps(release.values))
    (install,) = documented_commands("Unattended installation", release)
    release.run(install)
    release.fetch_ca()

    release.run("cat > platform.tf", Path(__file__).with_name("platform.tf").read_text())
    release.run(f"""
        kubectl create namespace platform --dry-run=client -o yaml | kubectl apply -f -
        kubectl -n platform create serviceaccount terraform --dry-run=client -o yaml | kubectl apply -f -
        export CHECKPOINT_DISABLE=1 TF_VAR_jwt=$(kubectl -n platform create token terraform --audience=vault)
        terraform init -plugin-dir=/share/terraform-plugins
        terraform apply -auto-approve -no-color -var application_namespace={release.namespace}
    """)
    release.run("kubectl create -f -; kubectl wait --for=condition=Ready --timeout=5m pod/application", APPLICATION)
    return release


def read_as_application(release: Release) -> str:
    script = f"""
        export VAULT_ADDR=https://{release.host}:8200 VAULT_CACERT=/ca/ca.crt VAULT_TOKEN
        jwt=/var/run/secrets/kubernetes.io/serviceaccount/token
        VAULT_TOKEN=$(vault write -field=token auth/kubernetes/login role=shop jwt=@$jwt)
        vault kv get -field=password shop/database
    """
    return release.run("kubectl exec -i application -- sh -e", script)


def decrypt_unseal_keys(release: Release, flags: str = "") -> list[str]:
    keys = []
    for holder in HOLDERS:
        fingerprint = re.search(r"fpr:+(\w+)", release.run(f"gpg --homedir . --with-colons --list-keys {holder}"))[1]
        message = release.holdfast(f"operator unseal-keys -fingerprint={fingerprint} {flags}")
        keys.append(release.run("gpg --homedir . --batch --decrypt", message))
    return keys


def list_backups(release: Release) -> set[str]:
    return set(re.findall(r"<Key>([^<]+\.hfsnap)</Key>", release.run(S3_GET)))


def dump_namespace(release: Release) -> str:
    """Return the logs, the objects, and the decoded Secrets, which include Helm's record of the release."""
    parts = [release.run("kubectl get all,configmaps,events -o json")]
    parts.append(release.run("for pod in $(kubectl get pods -o name); do kubectl logs --all-containers $pod; done"))
    for secret in json.loads(release.run("kubectl get secrets -o json"))["items"]:
        for value in map(base64.b64decode, secret["data"].values()):
            content = gzip.decompress(base64.b64decode(value)) if secret["type"].startswith("helm.sh") else value
            parts.append(content.decode())
    return "\n".join(parts)


def test_application_reads_terraforms_secret_before_and_after_all_pods_are_deleted(installed: Release) -> None:
    assert read_as_application(installed) == "correct-horse"
    installed.replace("pod vault-{0,1,2}")
    installed.wait_until_ready()
    assert read_as_application(installed) == "correct-horse"


def test_backup_is_restored_after_all_volumes_are_lost(installed: Release) -> None:
    unseal_keys = decrypt_unseal_keys(installed)
    earlier = list_backups(installed)
    backup = max(wait_for(lambda: list_backups(installed) - earlier, "a backup has the secret"))
    installed.replace("pvc/data-vault-{0,1,2} pod/vault-{0,1,2}")
    backups = list_backups(installed)
    installed.wait_until_started()
    wait_for(lambda: "snapshots.target" in installed.holdfast("status 2>&1 || true"), "the pods decline to initialize")

    _, restore = documented_commands("Backups", installed)
    installed.run(f"{S3_GET}/{backup} -o backup.hfsnap; {restore.splitlines()[0]}")
    assert decrypt_unseal_keys(installed, "-snapshot=/var/lib/holdfast/backup.hfsnap") == unseal_keys
    installed.initialize()
    installed.wait_until_ready()
    installed.run("kubectl exec -i vault-0 -- holdfast login -", installed.token)
    installed.run(restore.replace("snapshot restore", "snapshot restore -yes -force"))
    installed.replace("pod vault-{0,1,2}")
    installed.wait_until_ready()
    assert read_as_application(installed) == "correct-horse"
    assert backups <= list_backups(installed)


def test_no_log_or_object_has_an_unseal_key_or_a_token(installed: Release) -> None:
    dump = dump_namespace(installed)
    assert "self_initialized" in dump
    assert not re.findall(r"h[fv]s\.[\w-]{20}", dump)
    for key in map(payload_of, decrypt_unseal_keys(installed)):
        encodings = (key.hex(), base64.b64encode(key).decode(), base64.urlsafe_b64encode(key).decode())
        assert not [text for text in encodings if text in dump]
