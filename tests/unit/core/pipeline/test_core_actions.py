"""Actions of the core's engines: authorization, forwarding, idempotency and auditing."""

import asyncio
import gc
import secrets
import weakref
from collections.abc import Sequence
from typing import Any

import pytest
from support.node.core_node import CoreNode, RecordingAuditDevice, request_id
from support.node.local_consensus import LocalConsensus

from holdfast.cluster.raft.consensus import Role
from holdfast.core.audit import AuditBroker
from holdfast.core.mounts.router import Router, SystemMount
from holdfast.core.pipeline import node_operations as actions
from holdfast.core.pipeline.role import ClusterRole
from holdfast.core.plugin import Operation, PathSpec, Response, Text
from holdfast.core.plugin.internal.contract import ActionContext, Guard, node_operation
from holdfast.core.request import Request
from holdfast.proto.errors import (
    AuditFailed,
    Corruption,
    HoldfastError,
    InvalidArgument,
    NoLeader,
    NotFound,
    NotLeader,
    OutcomeUnknown,
    Overloaded,
    PermissionDenied,
    Sealed,
    Unauthenticated,
    Unimplemented,
)
from holdfast.storage.keyring import Keyring


class ActionEngine:
    """`sys/levers`: one action for each kind of authorization. `error`: raised by subsequent actions."""

    type = "levers"
    help = "Levers."

    def __init__(self) -> None:
        self.pulled: list[ActionContext] = []
        self.error: HoldfastError | None = None
        self.second = asyncio.Event()

    def paths(self) -> Sequence[PathSpec]:
        look = node_operation(self._pull, "Look.", guard=Guard.NOTHING, on_leader=False)
        pull, members = self._pull, {"name": Text("Its name."), "share": Text("A share.", secret=True)}
        return [
            PathSpec(
                "cluster", {Operation.UPDATE: node_operation(pull, "Pull it.", members)}, "Of the leader.", sudo=True
            ),
            PathSpec("plain", {Operation.READ: node_operation(pull, "Look at it.")}, "One that needs no sudo."),
            PathSpec(
                "node",
                {Operation.UPDATE: node_operation(pull, "Pull it.", on_leader=False, alone=True)},
                "Of a node.",
                sudo=True,
            ),
            PathSpec(
                "shares",
                {Operation.UPDATE: node_operation(pull, "Pull it.", members, guard=Guard.SHARES)},
                "Of holders.",
            ),
            PathSpec(
                "kept",
                {
                    Operation.UPDATE: node_operation(
                        pull, "Pull it.", must_arrive=lambda response: response.data is not None
                    )
                },
                "One whose answer is nowhere else.",
            ),
            PathSpec("open", {Operation.READ: look, Operation.UPDATE: look}, "Of all."),
        ]

    async def _pull(self, context: ActionContext) -> Response:
        self.pulled.append(context)
        if len(self.pulled) == 2:
            self.second.set()
        await asyncio.sleep(0)
        if self.error is not None:
            raise self.error
        return Response(data={"times": len(self.pulled)})


class ToLeader:
    """A Forwarder into the leader's core."""

    def __init__(self) -> None:
        self.target: CoreNode | None = None
        self.forwarded: list[str] = []

    async def forward_action(self, _leader_id: str, request: Request) -> Response:
        self.forwarded.append(request.forwarded_by)
        assert self.target is not None
        return await self.target.core.handle(request)


async def node_with(levers: ActionEngine, device: RecordingAuditDevice | None = None, **more: Any) -> CoreNode:
    audit = AuditBroker(()) if device is None else AuditBroker([device])
    return CoreNode(system=[SystemMount("sys/levers/", levers, "")], audit=audit, **more)


async def with_levers() -> tuple[CoreNode, ActionEngine, RecordingAuditDevice]:
    levers, device = ActionEngine(), RecordingAuditDevice()
    return await (await node_with(levers, device)).bootstrap(), levers, device


async def token_with(node: CoreNode, rules: str, **more: Any) -> str:
    await node.ask("update", "sys/policies/acl/mine", {"policy": rules})
    made = await node.core.handle(node.request("update", "auth/token/create", {"policies": "mine", **more}))
    assert made.auth is not None
    return str(made.auth["client_token"])


async def test_action_runs_once_after_audit_and_records_outcome() -> None:
    node, levers, device = await with_levers()
    assert await node.ask("update", "sys/levers/cluster", {"name": "a"}, timeout_s=7.0) == {"times": 1}
    (context,) = levers.pulled
    assert (context.data["name"], context.timeout_s, context.caller.policies) == ("a", 7.0, ("root",))
    levers.error = NotFound("x")
    with pytest.raises(NotFound):
        await node.ask("update", "sys/levers/cluster")
    assert [(entry.type, entry.path, entry.error) for entry in device.entries] == [
        ("request", "sys/levers/cluster", ""),
        ("response", "sys/levers/cluster", ""),
        ("request", "sys/levers/cluster", ""),
        ("response", "sys/levers/cluster", "NOT_FOUND"),
    ]
    assert node.consensus.proposed == [], "it is no write"


async def test_action_requires_token_policy_and_declared_sudo() -> None:
    node, levers, _device = await with_levers()
    rules = 'path "sys/levers/*" { capabilities = ["read", "update"] }'
    token = await token_with(node, rules)
    assert await node.ask("read", "sys/levers/plain", token=token) == {"times": 1}
    refused = [
        ("sys/levers/cluster", token, PermissionDenied),
        ("sys/levers/cluster", "", Unauthenticated),
        ("sys/levers/node", token, PermissionDenied),
        (
            "sys/levers/cluster",
            await token_with(node, 'path "sys/*" { capabilities = ["read"] }'),
            PermissionDenied,
        ),
    ]
    for path, given, error in refused:
        with pytest.raises(error):
            await node.ask("update", path, token=given)
    may = rules.replace('"read"', '"sudo"')
    with pytest.raises(PermissionDenied, match="use limit"):
        await node.ask("update", "sys/levers/cluster", token=await token_with(node, may, num_uses=3))
    assert len(levers.pulled) == 1
    await node.ask("update", "sys/levers/cluster", token=await token_with(node, may))


async def test_action_validation_errors_require_authorization() -> None:
    node, levers, _device = await with_levers()
    with pytest.raises(InvalidArgument, match="unsupported parameter"):
        await node.ask("update", "sys/levers/cluster", {"x": 1})
    with pytest.raises(Unauthenticated):
        await node.ask("update", "sys/levers/cluster", {"x": 1}, token="")
    with pytest.raises(Unimplemented, match="no operation"):
        await node.ask("delete", "sys/levers/cluster")
    with pytest.raises(NotFound):
        await node.ask("read", "sys/levers/none")
    with pytest.raises(Unimplemented, match="wrapped"):
        await node.ask("update", "sys/levers/cluster", wrap_ttl_s=60)
    await node.ask("update", "sys/namespaces/a")
    with pytest.raises(Unimplemented, match="root namespace"):
        await node.ask("update", "sys/levers/cluster", namespace="a")
    with pytest.raises(Unimplemented, match="root namespace"):
        await node.ask("update", "a/sys/levers/cluster")
    assert not levers.pulled


async def test_follower_forwards_cluster_actions_and_runs_node_actions() -> None:
    keyring, way = Keyring.generate(secrets.token_bytes), ToLeader()
    ours, theirs = ActionEngine(), ActionEngine()
    leader = await node_with(theirs, consensus=LocalConsensus("node-1"), keyring=keyring)
    way.target = leader
    follower = await node_with(
        ours,
        consensus=LocalConsensus("node-2", role=Role.FOLLOWER, leader_id="node-1"),
        keyring=keyring,
        forwarder=way,
    )
    leader.consensus.attach(follower.consensus)
    follower.token = (await leader.bootstrap()).token
    await follower.ask("update", "sys/levers/cluster", {"share": "s"})
    assert (len(ours.pulled), len(theirs.pulled), way.forwarded) == (0, 1, ["node-2"])
    assert theirs.pulled[0].data["share"] == "s"
    await follower.ask("update", "sys/levers/node")
    assert len(ours.pulled) == 1
    theirs.error = NotLeader("deposed")
    for node in (leader, follower):
        with pytest.raises(NoLeader):
            await node.ask("update", "sys/levers/cluster")
    assert len(theirs.pulled) == 3, "nobody tries it again"
    follower.consensus.set_role(Role.FOLLOWER, leader_id="")
    with pytest.raises(NoLeader):
        await follower.ask("update", "sys/levers/cluster")
    await follower.ask("update", "sys/levers/node")
    follower.sealed = True
    with pytest.raises(Sealed):
        await follower.ask("update", "sys/levers/node")
    await follower.ask("read", "sys/levers/open", token="", namespace="elsewhere")


async def test_leader_does_not_run_node_action_for_older_follower() -> None:
    node, levers, _device = await with_levers()
    for operation, path in (("update", "node"), ("read", "open")):
        with pytest.raises(Unimplemented, match="upgrade that node"):
            await node.ask(operation, f"sys/levers/{path}", forwarded_by="node-2")
    assert not levers.pulled


async def test_share_protected_action_needs_no_token_and_audits_no_secret() -> None:
    node, levers, device = await with_levers()
    for token in ("", node.token, "hvs.unknown"):
        await node.ask("update", "sys/levers/shares", {"name": "n", "share": "the-share"}, token=token)
    assert [context.data["share"] for context in levers.pulled] == ["the-share"] * 3
    assert {entry.type for entry in device.entries} == {"request", "response"}
    assert {tuple(entry.data) for entry in device.entries} == {("name",)}
    assert len({entry.caller.token for entry in device.entries}) == 1


async def test_unauthenticated_actions_are_rate_limited_per_address_and_globally(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(actions, "UNAUTHENTICATED_PER_ADDRESS", 2)
    monkeypatch.setattr(actions, "UNAUTHENTICATED_PER_MINUTE", 3)
    node, levers, _device = await with_levers()

    async def come(address: str) -> None:
        await node.ask("update", "sys/levers/shares", token="", remote_address=address)

    for port in (1, 2):
        await come(f"10.0.0.1:{port}")
    with pytest.raises(Overloaded):
        await come("10.0.0.1:3")
    await come("10.0.0.2:1")
    with pytest.raises(Overloaded):
        await come("10.0.0.3:1")
    await node.ask("update", "sys/levers/cluster")
    assert len(levers.pulled) == 4


@pytest.mark.parametrize(
    ("operation", "path", "error", "expected"),
    [
        ("update", "cluster", None, OutcomeUnknown),
        ("read", "plain", None, AuditFailed),
        ("update", "cluster", OutcomeUnknown("x"), OutcomeUnknown),
        ("update", "cluster", Corruption("x"), Corruption),
        ("update", "cluster", NotFound("x"), AuditFailed),
        ("update", "kept", None, None),
        ("update", "kept", OutcomeUnknown("x"), OutcomeUnknown),
    ],
)
async def test_unaudited_action_has_unknown_outcome_unless_response_must_be_delivered(
    operation: str, path: str, error: HoldfastError | None, expected: type[HoldfastError] | None
) -> None:
    node, levers, device = await with_levers()
    device.failing_from, levers.error = 1, error
    if expected is None:
        assert await node.ask(operation, f"sys/levers/{path}") == {"times": 1}
        return
    with pytest.raises(expected):
        await node.ask(operation, f"sys/levers/{path}")


async def test_retried_action_runs_once_and_returns_first_response() -> None:
    node, levers, _device = await with_levers()

    async def pull(sequence: int, **more: Any) -> int:
        answer = await node.ask("update", "sys/levers/cluster", request_id=request_id(sequence), **more)
        return int(answer["times"])

    assert await asyncio.gather(pull(1), pull(1)) == [1, 1], "the second waits for the first"
    impatient = asyncio.create_task(pull(2))
    await levers.second.wait()
    impatient.cancel()
    assert await pull(2) == 2
    with pytest.raises(Unauthenticated):
        await pull(2, token="hvs.other")
    levers.error = OutcomeUnknown("x")
    for _ in range(2):
        with pytest.raises(OutcomeUnknown):
            await pull(3)
    levers.error = NotFound("x")
    with pytest.raises(NotFound):
        await pull(4)
    levers.error = None
    assert await pull(4) == 5, "a refusal is no answer"
    node.core.clear_caches()
    assert await pull(1) == 6, "a sealed node keeps none"


async def test_a_sealed_node_retains_nothing_of_an_action_whose_outcome_became_unknown_after_sealing() -> None:
    keys: weakref.WeakSet[asyncio.Event] = weakref.WeakSet()

    class SealedMeanwhile(ActionEngine):
        async def _pull(self, context: ActionContext) -> Response:
            root_key = asyncio.Event()  # represents the key, a local variable of a rekey
            keys.add(root_key)
            node.sealed = True
            node.core.clear_caches()
            raise OutcomeUnknown("the leader changed")

    node = await (await node_with(SealedMeanwhile())).bootstrap()
    with pytest.raises(OutcomeUnknown):
        await node.ask("update", "sys/levers/shares", request_id=request_id(1))
    await asyncio.sleep(0)  # the event loop still refers to the future that woke this task
    gc.collect()
    assert not keys


async def test_response_replay_rechecks_authorization() -> None:
    node, levers, device = await with_levers()
    token = await token_with(node, 'path "sys/levers/cluster" { capabilities = ["update", "sudo"] }')

    async def pull() -> Any:
        return await node.ask("update", "sys/levers/cluster", token=token, request_id=request_id(1))

    device.entries.clear()
    assert [await pull(), await pull()] == [{"times": 1}] * 2
    assert [entry.type for entry in device.entries] == ["request", "response"] * 2
    await node.ask("update", "auth/token/revoke", {"token": token})
    with pytest.raises(Unauthenticated):
        await pull()
    assert len(levers.pulled) == 1


async def test_unauthenticated_responses_are_not_retained() -> None:
    node, levers, _device = await with_levers()
    for sequence in range(actions.BEGUN_MAX + 1):
        await node.ask("update", "sys/levers/open", token="", request_id=request_id(sequence))
    assert await node.ask("update", "sys/levers/cluster", request_id=request_id(1)) == {"times": len(levers.pulled)}


async def test_audit_failure_prevents_action() -> None:
    node, levers, device = await with_levers()
    device.failing_from = 0
    for path in ("cluster", "shares"):
        with pytest.raises(AuditFailed):
            await node.ask("update", f"sys/levers/{path}")
    assert not levers.pulled


def test_actions_are_restricted_to_core_engines() -> None:
    with pytest.raises(ValueError, match="the core's own"):
        Router({"levers": ActionEngine()}, [])


async def test_help_lists_action_requirements() -> None:
    node, _levers, _device = await with_levers()
    paths = (await node.ask("read", "sys/internal/help/sys/levers"))["paths"]
    needs = {path["pattern"]: [one["capabilities"] for one in path["operations"].values()] for path in paths}
    assert needs == {
        "cluster": [["update", "sudo"]],
        "plain": [["read"]],
        "node": [["update", "sudo"]],
        "shares": [[]],
        "kept": [["update"]],
        "open": [[], []],
    }


async def test_retried_action_runs_after_idempotency_window() -> None:
    node, _levers, _device = await with_levers()

    def forgotten(_age_ms: int) -> None:
        raise NotFound("a write would be refused")

    node.set_role(ClusterRole(check_retry=forgotten))
    again = request_id(1, age_ms=7)
    assert await node.ask("update", "sys/levers/cluster", {"name": "a"}, request_id=again) == {"times": 1}
