"""The replication workload: writes that are replicated to a second cluster.

Clients write to whichever cluster accepts writes, half of them in a namespace, while the primary is polled for
replication progress. Every write that the primary reported as replicated must survive a failover. The data key is
rotated throughout, in whichever cluster is a primary.
"""

import contextlib
import itertools
import threading
from dataclasses import dataclass
from functools import partial
from typing import Any

from holdfast.chaos.history import FINAL
from holdfast.chaos.workload.recorded_call import record_call
from holdfast.chaos.world import MARKERS, Cluster, World
from holdfast.client import Client, errors
from holdfast.client.replication import DR, change

HERE, ELSEWHERE = "here", "elsewhere"
FOLDER = "copied"
NAMESPACES = ("", "team")
UNSENT = f"{DR}/unsent"
SYNC_TIMEOUT_S = 60.0
PAUSE_S = 0.1
POLL_INTERVAL_S = 0.2


@dataclass(frozen=True)
class ReplicatedWrites:
    """Writes secrets to a replicated pair of clusters.

    nodes: the size of the second cluster.
    clients: the number of client threads.
    rate: the maximum writes per second of each client.
    rotation_interval_s: the pause between rotations of the data key.
    """

    nodes: int = 3
    clients: int = 4
    rate: float = 25.0
    rotation_interval_s: float = 1.0
    timeout_s: float = 3.0
    name: str = "copied-writes"

    def prepare(self, world: World) -> None:
        """Create the second cluster and make it a secondary of the first."""
        world.facts.setdefault(MARKERS, []).append(_marker(world))
        world.second_cluster = secondary = world.cluster.start_second_cluster("copy", self.nodes)
        with world.cluster.client(timeout_s=30.0) as client:
            client.keys.configure_rotation(keep_terms=1)  # so that every rotation starts a re-encryption
            for namespace in filter(None, NAMESPACES):
                client.logical.write(f"sys/namespaces/{namespace}", {})
                client.logical.write(f"{namespace}/sys/mounts/secret", {"type": "kv", "options": {"version": "2"}})
            client.logical.write(f"{DR}/primary/enable", {})
            activation = client.logical.write(f"{DR}/primary/secondary-token", {"id": "copy"}).data or {}
        with secondary.client(timeout_s=30.0) as client:
            change(client, "secondary/enable", {"token": activation["token"]})
        secondary.token = world.cluster.token  # the primary's tokens are now replicated
        if not world.until(lambda: _status(secondary).get("whole") is True, SYNC_TIMEOUT_S, every_s=0.2):
            raise errors.Unavailable(f"the secondary did not complete its initial sync within {SYNC_TIMEOUT_S:.0f} s")

    def run(self, world: World, stop: threading.Event) -> None:
        threads = [threading.Thread(target=self._write, args=(world, stop, number)) for number in range(self.clients)]
        threads.append(threading.Thread(target=self._watch, args=(world, stop)))
        for site, cluster in ((HERE, world.cluster), (ELSEWHERE, _other(world))):
            threads.append(threading.Thread(target=self._rotate, args=(world, stop, site, cluster)))
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()

    def finish(self, world: World) -> None:
        """Wait until the original primary has become a secondary, then list the secrets of both clusters.

        For the original primary, list the unreplicated writes that it preserved. Also read every secret of the
        promoted cluster.
        """
        promoted = _other(world)
        follows = world.until(
            lambda: _status(world.cluster).get("mode") == "secondary" and _status(world.cluster).get("whole") is True,
            SYNC_TIMEOUT_S,
            every_s=0.2,
        )
        ready = world.history.invoke(f"{FINAL}{self.name}", "ready", node=HERE)
        world.history.complete(ready, "ok" if follows else "fail")
        verify = world.history.invoke(f"{FINAL}{self.name}", "verify", node=ELSEWHERE)
        record_call(
            world.history, verify, partial(_wrong_values, world), writes=False, told=lambda names: {"value": names}
        )
        for cluster, path in ((promoted, FOLDER), (world.cluster, UNSENT)):
            invoke = world.history.invoke(f"{FINAL}{self.name}", "list", key=path)
            record_call(
                world.history, invoke, partial(_names, cluster, path), writes=False, told=lambda names: {"value": names}
            )

    def _write(self, world: World, stop: threading.Event, number: int) -> None:
        """Write each value to its own secret, so that any lost write is detectable."""
        process = f"{self.name}-{number}"
        rng = world.rng("workload", process)
        names = (f"{number}-{count}" for count in itertools.count())
        namespace = NAMESPACES[number % len(NAMESPACES)]
        for site, cluster in itertools.cycle(((HERE, world.cluster), (ELSEWHERE, _other(world)))):
            if stop.wait(PAUSE_S):
                return
            node_id = rng.choice(sorted(cluster.nodes))
            with cluster.client(node_id, timeout_s=self.timeout_s, max_retries=0, namespace=namespace) as client:
                written: object = True
                while written is not None:
                    if stop.wait(rng.uniform(0.5, 1.5) / self.rate):
                        return
                    name = next(names)
                    written = self._put(world, client, process, site, name)

    def _put(self, world: World, client: Client, process: str, site: str, name: str) -> object:
        invoke = world.history.invoke(process, "write", node=site, key=name)
        value = {"v": f"{_marker(world)}-{name}"}
        return record_call(world.history, invoke, lambda: client.kv.put(f"{FOLDER}/{name}", value), writes=True)

    def _rotate(self, world: World, stop: threading.Event, site: str, cluster: Cluster) -> None:
        """Request a rotation of one cluster's data key repeatedly.

        A secondary rejects the request. An old primary that is isolated and unaware of the failover still accepts it.
        """
        while not stop.wait(self.rotation_interval_s):
            invoke = world.history.invoke(f"{self.name}-keys-{site}", "rotate", node=site)
            with cluster.client(timeout_s=self.timeout_s, max_retries=0) as client:
                record_call(world.history, invoke, client.keys.rotate, writes=True)

    def _watch(self, world: World, stop: threading.Event) -> None:
        while not stop.wait(POLL_INTERVAL_S):
            invoke = world.history.invoke(self.name, "copied", node=HERE)
            status = _status(world.cluster)
            for secondary in status.get("secondaries", ()):
                world.history.complete(
                    invoke, "ok", value={"written": status["last_index"], "copied": secondary["last_index"]}
                )
                break
            else:
                world.history.complete(invoke, "fail")


def _marker(world: World) -> str:
    return f"copied-marker-{world.seed}"


def _other(world: World) -> Cluster:
    assert world.second_cluster is not None
    return world.second_cluster


def _status(cluster: Cluster) -> dict[str, Any]:
    with contextlib.suppress(errors.HoldfastError), cluster.client(timeout_s=2.0) as client:
        return dict(client.logical.read(f"{DR}/status").data or {})
    return {}


def _wrong_values(world: World) -> list[str]:
    """Read every secret of the promoted cluster, and return the names of those that differ from what was written."""
    values: dict[str, object] = {}
    for namespace in NAMESPACES:
        with _other(world).client(timeout_s=30.0, namespace=namespace) as client:
            values |= {name: client.kv.get(f"{FOLDER}/{name}").data for name in client.kv.list(FOLDER)}
    return sorted(name for name, value in values.items() if value != {"v": f"{_marker(world)}-{name}"})


def _names(cluster: Cluster, path: str) -> list[str]:
    """Return the names of the stored secrets or, if `path` is UNSENT, of the unreplicated secrets."""
    if path == UNSENT:
        with cluster.client(timeout_s=30.0) as client:
            unsent = (client.logical.read(path).data or {})["secrets"]
        return sorted(secret["path"].rpartition("/")[2] for secret in unsent)
    names: list[str] = []
    for namespace in NAMESPACES:
        with cluster.client(timeout_s=30.0, namespace=namespace) as client:
            names += client.kv.list(FOLDER)
    return sorted(names)
