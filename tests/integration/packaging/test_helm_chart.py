"""The Helm chart against a real API server, with its pods run as processes (`support/processes/pods.py`)."""

import base64
import contextlib
import http.client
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
from cryptography import x509
from support.processes.helm import CHART, EVERY_OPTION, NAME, NAMESPACE, HelmError, find, helm, render, run_helm
from support.processes.pods import Pod, StatefulSet, private_network, selects
from support.processes.running import eventually
from support.pytest_plugins.prerequisites import require
from support.servers.kube_server import KubeServer, kube_server

RELEASED_CHART = Path(__file__).with_name("holdfast-0.1.0.tgz")
"""The chart of Holdfast 0.5.0."""

CUSTOM_GROUPS = ("cert-manager.io", "monitoring.coreos.com", "gateway.networking.k8s.io", "route.openshift.io")
FAST = {"disk_reserve": 0, "shutdown_delay": 0}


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
    version = manifest["apiVersion"]
    plural = re.sub("y$", "ie", manifest["kind"].lower()).replace("ingress", "ingresse") + "s"
    scope = f"/namespaces/{NAMESPACE}" if "namespace" in manifest["metadata"] else ""
    try:
        api.ask(f"/api{'s' * ('/' in version)}/{version}{scope}/{plural}?dryRun=All&fieldValidation=Strict", manifest)
    except urllib.error.HTTPError as error:
        with error:
            return str(json.load(error)["message"])
    return ""


@pytest.mark.slow
@pytest.mark.parametrize("values", [{}, EVERY_OPTION], ids=["defaults", "every option"])
def test_the_manifests_pass_strict_validation_and_the_restricted_standard(api: KubeServer, values: dict) -> None:
    manifests = render(values | {"fullnameOverride": "dry-run"})
    (stateful_set,) = (manifest for manifest in manifests if manifest["kind"] == "StatefulSet")
    spec = stateful_set["spec"]["template"]["spec"]
    names = [claim["metadata"]["name"] for claim in stateful_set["spec"]["volumeClaimTemplates"]]
    claims = [{"name": name, "persistentVolumeClaim": {"claimName": name}} for name in names]
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": stateful_set["metadata"]}
    pod["spec"] = spec | {"volumes": [*spec["volumes"], *claims]}
    jobs = [pod | {"spec": one["spec"]["template"]["spec"]} for one in manifests if one["kind"] == "Job"]
    for manifest in [*manifests, pod, *jobs]:
        if not manifest["apiVersion"].startswith(CUSTOM_GROUPS):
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
        output = helm("upgrade", "--install", "--no-hooks", f"--kubeconfig={self._kubeconfig}", values=self.values)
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
    release.upgrade(config=FAST | {"audit": {"allowed_destinations": ["/var/log/holdfast"]}})
    assert eventually(release.next_to_replace, "the rollout begins") == f"{NAME}-2"
    assert release.stateful_set.delete(2) == 0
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
def test_install_upgrade_and_lose_a_volume(api: KubeServer, tmp_path: Path) -> None:
    identity = {"metadata": {"name": "unseal"}, "stringData": {"identity": str(pyrage.x25519.Identity.generate())}}
    api.ask(f"/api/v1/namespaces/{NAMESPACE}/secrets", identity)
    release = Release(api, tmp_path)
    stateful_set, pods = release.stateful_set, release.pods
    with contextlib.closing(stateful_set):
        notes = release.upgrade(
            autoUnseal={"type": "age", "credentials": {"identity_file": "/etc/holdfast/secrets/unseal/identity"}},
            extraSecrets=["unseal"],
            preStopSeconds=0,
            config=FAST,
        )
        release.wait_until_all_pass("startupProbe")
        assert release.endpoints() == []
        assert "Read-only file system" in pods[0].exec("touch", "/file", check=False).stderr
        (initialize,) = (line.split() for line in re.findall(f"exec -it {NAME}-0 -- (.*)", notes))
        keys = json.loads(pods[0].exec(*initialize, "-key-shares=1", "-key-threshold=1", "-format=json").stdout)
        release.token = keys["root_token"]
        assert pods[0].passes("livenessProbe")
        release.call("PUT", "sys/storage/raft/autopilot/configuration", {"server_stabilization_time": "1s"})
        release.write_secret("installed")
        release.check_healthy(3)

        check_rollout_stops_at_a_pod_that_cannot_serve(release)
        assert "allowed_destinations" not in pods[0].exec("cat", "/etc/holdfast/config/node.yaml").stdout
        release.upgrade(config=FAST)
        assert eventually(release.next_to_replace, "the broken pod is replaced") == f"{NAME}-2"
        stateful_set.kill(2)
        stateful_set.delete_volume(2)
        release.write_secret("volume-lost")
        stateful_set.create_missing()
        release.check_healthy(3)

        for ordinal in (1, 2):
            stateful_set.kill(ordinal)
        eventually(lambda: not release.endpoints(), "pods without a quorum leave the Service", every_s=0.3)
        release.wait_until_all_pass("livenessProbe")


class StoredRelease:
    """A release in its own namespace, whose pods and Jobs do not run."""

    def __init__(self, api: KubeServer, folder: Path, namespace: str) -> None:
        self._namespace = namespace
        self._flags = f"--kubeconfig={api.write_kubeconfig(folder / 'kubeconfig')}", "--no-hooks"
        self._objects = StatefulSet(api, namespace, NAME, folder)
        self.read = self._objects.read

    def upgrade(self, *flags: str, chart: Path = CHART, **values: Any) -> str:
        arguments = "upgrade", "--install", "--create-namespace", *self._flags, *flags
        return helm(*arguments, values=values, namespace=self._namespace, chart=chart)

    def roll_back(self, revision: int) -> None:
        run_helm("rollback", "test", revision, f"--namespace={self._namespace}", *self._flags)

    def template(self) -> dict[str, Any]:
        return dict(self._objects.spec()["template"])

    def certificate(self, key: str = "tls.crt") -> x509.Certificate:
        """Return a certificate of the Secret that new pods mount."""
        (volume,) = (one for one in self.template()["spec"]["volumes"] if one["name"] == "tls")
        data = self.read("secrets", volume["secret"]["secretName"])["data"]
        return x509.load_pem_x509_certificate(base64.b64decode(data[key]))


@pytest.mark.exhaustive
@pytest.mark.slow
def test_upgrade_adds_a_name_under_the_same_ca(api: KubeServer, tmp_path: Path) -> None:
    release = StoredRelease(api, tmp_path, "names")
    release.upgrade(tls={"extraDnsNames": ["vault.example.com"]})
    ca = release.certificate("ca.crt")
    tls = {"extraDnsNames": ["vault.example.com", "example.com"]}
    release.upgrade(strict=True, tls=tls)
    certificate = release.certificate()
    certificate.verify_directly_issued_by(ca)
    names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    assert x509.DNSName("example.com") in names
    release.upgrade(tls=tls)
    assert release.certificate() == certificate


@pytest.mark.slow
@pytest.mark.parametrize("server_side", ["true", pytest.param("false", marks=pytest.mark.exhaustive)])
def test_upgrade_from_released_chart_and_rollback(api: KubeServer, tmp_path: Path, server_side: str) -> None:
    namespace = f"released-{server_side}"
    release = StoredRelease(api, tmp_path, namespace)
    release.upgrade(f"--server-side={server_side}", chart=RELEASED_CHART, replicas="3", podLabels=[])
    template = release.template()
    certificate = release.certificate()

    # With --reuse-values, the values of the new chart have no defaults.
    notes = release.upgrade("--reuse-values", config={"max_lease_ttl": "9h"}, tls={"extraDnsNames": ["example.com"]})
    assert re.findall(r"WARNING: ([^(\n]*)", notes) == ["The certificate lacks example.com "]
    assert "max_lease_ttl" in json.dumps(release.template())
    assert release.certificate() == certificate
    with pytest.raises(HelmError, match=r"auditStorage\.enabled cannot change"):
        release.upgrade(auditStorage={"enabled": True})

    release.roll_back(1)
    assert release.template() == template


@pytest.mark.slow
def test_job_generates_the_cluster_secret_once(api: KubeServer, tmp_path: Path) -> None:
    manifests = render({"fullnameOverride": "gitops", "tls": {"existingSecret": "own"}})
    core = f"/api/v1/namespaces/{NAMESPACE}"
    rbac = f"/apis/rbac.authorization.k8s.io/v1/namespaces/{NAMESPACE}"
    api.ask(f"{core}/secrets", find(manifests, "Secret"))
    for group, kind in ((core, "ServiceAccount"), (rbac, "Role"), (rbac, "RoleBinding")):
        api.ask(f"{group}/{kind.lower()}s", find(manifests, kind, "gitops-secret"))
    spec = find(manifests, "Job", "gitops-secret")["spec"]["template"]["spec"]
    token = api.ask(f"{core}/serviceaccounts/{spec['serviceAccountName']}/token", {"spec": {}})["status"]["token"]
    for name, content in {"token": token, "namespace": NAMESPACE, "ca.crt": api.ca_pem}.items():
        (tmp_path / name).write_text(content)
    host, port = api.url.removeprefix("https://").split(":")
    (container,) = spec["containers"]

    def run_job() -> bool:
        command = [sys.executable, "-I", "-S", *container["command"][1:], container["args"][0], tmp_path]
        environment = {"KUBERNETES_SERVICE_HOST": host, "KUBERNETES_SERVICE_PORT": port}
        return subprocess.run(command, env=environment, check=False).returncode == 0

    eventually(run_job, "the role has taken effect")
    secret = api.ask(f"{core}/secrets/gitops-cluster")
    assert secret["immutable"]
    assert len(base64.b64decode(secret["data"]["secret"])) >= 32
    assert run_job()
    assert api.ask(f"{core}/secrets/gitops-cluster") == secret
