"""Runs the pods of a StatefulSet as processes, in place of a kubelet, a container runtime and the cluster's DNS.

A pod gets its own network, PID and mount namespaces, a new IP address at each start, and the command, environment,
user, volumes and probes of its specification. Its read-only root file system holds this checkout instead of an image.
"""

import base64
import contextlib
import ctypes
import http.client
import importlib
import itertools
import os
import re
import shutil
import signal
import ssl
import subprocess
import sys
import uuid
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from support.pytest_plugins.prerequisites import ROOT, require
from support.servers.kube_server import KubeServer

_CLONE_NEWNET = 0x40000000
_NETWORK = "192.0.2"  # reserved for documentation
GATEWAY = f"{_NETWORK}.1"
"""The address at which pods reach the test's own servers."""
_SERVICE_ACCOUNT = "/var/run/secrets/kubernetes.io/serviceaccount"


@contextlib.contextmanager
def new_network() -> Iterator[None]:
    """Move this thread, and the processes that it starts, to a new network that has only loopback."""
    libc = ctypes.CDLL(None, use_errno=True)
    with Path("/proc/thread-self/ns/net").open("rb") as original:
        assert libc.unshare(_CLONE_NEWNET) == 0, os.strerror(ctypes.get_errno())
        try:
            _ip("link set lo up")
            yield
        finally:
            assert libc.setns(original.fileno(), _CLONE_NEWNET) == 0, os.strerror(ctypes.get_errno())


@contextlib.contextmanager
def private_network() -> Iterator[None]:
    """Like `new_network`, with a bridge for pods."""
    with new_network():
        _ip("link add pods up type bridge", f"address add {GATEWAY}/24 dev pods")
        yield


def _ip(*commands: str, prefix: tuple[str, ...] = ()) -> None:
    subprocess.run([*prefix, require("ip"), "-batch", "-"], input="\n".join(commands), text=True, check=True)


class PodNetwork:
    """The addresses and DNS names of the pods that can reach each other."""

    def __init__(self, folder: Path) -> None:
        self.numbers = itertools.count(2)
        self.hosts_file = folder / "hosts"
        self._records: dict[str, list[str]] = {}

    def publish(self, domain: str, lines: list[str]) -> None:
        """Replace a domain's lines in the file that every pod has as /etc/hosts."""
        self._records[domain] = lines
        self.hosts_file.write_text("".join(f"{line}\n" for lines in self._records.values() for line in lines))
        self.hosts_file.chmod(0o644)


@dataclass
class Pod:
    """A running pod. sandbox: the process that holds its network."""

    name: str
    address: str
    template: dict[str, Any]
    sandbox: subprocess.Popen[bytes]
    runtime: list[str]
    log: Path
    process: subprocess.Popen[bytes] | None = None

    @property
    def container(self) -> dict[str, Any]:
        (container,) = self.template["spec"]["containers"]
        return dict(container)

    def signal(self, number: int) -> int:
        """Send a signal to the container's first process, wait for it to exit, and return the exit code."""
        assert self.process is not None
        pid = self.process.pid
        for _ in ("unshare", "bwrap"):
            pid = int(Path(f"/proc/{pid}/task/{pid}/children").read_text())
        os.kill(pid, number)
        return self.process.wait(self.template["spec"]["terminationGracePeriodSeconds"])

    def exec(self, *command: str, check: bool = True) -> subprocess.CompletedProcess[str]:
        """Run a command as `kubectl exec` would."""
        done = subprocess.run([*self.runtime, *command], capture_output=True, text=True, check=False)
        assert not (check and done.returncode), done.stderr
        return done

    def passes(self, probe: str) -> bool:
        """Return whether a probe, such as readinessProbe, succeeds. Fail if the container has exited."""
        assert self.process is not None
        assert self.process.poll() is None, self.log.read_text()[-3000:]
        get = self.container[probe]["httpGet"]
        assert get["scheme"] == "HTTPS"
        (port,) = (port["containerPort"] for port in self.container["ports"] if port["name"] == get["port"])
        unverified = ssl._create_unverified_context()
        try:
            with contextlib.closing(
                http.client.HTTPSConnection(self.address, port, timeout=30, context=unverified)
            ) as connection:
                connection.request("GET", get["path"])
                return 200 <= connection.getresponse().status < 400
        except OSError:
            return False


class StatefulSet:
    """Creates and deletes the pods of a StatefulSet that is stored in an API server. Use it in `private_network`."""

    def __init__(
        self, api: KubeServer, namespace: str, name: str, folder: Path, network: PodNetwork | None = None
    ) -> None:
        self._api, self._namespace, self._name, self._folder = api, namespace, name, folder
        self._network = network or PodNetwork(folder)
        self.pods: dict[int, Pod] = {}
        importlib.import_module("holdfast.server.lifecycle")  # caches the bytecode, which a pod cannot write

    def spec(self) -> dict[str, Any]:
        return dict(self._api.ask(f"/apis/apps/v1/namespaces/{self._namespace}/statefulsets/{self._name}")["spec"])

    def read(self, kind: str, name: str) -> dict[str, Any]:
        return self._api.ask(f"/api/v1/namespaces/{self._namespace}/{kind}/{name}")

    def create_missing(self) -> None:
        """Start every pod that the current specification asks for and that is not running."""
        spec = self.spec()
        assert spec["podManagementPolicy"] == "Parallel"
        for ordinal in sorted(set(range(spec["replicas"])) - self.pods.keys()):
            self._create(ordinal, spec)

    def delete(self, ordinal: int) -> int:
        """Run the preStop hook, send SIGTERM, and return the container's exit code."""
        pod = self.pods[ordinal]
        pod.exec(*pod.container["lifecycle"]["preStop"]["exec"]["command"])
        code = pod.signal(signal.SIGTERM)
        self.kill(ordinal)
        return code

    def kill(self, ordinal: int) -> None:
        """End a pod without warning, as the loss of its machine does."""
        pod = self.pods.pop(ordinal)
        if pod.process is not None and pod.process.poll() is None:
            with contextlib.suppress(OSError, ValueError):  # the container has not started yet
                pod.signal(signal.SIGKILL)
        for process in filter(None, (pod.process, pod.sandbox)):
            process.kill()
            process.communicate()

    def delete_volume(self, ordinal: int) -> None:
        shutil.rmtree(self._folder / f"data-{self._name}-{ordinal}")

    def refresh_secret_volumes(self) -> None:
        """Give the running pods the current content of their Secrets, as the kubelet does periodically."""
        for pod in self.pods.values():
            spec = pod.template["spec"]
            for volume in spec["volumes"]:
                if "secret" in volume:
                    self._fill_volume(volume, pod.log.parent / volume["name"], spec["securityContext"]["fsGroup"])

    def close(self) -> None:
        for ordinal in list(self.pods):
            self.kill(ordinal)

    def _create(self, ordinal: int, spec: dict[str, Any]) -> None:
        name, number = f"{self._name}-{ordinal}", next(self._network.numbers)
        folder = self._folder / f"{name}.{number}"
        folder.mkdir()
        sandbox = subprocess.Popen(
            ["unshare", "--net", "sh", "-c", "echo; exec cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE
        )
        assert sandbox.stdout is not None
        sandbox.stdout.readline()
        enter = (require("nsenter"), f"--target={sandbox.pid}", "--net")
        self.pods[ordinal] = pod = Pod(name, f"{_NETWORK}.{number}", spec["template"], sandbox, [], folder / "log")
        _ip(f"link add pod{number} up master pods type veth peer name eth0 netns {sandbox.pid}")
        _ip("link set lo up", "link set eth0 up", f"address add {pod.address}/24 dev eth0", prefix=enter)
        self._publish_names(spec["serviceName"])
        # bwrap drops the right to kill another user's processes, so an outer PID namespace ends them with this one.
        outer = ["setpriv", "--pdeathsig=KILL", "unshare", "--pid", "--kill-child", "--mount-proc"]
        volumes = self._create_volumes(pod, spec, folder)
        self._write_credentials(pod, folder / "serviceaccount")

        def runtime(container: dict[str, Any]) -> list[str]:
            isolation = [require("bwrap"), "--unshare-pid", "--as-pid-1", *self._mounts(container, volumes, folder)]
            return [*enter, *outer, *isolation, *self._environment(pod, container), *_user(pod, container)]

        for container in pod.template["spec"].get("initContainers", ()):
            subprocess.run([*runtime(container), *container["command"]], check=True)
        pod.runtime = runtime(pod.container)
        with pod.log.open("wb") as log:
            pod.process = subprocess.Popen([*pod.runtime, *pod.container["command"]], stdout=log, stderr=log)

    def _environment(self, pod: Pod, container: dict[str, Any]) -> list[str]:
        def read_value(variable: dict[str, Any]) -> str:
            match variable.get("valueFrom"):
                case {"fieldRef": {"fieldPath": "metadata.name"}}:
                    return pod.name
                case {"configMapKeyRef": {"name": name, "key": key}}:
                    return str(self.read("configmaps", name)["data"][key])
            return str(variable["value"])

        # gRPC's own resolver merges the lines of /etc/hosts that share a name, so a pod's name would lead to all pods.
        values = {"PATH": f"{sys.prefix}/bin:/usr/bin:/bin", "GRPC_DNS_RESOLVER": "native"}
        values |= expand_environment((one["name"], read_value(one)) for one in container.get("env", ()))
        return ["--clearenv", *(word for item in values.items() for word in ("--setenv", *item))]

    def _publish_names(self, service: str) -> None:
        """Publish the DNS records of the headless Service."""
        spec = self.read("services", service)["spec"]
        assert (spec["clusterIP"], spec["publishNotReadyAddresses"]) == ("None", True)
        domain = f"{service}.{self._namespace}.svc.cluster.local"
        selected = [pod for pod in self.pods.values() if selects(spec["selector"], pod)]
        self._network.publish(domain, [f"{pod.address} {pod.name}.{domain} {domain}" for pod in selected])

    def _write_credentials(self, pod: Pod, folder: Path) -> None:
        spec = pod.template["spec"]
        _writable(folder, spec["securityContext"]["fsGroup"])
        token = self._api.token(spec["serviceAccountName"], namespace=self._namespace)
        for name, text in {"ca.crt": self._api.ca_pem, "token": token}.items():
            (folder / name).write_text(text)
            (folder / name).chmod(0o640)

    def _create_volumes(self, pod: Pod, spec: dict[str, Any], folder: Path) -> dict[str, Path]:
        group = pod.template["spec"]["securityContext"]["fsGroup"]
        volumes = {
            claim["metadata"]["name"]: _writable(self._folder / f"{claim['metadata']['name']}-{pod.name}", group)
            for claim in spec["volumeClaimTemplates"]
        }
        for volume in pod.template["spec"]["volumes"]:
            volumes[volume["name"]] = self._fill_volume(volume, folder / volume["name"], group)
        return volumes

    def _mounts(self, container: dict[str, Any], volumes: dict[str, Path], folder: Path) -> list[str]:
        (folder / "host.conf").write_text("multi on\n")
        (folder / "host.conf").chmod(0o644)
        binds = [
            ("--ro-bind", str(self._network.hosts_file), "/etc/hosts"),
            ("--ro-bind", str(folder / "serviceaccount"), _SERVICE_ACCOUNT),
            ("--ro-bind", str(folder / "host.conf"), "/etc/host.conf"),
        ]
        for mount in container["volumeMounts"]:
            kind = "--ro-bind" if mount.get("readOnly") else "--bind"
            binds.append((kind, str(volumes[mount["name"]]), mount["mountPath"]))
        image = ("/usr", "/bin", "/lib", "/lib64", "/etc/ld.so.cache", "/etc/ssl", ROOT, sys.prefix, sys.base_prefix)
        binds += [("--ro-bind-try", str(path), str(path)) for path in image]
        arguments = ["--dev", "/dev", "--proc", "/proc"]
        for bind in binds:
            for parent in reversed(Path(bind[2]).parents):
                arguments += ["--dir", str(parent)]  # otherwise only root could enter it
            arguments += bind
        read_only = container["securityContext"]["readOnlyRootFilesystem"]
        return [*arguments, *(["--remount-ro", "/"] if read_only else []), "--chdir", "/"]

    def _fill_volume(self, volume: dict[str, Any], folder: Path, group: int) -> Path:
        """Create or update a volume, with the layout, owner and modes that the kubelet gives it under `fsGroup`."""
        if "emptyDir" in volume:
            return _writable(folder, group)
        source = volume["secret"]
        data = self.read("secrets", source["secretName"])["data"]
        files = {key: base64.b64decode(value) for key, value in data.items()}
        version = _writable(_writable(folder, group) / f"..{uuid.uuid4()}", group)
        for key, content in files.items():
            (version / key).write_bytes(content)
            (version / key).chmod(source["defaultMode"] | 0o440)
            if not (folder / key).is_symlink():
                (folder / key).symlink_to(f"..data/{key}")
        (folder / "..data_tmp").symlink_to(version.name)
        (folder / "..data_tmp").replace(folder / "..data")
        return folder


def selects(labels: dict[str, str], pod: Pod) -> bool:
    """Return whether the pod has all these labels."""
    return labels.items() <= pod.template["metadata"]["labels"].items()


def _writable(folder: Path, group: int) -> Path:
    folder.mkdir(exist_ok=True)
    os.chown(folder, 0, group)
    folder.chmod(0o2775)
    return folder


def expand_environment(variables: Iterable[tuple[str, str]]) -> dict[str, str]:
    """Replace `$(NAME)` with an earlier variable and `$$` with `$`, as the kubelet does."""
    values: dict[str, str] = {}
    for name, text in variables:
        values[name] = re.sub(r"\$\$|\$\((\w+)\)", lambda match: values[match[1]] if match[1] else "$", text)
    return values


def _user(pod: Pod, container: dict[str, Any]) -> list[str]:
    context = pod.template["spec"]["securityContext"]
    assert container["securityContext"]["capabilities"] == {"drop": ["ALL"]}
    ids = [f"--reuid={context['runAsUser']}", f"--regid={context['runAsGroup']}", f"--groups={context['fsGroup']}"]
    return ["setpriv", *ids, "--bounding-set=-all", "--inh-caps=-all", "--no-new-privs"]
