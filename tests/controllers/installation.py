"""A release of the Helm chart, whose pods run as processes."""

import base64
import contextlib
import http.client
import json
import random
import socket
import ssl
from pathlib import Path
from typing import Any, NamedTuple

from support.manual.logins import ADMINISTRATOR
from support.processes.helm import NAME, helm
from support.processes.pods import Pod, PodNetwork, StatefulSet
from support.processes.running import eventually
from support.servers.kube_server import KubeServer

API_PORT = 8200
DEADLINE_S = 300

_CONFIG = {"disk_reserve": 0}


class Response(NamedTuple):
    """status: 0 if the pod did not respond."""

    status: int
    body: dict[str, Any]


class Installation:
    """A cluster with one unseal key. token: an administrator's login."""

    def __init__(self, api: KubeServer, network: PodNetwork, folder: Path, namespace: str) -> None:
        folder.mkdir()
        self.namespace = namespace
        self.stateful_set = StatefulSet(api, namespace, NAME, folder, network)
        self.pods = self.stateful_set.pods
        self.token = ""
        self.unseal_key = ""
        self._kubeconfig = api.write_kubeconfig(folder / "kubeconfig")
        self._trust = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)

    def install(self, **values: Any) -> None:
        flags = "--create-namespace", "--no-hooks", f"--kubeconfig={self._kubeconfig}"
        helm("install", *flags, values={"strict": True, "config": _CONFIG} | values, namespace=self.namespace)

    def initialize(self) -> None:
        """Start the pods, and initialize and unseal them. `token` is then the root token."""
        volumes = self.stateful_set.spec()["template"]["spec"]["volumes"]
        (secret,) = (volume["secret"]["secretName"] for volume in volumes if volume["name"] == "tls")
        ca_pem = base64.b64decode(self.stateful_set.read("secrets", secret)["data"]["ca.crt"]).decode()
        self._trust.load_verify_locations(cadata=ca_pem)
        self._start_missing_pods()
        keys = self.call("PUT", "sys/init", {"secret_shares": 1, "secret_threshold": 1}, pod=self.pods[0])
        self.token, (self.unseal_key,) = keys["root_token"], keys["keys"]
        self._unseal(self.pods[0])
        self.call("PUT", "sys/storage/raft/autopilot/configuration", {"server_stabilization_time": "1s"})
        self.repair()

    def log_in(self) -> None:
        """Replace the root token with an administrator's login."""
        self.call("PUT", "sys/policies/acl/admin", {"policy": ADMINISTRATOR["admin"]})
        self.call("PUT", "sys/auth/ops", {"type": "userpass"})
        password = {"password": "an administrator's password"}
        self.call("PUT", "auth/ops/users/ada", password | {"token_policies": ["admin"], "token_ttl": "8h"})
        self.token = self.call("PUT", "auth/ops/login/ada", password)["auth"]["client_token"]

    def start_and_unseal(self) -> None:
        self._start_missing_pods()
        for pod in self.pods.values():
            self._unseal(pod)

    def repair(self) -> None:
        """Start and unseal every pod, and wait until all are healthy voters."""
        self.start_and_unseal()

        def all_vote() -> bool:
            state = self.call("GET", "sys/storage/raft/autopilot/state")["data"]
            ready = all(pod.passes("readinessProbe") for pod in self.pods.values())
            return ready and state["healthy"] and len(state["voters"]) == len(self.pods)

        eventually(all_vote, "all pods are healthy voters", DEADLINE_S, every_s=0.5)

    def seal(self) -> None:
        """Seal every pod."""
        for pod in self.pods.values():
            self.call("PUT", "sys/seal", pod=pod)

    def kill_leader(self) -> int:
        """End the leader's pod without warning, and return its ordinal."""

        def find_leaders() -> list[int]:
            answers = {ordinal: self.request(pod, "GET", "sys/leader") for ordinal, pod in self.pods.items()}
            return [ordinal for ordinal, answer in answers.items() if answer.body.get("is_self")]

        ordinal = eventually(find_leaders, "a leader", DEADLINE_S, every_s=0.3)[0]
        self.stateful_set.kill(ordinal)
        return ordinal

    def connect(self) -> socket.socket:
        """Connect to any running pod. A Service does that too, until it notices that the pod is not ready."""
        pods = list(self.pods.values())
        if not pods:
            raise ConnectionRefusedError
        return socket.create_connection((random.choice(pods).address, API_PORT), 5)

    def handshake(self, pod: Pod) -> ssl.SSLSocket:
        connection = socket.create_connection((pod.address, API_PORT), 5)
        connection.settimeout(60)
        return self._trust.wrap_socket(connection, server_hostname=f"{NAME}.{self.namespace}.svc")

    def request(self, pod: Pod, method: str, path: str, body: dict | None = None) -> Response:
        with contextlib.closing(http.client.HTTPConnection(f"{NAME}.{self.namespace}.svc", API_PORT)) as connection:
            try:
                connection.sock = self.handshake(pod)
                connection.request(method, f"/v1/{path}", body and json.dumps(body), {"X-Vault-Token": self.token})
                response = connection.getresponse()
                return Response(response.status, json.loads(response.read() or "{}"))
            except OSError, http.client.HTTPException:
                return Response(0, {})

    def call(self, method: str, path: str, body: dict | None = None, *, pod: Pod | None = None) -> dict[str, Any]:
        """Send a request until a pod serves it, and return the body."""

        def attempt() -> Response | None:
            response = self.request(pod or random.choice(list(self.pods.values())), method, path, body)
            return response if 0 < response.status < 500 else None

        response = eventually(attempt, path, DEADLINE_S, every_s=0.3)
        assert response.status < 300, (path, response)
        return response.body

    def run(self, script: str) -> str:
        """Run commands in the first pod, with `token`."""
        return self.pods[0].exec("env", f"HOLDFAST_TOKEN={self.token}", "bash", "-euc", script).stdout

    def close(self) -> None:
        self.stateful_set.close()

    def _start_missing_pods(self) -> None:
        self.stateful_set.create_missing()
        for pod in self.pods.values():
            eventually(lambda pod=pod: pod.passes("startupProbe"), f"{pod.name} starts", DEADLINE_S, every_s=0.5)

    def _unseal(self, pod: Pod) -> None:
        def is_unsealed() -> bool:
            return self.request(pod, "PUT", "sys/unseal", {"key": self.unseal_key}).body.get("sealed") is False

        eventually(is_unsealed, f"{pod.name} is unsealed", DEADLINE_S, every_s=0.5)
