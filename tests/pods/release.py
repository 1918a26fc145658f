"""A release of the chart, operated with helm, kubectl and the CLIs."""

import json
import secrets
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import pyrage
from support.contained.machine import CommandError, Machine
from support.manual.administrator import build_login_script
from support.processes.running import eventually

CHART = "/share/chart"
RELEASED_CHART = "/share/images/released-chart"
ONE_MACHINE = {
    "image": {"repository": "localhost/holdfast", "tag": "current"},
    "fullnameOverride": "vault",
    "oneReplicaPerNode": False,
    "resources": {"requests": {"cpu": "100m", "memory": "256Mi"}},
}
_PYTHON = "/image/usr/lib/holdfast/python/bin/python"
"""The image's interpreter, because the machine's is too old. start-kubernetes mounts /image."""

AGE_SEAL = {
    "extraSecrets": ["seal"],
    "autoUnseal": {"type": "age", "credentials": {"identity_file": "/etc/holdfast/secrets/seal/identity"}},
}
WAIT = "--wait --wait-for-jobs --timeout=8m"


def wait_for(condition: Callable[[], Any], what: str) -> Any:
    """Return the condition's first truthy result. Failed commands are repeated."""
    errors: list[CommandError] = []

    def attempt() -> Any:
        try:
            return condition()
        except CommandError as error:
            errors[:] = [error]
            return None

    try:
        return eventually(attempt, what, 300, every_s=4)
    except AssertionError as timeout:
        raise timeout from next(iter(errors), None)


def merge(base: dict, changes: dict) -> dict:
    """Merge values as Helm does."""
    nested = [key for key in changes if isinstance(base.get(key), dict) and isinstance(changes[key], dict)]
    return base | changes | {key: merge(base[key], changes[key]) for key in nested}


class Release:
    """The release `vault` in a namespace of its own, which enforces the restricted Pod Security Standard."""

    def __init__(self, machine: Machine) -> None:
        self.machine = machine
        self.namespace = f"test-{secrets.token_hex(3)}"
        self.host = f"vault.{self.namespace}.svc"
        self.directory = f"/tmp/{self.namespace}"
        self.values: dict[str, Any] = {}
        self.token = ""
        self.unseal_key = ""
        machine.run(f"mkdir {self.directory}; cp ~/.kube/config {self.directory}/kubeconfig")
        self.run(f"""
            kubectl create namespace {self.namespace}
            kubectl label namespace {self.namespace} pod-security.kubernetes.io/enforce=restricted
            kubectl config set-context --current --namespace={self.namespace}
            kubectl create secret generic seal --from-literal=identity={pyrage.x25519.Identity.generate()}
        """)

    def run(self, script: str, stdin: str = "") -> str:
        """Run a script in the operator's terminal, where kubectl uses the namespace, and `vault` the Service."""
        variables = f"VAULT_ADDR=https://{self.host}:8200 VAULT_CACERT=$PWD/ca.crt VAULT_TOKEN={self.token}"
        setup = f"cd {self.directory}; export KUBECONFIG=$PWD/kubeconfig {variables}"
        return self.machine.run(f"{setup}\n{script}", stdin=stdin)

    def log_in(self) -> str:
        """Return the token of an administrator's login."""
        return self.run(f"{build_login_script()}echo $HOLDFAST_TOKEN")

    def holdfast(self, arguments: str, pod: str = "vault-0", stdin: str = "") -> str:
        return self.run(
            f"kubectl exec -i {pod} -c holdfast -- env HOLDFAST_TOKEN={self.token} holdfast {arguments}", stdin
        )

    def read(self, path: str) -> dict[str, Any]:
        response = json.loads(
            self.run(f"curl -fsS --cacert ca.crt -H X-Vault-Token:$VAULT_TOKEN $VAULT_ADDR/v1/{path}")
        )
        return response.get("data") or response

    def install(self, values: dict, chart: str = CHART) -> None:
        self.values = merge(ONE_MACHINE, values)
        self.run(f"helm install vault {chart} --values=-", json.dumps(self.values))
        self.fetch_ca()

    def fetch_ca(self) -> None:
        self.run(r"kubectl get secret vault-tls -o jsonpath='{.data.ca\.crt}' | base64 -d > ca.crt")

    def initialize(self) -> None:
        command = "operator init -key-shares=1 -key-threshold=1 -format=json"
        self.wait_until_started()
        keys = json.loads(wait_for(lambda: self.holdfast(command), "the pods find each other"))
        self.token = keys["root_token"]
        (self.unseal_key,) = keys["unseal_keys_b64"]

    def unseal(self, pod: str = "vault-0", flags: str = "") -> None:
        self.holdfast(f"operator unseal {flags} -", pod, self.unseal_key)

    def upgrade(self, changes: dict, flags: str = WAIT) -> None:
        values = merge(self.values, changes)
        self.run(f"helm upgrade vault {CHART} --values=- {flags}", json.dumps(values))
        self.values = values

    def roll_back(self) -> None:
        """Return to the last revision that Helm deployed successfully before this one."""
        history = json.loads(self.run("helm history vault -o json"))
        revision = max(entry["revision"] for entry in history if entry["status"] == "superseded")
        self.run(f"helm rollback vault {revision} {WAIT}")
        self.values = json.loads(self.run("helm get values vault -o json"))

    def containers(self) -> dict[str, dict[str, Any]]:
        """Return the status of the node's container in each server pod that is not terminating."""
        pods = json.loads(self.run("kubectl get pods -l statefulset.kubernetes.io/pod-name -o json"))["items"]
        return {
            pod["metadata"]["name"]: status
            for pod in pods
            for status in pod["status"].get("containerStatuses", ())
            if status["name"] == "holdfast" and "deletionTimestamp" not in pod["metadata"]
        }

    def container_ids(self) -> set[str]:
        return {status["containerID"] for status in self.containers().values() if "containerID" in status}

    def restarts(self, pod: str) -> int:
        return self.containers().get(pod, {}).get("restartCount", 0)

    def pod_names(self) -> list[str]:
        return [f"vault-{ordinal}" for ordinal in range(self.values.get("replicas", 3))]

    def pods_that_are(self, state: str) -> list[str]:
        """Return the pods that are `started` or `ready`."""
        return sorted(name for name, status in self.containers().items() if status.get(state))

    def leader(self) -> str:
        return self.read("sys/storage/raft/autopilot/state")["leader"]

    def replace(self, objects: str, flags: str = "") -> None:
        """Delete pods or claims that the StatefulSet creates again, and wait until the originals are gone.

        kubectl's own wait can miss a deletion if an object with the same name follows at once, and then never ends.
        """
        show_uids = "--no-headers -o custom-columns=:metadata.uid"
        originals = set(self.run(f"kubectl get {objects} {show_uids}").split())
        self.run(f"kubectl delete --wait=false {flags} {objects}")
        wait_for(
            lambda: originals.isdisjoint(self.run(f"kubectl get pod,pvc {show_uids}").split()), f"{objects} are deleted"
        )

    def wait_until_started(self) -> None:
        wait_for(lambda: self.pods_that_are("started") == self.pod_names(), "all pods have started")

    def wait_until_ready(self) -> None:
        wait_for(lambda: self.pods_that_are("ready") == self.pod_names(), "all pods are ready")

    def wait_until_healthy(self) -> None:
        def all_vote() -> bool:
            state = self.read("sys/storage/raft/autopilot/state")
            return state["healthy"] and sorted(state["voters"]) == self.pod_names()

        self.wait_until_ready()
        wait_for(all_vote, "all pods are healthy voters")

    @contextmanager
    def interrupted_traffic(self) -> Iterator[list[str]]:
        """Run clients of the Service until all pods are healthy after the block. No acknowledged write may be lost.

        Afterwards, the yielded list describes the requests that failed.
        """
        failures: list[str] = []
        command = self.machine.command(f"{_PYTHON} /share/traffic.py {self.host} {self.directory}/ca.crt")
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as clients:
            print(self.token, file=clients.stdin, flush=True)
            assert clients.stdout.readline(), "the clients did not start"
            yield failures
            self.wait_until_healthy()
            output, _ = clients.communicate()
        assert output, "the clients did not recover"
        report = json.loads(output)
        assert not report["lost"]
        failures += report["failures"]

    @contextmanager
    def traffic(self) -> Iterator[None]:
        """Like `interrupted_traffic`, but no request may fail."""
        with self.interrupted_traffic() as failures:
            yield
        assert not failures, "\n".join(failures)

    def describe(self) -> str:
        return self.run("""
            kubectl get pods,jobs,pvc
            kubectl events | tail -n 30
            for pod in $(kubectl get pods -o name); do
              echo "--- $pod"
              kubectl logs --all-containers --tail=25 $pod 2>&1 | cut -c -400 || true
            done
        """)

    def remove(self) -> None:
        """Wait for the pods to stop, because one could save a backup into the next test's bucket."""
        self.run(f"""
            helm uninstall vault --ignore-not-found
            kubectl delete pods --all --grace-period=1
            kubectl delete namespace {self.namespace} --wait=false
        """)
