"""Background work follows the change, not the population.

A whole node gets N, and then another one 10 N, of each kind of object. Each task's storage steps and authorizations are
compared by subject. Whatever grows must be listed here with its reason, and whatever is listed must grow.
"""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import AsyncExitStack
from fnmatch import fnmatch
from functools import partial
from typing import Any
from unittest import mock

import pytest
from support.virtual.replication_sim.cluster import Cluster
from support.virtual.simulated_sites import Receiver, Site, run_sites
from support.virtual.work_meter import WorkMeter

from holdfast.core.attention import index_builder
from holdfast.core.leases import expiration_manager
from holdfast.core.plugin.conformance.leasing import LeaseEngine
from holdfast.core.request import Operation, Request
from holdfast.core.watch import watches
from holdfast.engines.kv.engine import VERSIONED_SECRETS
from holdfast.engines.transit import TransitEngine
from holdfast.storage import folder_cache

N = 3
POLL_S = 60
"""The shortest pause of an idle job. The product's pauses would only repeat the same steps more often."""

SURVEY_S = 600 + POLL_S
"""Long enough for one usage survey."""

KV = {"type": "kv", "options": {"version": "2"}}
SECRET = {"data": {"key": "value"}}
POLICY = {"policy": 'path "watched/*" { capabilities = ["read"] }'}

SETUP = {
    **{f"sys/mounts/{name}": KV for name in ("expiring", "rotated", "watched")},
    "sys/mounts/unversioned": {"type": "kv", "options": {"version": "1"}},
    "sys/mounts/transit": {"type": "transit"},
    "sys/mounts/leasing": {"type": "leasing"},
    "sys/auth/approle": {"type": "approle"},
    "sys/policies/acl/watcher": POLICY,
    "auth/approle/role/app": {"secret_id_ttl": "24h"},
    "leasing/config/r": {"ttl": "24h", "max_ttl": "24h"},
    "rotated/rotators/default": {"type": "password"},
}

Create = Callable[[Site, str, AsyncExitStack], Awaitable[None]]
"""Creates a named object, and pushes its deletion."""


async def send(site: Site, operation: str, path: str, data: Mapping[str, Any] | None = None) -> Any:
    return await site.cluster.request(operation, path, dict(data or {}), token=site.token, timeout_s=30)


def stored(folder: str, data: Mapping[str, Any] | None = None, then: Mapping[str, Any] | None = None) -> Create:
    """Describe an object that is written and deleted by name. then: further writes, by path template."""

    async def create(site: Site, name: str, deletions: AsyncExitStack) -> None:
        await send(site, "update", f"{folder}/{name}", data)
        for path, fields in (then or {}).items():
            await send(site, "update", path.format(name), fields)
        deletions.push_async_callback(send, site, "delete", f"{folder.replace('/data', '/metadata')}/{name}")

    return create


async def create_rotated_secret(site: Site, name: str, deletions: AsyncExitStack) -> None:
    await stored("rotated/data", SECRET)(site, name, deletions)
    await site.write(f"rotated/rotation/{name}", after_days=30 + int(name.rpartition("-")[2]), immediately=False)


async def create_token(site: Site, _name: str, deletions: AsyncExitStack) -> str:
    token = (await send(site, "update", "auth/token/create", {"policies": ["watcher"]})).auth["client_token"]
    deletions.push_async_callback(site.write, "auth/token/revoke", token=token)
    return token


async def create_expired_token(site: Site, _name: str, _deletions: AsyncExitStack) -> None:
    await site.write("auth/token/create", policies=["watcher"], ttl="1m")


async def create_lease(site: Site, _name: str, deletions: AsyncExitStack) -> None:
    lease = await send(site, "read", "leasing/creds/r")
    deletions.push_async_callback(site.write, "sys/leases/revoke", lease_id=lease.lease_id)


async def create_secret_id(site: Site, _name: str, deletions: AsyncExitStack) -> None:
    path = "auth/approle/role/app/secret-id"
    deletions.push_async_callback(site.write, f"{path}/destroy", secret_id=(await site.write(path))["secret_id"])


async def create_watch(site: Site, name: str, deletions: AsyncExitStack) -> None:
    token = await create_token(site, name, deletions)
    request = Request(operation=Operation.READ, path=f"watched/data/{name}", token=token, needs=VERSIONED_SECRETS)
    await deletions.enter_async_context(site.cluster.running_node().requests.watches.open([request], heartbeat_s=1e9))


KINDS = (
    stored("secret/data", SECRET),
    stored("expiring/data", {**SECRET, "expires": "2040-01-01T00:00:00Z"}),
    create_rotated_secret,
    stored("unversioned", SECRET),
    stored("transit/keys", then={"transit/keys/{}/config": {"deletion_allowed": True}}),
    stored("auth/approle/role"),
    stored("identity/entity/name"),
    stored("identity/group/name"),
    stored("sys/policies/acl", POLICY),
    stored("sys/mounts", KV),
    stored("sys/namespaces"),
    create_token,
    create_expired_token,
    create_lease,
    create_secret_id,
    create_watch,
)

UNRELATED_WRITES = {
    "secret/data/unrelated": SECRET,
    "sys/mounts/unrelated": {"type": "transit"},
    "sys/policies/acl/unrelated": POLICY,
    "sys/namespaces/another": {},
    "identity/entity/name/unrelated": {},
    "auth/token/create": {},
}

MUST_GROW = {
    "each token that has expired is deleted once, with what it owns": (
        "live, idle, callback: token/*",
        "live, idle, callback: wrapping",
        "live, idle, leases: cubbyhole",
        "live, idle, leases: lease/token",
        "live, idle, leases: token/child*",
        "live, idle, leases: token/expired",
        "live, idle, leases: wrapping",
        "live, idle, usage: token/id",
    ),
    "tokens and secret IDs are swept hourly, so that issuing one writes no index by time": (
        "*, idle, housekeeping: token/id",
        "*, idle, periodic-step: approle/secret",
    ),
    "the hourly sweep takes one step in each namespace": (
        "live, idle, housekeeping: namespaces",
        "live, idle, housekeeping: cluster",
        "live, idle, housekeeping: deleted-connections",
        "live, idle, housekeeping: import",
        "live, idle, housekeeping: repointed",
        "live, idle, housekeeping: token/salt",
    ),
    "a deadline passes without a write, so a survey checks each mount and each record that may have one": (
        "live, *, usage: mounts",
        "live, *, usage: expiring/meta",
        "live, *, usage: rotated/rotation",
        "live, *, usage: transit/keys",
    ),
    "a survey or a report passes the tombstones of the folders that it checks, until they are compacted": (
        "deleted, *, usage: lease/revoke",
        "deleted, *, usage: rotated/rotation",
        "deleted, *, usage: transit/keys",
        "deleted, report, request: lease/revoke",
    ),
}
"""Patterns for "objects, phase, task: subject", by reason.

Backups, re-encryption and a secondary's first copy read every record by definition. They do not run here.
"""


def subject_of(mounts: Mapping[str, str], path: str) -> str:
    """Return the kind of a record. mounts: the names of the mounts that exist before the objects, by UUID."""
    match path.removeprefix("core/").split("/"):
        case ["ns", *_]:
            return "namespaces"
        case ["mount", uuid, *rest]:
            return "/".join([mounts[uuid], *rest[:1]]) if uuid in mounts else "mounts"
        case ["token" | "lease" | "identity", *_] as names:
            return "/".join(names[:2])
        case names:
            return names[0]


async def start_node(nodes: Sequence[Cluster], receivers: dict[str, Receiver]) -> list[Site]:
    (node,) = nodes
    node.engines += (TransitEngine, LeaseEngine)
    node.probes_readiness = False
    site = Site(node, await node.initialize(), receivers)
    for loop in node.running_node().loops.values():
        loop._rest = lambda rest_s: asyncio.sleep(rest_s if rest_s < 0.5 else max(rest_s, POLL_S))
    for path, data in SETUP.items():
        await site.write(path, **data)
    return [site]


async def write_unrelated(site: Site) -> None:
    for path, data in UNRELATED_WRITES.items():
        await site.write(path, **data)
        await asyncio.sleep(POLL_S)
    await asyncio.sleep(SURVEY_S)


PHASES = {
    "idle": lambda _site: asyncio.sleep(3600),
    "writes": write_unrelated,
    "report": lambda site: send(site, "read", "sys/attention", {"prefix": "secret/"}),
}


def measure(count: int, objects: str) -> Counter[str]:
    """Return the work of a node with `count` live or deleted objects of each kind."""
    work: Counter[str] = Counter()

    @mock.patch.object(watches, "PULSE_S", POLL_S)
    async def run(site: Site) -> None:
        tables = [(await send(site, "read", path)).data for path in ("sys/mounts", "sys/auth")]
        mounts = {mount["uuid"]: path.strip("/") for table in tables for path, mount in table.items()}
        subject = partial(subject_of, mounts)
        async with AsyncExitStack() as deletions:
            for kind, create in enumerate(KINDS):
                for number in range(count):
                    await create(site, f"object-{kind}-{number}", deletions)
            assert meter.authorizations.total() >= count, "each watch was authorized"
            await asyncio.sleep(2 * POLL_S)
            if objects == "deleted":
                await deletions.aclose()
            await asyncio.sleep(SURVEY_S)
            for phase, act in PHASES.items():
                meter.reset()
                await act(site)
                for (task, name), steps in meter.totals(
                    site.cluster.running_node().consensus.barrier(), subject
                ).items():
                    work[f"{objects}, {phase}, {task}: {name}"] = steps

    with pytest.MonkeyPatch.context() as monkeypatch:
        monkeypatch.setattr(index_builder, "RECORDS_MIN", N)
        monkeypatch.setattr(folder_cache, "BATCH", N)
        monkeypatch.setattr(expiration_manager, "GAP_S", 2 * POLL_S)  # a longer pause counts as a suspension
        meter = WorkMeter(monkeypatch)
        run_sites(run, 1, create=start_node)
    return work


@pytest.mark.parametrize("objects", ["live", pytest.param("deleted", marks=pytest.mark.exhaustive)])
def test_only_listed_work_grows_with_the_number_of_objects(objects: str) -> None:
    small = measure(N, objects)
    large = measure(10 * N, objects)
    grown = {name: (small[name], steps) for name, steps in large.items() if steps - small[name] >= 5 * N}
    listed = [pattern for patterns in MUST_GROW.values() for pattern in patterns if pattern.startswith(("*", objects))]
    assert {name: steps for name, steps in grown.items() if not any(fnmatch(name, each) for each in listed)} == {}
    assert [pattern for pattern in listed if not any(fnmatch(name, pattern) for name in grown)] == []
