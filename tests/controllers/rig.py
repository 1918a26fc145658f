"""An API server, the controllers, and a shell for the manual's commands.

No kubelet runs. The controllers are processes with their own service accounts, in a network that has only loopback.
Relays take the place of the Services.
"""

import base64
import contextlib
import json
import os
import re
import socket
import subprocess
import sys
import urllib.error
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from support.manual.pages import read_page
from support.processes.helm import NAME, NAMESPACE
from support.processes.pods import GATEWAY, PodNetwork, private_network
from support.processes.running import eventually
from support.pytest_plugins.prerequisites import require
from support.servers.kube_server import KubeServer, kube_server

from controllers.installation import API_PORT, DEADLINE_S, Installation
from controllers.network import LoopbackNetwork, Relay

SERVICE = f"{NAME}.{NAMESPACE}.svc"
WEBSITE = "www.shop.example.com"

_GROUPS = {
    "externalsecrets": "apis/external-secrets.io/v1",
    "issuers": "apis/cert-manager.io/v1",
    "certificates": "apis/cert-manager.io/v1",
    "certificaterequests": "apis/cert-manager.io/v1",
}


def find_blocks(page: str, heading: str, language: str = "sh") -> list[str]:
    _, rest = read_page(page).split(f"\n## {heading}\n")
    blocks = re.findall(f"```{language}\n(.*?)```", rest.partition("\n## ")[0], re.DOTALL)
    assert blocks, heading
    return blocks


def wait_for(condition: Callable[[], Any], what: str) -> Any:
    return eventually(condition, what, DEADLINE_S, every_s=0.5)


class Rig:
    """holdfast: the release `vault` in the namespace `secrets`. service: the relay that its DNS name leads to."""

    def __init__(self, api: KubeServer, folder: Path, stack: contextlib.ExitStack) -> None:
        self.api, self.folder, self._stack = api, folder, stack
        api_port = urlsplit(api.url).port
        self._pod_network = PodNetwork(folder)
        self._pod_network.publish("outside", [f"{GATEWAY} kubernetes.default.svc {WEBSITE}"])
        self.network = self._own(LoopbackNetwork(folder, [SERVICE, WEBSITE], [api_port, API_PORT]))
        self.holdfast = self._own(self.add_installation(NAMESPACE))
        self.service = self._own(Relay(self.network.listeners[API_PORT], self.holdfast.connect))
        for listener in (self.network.listeners[api_port], socket.create_server((GATEWAY, 443))):
            self._own(Relay(listener, lambda: socket.create_connection(("127.0.0.1", api_port))))
        self._kubeconfig = api.write_kubeconfig(folder / "kubeconfig")

    def add_installation(self, namespace: str) -> Installation:
        return Installation(self.api, self._pod_network, self.folder / namespace, namespace)

    def start_controller(self, name: str, *arguments: str) -> None:
        """Create a controller's CRDs and RBAC rules, and run it as its service account."""
        installed = Path(require("controllers"), name)
        self.run(f"""
            kubectl create namespace {name}
            kubectl create -f {installed}/manifests.yaml
            kubectl wait crd --all --for=condition=Established --timeout={DEADLINE_S}s""")
        token = self.api.token(name, namespace=name)
        environment = {"PATH": os.defpath, "KUBECONFIG": self.api.write_kubeconfig(self.folder / f"{name}.json", token)}
        command = self.network.wrap(installed / name, *arguments)
        with (self.folder / f"{name}.log").open("wb") as log:
            process = subprocess.Popen(command, env=environment, stdout=log, stderr=log)
        self._stack.callback(process.wait)
        self._stack.callback(process.kill)

    def run(self, script: str) -> str:
        """Run commands as an administrator of Kubernetes and of Holdfast, and return their output."""
        environment = {
            "PATH": f"{sys.prefix}/bin:{Path(require('kubectl')).parent}:{os.defpath}",
            "HOME": self.folder,
            "KUBECONFIG": self._kubeconfig,
            "HOLDFAST_ADDR": f"https://{SERVICE}:{API_PORT}",
            "HOLDFAST_CACERT": self.folder / "holdfast-ca.crt",
            "HOLDFAST_TOKEN": self.holdfast.token,
        }
        command = self.network.wrap("bash", "-euo", "pipefail", "-c", script)
        done = subprocess.run(
            command, cwd=self.folder, env=environment, stdin=subprocess.DEVNULL, capture_output=True, text=True
        )
        assert done.returncode == 0, f"{script}\n{done.stdout}\n{done.stderr}\nThe logs are in {self.folder}."
        return done.stdout

    def follow(self, page: str, heading: str) -> None:
        """Run the commands of a section of the manual."""
        self.run("".join(find_blocks(page, heading)))

    def get(self, kind: str, name: str = "", namespace: str = "shop") -> dict[str, Any]:
        """Return an object, or an empty dictionary if it does not exist. Without a name, return the list."""
        try:
            return self.api.ask(_path(kind, name, namespace))
        except urllib.error.HTTPError as error:
            error.close()
            if error.code != 404:
                raise
            return {}

    def patch(self, kind: str, name: str, patch: dict[str, Any], namespace: str = "shop") -> None:
        self.api.read(_path(kind, name, namespace), patch, method="PATCH")

    def apply(self, manifest: dict[str, Any], namespace: str = "shop") -> None:
        self.run(f"kubectl -n {namespace} apply -f - <<'EOF'\n{json.dumps(manifest)}\nEOF")

    def read_secret(self, name: str, namespace: str = "shop") -> dict[str, str]:
        data = self.get("secrets", name, namespace).get("data", {})
        return {key: base64.b64decode(value).decode() for key, value in data.items()}

    def count_tokens(self) -> int:
        return len(self.holdfast.call("LIST", "auth/token/accessors")["data"]["keys"])

    def _own(self, resource: Any) -> Any:
        return self._stack.enter_context(contextlib.closing(resource))


def _path(kind: str, name: str, namespace: str) -> str:
    return f"/{_GROUPS.get(kind, 'api/v1')}/namespaces/{namespace}/{kind}/{name}"


@contextlib.contextmanager
def start_rig(folder: Path) -> Iterator[Rig]:
    """Run both controllers and three nodes, after the manual's setup for the controllers."""
    require("root"), require("controllers")
    with private_network(), kube_server(folder) as api, contextlib.ExitStack() as stack:
        rig = Rig(api, folder, stack)
        rig.start_controller("external-secrets", "--metrics-addr=0")
        rig.start_controller("cert-manager", "controller")
        rig.holdfast.install()
        rig.holdfast.initialize()
        rig.holdfast.log_in()
        (folder / "holdfast-ca.crt").write_text(rig.read_secret(f"{NAME}-tls", NAMESPACE)["ca.crt"])
        rig.follow("operations/kubernetes-recipes", "Setup for the controllers")
        yield rig
