"""Restrictions that are added while a watch is open or a decision is cached, on the leader and on a follower."""

import asyncio
import json
import secrets
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest
from support.node.core_node import CoreNode
from support.node.lagging import lag_behind
from support.node.local_consensus import LocalConsensus
from support.node.watches import new_watches

from holdfast.cluster.raft.consensus import Role
from holdfast.core.request import Response
from holdfast.core.watch import Changed, Established, Heartbeat, Resynchronize, Watch
from holdfast.engines.kv.engine import VERSIONED_SECRETS
from holdfast.proto.errors import HoldfastError, NamespaceLocked, PermissionDenied, Unauthenticated
from holdfast.storage.keyring import Keyring

WAIT_S = 30.0
DENIED = (PermissionDenied, Unauthenticated, NamespaceLocked)
EVERYTHING = 'path "secret/*" { capabilities = ["read", "list"] }\n'
LIST_TOP = 'path "secret/metadata/" { capabilities = ["list"] }\n'
DENY_READ = json.dumps({"Statement": {"Effect": "Deny", "Principal": "*", "Action": "secretsmanager:Get*"}})


class Cluster:
    """A leader, a follower, and a user of the namespace "team" whose policy comes from a group."""

    def __init__(self) -> None:
        keyring = Keyring.generate(secrets.token_bytes)
        self.leader = CoreNode(keyring=keyring)
        self.follower = CoreNode(LocalConsensus("node-2", role=Role.FOLLOWER, leader_id="node-1"), keyring=keyring)
        self.leader.consensus.attach(self.follower.consensus)
        self.auth: dict[str, Any] = {}

    async def start(self, policy: str = EVERYTHING) -> Cluster:
        await self.leader.bootstrap()
        await self.leader.ask("update", "sys/namespaces/team")
        await self.write("sys/mounts/secret", type="kv")
        await self.write("sys/auth/userpass")
        await self.write("sys/policies/acl/app", policy=policy)
        await self.write("auth/userpass/users/ann", password="password")
        self.auth = await self.leader.auth("team/auth/userpass/login/ann", {"password": "password"}, token="")
        await self.write("identity/group/name/g", policies=["app"], member_entity_ids=[self.auth["entity_id"]])
        await self.put("db")
        return self

    async def write(self, path: str, /, **data: Any) -> None:
        await self.leader.ask("update", f"team/{path}", data, remote_address="192.0.2.1:1")

    async def put(self, *paths: str) -> None:
        for path in paths:
            await self.write(f"secret/data/{path}", data={"a": "b"})

    def request(self, operation: str, path: str) -> Any:
        caller = {"token": self.auth["client_token"], "remote_address": "10.0.0.1:1", "namespace": "team"}
        return self.leader.request(operation, path, needs=VERSIONED_SECRETS, as_stored=True, **caller)

    async def restrict(self, how: str) -> None:
        rule = {"cidrs": "192.0.2.0/24", "mode": "enforced"}
        path, data = {
            "token revoked": ("team/auth/token/revoke", {"token": self.auth["client_token"]}),
            "policy changed": ("team/sys/policies/acl/app", {"policy": 'path "secret/*" { capabilities = ["deny"] }'}),
            "entity disabled": (f"team/identity/entity/id/{self.auth['entity_id']}", {"disabled": True}),
            "group left": ("team/identity/group/name/g", {"member_entity_ids": []}),
            "network rule": ("team/sys/network-rules/rule/r", {"path": "secret/db", **rule}),
            "network rule of the parent": ("sys/network-rules/rule/r", {"path": "team/secret", **rule}),
            "resource policy": ("team/secret/resource-policy/db", {"policy": DENY_READ}),
            "namespace locked": ("sys/namespaces/api-lock/lock/team", {}),
        }[how]
        await self.leader.ask("update", path, data)

    @asynccontextmanager
    async def watch(self, node: CoreNode, operation: str, path: str) -> AsyncIterator[Watch]:
        barrier = node.open_barrier
        watches = new_watches(
            node.consensus,
            node.core,
            barrier=barrier,
            runtime=node.runtime,
            watches_max=9,
        )
        watches.start()
        try:
            async with asyncio.timeout(WAIT_S), watches.open([self.request(operation, path)], heartbeat_s=1e9) as watch:
                assert isinstance(await anext(watch), Established)
                assert isinstance(await anext(watch), Heartbeat)
                yield watch
        finally:
            await watches.stop()


RESTRICTIONS = [
    "token revoked",
    "policy changed",
    "entity disabled",
    "group left",
    "network rule",
    "network rule of the parent",
    "resource policy",
    "namespace locked",
]


async def messages_before(watch: Watch, last_path: str) -> list[str]:
    """Return the path of each change, or "resynchronize", up to the change of `last_path`."""
    seen = []
    async for message in watch:
        assert isinstance(message, Changed | Resynchronize)
        seen.append(message.what.path if isinstance(message, Changed) else "resynchronize")
        if seen[-1] == last_path:
            break
    return seen[:-1]


@pytest.mark.parametrize("role", ["leader", "follower"])
@pytest.mark.parametrize("how", RESTRICTIONS)
async def test_a_restriction_ends_an_open_watch_and_rejects_a_new_one(how: str, role: str) -> None:
    cluster = await Cluster().start()
    node = getattr(cluster, role)
    async with cluster.watch(node, "read", "secret/data/db") as watch:
        await cluster.restrict(how)
        if how != "namespace locked":
            await cluster.put("db")
        with pytest.raises(DENIED):
            await anext(watch)
    with pytest.raises(DENIED):
        async with cluster.watch(node, "read", "secret/data/db"):
            pass


@pytest.mark.parametrize("how", RESTRICTIONS)
async def test_a_lagging_follower_serves_no_cached_read_after_a_restriction(how: str) -> None:
    cluster = await Cluster().start()
    core, request = cluster.follower.core, cluster.request("read", "secret/data/db")
    for _ in range(3):  # evaluated, then from the decision cache, then from the response cache
        assert all(isinstance(response, Response) for response in await core.read_all([request, request]))
    lag_behind(cluster.follower.consensus, cluster.leader.consensus)
    await cluster.restrict(how)
    responses: list[Response | HoldfastError] = await core.read_all([request, request])
    assert all(isinstance(response, DENIED) for response in responses)
    with pytest.raises(DENIED):
        await core.handle(request)


@pytest.mark.parametrize(
    ("policy", "expected"),
    [
        (LIST_TOP, []),
        (
            LIST_TOP + 'path "secret/data/open/*" { capabilities = ["read"] }',
            ["resynchronize"],
        ),
        (EVERYTHING + 'path "secret/data/closed/*" { capabilities = ["deny"] }', ["closed/plan", "open/a"]),
        (EVERYTHING + 'path "secret/metadata/closed/*" { capabilities = ["deny"] }', ["resynchronize", "open/a"]),
    ],
)
async def test_a_watch_on_a_folder_reports_only_names_that_a_list_would_show(policy: str, expected: list[str]) -> None:
    cluster = await Cluster().start(policy)
    async with cluster.watch(cluster.follower, "list", "secret/metadata") as watch:
        await cluster.put("closed/plan", "open/a", "last")
        assert await messages_before(watch, "last") == expected


async def test_a_queued_change_is_withheld_if_its_folder_is_denied_before_delivery() -> None:
    cluster = await Cluster().start()
    async with cluster.watch(cluster.leader, "list", "secret/metadata") as watch:
        await cluster.put("closed/first")
        rule = {"path": "secret/closed", "cidrs": "192.0.2.0/24", "mode": "enforced"}
        await cluster.leader.ask("update", "team/sys/network-rules/rule/r", rule)
        await cluster.put("closed/second", "last")
        assert await messages_before(watch, "last") == ["resynchronize"]  # the client may have cached the folder
