"""The identity store against a reference model, with random entities, aliases, groups, logins and merges.

Both agree after every step, and no index entry dangles.
"""

import asyncio
import secrets
from collections.abc import Callable
from typing import Any

from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule
from support.models.naive_identity import Group, NaiveIdentity, Refused, Somebody
from support.node.core_node import CoreNode
from support.pytest_plugins.examples import examples

from holdfast.core import tokens
from holdfast.core.identity import entity_of_login, identity_prefix
from holdfast.core.mounts.scope import ROOT
from holdfast.core.tokens import TokenEntry, tokens_prefix
from holdfast.proto.errors import Fatal, HoldfastError, PermissionDenied
from holdfast.storage.transaction import Transaction

MOUNTS = ("secret/", "team/")
NAMES = st.sampled_from(["ann", "Ann", "bob", "c/d"])
ENTITY_NAMES = st.sampled_from(["ann", "Ann", "bob", "eve"])
GROUP_NAMES = st.sampled_from(["g", "h", "i", "j"])
POLICIES = st.sets(st.sampled_from(["p", "q", "r"]), max_size=2)
CALLED = st.sampled_from(["dev", "ops"])
TOKENS_MAX = 12


class IdentityMachine(RuleBasedStateMachine):
    def __init__(self) -> None:
        super().__init__()
        self.loop = asyncio.new_event_loop()
        self.model = NaiveIdentity()
        self.tokens: list[tuple[str, str]] = []
        self.seen: list[str] = []  # entity IDs, including deleted ones

    def teardown(self) -> None:
        self.loop.close()

    @initialize()
    def start(self) -> None:
        async def made() -> tuple[CoreNode, dict[str, str]]:
            node = await CoreNode().bootstrap()
            await node.ask("update", "sys/mounts/team", {"type": "kv"})
            mounts = await node.ask("read", "sys/mounts")
            return node, {path: f"{mounts[path]['type']}_{mounts[path]['uuid'][:8]}" for path in MOUNTS}

        self.node, self.accessors = self.loop.run_until_complete(made())
        # Start with some entities, so that short histories reach nested groups and repeated merges.
        for number, mount in enumerate(MOUNTS * 2):
            self.log_in(mount, f"first-{number}", [])
        first = list(self.model.entities)
        self.put_group("g", {"p"}, first[:2], None)
        self.put_group("h", {"q"}, first[2:3], list(self.model.groups))
        self.put_group("i", {"r"}, None, list(self.model.groups)[1:])

    def ask(self, operation: str, path: str, data: dict[str, Any] | None = None, **more: Any) -> Any:
        return self.loop.run_until_complete(self.node.ask(operation, f"identity/{path}", data, **more))

    def alike(self, change: Callable[[NaiveIdentity], Any], do: Callable[[], Any]) -> Any:
        """Apply an operation to both, which must agree on accepting it.

        The model is second, because it may need an ID.
        """
        expected = self.model.copy()
        try:
            change(expected)
            refused = False
        except Refused:
            refused = True
        answer, error = None, None
        try:
            answer = do()
        except Fatal:
            raise
        except HoldfastError as raised:
            error = raised
        assert (error is not None) == refused, error or "the store accepted what the naive one refuses"
        if refused:
            return None
        self.model = expected
        return answer

    def known(self, draw: st.DataObject) -> str:
        """Choose an ID, usually an existing one."""
        return draw.draw(st.sampled_from(self.some)) if self.seen else "00000000-0000-4000-8000-000000000000"

    @property
    def some(self) -> list[str]:
        return [*self.model.entities] * 4 + self.seen

    @rule(name=ENTITY_NAMES, policies=POLICIES)
    def write_entity(self, name: str, policies: set[str]) -> None:
        found: list[str] = []

        def change(model: NaiveIdentity) -> None:
            id_ = model.named(name)
            if id_ is None:
                model.entities["new"] = Somebody(name, policies)
            else:
                model.entities[id_].policies = policies
                found.append(id_)

        made = self.alike(change, lambda: self.ask("update", f"entity/name/{name}", {"policies": sorted(policies)}))
        if made is not None and not found:
            self.model.entities[made["id"]] = self.model.entities.pop("new")
            self.seen.append(made["id"])

    @rule(draw=st.data(), name=ENTITY_NAMES)
    def rename_entity(self, draw: st.DataObject, name: str) -> None:
        id_ = self.known(draw)

        def change(model: NaiveIdentity) -> None:
            if id_ not in model.entities or any(
                one.name.lower() == name.lower() and other != id_ for other, one in model.entities.items()
            ):
                raise Refused
            model.entities[id_].name = name

        self.alike(change, lambda: self.ask("update", f"entity/id/{id_}", {"name": name}))

    @rule(draw=st.data(), disabled=st.sampled_from([True, False, False]))
    def disable(self, draw: st.DataObject, disabled: bool) -> None:
        id_ = self.known(draw)

        def change(model: NaiveIdentity) -> None:
            if id_ not in model.entities:
                raise Refused
            model.entities[id_].disabled = disabled

        self.alike(change, lambda: self.ask("update", f"entity/id/{id_}", {"disabled": disabled}))

    @rule(mount=st.sampled_from(MOUNTS), name=NAMES, groups=st.lists(CALLED, max_size=2))
    def login(self, mount: str, name: str, groups: list[str]) -> None:
        self.log_in(mount, name, groups)

    def log_in(self, mount: str, name: str, groups: list[str]) -> None:
        async def log_in() -> tuple[str, str]:
            txn = Transaction(self.node.consensus, self.node.barrier)
            view = txn.view(identity_prefix(ROOT))
            now = self.node.runtime.now()
            id_ = await entity_of_login(view, self.accessors[mount], name, {}, now, secrets.token_bytes, groups=groups)
            entry = TokenEntry(accessor=secrets.token_hex(8), policies=("default",), created=now, entity_id=id_)
            token = await tokens.create(txn.view(tokens_prefix(ROOT)), entry, secrets.token_bytes)
            await self.node.consensus.propose(txn.batch(), timeout_s=1)
            return token, id_

        found: list[str] = []
        answer = self.alike(
            lambda model: found.append(model.login(mount, name, groups, "new")),
            lambda: self.loop.run_until_complete(log_in()),
        )
        if answer is not None:
            token, id_ = answer
            if found == ["new"]:
                made = self.model.entities.pop("new")
                made.name = self.ask("read", f"entity/id/{id_}")["name"]
                self.model.entities[id_] = made
                for group in self.model.groups.values():
                    if "new" in group.entities:
                        group.entities.remove("new")
                        group.entities.add(id_)
                self.seen.append(id_)
            else:
                assert found == [id_]
            self.tokens = [*self.tokens, (token, id_)][-TOKENS_MAX:]

    @rule(mount=st.sampled_from(MOUNTS), name=NAMES, draw=st.data())
    def set_alias(self, mount: str, name: str, draw: st.DataObject) -> None:
        id_ = self.known(draw)
        data = {"name": name, "mount_accessor": self.accessors[mount], "canonical_id": id_}
        self.alike(lambda model: model.set_alias(mount, name, id_), lambda: self.ask("update", "entity-alias", data))

    @rule(draw=st.data())
    def drop_alias(self, draw: st.DataObject) -> None:
        holders = [(id_, mount) for id_, one in self.model.entities.items() for mount in one.aliases]
        if holders:
            id_, mount = draw.draw(st.sampled_from(holders))
            listed = self.ask("read", f"entity/id/{id_}")["aliases"]
            alias = next(one["id"] for one in listed if one["mount_accessor"] == self.accessors[mount])
            self.alike(
                lambda model: model.entities[id_].aliases.pop(mount),
                lambda: self.ask("delete", f"entity-alias/id/{alias}"),
            )

    @rule(name=GROUP_NAMES, policies=POLICIES, draw=st.data())
    def write_group(self, name: str, policies: set[str], draw: st.DataObject) -> None:
        entities = draw.draw(st.none() | st.lists(st.sampled_from(self.some), max_size=3)) if self.seen else None
        present = list(self.model.groups)
        inner = draw.draw(st.none() | st.lists(st.sampled_from(present), max_size=3, unique=True)) if present else None
        self.put_group(name, policies, entities, inner)

    def put_group(self, name: str, policies: set[str], entities: list[str] | None, inner: list[str] | None) -> None:
        found = [id_ for id_, one in self.model.groups.items() if one.name == name]
        id_ = found[0] if found else "new"

        def change(model: NaiveIdentity) -> None:
            model.groups.setdefault(id_, Group(name)).policies = policies
            model.set_members(id_, entities, inner)

        data: dict[str, Any] = {"policies": sorted(policies)}
        if entities is not None:
            data["member_entity_ids"] = entities
        if inner is not None:
            data["member_group_ids"] = inner
        made = self.alike(change, lambda: self.ask("update", f"group/name/{name}", data))
        if made is not None and not found:
            self.model.groups[made["id"]] = self.model.groups.pop("new")

    @rule(called=CALLED, mount=st.sampled_from(MOUNTS), policies=POLICIES)
    def make_external_group(self, called: str, mount: str, policies: set[str]) -> None:
        if any(one.alias == (mount, called) for one in self.model.groups.values()):
            return
        data = {"type": "external", "policies": sorted(policies)}
        made = self.ask("update", "group", data)
        self.ask(
            "update",
            "group-alias",
            {"name": called, "mount_accessor": self.accessors[mount], "canonical_id": made["id"]},
        )
        self.model.groups[made["id"]] = Group(made["name"], policies, alias=(mount, called))

    @rule(draw=st.data(), seldom=st.integers(0, 3))
    def drop_group(self, draw: st.DataObject, seldom: int) -> None:
        if self.model.groups and not seldom:
            id_ = draw.draw(st.sampled_from(list(self.model.groups)))
            self.alike(lambda model: model.drop_group(id_), lambda: self.ask("delete", f"group/id/{id_}"))

    @rule(draw=st.data(), seldom=st.integers(0, 5))
    def drop_entity(self, draw: st.DataObject, seldom: int) -> None:
        id_ = self.known(draw)
        if not seldom:
            self.alike(lambda model: model.drop_entity(id_), lambda: self.ask("delete", f"entity/id/{id_}"))

    @rule(draw=st.data(), force=st.sampled_from([True, True, False]))
    def merge(self, draw: st.DataObject, force: bool) -> None:
        into = self.known(draw)
        sources = draw.draw(st.lists(st.sampled_from(self.some or [into]), min_size=1, max_size=2, unique=True))
        data = {"from_entity_ids": sources, "to_entity_id": into, "force": force}
        self.alike(
            lambda model: model.merge(sources, into, force=force), lambda: self.ask("update", "entity/merge", data)
        )

    @invariant()
    def token_policies_match_model(self) -> None:
        for token, id_ in self.tokens:
            expected = self.model.policies(id_)
            try:
                shown = self.loop.run_until_complete(self.node.ask("read", "auth/token/lookup-self", token=token))
            except PermissionDenied:
                assert expected is None
            else:
                assert expected is not None
                assert shown["identity_policies"] == (sorted(expected) or None)
                assert shown["entity_id"] == self.model.resolve(id_)

    @invariant()
    def indexes_are_consistent(self) -> None:
        model = self.model
        for id_, one in model.entities.items():
            shown = self.ask("read", f"entity/id/{id_}")
            assert shown["name"] == one.name
            assert {a["mount_path"]: a["name"] for a in shown["aliases"]} == one.aliases
        gone = {id_ for id_, to in model.merged.items() if model.resolve(to) is None}
        expected = {
            "entity": set(model.entities),
            "entity-name": {one.name.lower() for one in model.entities.values()},
            "moved": set(model.merged) - gone,
            "group": set(model.groups),
            "group-name": {one.name.lower() for one in model.groups.values()},
        }
        counts = {
            "alias": sum(len(one.aliases) for one in model.entities.values()),
            "group-alias": sum(one.alias is not None for one in model.groups.values()),
        }
        for part, names in expected.items():
            assert set(self.listed(part)) == names, part
        for part, count in counts.items():
            assert len(self.listed(part)) == count, part
            assert sum(len(self.listed(f"{part}-of/{accessor}")) for accessor in self.accessors.values()) == count
        for id_, group in model.groups.items():
            assert set(self.listed(f"member/{id_}")) == group.entities

    def listed(self, part: str) -> list[str]:
        async def names() -> list[str]:
            txn = Transaction(self.node.consensus, self.node.barrier)
            found = await txn.list(f"{identity_prefix(ROOT)}/{part}")
            return [name.removesuffix("/") for name in found]

        return self.loop.run_until_complete(names())


TestIdentity = IdentityMachine.TestCase
TestIdentity.settings = settings(max_examples=examples(40), stateful_step_count=40, deadline=None)
