"""MFA and approval requirements also apply to actions, streams and watches."""

from typing import Any

import pytest
from support.node.approvers import People, control_group, people, rule
from support.node.core_node import CoreNode, request_id
from support.node.lagging import lag_behind
from support.node.local_consensus import LocalConsensus

from holdfast.cluster.raft.consensus import Role
from holdfast.core.mounts.router import Paths, SystemMount
from holdfast.core.mounts.scope import Scope
from holdfast.core.plugin import PathSpec
from holdfast.core.plugin.helpers.crypto.totp import Key
from holdfast.core.plugin.internal.contract import ActionContext, node_operation
from holdfast.core.request import Operation, Request, Response
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, PermissionDenied, Unauthenticated

CODE = 'mfa_methods = ["phone"]'


class ActionEngine:
    """`sys/lever` runs on the leader, and `sys/lever/node` on the node that receives the request."""

    def __init__(self) -> None:
        self.pulled: list[ActionContext] = []
        pull, of_node = (
            node_operation(self._pull, "Pull it."),
            node_operation(self._pull, "Pull it.", on_leader=False, alone=True),
        )
        usual = node_operation(self._pull, "Pull it.", allowed_as=(Operation.UPDATE, "sys/lever"))
        levers = [("", pull), ("node", of_node), ("other", usual)]
        paths = [PathSpec(name, {Operation.UPDATE: one}, "A lever.") for name, one in levers]
        self.mount = SystemMount("sys/lever/", Paths("lever", "A lever.", paths), Scope.shared)

    async def _pull(self, context: ActionContext) -> Response:
        self.pulled.append(context)
        return Response(data={"times": len(self.pulled)})


class ToLeader:
    """A Forwarder into the leader's core."""

    def __init__(self, leader: CoreNode) -> None:
        self.leader = leader

    async def forward(self, _leader_id: str, request: Request) -> Response:
        return await self.leader.core.handle(request)

    forward_action = forward

    async def forward_authorization(self, _leader_id: str, request: Request) -> Response:
        return await self.leader.core.authorize(request)


async def at_two_nodes(lever: ActionEngine, own: ActionEngine) -> tuple[People, People]:
    """The same users at the leader and at a follower, which has its own engine instance."""
    leads, follows = LocalConsensus("node-1"), LocalConsensus("node-2", role=Role.FOLLOWER, leader_id="node-1")
    leads.attach(follows)
    them = await people(lever.mount, consensus=leads)
    node = CoreNode(follows, system=[own.mount], forwarder=ToLeader(them.node))
    node.barrier, node.token = them.node.barrier, them.node.token
    there = People(node)
    there.tokens, there.entities = them.tokens, them.entities
    return them, there


def code(node: CoreNode, key: Key, ahead: int = 0) -> tuple[str, ...]:
    return (f"phone:{key.code(int(node.time) // 30 + ahead)}",)


async def test_action_consumes_single_use_mfa_code() -> None:
    lever = ActionEngine()
    them = await people(lever.mount)
    _, key = await them.phone("ada")
    await them.policy("ada", rule(CODE, "sys/lever"))
    for path in ("sys/lever", "sys/lever/other"):
        with pytest.raises(PermissionDenied, match="-mfa=phone:CODE"):
            await them.ask("ada", "update", path)
        with pytest.raises(PermissionDenied, match="is wrong"):
            await them.ask("ada", "update", path, mfa=("phone:000",))
    assert not lever.pulled
    given = code(them.node, key)
    first = await them.ask("ada", "update", "sys/lever", mfa=given, request_id=request_id(1))
    again = await them.ask("ada", "update", "sys/lever", mfa=given, request_id=request_id(1))
    assert first.data == again.data == {"times": 1}, "a request that is sent again needs no other code"
    with pytest.raises(PermissionDenied, match="already used"):
        await them.ask("ada", "update", "sys/lever", mfa=given)
    await them.ask("ada", "update", "sys/lever/other", mfa=code(them.node, key, 1))
    assert len(lever.pulled) == 2


async def test_node_action_verifies_mfa_at_leader_and_runs_locally() -> None:
    lever, own = ActionEngine(), ActionEngine()
    them, there = await at_two_nodes(lever, own)
    _, key = await them.phone("ada")
    await them.policy("ada", rule(CODE, "sys/lever/node"))
    given = code(them.node, key)
    await there.ask("ada", "update", "sys/lever/node", mfa=given)
    with pytest.raises(PermissionDenied, match="already used"):
        await them.ask("ada", "update", "sys/lever/node", mfa=given)
    assert (len(lever.pulled), len(own.pulled)) == (0, 1)


async def test_approved_action_runs_on_unwrap() -> None:
    lever = ActionEngine()
    them = await people(lever.mount)
    await them.policy("ada", rule(control_group(), "sys/lever"))
    waiting = await them.ask("ada", "update", "sys/lever")
    assert waiting.wrap_info is not None
    token = {"token": waiting.wrap_info["token"]}
    with pytest.raises(FailedPrecondition, match="needs further approval"):
        await them.ask("ada", "update", "sys/wrapping/unwrap", token)
    accessor = {"accessor": waiting.wrap_info["accessor"]}
    shown = (await them.ask("bob", "update", "sys/control-group/request", accessor)).data
    assert shown is not None
    assert (shown["request_path"], shown["request_node"]) == ("sys/lever", "")
    await them.approve("bob", accessor["accessor"])
    assert not lever.pulled
    await them.policy("ada", rule("", "sys/elsewhere"))
    with pytest.raises(PermissionDenied):  # she has lost the permission
        await them.ask("ada", "update", "sys/wrapping/unwrap", token)
    await them.policy("ada", rule(control_group(), "sys/lever"))

    async def unwrap(sequence: int) -> Any:
        return (await them.ask("ada", "update", "sys/wrapping/unwrap", token, request_id=request_id(sequence))).data

    assert [await unwrap(1), await unwrap(1)] == [{"times": 1}] * 2, "who asks again has the first answer"
    assert lever.pulled[0].caller.entity_id == them.entities["ada"]
    with pytest.raises(InvalidArgument):
        await unwrap(2)
    await them.node.ask("update", "auth/token/revoke", {"token": them.tokens["ada"]})
    with pytest.raises(Unauthenticated):
        await unwrap(1)
    assert len(lever.pulled) == 1


async def test_approved_node_action_runs_only_on_that_node() -> None:
    lever, own = ActionEngine(), ActionEngine()
    them, there = await at_two_nodes(lever, own)
    await them.policy("ada", rule(control_group(), "sys/lever/*"))
    waiting = await there.ask("ada", "update", "sys/lever/node")
    assert waiting.wrap_info is not None
    token, accessor = {"token": waiting.wrap_info["token"]}, waiting.wrap_info["accessor"]
    shown = (await them.ask("bob", "update", "sys/control-group/request", {"accessor": accessor})).data
    assert shown is not None
    assert shown["request_node"] == "node-2"
    await them.approve("bob", accessor)
    with pytest.raises(FailedPrecondition, match="targets node node-2"):
        await them.ask("ada", "update", "sys/wrapping/unwrap", token)
    for _ in range(2):
        await there.ask("ada", "update", "sys/wrapping/unwrap", token, request_id=request_id(1))
    assert (len(lever.pulled), len(own.pulled)) == (0, 1)
    lag_behind(there.node.consensus, them.node.consensus)
    await them.node.ask("update", "auth/token/revoke", {"token": them.tokens["ada"]})
    with pytest.raises(Unauthenticated):
        await there.ask("ada", "update", "sys/wrapping/unwrap", token, request_id=request_id(1))


async def test_stream_accepts_mfa_code_and_rejects_approval() -> None:
    lever = ActionEngine()
    them = await people(lever.mount)
    _, key = await them.phone("ada")
    await them.policy("ada", rule(CODE, "sys/lever", '"update", "sudo"'))
    asked = them.node.request("update", "sys/lever", token=them.tokens["ada"])
    with pytest.raises(PermissionDenied, match="-mfa=phone:CODE"):
        async with them.node.core.allowed(asked):
            pytest.fail("it has begun")
    async with them.node.core.allowed(asked, asks=False):
        pass
    asked = them.node.request("update", "sys/lever", token=them.tokens["ada"], mfa=code(them.node, key))
    async with them.node.core.allowed(asked) as caller:
        assert caller.entity_id == them.entities["ada"]
    await them.policy("ada", rule(control_group(), "sys/lever", '"update", "sudo"'))
    with pytest.raises(FailedPrecondition, match="cannot wait"):
        async with them.node.core.allowed(asked):
            pytest.fail("it has begun")


async def test_watch_needs_one_mfa_code_and_closes_when_rule_tightens() -> None:
    them = await people()
    method, key = await them.phone("ada")
    await them.policy("ada", rule(CODE))
    access, node = them.node.core.access, them.node
    with pytest.raises(PermissionDenied, match="-mfa=phone:CODE"):
        await access(node.request("read", "secret/data/db", token=them.tokens["ada"]))
    asked = node.request("read", "secret/data/db", token=them.tokens["ada"], mfa=code(node, key))
    given = await access(asked)
    assert (await access(asked, before=given)).path == given.path
    await them.policy("ada", rule(f'mfa_methods = ["phone", "{method}"]'))
    with pytest.raises(FailedPrecondition, match="require additional"):
        await access(asked, before=given)
    await them.policy("ada", rule(control_group()))
    for before in (given, None):
        with pytest.raises(
            FailedPrecondition, match="require additional" if before else "streaming request cannot wait"
        ):
            await access(asked, before=before)
