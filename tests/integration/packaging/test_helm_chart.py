"""The Helm chart against a real API server, with its pods run as processes (`support/pods.py`)."""

import base64
import contextlib
import http.client
import itertools
import json
import re
import runpy
import socket
import ssl
import subprocess
import sys
import urllib.error
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pyrage
import pytest
import yaml
from support.kube_server import KubeServer, kube_server
from support.pods import Pod, StatefulSet, private_network, selects
from support.prerequisites import ROOT, require
from support.running import eventually

import holdfast
from holdfast.server.config_file import parse

CHART = ROOT / "packaging/helm/holdfast"
NAMESPACE, NAME = "secrets", "vault"
REQUIRED = {"image": {"repository": "registry.example.com/holdfast"}, "fullnameOverride": NAME}
ANY_POD = [{"podSelector": {}}]
EVERY_OPTION = {
    "image": {"repository": "registry.example.com/holdfast", "tag": "1", "pullSecrets": ["registry"]},
    "bindAddress": "[::]",
    "ui": False,
    "clusterSecret": {"existingSecret": "own"},
    "tls": {"issuerRef": {"name": "internal"}, "extraDnsNames": ["vault.example.com"], "disableForClients": True},
    "autoUnseal": {"type": "awskms", "key": {"key_id": "alias/holdfast", "region": "eu-central-1"}},
    "config": {"api": {"x_forwarded_for_authorized_addrs": ["10.0.0.0/8"]}},
    "extraSecrets": ["transit"],
    "extraEnv": [{"name": "AWS_REGION", "value": "eu-central-1"}],
    "extraVolumes": [{"name": "audit", "emptyDir": {}}],
    "extraVolumeMounts": [{"name": "audit", "mountPath": "/var/log/holdfast"}],
    "extraInitContainers": [{"name": "plugins", "image": "registry.example.com/plugins"}],
    "storage": {"storageClassName": "fast"},
    "updateStrategy": "OnDelete",
    "podAnnotations": {"a": "b"},
    "podLabels": {"a": "b"},
    "nodeSelector": {"a": "b"},
    "tolerations": [{"operator": "Exists"}],
    "priorityClassName": "system-cluster-critical",
    "oneReplicaPerNode": False,
    "serviceAccount": {"annotations": {"a": "b"}, "authDelegator": False},
    "service": {"type": "LoadBalancer", "annotations": {"a": "b"}},
    "networkPolicy": {"clientsFrom": ANY_POD, "replicationFrom": ANY_POD, "egress": [{"to": ANY_POD}]},
    "serviceMonitor": {"enabled": True, "labels": {"release": "prometheus"}},
}
CUSTOM_RESOURCES = ("Certificate", "ServiceMonitor")


def helm(*arguments: object, values: dict[str, Any], namespace: str = NAMESPACE) -> str:
    command = [require("helm"), *map(str, arguments), "test", str(CHART), f"--namespace={namespace}", "--values=-"]
    done = subprocess.run(command, input=json.dumps(REQUIRED | values), capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


def render(values: dict[str, Any]) -> list[dict[str, Any]]:
    return [manifest for manifest in yaml.safe_load_all(helm("template", values=values)) if manifest]


@pytest.fixture(scope="module")
def api(tmp_path_factory: pytest.TempPathFactory) -> Iterator[KubeServer]:
    """An API server on a private network, with a namespace that enforces the restricted Pod Security Standard."""
    require("root"), require("helm")
    with private_network(), kube_server(tmp_path_factory.mktemp("kubernetes")) as server:
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        server.ask("/api/v1/namespaces", {"metadata": {"name": NAMESPACE, "labels": labels}})
        yield server


def dry_run(api: KubeServer, manifest: dict[str, Any]) -> str:
    """Return the API server's objection to creating an object, or an empty string."""
    version, plural = manifest["apiVersion"], re.sub("y$", "ie", manifest["kind"].lower()) + "s"
    scope = f"/namespaces/{NAMESPACE}" if "namespace" in manifest["metadata"] else ""
    try:
        api.ask(f"/api{'s' * ('/' in version)}/{version}{scope}/{plural}?dryRun=All&fieldValidation=Strict", manifest)
    except urllib.error.HTTPError as error:
        with error:
            return str(json.load(error)["message"])
    return ""


def test_chart_version_matches_product_version() -> None:
    assert yaml.safe_load((CHART / "Chart.yaml").read_text())["appVersion"] == holdfast.__version__


def test_the_options_reach_node_yaml_and_the_custom_resources(monkeypatch: pytest.MonkeyPatch) -> None:
    manifests = render(EVERY_OPTION)
    by_kind = {manifest["kind"]: manifest for manifest in manifests}
    assert not {"Secret", "Job"} & by_kind.keys()
    monkeypatch.setenv("HOLDFAST_NODE_ID", "vault-0")
    monkeypatch.setenv("HOLDFAST_API_ADVERTISE", "vault-0:8200")
    monkeypatch.setenv("HOLDFAST_CLUSTER_ADVERTISE", "vault-0:8201")
    config = parse(by_kind["ConfigMap"]["data"]["node.yaml"], Path("node.yaml"))
    assert (config.api.bind, config.api.tls_disable, config.ui) == ("[::]:8200", True, False)
    assert {f"vault-{n}.vault-internal.secrets.svc.cluster.local:8201" for n in range(3)} < {*config.cluster.retry_join}
    assert config.api.x_forwarded_for_authorized_addrs == ("10.0.0.0/8",)
    assert config.seal.provider_keys == {"awskms": EVERY_OPTION["autoUnseal"]["key"]}

    monitor, certificate = by_kind["ServiceMonitor"]["spec"], by_kind["Certificate"]["spec"]
    (endpoint,) = monitor["endpoints"]
    (service,) = (
        manifest["spec"]
        for manifest in manifests
        if manifest["kind"] == "Service"
        and monitor["selector"]["matchLabels"].items() <= manifest["metadata"]["labels"].items()
    )
    assert endpoint["port"] in [port["name"] for port in service["ports"]]
    assert endpoint["tlsConfig"]["serverName"] in certificate["dnsNames"]
    assert endpoint["tlsConfig"]["ca"]["secret"]["name"] == certificate["secretName"]
    assert f'"{certificate["secretName"]}"' in json.dumps(by_kind["StatefulSet"])


@pytest.mark.slow
@pytest.mark.parametrize("values", [{}, EVERY_OPTION], ids=["defaults", "every option"])
def test_the_manifests_pass_strict_validation_and_the_restricted_standard(api: KubeServer, values: dict) -> None:
    manifests = render(values | {"fullnameOverride": "dry-run"})
    (stateful_set,) = (manifest for manifest in manifests if manifest["kind"] == "StatefulSet")
    spec = stateful_set["spec"]["template"]["spec"]
    claim = {"name": "data", "persistentVolumeClaim": {"claimName": "data"}}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": stateful_set["metadata"]}
    pod["spec"] = spec | {"volumes": [*spec["volumes"], claim]}
    jobs = [pod | {"spec": one["spec"]["template"]["spec"]} for one in manifests if one["kind"] == "Job"]
    for manifest in [*manifests, pod, *jobs]:
        if manifest["kind"] not in CUSTOM_RESOURCES:
            assert dry_run(api, manifest) == "", manifest["kind"]
    assert "unknown field" in dry_run(api, pod | {"spec": pod["spec"] | {"misspelt": True}})
    assert "PodSecurity" in dry_run(api, pod | {"spec": pod["spec"] | {"securityContext": {}}})


class Release:
    """An installed chart, and an application that uses it through its Service."""

    def __init__(self, api: KubeServer, folder: Path) -> None:
        self.stateful_set = StatefulSet(api, NAMESPACE, NAME, folder)
        self.pods = self.stateful_set.pods
        self.token = ""
        self.values: dict[str, Any] = {}
        self.written: list[str] = []
        self._kubeconfig = api.write_kubeconfig(folder / "kubeconfig")

    def upgrade(self, **values: Any) -> str:
        """Install or upgrade the chart, start the missing pods, and return Helm's output."""
        self.values |= values
        output = helm("upgrade", "--install", f"--kubeconfig={self._kubeconfig}", values=self.values)
        self.stateful_set.create_missing()
        return output

    def wait_until_all_pass(self, probe: str) -> None:
        for pod in self.pods.values():
            eventually(lambda pod=pod: pod.passes(probe), f"{probe} of {pod.name}", 180, every_s=0.3)

    def endpoints(self) -> list[Pod]:
        """Return the pods to which the Service routes."""
        selector = self.stateful_set.read("services", NAME)["spec"]["selector"]
        return [pod for pod in self.pods.values() if selects(selector, pod) and pod.passes("readinessProbe")]

    def request(self, pod: Pod, method: str, path: str, body: dict | None = None) -> dict[str, Any] | None:
        """Send a request for the Service to one pod, verifying the Service's name. Return None if a retry may help."""
        (port,) = self.stateful_set.read("services", NAME)["spec"]["ports"]
        (number,) = (named["containerPort"] for named in pod.container["ports"] if named["name"] == port["targetPort"])
        ca_pem = base64.b64decode(self.stateful_set.read("secrets", f"{NAME}-tls")["data"]["ca.crt"]).decode()
        with contextlib.closing(http.client.HTTPConnection(f"{NAME}.{NAMESPACE}.svc", port["port"])) as connection:
            connection.sock = ssl.create_default_context(cadata=ca_pem).wrap_socket(
                socket.create_connection((pod.address, number), 60), server_hostname=connection.host
            )
            connection.request(method, f"/v1/{path}", body and json.dumps(body), {"X-Vault-Token": self.token})
            response = connection.getresponse()
            text = response.read()
        if response.status >= 500 or b"another membership change is in progress" in text:
            return None
        assert response.status < 300, text
        return {"data": None, **json.loads(text or "{}")}

    def call(self, method: str, path: str, body: dict | None = None) -> Any:
        """Send a request through the Service, retrying during an election as Vault's clients do."""

        def attempt() -> dict[str, Any] | None:
            endpoints = self.endpoints()
            return self.request(endpoints[-1], method, path, body) if endpoints else None

        return eventually(attempt, path, every_s=0.3)["data"]

    def next_to_replace(self) -> str | None:
        """Return the pod that the chart's Job would replace now, given the real probes and no `minReadySeconds`."""
        script = runpy.run_path(str(CHART / "files/rollout.py"))
        template = self.stateful_set.spec()["template"]
        states = []
        for _, pod in sorted(self.pods.items()):
            health = "READY" if pod.passes("readinessProbe") else "RUNNING" if pod.passes("startupProbe") else "DOWN"
            states.append(script["Pod"](pod.name, script["Health"][health], outdated=pod.template != template))
        chosen = script["next_to_replace"](states, all_available=True)
        return chosen and chosen.name

    def write_secret(self, name: str) -> None:
        self.call("PUT", f"secret/data/{name}", {"data": {"value": name}})
        self.written.append(name)

    def check_healthy(self, voters: int) -> None:
        """Wait for all pods to be ready, healthy voters, and check that each returns every secret."""
        self.wait_until_all_pass("readinessProbe")

        def all_vote() -> bool:
            state = self.call("GET", "sys/storage/raft/autopilot/state")
            return state["healthy"] and state["voters"] == [f"{NAME}-{ordinal}" for ordinal in range(voters)]

        eventually(all_vote, f"{voters} healthy voters", 120, every_s=0.5)
        for pod in self.pods.values():
            for name in self.written:
                read = eventually(lambda pod=pod, name=name: self.request(pod, "GET", f"secret/data/{name}"), name)
                assert read["data"]["data"] == {"value": name}


def check_rollout_stops_at_a_pod_that_cannot_serve(release: Release) -> None:
    """Roll out a configuration with which a pod unseals, but cannot open the only audit device."""
    release.call("PUT", "sys/audit/file", {"type": "file", "options": {"file_path": "stdout"}})
    release.upgrade(config={"disk_reserve": 0, "audit": {"allowed_destinations": ["/var/log/holdfast"]}})
    assert eventually(release.next_to_replace, "the rollout begins") == f"{NAME}-2"
    release.stateful_set.delete(2)
    release.stateful_set.create_missing()
    release.wait_until_all_pass("startupProbe")
    pod = release.pods[2]

    def reports_the_cause() -> bool:
        assert not pod.passes("readinessProbe"), "the pod is never ready, although no client has used it"
        return "audit" in (release.request(pod, "GET", "sys/seal-status") or {}).get("reason", "")

    eventually(reports_the_cause, "the pod is unsealed and cannot audit", 180)
    assert release.request(pod, "GET", "secret/data/installed") is None
    assert pod.passes("livenessProbe")
    eventually(lambda: len(release.endpoints()) == 2 and release.next_to_replace() is None, "the rollout has stopped")
    release.write_secret("rollout-stopped")


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_install_upgrade_scale_and_lose_a_volume(api: KubeServer, tmp_path: Path) -> None:
    identity = {"metadata": {"name": "unseal"}, "stringData": {"identity": str(pyrage.x25519.Identity.generate())}}
    api.ask(f"/api/v1/namespaces/{NAMESPACE}/secrets", identity)
    release = Release(api, tmp_path)
    stateful_set, pods = release.stateful_set, release.pods
    with contextlib.closing(stateful_set):
        notes = release.upgrade(
            autoUnseal={"type": "age", "credentials": {"identity_file": "/etc/holdfast/secrets/unseal/identity"}},
            extraSecrets=["unseal"],
            preStopSeconds=0,
            config={"disk_reserve": 0},
        )
        release.wait_until_all_pass("startupProbe")
        assert release.endpoints() == []
        assert "Read-only file system" in pods[0].exec("touch", "/file", check=False).stderr
        initialize, unseal = (line.split() for line in re.findall(f"exec -it {NAME}-0 -- (.*)", notes))
        keys = json.loads(pods[0].exec(*initialize, "-key-shares=1", "-key-threshold=1", "-format=json").stdout)
        release.token = keys["root_token"]
        assert pods[0].passes("livenessProbe")
        pods[0].exec(*unseal, keys["unseal_keys_b64"][0])
        release.call("PUT", "sys/storage/raft/autopilot/configuration", {"server_stabilization_time": "1s"})
        release.write_secret("installed")
        release.check_healthy(3)

        check_rollout_stops_at_a_pod_that_cannot_serve(release)
        release.upgrade(config={"disk_reserve": 0, "max_lease_ttl": "100h"})
        for ordinal in reversed(range(3)):
            assert eventually(release.next_to_replace, "the rollout continues", 180, every_s=0.3) == f"{NAME}-{ordinal}"
            assert stateful_set.delete(ordinal) == 0
            release.write_secret(f"without-{ordinal}")
            stateful_set.create_missing()
        release.check_healthy(3)

        release.upgrade(replicas=5)
        assert all(pod.template == stateful_set.spec()["template"] for pod in pods.values()), "scaling restarts no pod"
        release.write_secret("scaled")
        release.check_healthy(5)

        stateful_set.kill(0)  # the pod that founded the cluster
        stateful_set.delete_volume(0)
        release.write_secret("volume-lost")
        stateful_set.create_missing()
        release.check_healthy(5)

        for ordinal in (1, 2, 3):
            stateful_set.kill(ordinal)
        eventually(lambda: not release.endpoints(), "pods without a quorum leave the Service", every_s=0.3)
        release.wait_until_all_pass("livenessProbe")


def test_the_rollout_never_reduces_the_ready_or_voting_pods_by_more_than_one() -> None:
    script = runpy.run_path(str(CHART / "files/rollout.py"))
    health = script["Health"]
    for states in itertools.product(itertools.product(health, (False, True)), repeat=3):
        pods = [script["Pod"](str(ordinal), *state) for ordinal, state in enumerate(states)]
        chosen = script["next_to_replace"](pods, all_available=True)
        if chosen is None:
            assert not any(pod.outdated and pod.health is health.DOWN for pod in pods), pods
            assert not any(pod.outdated for pod in pods) or len({pod.health for pod in pods}) > 1, pods
            continue
        assert chosen.outdated
        for level in (health.RUNNING, health.READY):
            assert chosen.health < level or all(pod.health >= level for pod in pods), pods
        assert (script["next_to_replace"](pods, all_available=False) is None) == (chosen.health is health.READY)


class ControlledRelease:
    """An installed chart under the real pod controllers. The test acts as the kubelet and the Job controller."""

    def __init__(self, api: KubeServer, folder: Path, stack: contextlib.ExitStack) -> None:
        self._api, self._folder, self._stack = api, folder, stack
        self._kubeconfig = f"--kubeconfig={api.write_kubeconfig(folder / 'kubeconfig')}"
        self._job: subprocess.Popen[bytes] | None = None
        self._log = folder / "job.log"
        api.ask("/api/v1/namespaces", {"metadata": {"name": "rollout"}})
        flags = ["--controllers=statefulset,disruption", "--leader-elect=false", "--secure-port=0"]
        self._spawn([require("kube-controller-manager"), self._kubeconfig, *flags], folder / "controllers.log", {})

    def _spawn(self, command: list[str], log: Path, environment: dict[str, str]) -> subprocess.Popen[bytes]:
        with log.open("wb") as output:
            process = self._stack.enter_context(
                subprocess.Popen(command, stdout=output, stderr=output, env=environment)
            )
        self._stack.callback(process.kill)
        return process

    def upgrade(self, tag: str) -> None:
        """Install or upgrade the chart, and run its Job as its service account in place of the previous Job."""
        if self._job is not None:
            self._job.kill()
        values = {"image": REQUIRED["image"] | {"tag": tag}, "minReadySeconds": 0}
        helm("upgrade", "--install", self._kubeconfig, values=values, namespace="rollout")
        (job,) = self._api.ask("/apis/batch/v1/namespaces/rollout/jobs")["items"]
        spec = job["spec"]["template"]["spec"]
        (container,) = spec["containers"]
        assert container["image"].endswith(f":{tag}")
        account = f"/api/v1/namespaces/rollout/serviceaccounts/{spec['serviceAccountName']}"
        token = self._api.ask(f"{account}/token", {"spec": {}})["status"]["token"]
        for name, content in {"token": token, "namespace": "rollout", "ca.crt": self._api.ca_pem}.items():
            (self._folder / name).write_text(content)
        host, port = self._api.url.removeprefix("https://").split(":")
        command = [sys.executable, "-I", "-S", *container["command"][1:], *container["args"][:-1], str(self._folder)]
        self._job = self._spawn(command, self._log, {"KUBERNETES_SERVICE_HOST": host, "KUBERNETES_SERVICE_PORT": port})

    def tags(self) -> list[str]:
        pods = self._api.ask("/api/v1/namespaces/rollout/pods")["items"]
        return [pod["spec"]["containers"][0]["image"].rpartition(":")[2] for pod in pods]

    def report(self, ordinal: int, state: str) -> None:
        """Set a pod's status to `ready`, `sealed` or `down`."""
        ready = {"type": "Ready", "status": str(state == "ready"), "lastTransitionTime": "2020-01-01T00:00:00Z"}
        container = {"name": "holdfast", "started": state != "down", "ready": state == "ready"}
        status = {"phase": "Running", "conditions": [ready], "containerStatuses": [container]}
        self._api.read(f"/api/v1/namespaces/rollout/pods/{NAME}-{ordinal}/status", {"status": status}, method="PATCH")

    def expect(self, tags: list[str], progress: str) -> None:
        """Wait until the pods have these image tags, and the Job's last log line starts with `progress`."""

        def reached() -> bool:
            return self.tags() == tags and self._log.read_text().rstrip().rpartition("\n")[2].startswith(progress)

        try:
            eventually(reached, progress, 120, every_s=0.2)
        except AssertionError as error:
            raise AssertionError(f"the pods have {self.tags()}; the Job logged:\n{self._log.read_text()}") from error

    def expect_completion(self, tag: str) -> None:
        self.expect([tag] * 3, "all pods are updated and ready")
        assert self._job is not None
        assert self._job.wait(60) == 0


@pytest.mark.exhaustive
@pytest.mark.slow
def test_an_upgrade_stops_no_healthy_pod_while_another_is_down_or_sealed(api: KubeServer, tmp_path: Path) -> None:
    with contextlib.ExitStack() as stack:
        release = ControlledRelease(api, tmp_path, stack)
        release.upgrade("a")
        release.expect(["a", "a", "a"], "waiting for vault-0, vault-1, vault-2 to")
        for ordinal in range(3):
            release.report(ordinal, "ready")
        release.expect_completion("a")

        release.report(0, "down")
        release.upgrade("broken")
        release.expect(["broken", "a", "a"], "waiting for vault-0 to")
        release.upgrade("a")
        release.expect(["a", "a", "a"], "waiting for vault-0 to")

        release.upgrade("b")
        release.expect(["b", "a", "a"], "waiting for vault-0 to")
        release.report(1, "sealed")
        release.expect(["b", "a", "a"], "waiting for vault-0, vault-1 to")  # vault-1 still votes
        release.report(1, "ready")
        release.expect(["b", "a", "a"], "waiting for vault-0 to")
        release.report(0, "ready")
        release.expect(["b", "a", "b"], "waiting for vault-2 to")

        release.report(0, "sealed")  # Kubernetes' rolling update would ignore this pod, and stop vault-1
        release.expect(["b", "a", "b"], "waiting for vault-0, vault-2 to")
        release.report(2, "ready")
        release.expect(["b", "a", "b"], "waiting for vault-0 to")
        release.report(0, "ready")
        release.expect(["b", "b", "b"], "waiting for vault-1 to")
        release.report(1, "ready")
        release.expect_completion("b")


@pytest.mark.exhaustive
def test_documented_values_run_a_plugin(tmp_path: Path) -> None:
    require("root")
    section = (ROOT / "docs/operations/kubernetes.md").read_text().partition("## Plugins")[2]
    text = section.partition("```yaml")[2].partition("```")[0]
    text = text.replace("/vault-plugin-secrets-example", require("vault-test-plugin"))
    values = yaml.safe_load(text.replace("bin/example", "bin/test-secrets"))
    values["config"]["disk_reserve"] = 0
    (tmp_path / "api").mkdir()
    with private_network(), kube_server(tmp_path / "api") as api:
        api.ask("/api/v1/namespaces", {"metadata": {"name": NAMESPACE}})
        release = Release(api, tmp_path)
        with contextlib.closing(release.stateful_set):
            release.upgrade(replicas=1, **values)
            release.wait_until_all_pass("startupProbe")
            pod = release.pods[0]
            keys = release.request(pod, "PUT", "sys/init", {"secret_shares": 1, "secret_threshold": 1})
            release.token = keys["root_token"]
            release.request(pod, "PUT", "sys/unseal", {"key": keys["keys"][0]})
            checksum = pod.exec("sha256sum", "/plugins/bin/test-secrets").stdout.split()[0]
            release.call("PUT", "sys/plugins/catalog/secret/example", {"command": "test-secrets", "sha256": checksum})
            release.call("PUT", "sys/mounts/example", {"type": "example"})
            release.call("PUT", "example/data/a", {"text": "stored by the plugin"})
            assert "stored by the plugin" in json.dumps(release.call("GET", "example/data/a"))
            assert "Read-only file system" in pod.exec("touch", "/plugins/bin/other", check=False).stderr
