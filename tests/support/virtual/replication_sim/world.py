"""The four clusters, the model, and the basic actions that all steps share."""

import asyncio
import itertools
import random
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any
from unittest import mock

from support.virtual.replication_sim.cluster import Cluster
from support.virtual.replication_sim.database import Database
from support.virtual.replication_sim.environment import CLUSTER_NAME, Trace, Violation
from support.virtual.replication_sim.model import History, Model, State, Value
from support.virtual.replication_sim.network import LATENCY_S_MAX, Network

from holdfast.core.request import RequestId, Response
from holdfast.proto.errors import (
    MOUNT_GONE,
    Fatal,
    HoldfastError,
    NotFound,
    OutcomeUnknown,
    PermissionDenied,
    Unauthenticated,
    Unavailable,
)

if TYPE_CHECKING:
    from support.virtual.replication_sim.watcher import Watcher

FILTERED_MOUNTS = ("payments/", "team/kv/")
"""The mounts that a filter may exclude. The second is in a namespace."""

FILTERS_PATH = "sys/replication/performance/primary/paths-filter"

RETRY_S = 3.0
"""How long a client retries a write."""


class NotApplicable(Exception):
    """No cluster is in a state that allows the step."""


@dataclass(frozen=True)
class Outcome:
    """The result of a write. Without a response it was rejected, unless `unknown` is set."""

    response: Response | None = None
    error: HoldfastError | None = None
    unknown: bool = False


@dataclass(frozen=True)
class Snapshot:
    """A snapshot file. state: the model's state at the time; None if the cluster was a secondary."""

    parts: Sequence[bytes]
    state: State | None
    mounts: Sequence[str]


def api_path(secret: str, kind: str = "data") -> str:
    """Return the API path of a secret such as `team/kv/a`."""
    mount, _, name = secret.rpartition("/")
    return f"{mount}/{kind}/{name}"


class BaseWorld:
    """The clusters of one run, their network and the random choices.

    counts: how often each step and each notable event happened.
    """

    def __init__(self, seed: int, folder: Path, trace: Trace, names: Sequence[str]) -> None:
        self.rng = random.Random(seed)
        self.trace = trace
        self.network = Network(random.Random(self.rng.random()))
        self.database = Database(self._check_database_change)
        self.clusters = [
            Cluster(name, folder=folder, network=self.network, database=self.database, rng=self.rng, trace=trace)
            for name in names
        ]
        self.counts: Counter[str] = Counter()
        self._numbers = itertools.count(1)
        self._waiting: dict[str, list[asyncio.Handle]] = {}
        """The callbacks of each paused node."""

    def pick(self, condition: Callable[[Cluster], object]) -> Cluster:
        """Return a random cluster that meets a condition. Raises NotApplicable."""
        candidates = [cluster for cluster in self.clusters if condition(cluster)]
        if not candidates:
            raise NotApplicable
        return self.rng.choice(candidates)

    def chance(self, probability: float) -> bool:
        return self.rng.random() < probability

    def unique(self, prefix: str) -> str:
        return f"{prefix}{next(self._numbers)}"

    async def wait_until(self, condition: Callable[[], object], timeout_s: float) -> bool:
        """Wait in virtual time, and return whether the condition came true."""
        end_s = asyncio.get_running_loop().time() + timeout_s
        while not condition():
            self.raise_violations()
            if asyncio.get_running_loop().time() >= end_s:
                return False
            await asyncio.sleep(0.25)
        return True

    @contextmanager
    def pausable(self) -> Iterator[None]:
        """Let `suspend` hold back every callback of a node's process: its timers, messages and tasks.

        Every node resumes at the end of the block.
        """
        run = asyncio.Handle._run

        def run_or_hold(handle: asyncio.Handle) -> None:
            if (waiting := self._waiting.get(handle._context.get(CLUSTER_NAME, ""))) is None:
                run(handle)
            else:
                waiting.append(handle)

        with mock.patch.object(asyncio.Handle, "_run", run_or_hold):
            try:
                yield
            finally:
                for node in self.clusters:
                    self.resume(node)

    def suspend(self, node: Cluster) -> None:
        self._waiting.setdefault(node.name, [])

    def resume(self, node: Cluster) -> None:
        asyncio.get_running_loop()._ready.extend(self._waiting.pop(node.name, ()))

    @contextmanager
    def paused(self, nodes: Sequence[Cluster]) -> Iterator[None]:
        """Pause the nodes' processes until the end of the block. A request to one of them waits until then."""
        with self.pausable():
            for node in nodes:
                self.suspend(node)
            yield

    def raise_violations(self) -> None:
        if self.trace.violations:
            raise Violation(self.trace.violations[0])

    def _check_database_change(self, name: str) -> None:
        """Check that a cluster may set a database password."""


class World(BaseWorld):
    """The state of one run with a careful operator.

    mounts: the shared KV mounts that clients use. removable: those that a step created.
    removed: the mounts that may have been removed in some history.
    local_secrets: the acknowledged contents of rome's local mount.
    topology_changes: the promotions, demotions and revocations since all clusters last converged.
    """

    def __init__(self, seed: int, folder: Path, trace: Trace) -> None:
        super().__init__(seed, folder, trace, ("london", "paris", "berlin", "rome"))
        self.model = Model()
        self.london, self.paris, self.berlin, self.rome = self.clusters
        self.root_tokens: list[str] = []
        self.mounts = ["secret/", *FILTERED_MOUNTS]
        self.removable: list[str] = []
        self.removed: set[str] = set()
        self.local_secrets: dict[str, Value] = {}
        self.snapshots: dict[str, Snapshot] = {}
        self.watcher: Watcher | None = None
        self.has_static_role = False
        self.topology_changes: list[str] = []

    # Choices

    def pick_primary(self) -> Cluster:
        return self.pick(lambda cluster: cluster.unsealed and cluster.is_primary)

    def pick_serving(self) -> Cluster:
        return self.pick(lambda cluster: cluster.serves)

    def history_of(self, cluster: Cluster) -> History:
        return self.model.histories[cluster.epoch]

    # Requests

    async def token_for(self, cluster: Cluster) -> str:
        """Return the root token that a cluster accepts: london's or rome's, depending on whose tokens it has."""
        for token in self.root_tokens:
            try:
                await cluster.request("read", "auth/token/lookup-self", token=token)
            except Unauthenticated, PermissionDenied:
                continue
            return token
        raise Violation(f"recovery: {cluster} accepts no root token")

    async def admin(
        self, cluster: Cluster, operation: str, path: str, data: dict[str, Any] | None = None, **more: Any
    ) -> Response:
        """Send one request with a root token. Raises the request's error."""
        tokens = self.root_tokens if cluster is not self.rome else self.root_tokens[::-1]
        try:
            return await cluster.request(operation, path, data, token=tokens[0], **more)
        except Unauthenticated, PermissionDenied:
            return await cluster.request(operation, path, data, token=tokens[1], **more)

    async def send(
        self, cluster: Cluster, operation: str, path: str, data: dict[str, Any] | None = None, token: str | None = None
    ) -> Outcome:
        """Send a write as the SDK does: with a request ID, and again while its outcome is unknown."""
        clock = asyncio.get_running_loop().time
        began_s, client, unknown = clock(), self.rng.randbytes(16), False
        while True:
            request_id = RequestId(client, 1, int((clock() - began_s) * 1000))
            try:
                if token is None:
                    response = await self.admin(cluster, operation, path, data, request_id=request_id)
                else:
                    response = await cluster.request(operation, path, data, token=token, request_id=request_id)
            except Fatal:
                raise
            except HoldfastError as error:
                unknown = unknown or isinstance(error, OutcomeUnknown)
                retryable = isinstance(error, OutcomeUnknown | Unavailable) and cluster.node is not None
                if unknown:
                    await asyncio.sleep(2 * LATENCY_S_MAX)  # no message of this attempt is in flight any more
                if not (unknown and retryable and clock() - began_s < RETRY_S):
                    self.trace.add(f"    {cluster}: {path} {'is unknown' if unknown else 'fails'}: {describe(error)}")
                    return Outcome(error=error, unknown=unknown)
            else:
                return Outcome(response)

    async def read(self, cluster: Cluster, secret: str) -> Value:
        """Return a secret's value. Raises Unavailable."""
        try:
            response = await self.admin(cluster, "read", api_path(secret))
        except HoldfastError as error:
            if is_absent(error):
                return None
            raise
        return None if response.data is None else response.data["data"]["value"]

    async def read_all(self, cluster: Cluster, secrets: Iterable[str]) -> dict[str, Value]:
        return {secret: await self.read(cluster, secret) for secret in secrets}

    def _check_database_change(self, name: str) -> None:
        cluster = self.network.clusters[name]
        history = self.model.histories.get(cluster.epoch)
        self.trace.add(f"      {name} sets the database password")
        self.counts["database password set"] += 1
        if history is not None and history.fenced_by:
            self.trace.violations.append(
                f"fencing: {name} changed the database after the promotion of {history.fenced_by} had returned"
            )


def is_absent(error: HoldfastError) -> bool:
    """Return whether a read found no secret, perhaps because a paths filter excludes it."""
    return isinstance(error, NotFound) or error.details == MOUNT_GONE


def describe(error: HoldfastError) -> str:
    return f"{type(error).__name__}: {error.message[:140]}"
