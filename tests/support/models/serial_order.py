"""Checks that concurrent administrative requests have the result of some serial order.

A seed generates a few setup requests and a few concurrent ones about the same objects. They run in a new namespace of a
primary and its performance secondary, on virtual time. The oracle is a single node that runs them one at a time.
"""

import asyncio
import random
from collections.abc import Callable, Coroutine, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any
from unittest import mock

from support.node.core_node import CoreNode
from support.node.kv import SavedSnapshots
from support.sample_plugins.folder_engine import FolderEngine
from support.virtual.clusters import primary_and_secondary
from support.virtual.clusters.served import ServedCluster
from support.virtual.virtual_time import run_in_virtual_time

from holdfast.core.scheduling.worker_pool import WorkerPool
from holdfast.engines.kv.sys_paths import kv_mounts
from holdfast.proto.errors import HoldfastError


@dataclass(frozen=True)
class Step:
    """One request. Tokens differ between runs, so steps refer to them by label."""

    operation: str
    path: str
    data: Mapping[str, Any] = field(default_factory=dict)
    compared: tuple[str, ...] = ()
    """The response fields that are part of the outcome."""
    caller: str = ""
    """The label of the request's token; empty for the root token."""
    subject: str = ""
    """The label of the token in the parameter `token`."""
    creates: str = ""
    """The label of the token that the request creates."""

    def __str__(self) -> str:
        return " ".join(map(str, filter(None, (self.operation, self.path, self.data, self.caller, self.subject))))


@dataclass(frozen=True)
class Workload:
    """Requests about one group of objects."""

    fixed: Sequence[Step]
    """The requests that prepare every case."""
    choices: Sequence[Step]
    """The requests from which a case draws."""
    reads: Sequence[Step]
    """The requests that show the resulting state."""
    shared: bool = True
    """Whether the objects are replicated, so that requests can go to the secondary."""


def _oidc() -> Workload:
    def write(path: str, **data: Any) -> Step:
        return Step("update", f"identity/oidc/{path}", data)

    targets = [write("key/k", algorithm="ES256"), write("scope/s"), write("assignment/a")]
    users = [write("role/r", key="k"), write("client/c", key="k", assignments=["a"])]
    users.append(write("provider/p", scopes_supported=["s"]))
    writes = [*targets, *users]
    deletions = [Step("delete", step.path) for step in writes]
    reads = [Step("list", step.path.rpartition("/")[0], compared=("keys",)) for step in writes]
    return Workload(targets, [*writes, *deletions, *users, *deletions[:3]], reads)


def _kv_folders() -> Workload:
    paths = [f"{folder}/{name}" for folder in "ab" for name in "xy"]
    writes = [Step("update", f"kv/data/{path}", {"data": {"from": path}}, ("version",)) for path in paths]
    transfers = [
        Step("update", f"sys/kv/{verb}", {"source": f"kv/{source}/", "destination": f"kv/{destination}/"})
        for verb in ("move", "move", "copy")
        for source, destination in ("ab", "ba")
    ]
    deletions = [Step("delete", f"kv/metadata/{path}") for path in paths[::2]]
    mount = Step("update", "sys/mounts/kv", {"type": "kv", "options": {"version": "2"}})
    reads = [Step("read", f"kv/data/{path}", compared=("data",)) for path in paths]
    return Workload([mount, writes[0], writes[3]], [*writes, *transfers, *deletions], reads)


def _plugin() -> Workload:
    mount = Step("update", "sys/mounts/f", {"type": "folder"})
    additions = [Step("update", f"f/limited/{name}") for name in "abcdef"]
    others = [Step("update", "f/add/g"), Step("update", "f/total", compared=("total",)), Step("delete", mount.path)]
    return Workload([mount], [*additions, *others, mount], [Step("read", "f/items", compared=("names",))])


def _tokens() -> Workload:
    def create(label: str, caller: str) -> Step:
        return Step("update", "auth/token/create", {"policies": ["all"], "display_name": label}, (), caller, "", label)

    policy = {"policy": 'path "*" { capabilities = ["create", "read", "update"] }'}
    fixed = [Step("update", "sys/policies/acl/all", policy), create("top", ""), create("middle", "top")]
    creations = [create(f"{parent}-{number}", parent) for parent in ("top", "middle") for number in range(3)]
    revocations = [
        Step("update", f"auth/token/{verb}", subject=label)
        for verb in ("revoke", "revoke-orphan", "revoke-orphan")
        for label in ("top", "middle")
    ]
    reads = [
        Step("read", "auth/token/lookup-self", compared=("orphan",), caller=step.creates)
        for step in (*fixed[1:], *creations)
    ]
    return Workload(fixed, [*creations, *revocations], reads, shared=False)


def _approle() -> Workload:
    def role(name: str, role_id: str) -> Step:
        return Step("update", f"auth/approle/role/{name}", {"role_id": role_id})

    enable = Step("update", "sys/auth/approle", {"type": "approle"})
    roles = [role(name, role_id) for name in "ab" for role_id in "12"]
    secrets = [Step("update", f"auth/approle/role/{name}/custom-secret-id", {"secret_id": "s"}) for name in "ab"]
    deletions = [Step("delete", f"auth/approle/role/{name}") for name in "ab"]
    reads = [Step("read", f"auth/approle/role/{name}/role-id", compared=("role_id",)) for name in "ab"]
    reads += [Step("update", f"auth/approle/role/{name}/secret-id/lookup", {"secret_id": "s"}) for name in "ab"]
    return Workload([enable, roles[0]], [*roles, *secrets, *deletions, Step("delete", enable.path), enable], reads)


def _identities() -> Workload:
    paths = [f"identity/{kind}/name/{name}" for kind in ("entity", "group") for name in ("ops", "Ops")]
    writes = [Step("update", path, {"policies": [policy]}) for path in paths for policy in "pq"]
    reads = [Step("read", path, compared=("name", "policies")) for path in paths]
    return Workload([], [*writes, *(Step("delete", path) for path in paths)], reads)


WORKLOADS = {
    "oidc": _oidc(),
    "kv-folders": _kv_folders(),
    "plugin": _plugin(),
    "tokens": _tokens(),
    "approle": _approle(),
    "identities": _identities(),
}


async def _run(node: CoreNode, namespace: str, step: Step, tokens: dict[str, str]) -> Any:
    """Send a request and return its outcome: the compared fields or the error's class."""
    data = {**step.data, **({"token": tokens[step.subject]} if step.subject else {})}
    token = tokens.get(step.caller, "hfs.missing") if step.caller else node.token
    try:
        response = await node.core.handle(
            node.request(step.operation, step.path, data, token=token, namespace=namespace)
        )
    except HoldfastError as error:
        return type(error).__name__
    if step.creates:
        assert response.auth is not None
        tokens[step.creates] = response.auth["client_token"]
    return [(response.data or {})[name] for name in step.compared]


async def _prepare(node: CoreNode, namespace: str, workload: Workload, setup: Sequence[Step]) -> dict[str, str]:
    tokens: dict[str, str] = {}
    await node.ask("update", f"sys/namespaces/{namespace}")
    for step in workload.fixed:
        assert isinstance(outcome := await _run(node, namespace, step, tokens), list), f"{step}: {outcome}"
    for step in setup:
        await _run(node, namespace, step, tokens)
    return tokens


class Oracle:
    """Searches for an order of the requests in which a single node returns the same outcomes and the same state."""

    def __init__(self, node: CoreNode, namespace: str, reads: Sequence[Step], state: Sequence[Any]) -> None:
        self._node, self._namespace, self._reads, self._state = node, namespace, reads, state

    async def explains(self, outcomes: Sequence[tuple[Step, Any]], tokens: Mapping[str, str]) -> bool:
        node, namespace = self._node, self._namespace
        if not outcomes:
            return [await _run(node, namespace, step, dict(tokens)) for step in self._reads] == self._state
        before = dict(node.consensus.records)
        for index, (step, outcome) in enumerate(outcomes):
            rest, later_tokens = [*outcomes[:index], *outcomes[index + 1 :]], dict(tokens)
            if await _run(node, namespace, step, later_tokens) == outcome and await self.explains(rest, later_tokens):
                return True
            node.consensus.rewind(before)
            node.core.clear_caches()
        return False


async def _check_seed(
    workload: Workload, seed: int, primary: ServedCluster, secondary: ServedCluster, single: CoreNode
) -> str:
    rng, namespace = random.Random(seed), f"case-{seed}"
    steps = rng.sample(workload.choices, 7)
    setup, concurrent = steps[: rng.randrange(3)], steps[rng.randrange(3, 6) :]
    tokens = await _prepare(primary, namespace, workload, setup)
    await secondary.catch_up(primary)

    async def send(step: Step, cluster: ServedCluster, delay_s: float) -> Any:
        await asyncio.sleep(delay_s)
        return await _run(cluster, namespace, step, tokens)

    clusters = [secondary if workload.shared and rng.random() < 0.3 else primary for _ in concurrent]
    delays_s = [rng.choice([0, 0, rng.uniform(0, 0.002), rng.uniform(0, 0.02)]) for _ in concurrent]
    results = await asyncio.gather(*map(send, concurrent, clusters, delays_s, strict=True))
    state = [await _run(primary, namespace, step, tokens) for step in workload.reads]

    outcomes = list(zip(concurrent, results, strict=True))
    oracle = Oracle(single, namespace, workload.reads, state)
    if await oracle.explains(outcomes, await _prepare(single, namespace, workload, setup)):
        return ""
    lines = [f"seed {seed}: no serial order explains these outcomes", *(f"before: {step}" for step in setup)]
    for (step, outcome), cluster in zip(outcomes, clusters, strict=True):
        lines.append(f"at the {'primary' if cluster is primary else 'secondary'}: {step} -> {outcome}")
    lines += (f"after: {step} -> {result}" for step, result in zip(workload.reads, state, strict=True))
    return "\n".join(lines)


async def _run_in_loop(_pool: WorkerPool, function: Callable[..., Any], *arguments: Any, **_share: Any) -> Any:
    await asyncio.sleep(0.001)  # virtual time does not wait for threads
    return function(*arguments)


def _simulate[T](main: Coroutine[Any, Any, T]) -> T:
    with mock.patch.object(WorkerPool, "run", _run_in_loop):
        return run_in_virtual_time(main)


async def _single_node() -> CoreNode:
    system = kv_mounts(SavedSnapshots(), check_replication=lambda _source, _destination: None)  # it has no filters
    return await CoreNode(engines=[FolderEngine(limit=2)], system=system).bootstrap()


def first_violation(workload: str, seeds: Iterable[int]) -> str:
    """Run one case for each seed, and describe the first that no serial order explains. Return "" if there is none."""

    async def run() -> str:
        single = await _single_node()
        async with primary_and_secondary(FolderEngine(limit=2)) as (primary, secondary):
            for seed in seeds:
                if violation := await _check_seed(WORKLOADS[workload], seed, primary, secondary, single):
                    return violation
        return ""

    return _simulate(run())


def never_successful(workload: str) -> set[str]:
    """Return the requests of a workload that fail in every state that is tried, and therefore check nothing."""

    async def run() -> set[str]:
        node, steps, rng = await _single_node(), WORKLOADS[workload], random.Random(0)
        failing = {str(step) for step in (*steps.choices, *steps.reads)}
        for number in range(200):
            tokens = await _prepare(node, f"n{number}", steps, ())
            for step in (*rng.sample(steps.choices, 4), *steps.reads):
                if isinstance(await _run(node, f"n{number}", step, tokens), list):
                    failing.discard(str(step))
            if not failing:
                break
        return failing

    return _simulate(run())
