"""Namespace isolation against a reference model, under any order of creations, locks, deletions and requests."""

import asyncio
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

import hypothesis.strategies as st
from hypothesis import settings
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, precondition, rule
from support.node.core_node import CoreNode, run_due_work
from support.pytest_plugins.examples import examples

from holdfast.core.namespaces.table import stored_namespaces
from holdfast.proto.errors import (
    FailedPrecondition,
    HoldfastError,
    NamespaceLocked,
    NotFound,
    PermissionDenied,
    Unauthenticated,
)
from holdfast.storage.transaction import Transaction

NAMES = ("a", "b", "c")
KEYS = ("x", "y")

paths = st.one_of(st.sampled_from(([], ["a"], ["a", "b"], ["b"])), st.lists(st.sampled_from(NAMES), max_size=3))
"""Namespace paths, most of which exist."""


@dataclass(eq=False)
class Space:
    """A namespace in the model. Each has the mount `kv/`, including the root."""

    inside: dict[str, Space] = field(default_factory=dict)
    secrets: dict[str, int] = field(default_factory=dict)
    locked: bool = False
    gone: bool = False


@dataclass(frozen=True)
class Token:
    """A token's namespace, and the prefix of its one rule relative to that namespace; None for root."""

    text: str
    space: Space
    at: tuple[str, ...]
    prefix: str | None


class Namespaces(RuleBasedStateMachine):
    def __init__(self) -> None:
        super().__init__()
        self.loop = asyncio.new_event_loop()
        self.root = Space()
        self.tokens: list[Token] = []
        self.count = 0

    def teardown(self) -> None:
        self.loop.close()

    def run(self, work: Any) -> Any:
        return self.loop.run_until_complete(work)

    def ask(self, *arguments: Any, **more: Any) -> Any:
        return self.run(self.node.ask(*arguments, **more))

    def outcome(self, *arguments: Any, **more: Any) -> Any:
        """Return the response's data, or the class of the error."""
        try:
            return self.ask(*arguments, **more)
        except HoldfastError as error:
            return type(error)

    @initialize()
    def begin(self) -> None:
        self.node = self.run(CoreNode().bootstrap())
        self.tokens.append(Token(self.node.token, self.root, (), None))
        self.ask("update", "sys/mounts/kv", {"type": "kv", "options": {"version": "2"}})
        for names in (["a"], ["a", "b"], ["b"]):
            self.make(names)
            self.make_token(names, [], everything=True)
        self.make_token(["a"], ["b"], everything=False)
        self.make_token([], ["a"], everything=False)

    # --- the model

    def walk(self, names: Any) -> Iterator[Space]:
        """Return the existing namespaces along a path, starting with the root."""
        space = self.root
        yield space
        for name in names:
            if name not in space.inside:
                return
            space = space.inside[name]
            yield space

    def at(self, names: Any) -> Space | None:
        found = list(self.walk(names))
        return found[-1] if len(found) == len(names) + 1 else None

    def refused(self, token: Token, header: list[str], path: list[str]) -> type[Exception] | tuple[Space, list[str]]:
        """Return the error that rejects a request, or else its namespace and the path within it."""
        if token.space.gone:
            return Unauthenticated
        way = list(self.walk(header))
        missing = len(way) <= len(header)
        depth = len(way) - 1
        if not missing:
            while len(path) - (depth - len(header)) > 1:
                name = path[depth - len(header)]
                if name not in way[-1].inside:
                    break
                way.append(way[-1].inside[name])
                depth += 1
        whole = [*header, *path]
        if token.space not in way:
            return PermissionDenied
        if any(space.locked for space in way):
            return NamespaceLocked
        relative = "/".join(whole[len(token.at) :])
        if token.prefix is not None and not relative.startswith(token.prefix):
            return PermissionDenied
        if missing:
            return NotFound
        return way[-1], whole[depth:]

    # --- rules

    @rule(names=paths.filter(bool))
    def make_one(self, names: list[str]) -> None:
        self.make(names)

    def make(self, names: list[str]) -> None:
        above = list(self.walk(names[:-1]))
        found = self.outcome("update", f"sys/namespaces/{'/'.join(names)}")
        if len(above) < len(names):
            assert found is NotFound
        elif names[-1] in above[-1].inside:
            assert isinstance(found, type)
        elif any(space.locked for space in above):
            assert found is NamespaceLocked
        else:
            assert found["path"] == "/".join(names) + "/"
            above[-1].inside[names[-1]] = Space()
            self.ask("update", "sys/mounts/kv", {"type": "kv", "options": {"version": "2"}}, namespace="/".join(names))

    @rule(names=st.lists(st.sampled_from(NAMES), min_size=1, max_size=2))
    def remove(self, names: list[str]) -> None:
        way = list(self.walk(names))
        found = self.outcome("delete", f"sys/namespaces/{'/'.join(names)}")
        if len(way) <= len(names):
            assert found is None
        elif any(space.locked for space in way):
            assert found is NamespaceLocked
        elif way[-1].inside:
            assert found is FailedPrecondition
        else:
            assert found is None
            way[-1].gone = True
            del way[-2].inside[names[-1]]

    @rule(names=paths.filter(bool), verb=st.sampled_from(("lock", "unlock")))
    def lock(self, names: list[str], verb: str) -> None:
        space = self.at(names)
        found = self.outcome("update", f"sys/namespaces/api-lock/{verb}/{'/'.join(names)}")
        if space is None:
            assert found is NotFound
        elif space.locked == (verb == "lock"):
            assert found is FailedPrecondition
        else:
            assert not isinstance(found, type)
            space.locked = verb == "lock"

    @rule(names=paths, below=paths, everything=st.booleans())
    def make_one_token(self, names: list[str], below: list[str], everything: bool) -> None:
        self.make_token(names, below, everything=everything)

    def make_token(self, names: list[str], below: list[str], *, everything: bool) -> None:
        way = list(self.walk(names))
        if len(way) <= len(names) or any(space.locked for space in way):
            return
        self.count += 1
        prefix = "" if everything else "/".join([*below, "kv/"])
        rules = f'path "{prefix}*" {{ capabilities = ["create", "read", "update"] }}'
        namespace = "/".join(names)
        self.ask("update", f"sys/policies/acl/p{self.count % 3}", {"policy": rules}, namespace=namespace)
        # A policy of this name may have been given to older tokens of this namespace: their rule is the new one.
        self.tokens = [
            Token(token.text, token.space, token.at, prefix)
            if token.space is way[-1] and token.prefix is not None and token.text.endswith(f"#{self.count % 3}")
            else token
            for token in self.tokens
        ]
        request = self.node.request(
            "update", "auth/token/create", {"policies": [f"p{self.count % 3}"]}, namespace=namespace
        )
        auth = self.run(self.node.core.handle(request)).auth
        self.tokens.append(Token(f"{auth['client_token']}#{self.count % 3}", way[-1], tuple(names), prefix))

    @precondition(lambda self: self.tokens)
    @rule(data=st.data(), header=paths, within=paths, key=st.sampled_from(KEYS), value=st.integers(0, 9))
    def write(self, data: st.DataObject, header: list[str], within: list[str], key: str, value: int) -> None:
        token = data.draw(st.sampled_from(self.tokens))
        path = [*within, "kv", "data", key]
        found = self.outcome(
            "update",
            "/".join(path),
            {"data": {"v": value}},
            namespace="/".join(header),
            token=token.text.partition("#")[0],
        )
        expected = self.refused(token, header, path)
        if isinstance(expected, type):
            assert found is expected
        elif expected[1] != ["kv", "data", key]:
            assert found is NotFound
        else:
            assert found["version"] >= 1
            expected[0].secrets[key] = value

    @rule(data=st.data(), header=paths, within=paths, key=st.sampled_from(KEYS))
    def read(self, data: st.DataObject, header: list[str], within: list[str], key: str) -> None:
        token = data.draw(st.sampled_from(self.tokens))
        path = [*within, "kv", "data", key]
        found = self.outcome("read", "/".join(path), namespace="/".join(header), token=token.text.partition("#")[0])
        expected = self.refused(token, header, path)
        if isinstance(expected, type):
            assert found is expected
        elif expected[1] != ["kv", "data", key] or key not in expected[0].secrets:
            assert found is NotFound
        else:
            assert found["data"] == {"v": expected[0].secrets[key]}

    @rule()
    def sweep_up(self) -> None:
        self.run(run_due_work(self.node.housekeeper()))
        table = self.run(stored_namespaces(Transaction(self.node.consensus, self.node.barrier)))
        assert not table.dropping

    @invariant()
    def namespace_table_matches_model(self) -> None:
        if not hasattr(self, "node"):
            return

        def below(space: Space, path: str) -> Iterator[str]:
            for name, inside in space.inside.items():
                yield f"{path}{name}/"
                yield from below(inside, f"{path}{name}/")

        table = self.run(stored_namespaces(Transaction(self.node.consensus, self.node.barrier)))
        assert set(table.by_path) == set(below(self.root, ""))


TestNamespaces = Namespaces.TestCase
TestNamespaces.settings = settings(max_examples=examples(40), stateful_step_count=30, deadline=None)
