"""Entities, aliases and groups: how a token gains and loses identity policies."""

import contextlib
import itertools
from collections.abc import Awaitable, Callable, Sequence
from datetime import UTC, datetime
from typing import Any

import pytest
from support.node.core_node import CoreNode
from support.node.local_consensus import LocalConsensus

from holdfast.auth.userpass import UserpassMethod
from holdfast.core import tokens
from holdfast.core.identity import entity_of_login, refresh_groups
from holdfast.core.identity.directory import Directory as IdentityStore
from holdfast.core.mounts.scope import ROOT
from holdfast.core.mounts.table import MountTable
from holdfast.core.plugin import (
    Boolean,
    HandlerContext,
    Login,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Texts,
    TokenType,
)
from holdfast.core.tokens import TokenEntry, tokens_prefix
from holdfast.proto.errors import (
    AlreadyExists,
    FailedPrecondition,
    InvalidArgument,
    NotFound,
    PermissionDenied,
)
from holdfast.storage.batch import Record
from holdfast.storage.transaction import Transaction

NOW = datetime(2026, 11, 24, tzinfo=UTC)


class Identity:
    """A node, and logins without an auth method."""

    def __init__(self, node: CoreNode) -> None:
        self.node = node
        self._seed = 0

    @classmethod
    async def made(cls) -> Identity:
        made = cls(await CoreNode().bootstrap())
        await made.node.ask("update", "sys/mounts/team", {"type": "kv"})
        return made

    async def __call__(self, operation: str, path: str, data: dict[str, Any] | None = None, **more: Any) -> Any:
        return await self.node.ask(operation, f"identity/{path}", data, **more)

    async def accessor(self, path: str = "secret/") -> str:
        mount = (await self.node.ask("read", "sys/mounts"))[path]
        return f"{mount['type']}_{mount['uuid'][:8]}"

    def random_bytes(self, size: int) -> bytes:
        self._seed += 1
        return self._seed.to_bytes(4, "big") * (size // 4 + 1)

    async def login(
        self, name: str, metadata: dict[str, str] | None = None, groups: list[str] | None = None, mount: str = "secret/"
    ) -> tuple[str, str]:
        """Return a token and the ID of the entity that has this alias on the mount."""
        accessor = await self.accessor(mount)
        txn = Transaction(self.node.consensus, self.node.barrier)
        entity_id = await entity_of_login(
            txn.view(ROOT.shared("identity")), accessor, name, metadata or {}, NOW, self._random, groups=groups or ()
        )
        entry = TokenEntry(accessor=f"acc-{self._seed}", policies=("default",), created=NOW, entity_id=entity_id)
        token = await tokens.create(txn.view(tokens_prefix(ROOT)), entry, self._random)
        await self.node.consensus.propose(txn.batch(), timeout_s=1)
        return token, entity_id

    def _random(self, size: int) -> bytes:
        return self.random_bytes(size)[:size]


def rule(path: str, *capabilities: str) -> str:
    listed = ", ".join(f'"{capability}"' for capability in capabilities)
    return f'path "{path}" {{ capabilities = [{listed}] }}\n'


async def policy(node: CoreNode, name: str, text: str) -> None:
    await node.ask("update", f"sys/policies/acl/{name}", {"policy": text})


async def test_token_gets_entity_and_group_policies_immediately() -> None:
    identity = await Identity.made()
    node = identity.node
    token, entity = await identity.login("ann")
    for name in ("own", "inner", "outer"):
        await policy(node, name, rule(f"team/data/{name}", "read", "create", "update"))
        await node.ask("update", f"team/data/{name}", {"data": {"a": 1}})
        with pytest.raises(PermissionDenied):
            await node.ask("read", f"team/data/{name}", token=token)
    await identity("update", f"entity/id/{entity}", {"policies": "own"})
    await node.ask("read", "team/data/own", token=token)
    inner = await identity("update", "group", {"name": "inner", "policies": ["inner"], "member_entity_ids": entity})
    await node.ask("read", "team/data/inner", token=token)
    outer = await identity("update", "group/name/outer", {"policies": "outer", "member_group_ids": inner["id"]})
    await node.ask("read", "team/data/outer", token=token)

    shown = await identity("read", f"entity/id/{entity}")
    assert shown["direct_group_ids"] == [inner["id"]]
    assert shown["inherited_group_ids"] == [outer["id"]]
    own = await node.ask("read", "auth/token/lookup-self", token=token)
    assert own["entity_id"] == entity
    assert own["policies"] == ["default"]
    assert own["identity_policies"] == ["inner", "outer", "own"]

    await identity("update", "group/name/outer", {"member_group_ids": []})
    with pytest.raises(PermissionDenied):
        await node.ask("read", "team/data/outer", token=token)
    await identity("delete", f"group/id/{inner['id']}")
    with pytest.raises(PermissionDenied):
        await node.ask("read", "team/data/inner", token=token)
    await identity("update", f"entity/id/{entity}", {"policies": []})
    with pytest.raises(PermissionDenied):
        await node.ask("read", "team/data/own", token=token)


async def test_disabled_or_deleted_entity_blocks_tokens_and_their_children() -> None:
    identity = await Identity.made()
    node = identity.node
    await policy(node, "maker", rule("auth/token/create", "update"))
    token, entity = await identity.login("ann")
    await identity("update", f"entity/id/{entity}", {"policies": "maker"})
    child = await node.token_by("auth/token/create", {}, token=token)
    assert (await node.ask("read", "auth/token/lookup-self", token=child))["entity_id"] == entity
    await identity("update", f"entity/id/{entity}", {"disabled": True})
    for refused in (token, child):
        with pytest.raises(PermissionDenied, match="disabled"):
            await node.ask("read", "auth/token/lookup-self", token=refused)
    with pytest.raises(PermissionDenied, match="disabled"):
        await identity.login("ann")
    await identity("update", f"entity/id/{entity}", {"disabled": False})
    await node.ask("read", "auth/token/lookup-self", token=token)
    await identity("delete", f"entity/id/{entity}")
    with pytest.raises(PermissionDenied, match="deleted"):
        await node.ask("read", "auth/token/lookup-self", token=token)
    _, again = await identity.login("ann")
    assert again != entity


async def test_write_in_flight_is_rejected_when_group_policy_is_removed() -> None:
    identity = await Identity.made()
    node = identity.node
    await policy(node, "writer", rule("team/data/*", "create", "update"))
    token, entity = await identity.login("ann")
    group = await identity("update", "group", {"policies": "writer", "member_entity_ids": [entity]})
    node.before_write(lambda: identity("update", f"group/id/{group['id']}", {"policies": ""}))
    with pytest.raises(PermissionDenied):
        await node.ask("update", "team/data/x", {"data": {"a": 1}}, token=token)
    with pytest.raises(NotFound):
        await node.ask("read", "team/data/x")


async def test_same_alias_maps_to_same_entity_with_latest_metadata() -> None:
    identity = await Identity.made()
    _, first = await identity.login("ann", {"ou": "a"})
    _, second = await identity.login("ann", {"ou": "b"})
    _, elsewhere = await identity.login("ann", mount="team/")
    _, other_case = await identity.login("Ann")
    assert first == second
    assert len({first, elsewhere, other_case}) == 3
    (alias,) = (await identity("read", f"entity/id/{first}"))["aliases"]
    assert alias["metadata"] == {"ou": "b"}
    assert (alias["mount_path"], alias["mount_type"]) == ("secret/", "kv")
    assert alias["mount_accessor"] == await identity.accessor()
    found = await identity("read", f"entity-alias/id/{alias['id']}")
    assert found["canonical_id"] == first


async def test_merge_preserves_tokens_and_moves_aliases() -> None:
    identity = await Identity.made()
    node = identity.node
    token, ann = await identity.login("ann")
    token_too, too = await identity.login("ann", mount="team/")
    token_three, three = await identity.login("three")
    await policy(node, "p", rule("team/data/p", "create", "update"))
    await identity("update", f"entity/id/{too}", {"policies": "p"})
    group = await identity("update", "group", {"member_entity_ids": [too]})
    await identity("update", "entity/merge", {"from_entity_ids": [too], "to_entity_id": ann})
    for one in (token, token_too):
        await node.ask("update", "team/data/p", {"data": {"a": 1}}, token=one)
        assert (await node.ask("read", "auth/token/lookup-self", token=one))["identity_policies"] == ["p"]
    assert (await identity.login("ann", mount="team/"))[1] == ann
    shown = await identity("read", f"entity/id/{too}")
    assert shown["id"] == ann
    assert shown["merged_entity_ids"] == [too]
    with pytest.raises(NotFound, match="merged"):  # a rule on the surviving entity's ID still applies
        await identity("update", f"entity/id/{too}", {"disabled": True})
    assert shown["direct_group_ids"] == [group["id"]]
    assert (await identity("read", f"group/id/{group['id']}"))["member_entity_ids"] == [ann]

    with pytest.raises(FailedPrecondition, match="same mount") as refused:
        await identity("update", "entity/merge", {"from_entity_ids": ann, "to_entity_id": three})
    conflicting = str(refused.value.details["conflicting_alias_ids"]).split(",")
    assert len(conflicting) == 2
    keep = next(a["id"] for a in shown["aliases"] if a["mount_path"] == "secret/")
    await identity(
        "update",
        "entity/merge",
        {"from_entity_ids": ann, "to_entity_id": three, "conflicting_alias_ids_to_keep": keep},
    )
    assert (await identity.login("ann"))[1] == three
    assert (await identity.login("three"))[1] != three
    for one in (token, token_too, token_three):
        await node.ask("update", "team/data/p", {"data": {"a": 1}}, token=one)
    await identity("delete", f"entity/id/{three}")
    for one in (token, token_too, token_three):
        with pytest.raises(PermissionDenied):
            await node.ask("update", "team/data/p", {"data": {"a": 1}}, token=one)


async def test_merge_does_not_reenable_disabled_entity() -> None:
    identity = await Identity.made()
    (token, ann), (_, bob) = await identity.login("ann"), await identity.login("bob", mount="team/")
    await identity("update", f"entity/id/{ann}", {"disabled": True})
    merge = {"from_entity_ids": [ann], "to_entity_id": bob}
    with pytest.raises(FailedPrecondition, match="disabled"):
        await identity("update", "entity/merge", merge)
    await identity("update", f"entity/id/{bob}", {"disabled": True})
    await identity("update", "entity/merge", merge)
    with pytest.raises(PermissionDenied, match="disabled"):
        await identity.node.ask("read", "auth/token/lookup-self", token=token)
    with pytest.raises(PermissionDenied, match="disabled"):
        await identity.login("ann")


async def test_forced_merge_keeps_alias_of_surviving_entity() -> None:
    identity = await Identity.made()
    (_, ann), (_, bob) = await identity.login("ann"), await identity.login("bob")
    await identity("update", "entity/merge", {"from_entity_ids": bob, "to_entity_id": ann, "force": True})
    assert (await identity.login("ann"))[1] == ann
    assert (await identity.login("bob"))[1] not in (ann, bob)


async def test_groups_form_no_cycle_and_are_bounded() -> None:
    identity = await Identity.made()
    ids = [(await identity("update", "group", {"name": f"g{number}"}))["id"] for number in range(36)]
    for inner, outer in itertools.pairwise(ids[:31]):
        await identity("update", f"group/id/{outer}", {"member_group_ids": [inner]})
    for member, holder in ((ids[5], ids[0]), (ids[0], ids[0])):
        with pytest.raises(InvalidArgument, match="itself"):
            await identity("update", f"group/id/{holder}", {"member_group_ids": [member]})
    for inner, outer in ((ids[30], ids[31]), (ids[31], ids[32])):
        await identity("update", f"group/id/{outer}", {"member_group_ids": [inner]})
    with pytest.raises(FailedPrecondition, match="32 ancestor groups"):
        await identity("update", f"group/id/{ids[33]}", {"member_group_ids": [ids[32]]})
    assert (await identity("read", f"group/id/{ids[33]}"))["member_group_ids"] is None
    assert (await identity("read", f"group/id/{ids[32]}"))["parent_group_ids"] is None


async def test_group_membership_limit_ignores_deleted_groups(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("holdfast.core.identity.membership.GROUPS_OF_ENTITY_MAX", 64)
    identity = await Identity.made()
    _, entity = await identity.login("ann")
    ids = [(await identity("update", "group", {"member_entity_ids": entity}))["id"] for _ in range(64)]
    with pytest.raises(FailedPrecondition, match="64 groups"):
        await identity("update", "group", {"member_entity_ids": entity})
    await identity("delete", f"group/id/{ids[0]}")
    await identity("update", "group", {"member_entity_ids": entity})
    assert len((await identity("read", f"entity/id/{entity}"))["direct_group_ids"]) == 64


async def test_logins_add_and_remove_external_group_memberships() -> None:
    identity = await Identity.made()
    node = identity.node
    await policy(node, "dev", rule("team/data/dev", "create", "update"))
    group = await identity("update", "group", {"name": "dev", "type": "external", "policies": "dev"})
    with pytest.raises(InvalidArgument, match="logins"):
        await identity("update", "group/name/dev", {"member_entity_ids": []})
    accessor = await identity.accessor()
    alias = await identity(
        "update",
        "group-alias",
        {"name": "cn=dev,dc=x/y", "mount_accessor": accessor, "canonical_id": group["id"]},
    )
    token, entity = await identity.login("ann", groups=["cn=dev,dc=x/y", "unknown"])
    await node.ask("update", "team/data/dev", {"data": {"a": 1}}, token=token)
    assert (await identity("read", f"group/id/{group['id']}"))["member_entity_ids"] == [entity]
    assert (await identity("read", f"group-alias/id/{alias['id']}"))["canonical_id"] == group["id"]

    await identity.login("ann")
    with pytest.raises(PermissionDenied):
        await node.ask("update", "team/data/dev", {"data": {"a": 2}}, token=token)
    await identity.login("ann", groups=["cn=dev,dc=x/y"])
    await node.ask("update", "team/data/dev", {"data": {"a": 2}}, token=token)
    txn = Transaction(node.consensus, node.barrier)
    await refresh_groups(txn.view(ROOT.shared("identity")), entity, accessor, [])
    await node.consensus.propose(txn.batch(), timeout_s=1)
    with pytest.raises(PermissionDenied):
        await node.ask("update", "team/data/dev", {"data": {"a": 3}}, token=token)
    await identity.login("ann", groups=["cn=dev,dc=x/y"])
    await identity("delete", f"group-alias/id/{alias['id']}")
    await identity("delete", f"group/id/{group['id']}")
    with pytest.raises(PermissionDenied):
        await node.ask("update", "team/data/dev", {"data": {"a": 3}}, token=token)


async def test_entities_and_groups_are_found_listed_and_looked_up() -> None:
    identity = await Identity.made()
    for path in ("entity/id", "entity/name", "entity-alias/id", "group/id", "group/name", "group-alias/id"):
        with pytest.raises(NotFound):
            await identity("list", path)
    made = await identity("update", "entity", {"name": "Bob", "metadata": ["team=eng", "tel=a=b"], "policies": "P,q"})
    shown = await identity("read", "entity/name/Bob")
    assert shown["metadata"] == {"team": "eng", "tel": "a=b"}
    assert shown["policies"] == ["P", "q"]
    with pytest.raises(NotFound):
        await identity("read", "entity/name/bob")  # a rule about Bob is not bypassed
    with pytest.raises(AlreadyExists):
        await identity("update", "entity/name/bob", {})
    accessor = await identity.accessor()
    alias = await identity(
        "update",
        "entity-alias",
        {"name": "bob", "mount_accessor": accessor, "canonical_id": made["id"], "custom_metadata": {"a": "b"}},
    )
    with pytest.raises(AlreadyExists, match="already exists for requested entity and mount"):
        await identity("update", "entity-alias", {"name": "b2", "mount_accessor": accessor, "canonical_id": made["id"]})
    with pytest.raises(InvalidArgument, match="accessor"):
        await identity("update", "entity-alias", {"name": "b2", "mount_accessor": "kv_0"})
    assert (await identity.login("bob"))[1] == made["id"]
    for asked in (
        {"id": made["id"]},
        {"name": "Bob"},
        {"alias_id": alias["id"]},
        {"alias_name": "bob", "alias_mount_accessor": accessor},
    ):
        assert (await identity("update", "lookup/entity", asked))["id"] == made["id"]
    assert await identity("update", "lookup/entity", {"name": "nobody"}) is None
    for asked in ({}, {"id": made["id"], "name": "Bob"}, {"alias_name": "bob"}):
        with pytest.raises(InvalidArgument):
            await identity("update", "lookup/entity", asked)
    listed = await identity("list", "entity/id")
    assert listed["keys"] == [made["id"]]
    assert listed["key_info"][made["id"]]["aliases"][0]["name"] == "bob"
    assert (await identity("list", "entity/name"))["keys"] == ["Bob"]
    assert (await identity("list", "entity-alias/id"))["key_info"][alias["id"]]["canonical_id"] == made["id"]
    await identity("update", f"entity/id/{made['id']}", {"name": "bob"})
    assert (await identity("list", "entity/name"))["keys"] == ["bob"]
    group = await identity("update", "group/name/G", {"metadata": {"x": "y"}})
    assert (await identity("update", "lookup/group", {"name": "G"}))["metadata"] == {"x": "y"}
    assert (await identity("list", "group/name"))["keys"] == ["G"]
    assert group["id"] in (await identity("list", "group/id"))["key_info"]
    for data in ({"name": ".."}, {"name": "x" * 300}, {"policies": "root"}, {"metadata": {"data": {"a": 1}}}):
        with pytest.raises(InvalidArgument):
            await identity("update", "entity", data)
    await identity("update", "entity/batch-delete", {"entity_ids": [made["id"]]})
    with pytest.raises(NotFound):
        await identity("read", "entity/name/bob")
    assert await identity("update", "lookup/entity", {"alias_id": alias["id"]}) is None


async def test_an_alias_moves_to_another_entity() -> None:
    identity = await Identity.made()
    _, old = await identity.login("ann")
    new = (await identity("update", "entity", {"name": "ann"}))["id"]
    accessor = await identity.accessor()
    moved = await identity("update", "entity-alias", {"name": "ann", "mount_accessor": accessor, "canonical_id": new})
    assert moved["canonical_id"] == new
    assert (await identity.login("ann"))[1] == new
    assert (await identity("read", f"entity/id/{old}"))["aliases"] == []
    await identity("update", f"entity-alias/id/{moved['id']}", {"name": "anna"})
    assert (await identity.login("anna"))[1] == new
    assert (await identity.login("ann"))[1] not in (old, new)
    await identity("delete", f"entity-alias/id/{moved['id']}")
    assert (await identity.login("anna"))[1] != new


class Interrupted(LocalConsensus):
    """Runs a callback once, after the given number of record reads."""

    def __init__(self) -> None:
        super().__init__()
        self.reads_left = 0
        self.then: Callable[[], Awaitable[None]] | None = None

    async def get(self, key: bytes) -> Record | None:
        record = await super().get(key)
        self.reads_left -= 1
        if not self.reads_left and self.then is not None:
            then, self.then = self.then, None
            await then()
        return record


@pytest.mark.parametrize("kind", ["entity", "group"])
async def test_alias_read_is_consistent_during_deletion(kind: str) -> None:
    consensus = Interrupted()
    node = await CoreNode(consensus).bootstrap()
    await node.ask("update", "sys/auth/userpass", {"type": "userpass"})
    accessor = (await node.ask("read", "sys/auth"))["userpass/"]["accessor"]
    holder = await node.ask("update", f"identity/{kind}", {"type": "external"} if kind == "group" else {})
    named = {"name": "dev", "mount_accessor": accessor, "canonical_id": holder["id"]}
    for operation in ("read", "list"):
        for reads in itertools.count(1):
            alias = (await node.ask("update", f"identity/{kind}-alias", named))["id"]
            path = f"identity/{kind}-alias/id"

            async def delete(gone: str = f"{path}/{alias}") -> None:
                await node.ask("delete", gone)

            consensus.reads_left, consensus.then = reads, delete
            with contextlib.suppress(NotFound):
                await node.ask(operation, path if operation == "list" else f"{path}/{alias}")
            if consensus.then is not None:
                consensus.then = None
                break
        await node.ask("delete", f"{path}/{alias}")


async def test_templated_policy_gives_each_entity_own_path() -> None:
    identity = await Identity.made()
    node = identity.node
    accessor = await identity.accessor()
    group = await identity("update", "group", {"name": "devs"})
    text = (
        rule("team/data/{{identity.entity.id}}/*", "create", "update")
        + rule(f"team/data/{{{{identity.entity.aliases.{accessor}.name}}}}", "create", "update")
        + rule("team/data/{{identity.entity.metadata.desk}}", "create", "update")
        + rule("team/data/g/{{identity.groups.names.devs.id}}", "create", "update")
    )
    await policy(node, "own", text)
    people = {}
    for name in ("ann", "bob", "+", "a/b"):
        token, entity = await identity.login(name)
        await identity("update", f"entity/id/{entity}", {"policies": "own", "metadata": {"desk": f"{name}*"}})
        people[name] = token, entity
    for name, (token, entity) in people.items():
        for other, (_, other_entity) in people.items():
            allowed = name == other
            await _may(node, token, f"team/data/{other_entity}/x", allowed=allowed)
            await _may(node, token, f"team/data/{other}", allowed=allowed and name in ("ann", "bob"))
            await _may(node, token, f"team/data/{other}*", allowed=False)
        await _may(node, token, f"team/data/g/{group['id']}", allowed=False)
        await identity("update", f"group/id/{group['id']}", {"member_entity_ids": [entity]})
        await _may(node, token, f"team/data/g/{group['id']}", allowed=True)
    # a token without an entity gets none of it
    made = await node.auth("auth/token/create", {"policies": ["own"]})
    await _may(node, made["client_token"], "team/data/ann", allowed=False)


async def _may(node: CoreNode, token: str, path: str, *, allowed: bool) -> None:
    if allowed:
        await node.ask("update", path, {"data": {"a": 1}}, token=token)
    else:
        with pytest.raises(PermissionDenied):
            await node.ask("update", path, {"data": {"a": 1}}, token=token)


async def test_capabilities_and_why_denied_name_policy_sources() -> None:
    identity = await Identity.made()
    node = identity.node
    await policy(node, "own", rule("team/data/{{identity.entity.metadata.none}}", "read") + rule("team/data/x", "read"))
    token, entity = await identity.login("ann")
    await identity("update", f"entity/id/{entity}", {"policies": "own,default"})
    await identity("update", "group", {"name": "devs", "policies": "own", "member_entity_ids": entity})
    accessor = (await node.ask("read", "auth/token/lookup-self", token=token))["accessor"]
    sources = {"default": ["token", "entity"], "own": ["entity", "group devs"]}
    told = await node.ask(
        "update", "sys/why-denied", {"path": "team/data/x", "operation": "update", "accessor": accessor}
    )
    assert told["policies"] == ["default", "own"]
    assert told["policy_sources"] == sources
    assert told["missing_capability"] == "update"
    assert told["rules_not_filled"] == [
        {"path": "team/data/{{identity.entity.metadata.none}}", "policy": "own", "line": 1}
    ]
    for path, data, as_whom in (
        ("capabilities", {"token": token}, {}),
        ("capabilities-accessor", {"accessor": accessor}, {}),
        ("capabilities-self", {}, {"token": token}),
    ):
        asked = {"paths": ["team/data/x"], **data}
        assert await node.ask("update", f"sys/{path}", asked, **as_whom) == {
            "team/data/x": ["read"],
            "capabilities": ["read"],
        }
        told = await node.ask("update", f"sys/{path}", asked | {"sources": True}, **as_whom)
        assert told["policy_sources"] == sources
    looked_up = await node.ask("update", "auth/token/lookup", {"token": token})
    assert looked_up["identity_policies"] == ["default", "own"]
    await identity("update", f"entity/id/{entity}", {"disabled": True})
    query = {"paths": "team/data/x", "accessor": accessor, "sources": True}
    told = await node.ask("update", "sys/capabilities-accessor", query)
    assert (told["capabilities"], told["entity_disabled"]) == (["deny"], True)
    looked_up = await node.ask("update", "auth/token/lookup-accessor", {"accessor": accessor})
    assert (looked_up["entity_id"], looked_up["identity_policies"]) == (entity, None)


async def test_deleted_external_group_is_cleaned_up_in_background() -> None:
    identity = await Identity.made()
    group = await identity("update", "group", {"name": "dev", "type": "external"})
    accessor = await identity.accessor()
    named = {"name": "dev", "mount_accessor": accessor, "canonical_id": group["id"]}
    await identity("update", "group-alias", named)
    for name in ("ann", "bob"):
        await identity.login(name, groups=["dev"])
    member = f"shared/core/identity/member/{group['id']}"
    await identity("delete", f"group/id/{group['id']}")
    txn = Transaction(identity.node.consensus, identity.node.barrier)
    record = await txn.get(ROOT.shared("mounts"))
    assert record is not None
    assert MountTable.decode(record).dropping == (member,)
    assert len(await txn.list(member)) == 2


async def test_identity_store_is_isolated_by_namespace() -> None:
    identity = await Identity.made()
    await identity.node.ask("update", "sys/namespaces/tenant")
    inside = await identity("update", "entity", {"name": "ann"}, namespace="tenant")
    outside = await identity("update", "entity", {"name": "ann"})
    assert inside["id"] != outside["id"]
    assert (await identity("list", "entity/id", namespace="tenant"))["keys"] == [inside["id"]]
    with pytest.raises(NotFound):
        await identity("read", f"entity/id/{inside['id']}")


class Directory:
    """An auth method that reports groups and needs no password."""

    type = "directory"
    kind = "auth"

    def paths(self) -> Sequence[PathSpec]:
        takes = {"groups": Texts("Names of groups.", count_max=13_000), "batch": Boolean("Whether for a batch token.")}
        spec = OperationSpec(self.login, "Log in.", takes)
        return [PathSpec("login/{name}", {Operation.UPDATE: spec}, unauthenticated=True)]

    async def login(self, ctx: HandlerContext, view: StorageView) -> Response:
        name = ctx.fields["name"]
        type_ = TokenType.BATCH if ctx.data.get("batch") else TokenType.SERVICE
        groups = tuple(ctx.data.get("groups", ()))
        return Response(login=Login(alias=name, alias_metadata={"dn": f"cn-{name}"}, groups=groups, type=type_))


async def test_login_applies_alias_metadata_and_external_groups() -> None:
    node = await CoreNode(methods=[Directory()]).bootstrap()
    await node.ask("update", "sys/auth/corp", {"type": "directory"})
    accessor = (await node.ask("read", "sys/auth"))["corp/"]["accessor"]
    text = rule(f"secret/data/{{{{identity.entity.aliases.{accessor}.metadata.dn}}}}", "create", "update")
    await policy(node, "own", text)
    group = await node.ask("update", "identity/group", {"name": "dev", "type": "external", "policies": "own"})
    named = {"name": "dev", "mount_accessor": accessor, "canonical_id": group["id"]}
    await node.ask("update", "identity/group-alias", named)

    async def login(name: str, *groups: str, **data: Any) -> dict[str, Any]:
        asked = {"groups": list(groups), **data}
        return await node.auth(f"auth/corp/login/{name}", asked, token="")

    for batch in (False, True):
        auth = await login("ann", "dev", batch=batch)
        assert auth["token_policies"] == ["default"]
        assert auth["identity_policies"] == ["own"]
        assert auth["policies"] == ["default", "own"]
        token, entity = auth["client_token"], auth["entity_id"]
        await node.ask("update", "secret/data/cn-ann", {"data": {"a": 1}}, token=token)
        await _may_kv(node, token, "cn-bob", allowed=False)
        own = await node.ask("read", f"identity/entity/id/{entity}", token=token)
        assert await node.ask("read", f"identity/entity/name/{own['name']}", token=token) == own
        await login("ann")
        await _may_kv(node, token, "cn-ann", allowed=False)
        assert (await login("ann", "dev"))["entity_id"] == entity
        await node.ask("update", f"identity/entity/id/{entity}", {"disabled": True})
        with pytest.raises(PermissionDenied, match="disabled"):
            await node.ask("read", "auth/token/lookup-self", token=token)
        with pytest.raises(PermissionDenied, match="disabled"):
            await login("ann", "dev")
        await node.ask("update", f"identity/entity/id/{entity}", {"disabled": False})
    assert (await login("bob"))["entity_id"] != entity
    assert len((await node.ask("list", "identity/entity/id"))["keys"]) == 2


async def test_login_applies_all_group_names_or_fails() -> None:
    node = await CoreNode(methods=[Directory()]).bootstrap()
    await node.ask("update", "sys/auth/corp", {"type": "directory"})
    accessor = (await node.ask("read", "sys/auth"))["corp/"]["accessor"]
    group = await node.ask("update", "identity/group", {"name": "banned", "type": "external", "policies": "deny"})
    alias = {"name": "banned", "mount_accessor": accessor, "canonical_id": group["id"]}
    await node.ask("update", "identity/group-alias", alias)
    names = [*(f"group-{number}" for number in range(11_999)), "banned"]
    auth = await node.auth("auth/corp/login/ann", {"groups": names}, token="")
    assert auth["identity_policies"] == ["deny"]
    with pytest.raises(FailedPrecondition, match="12,001 group names"):
        await node.auth("auth/corp/login/ann", {"groups": ["extra", *names]}, token="")

    view = Transaction(node.consensus, node.barrier).view(ROOT.shared("identity"))
    with pytest.raises(FailedPrecondition, match="12,001 group names"):
        await refresh_groups(view, auth["entity_id"], accessor, ["extra", *names])


@pytest.mark.parametrize(("desk", "path"), [("a/b", "a/b/x"), ("+", "c/x"), ("a*", "a*/x"), ("a/+", "a/c/x")])
@pytest.mark.parametrize(("capability", "may_create"), [("create", True), ("deny", False)])
async def test_a_rule_with_an_unsafe_value_still_overrides_a_broader_rule(
    desk: str, path: str, capability: str, may_create: bool
) -> None:
    identity = await Identity.made()
    node = identity.node
    own = rule("team/data/{{identity.entity.metadata.desk}}/x", capability, *(("delete",) if may_create else ()))
    await policy(node, "own", rule("team/data/*", "create", "update") + own)
    tokens_by_desk = {}
    for name, value in (("ann", desk), ("bob", "other/desk")):
        tokens_by_desk[name], entity = await identity.login(name)
        await identity("update", f"entity/id/{entity}", {"policies": "own", "metadata": {"desk": value}})
    token = tokens_by_desk["ann"]
    capabilities = await node.ask("update", "sys/capabilities-self", {"paths": f"team/data/{path}"}, token=token)
    assert capabilities["capabilities"] == [capability]
    await _may(node, token, f"team/data/{path}", allowed=may_create)
    for _ in range(2):  # a decision for a sibling or for another entity is cached, and must not apply
        await _may(node, token, f"team/data/{path}-sibling", allowed=True)
        await _may(node, tokens_by_desk["bob"], f"team/data/{path}", allowed=True)
    await _may(node, token, f"team/data/{path}", allowed=False)


@pytest.mark.parametrize("constrained", ["team/data/*", "team/data/{{identity.entity.metadata.desk}}"])
async def test_the_constraints_of_both_rules_apply_with_an_unsafe_value(constrained: str) -> None:
    identity = await Identity.made()
    text = rule("team/data/*", "create", "update") + rule("team/data/{{identity.entity.metadata.desk}}", "create")
    text += f'path "{constrained}" {{\ncapabilities = ["create"]\ndenied_parameters = {{ options = [] }}\n}}'
    await policy(identity.node, "own", text)
    token, entity = await identity.login("ann")
    await identity("update", f"entity/id/{entity}", {"policies": "own", "metadata": {"desk": "a/b"}})
    with pytest.raises(PermissionDenied):
        await identity.node.ask("update", "team/data/a/b", {"data": {"a": 1}, "options": {"cas": 0}}, token=token)
    await _may(identity.node, token, "team/data/a/b", allowed=True)


async def _may_kv(node: CoreNode, token: str, name: str, *, allowed: bool) -> None:
    await _may(node, token, f"secret/data/{name}", allowed=allowed)


async def test_a_member_that_is_merged_during_its_removal_leaves_the_group(monkeypatch: pytest.MonkeyPatch) -> None:
    identity = await Identity.made()
    member, survivor = [(await identity("update", "entity", {"name": name}))["id"] for name in ("amy", "ann")]
    await identity("update", "group/name/admins", {"member_entity_ids": [member]})
    list_members = IdentityStore.members

    async def list_then_merge(directory: IdentityStore, group_id: str, *, limit: int) -> Sequence[str]:
        monkeypatch.undo()
        members = await list_members(directory, group_id, limit=limit)
        await identity("update", "entity/merge", {"from_entity_ids": [member], "to_entity_id": survivor})
        return members

    monkeypatch.setattr(IdentityStore, "members", list_then_merge)
    await identity("update", "group/name/admins", {"member_entity_ids": []})
    assert (await identity("read", "entity/name/ann"))["merged_entity_ids"] == [member]
    assert not (await identity("read", "entity/name/ann"))["group_ids"]
    assert not (await identity("read", "group/name/admins"))["member_entity_ids"]


@pytest.mark.parametrize("change", ["delete", "reassign"])
@pytest.mark.parametrize("refresh", ["login", "renewal"])
async def test_members_leave_an_external_group_that_lost_its_alias(change: str, refresh: str) -> None:
    identity = await Identity.made()
    node = identity.node
    accessor = await identity.accessor()
    group = await identity("update", "group", {"type": "external", "policies": "admin"})
    fields = {"name": "ops", "mount_accessor": accessor, "canonical_id": group["id"]}
    alias = await identity("update", "group-alias", fields)
    token, entity = await identity.login("ann", groups=["ops"])
    await identity("update", "group", {"policies": "staff", "member_entity_ids": entity})
    assert (await node.ask("read", "auth/token/lookup-self", token=token))["identity_policies"] == ["admin", "staff"]

    if change == "delete":
        await identity("delete", f"group-alias/id/{alias['id']}")
    else:
        other = await identity("update", "group", {"type": "external"})
        await identity("update", f"group-alias/id/{alias['id']}", {"canonical_id": other["id"]})
    if refresh == "login":
        await identity.login("ann", groups=["ops"])
    else:
        txn = Transaction(node.consensus, node.barrier)
        await refresh_groups(txn.view(ROOT.shared("identity")), entity, accessor, ["ops"])
        await node.consensus.propose(txn.batch(), timeout_s=1)
    assert (await node.ask("read", "auth/token/lookup-self", token=token))["identity_policies"] == ["staff"]


async def test_membership_ends_with_its_alias_and_not_with_a_renewal_that_reports_no_groups() -> None:
    identity = Identity(await CoreNode(methods=[UserpassMethod()]).bootstrap())
    node = identity.node
    await node.ask("update", "sys/auth/userpass", {"type": "userpass"})
    password = {"password": "correct horse battery"}
    await node.ask("update", "auth/userpass/users/ann", password)
    auth = await node.auth("auth/userpass/login/ann", password, token="")
    accessor = (await node.ask("read", "sys/auth"))["userpass/"]["accessor"]
    kept = await identity("update", "group-alias", {"name": "dev", "mount_accessor": accessor})
    lost = await identity("update", "group-alias", {"name": "ops", "mount_accessor": accessor})
    txn = Transaction(node.consensus, node.barrier)
    await refresh_groups(txn.view(ROOT.shared("identity")), auth["entity_id"], accessor, ["dev", "ops"])
    await node.consensus.propose(txn.batch(), timeout_s=1)

    await identity("delete", f"group-alias/id/{lost['id']}")
    await node.auth("auth/token/renew-self", {}, token=auth["client_token"])
    assert (await identity("read", f"entity/id/{auth['entity_id']}"))["group_ids"] == [kept["canonical_id"]]


async def test_group_of_entities_that_exceed_a_batch_is_filled_and_emptied(monkeypatch: pytest.MonkeyPatch) -> None:
    node = await CoreNode().bootstrap()
    metadata = {f"key{number}": "x" * 400 for number in range(6)}
    ids = [(await node.ask("update", "identity/entity", {"metadata": metadata}))["id"] for _ in range(10)]
    monkeypatch.setattr("holdfast.storage.transaction.MAX_BATCH_BYTES", 20_000)
    group = await node.ask("update", "identity/group/name/all", {"member_entity_ids": ids})
    await node.ask("update", f"identity/entity/id/{ids[0]}", {"name": "rewritten"})
    for expected in ([group["id"]], []):
        for id_ in ids[:2]:
            assert (await node.ask("read", f"identity/entity/id/{id_}"))["group_ids"] == expected
        await node.ask("update", "identity/group/name/all", {"member_entity_ids": []})
