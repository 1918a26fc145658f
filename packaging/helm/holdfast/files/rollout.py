"""Replaces the outdated pods of a StatefulSet one at a time, and never a healthy pod while another is unhealthy.

Kubernetes cannot do this: with parallel pod management, its rolling update ignores the pods with lower ordinals. This
file is part of the chart and uses only the standard library, so that it works with the image of any release.

Arguments: the StatefulSet's name, and the directory with the service account's credentials.
"""

import enum
import http.client
import json
import os
import signal
import ssl
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any, NamedTuple

POLL_S = 1.0
TIMEOUT_S = 30.0


class Health(enum.IntEnum):
    """The state of a pod. A sealed pod is RUNNING: it serves no client, but it votes."""

    DOWN = 0
    RUNNING = 1
    READY = 2


class Pod(NamedTuple):
    """A pod of the StatefulSet. A missing or terminating pod is DOWN and not outdated."""

    name: str
    health: Health
    outdated: bool = False
    uid: str = ""


def next_to_replace(pods: Sequence[Pod], *, all_available: bool) -> Pod | None:
    """Return an outdated pod that is no healthier than any other pod, the highest ordinal first.

    all_available: whether every pod has been ready for `minReadySeconds`, which the replacement of a ready pod needs.
    """
    # Until an updated pod runs, and does as well as the outdated ones, the revision may be broken. It then gets no
    # second pod, not even one that is down: that pod may only be restarting.
    updated = [pod.health for pod in pods if not pod.outdated]
    if updated and max(updated) < max(Health.RUNNING, *(pod.health for pod in pods)):
        return None
    lowest = min((pod.health for pod in pods), default=Health.DOWN)
    if lowest is Health.READY and not all_available:
        return None
    return next((pod for pod in reversed(pods) if pod.outdated and pod.health is lowest), None)


class ApiError(Exception):
    """The API server rejected a request."""


class Rollout:
    """Reads and replaces the pods through the Kubernetes API."""

    def __init__(self, name: str, credentials: Path) -> None:
        self._name = name
        self._credentials = credentials
        self._namespace = (credentials / "namespace").read_text().strip()

    def step(self) -> str:
        """Replace at most one pod. Return a progress message, or an empty string once all are updated and ready."""
        stateful_set = self._request("GET", f"statefulsets/{self._name}", group="apis/apps/v1")
        if (
            not stateful_set
            or stateful_set["status"].get("observedGeneration") != stateful_set["metadata"]["generation"]
        ):
            return "waiting for the StatefulSet controller"
        status, replicas = stateful_set["status"], stateful_set["spec"]["replicas"]
        pods = [self._read_pod(f"{self._name}-{ordinal}", status["updateRevision"]) for ordinal in range(replicas)]
        if pod := next_to_replace(pods, all_available=status.get("availableReplicas", 0) >= replicas):
            self._replace(pod)
            return f"replacing {pod.name}"
        if unready := [pod.name for pod in pods if pod.health is not Health.READY]:
            return f"waiting for {', '.join(unready)} to be ready (`holdfast status` in a pod says why it is not)"
        return "waiting for minReadySeconds" if any(pod.outdated for pod in pods) else ""

    def _read_pod(self, name: str, revision: str) -> Pod:
        pod = self._request("GET", f"pods/{name}")
        if not pod or "deletionTimestamp" in pod["metadata"]:
            return Pod(name, Health.DOWN)
        status, metadata, health = pod["status"], pod["metadata"], Health.DOWN
        if any(one["name"] == "holdfast" and one.get("started") for one in status.get("containerStatuses", ())):
            health = Health.RUNNING
        if any((one["type"], one["status"]) == ("Ready", "True") for one in status.get("conditions", ())):
            health = Health.READY
        return Pod(name, health, metadata["labels"]["controller-revision-hash"] != revision, metadata["uid"])

    def _replace(self, pod: Pod) -> None:
        """Evict a ready pod, so that the disruption budget also counts a concurrent drain. Delete any other pod."""
        options = {"preconditions": {"uid": pod.uid}}
        if pod.health is Health.READY:
            eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod.name}}
            self._request("POST", f"pods/{pod.name}/eviction", {**eviction, "deleteOptions": options})
        else:
            self._request("DELETE", f"pods/{pod.name}", options)

    def _request(self, method: str, path: str, body: object = None, *, group: str = "api/v1") -> Any:
        """Return the decoded response, or None if the object does not exist."""
        host, port = os.environ["KUBERNETES_SERVICE_HOST"], int(os.environ["KUBERNETES_SERVICE_PORT"])
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)  # verifies the certificate and the host name
        tls.load_verify_locations(self._credentials / "ca.crt")
        token = (self._credentials / "token").read_text().strip()  # the kubelet renews it
        headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
        connection = http.client.HTTPSConnection(host, port, timeout=TIMEOUT_S, context=tls)
        try:
            content = None if body is None else json.dumps(body)
            connection.request(method, f"/{group}/namespaces/{self._namespace}/{path}", content, headers)
            response = connection.getresponse()
            text = response.read().decode()
        finally:
            connection.close()
        if response.status == http.HTTPStatus.NOT_FOUND:
            return None
        if response.status >= http.HTTPStatus.MULTIPLE_CHOICES:
            raise ApiError(f"{method} {path} returned {response.status}: {text.strip()}")
        return json.loads(text)


def main() -> None:
    """Run until all pods are updated and ready, and log each change of progress."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # a container's first process has no default handler
    rollout, previous = Rollout(sys.argv[1], Path(sys.argv[2])), None
    while True:
        try:
            progress = rollout.step()
        except (ApiError, OSError, http.client.HTTPException) as error:
            progress = f"retrying after an error: {error}"
        if progress != previous:
            sys.stdout.write(f"{progress or 'all pods are updated and ready'}\n")
            sys.stdout.flush()
        if not progress:
            return
        previous = progress
        time.sleep(POLL_S)


if __name__ == "__main__":
    main()
