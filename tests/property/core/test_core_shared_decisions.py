"""Tokens share compiled policies, decisions and responses. Whatever other tokens read before, and whatever changed
since, each read has the response and the audit lines that it would have without a cache."""

import asyncio
import contextlib
import json
from random import Random
from typing import Any

import hypothesis.strategies as st
import pytest
from hypothesis import Phase, given, note, settings
from support.node.core_node import CoreNode
from support.node.read_front import without_caches
from support.pytest_plugins.examples import examples
from support.sample_plugins.other_engines import DoorMethod

from holdfast.core.audit import AuditBroker
from holdfast.core.request import Request
from holdfast.proto.errors import HoldfastError, Sealed
from holdfast.storage.cache import BUDGET_BYTES

NAMESPACES = ("", "n")
USERS = ("ann", "bob", "cy")
PATHS = ("ann/x", "bob/x", "red/x", "team/ann", "team/bob", "team/x")
PATTERNS = (
    "secret/*",
    "n/secret/*",
    "secret/data/team/*",
    "secret/data/team/x",
    "secret/data/{{identity.entity.name}}/*",
    "secret/data/team/{{identity.entity.name}}",
    "+/data/{{identity.entity.name}}/x",
    "n/secret/data/{{identity.entity.name}}/*",
    "secret/data/{{identity.entity.metadata.color}}/*",
    "secret/data/{{identity.groups.names.staff.metadata.color}}/*",
)


class World:
    """A node with two namespaces whose policies, users and secrets have the same names. It is its own audit device."""

    name = "device"

    def __init__(self, random: Random, budget_bytes: int) -> None:
        self.random = random
        self.node = CoreNode(audit=AuditBroker([self]), methods=[DoorMethod()], cache_bytes=budget_bytes)
        self.lines: list[bytes] = []
        self.tokens: list[tuple[str, str]] = []
        self.entities: dict[str, list[str]] = {namespace: [] for namespace in NAMESPACES}

    async def record(self, entry: bytes) -> None:
        self.lines.append(entry)

    async def populate(self) -> None:
        node = await self.node.bootstrap()
        await node.ask("update", "sys/namespaces/n")
        await node.ask("update", "sys/mounts/secret", {"type": "kv"}, namespace="n")
        for namespace in NAMESPACES:
            await node.ask("update", "sys/auth/door", {"type": "door"}, namespace=namespace)
            for name in ("p0", "p1"):
                await node.ask("update", f"sys/policies/acl/{name}", self.policy(), namespace=namespace)
            for path in PATHS:
                await node.ask("update", f"secret/data/{path}", {"data": {"at": namespace + path}}, namespace=namespace)
            for user in USERS:
                auth = await node.auth(f"auth/door/login/{user}", token="", namespace=namespace)
                await node.ask("update", f"identity/entity/id/{auth['entity_id']}", {"name": user}, namespace=namespace)
                self.entities[namespace].append(auth["entity_id"])
                self.tokens.append((namespace, auth["client_token"]))
            bound = {"token_bound_cidrs": ["10.0.0.0/24"]}
            await node.ask("update", "auth/token/roles/bound", bound, namespace=namespace)
            for path, more in (("create", {"ttl": "5m"}), ("create", {"type": "batch"}), ("create/bound", {})):
                token = await node.token_by(f"auth/token/{path}", {"policies": ["p0"], **more}, namespace=namespace)
                self.tokens.append((namespace, token))

    def policy(self) -> dict[str, str]:
        capabilities = [["read"], ["read"], ["read"], ["deny"]]
        patterns = self.random.sample(PATTERNS, self.random.randint(1, 4))
        rules = {pattern: {"capabilities": self.random.choice(capabilities)} for pattern in patterns}
        return {"policy": json.dumps({"path": rules})}

    async def change(self) -> None:
        random, node = self.random, self.node
        namespace, token = random.choice(self.tokens)
        entities = self.entities[namespace]
        entity, color = f"identity/entity/id/{random.choice(entities)}", {"color": random.choice(["red", "ann"])}
        group = {"member_entity_ids": random.sample(entities, 2), "policies": random.choice([["p1"], []])}
        secret = f"secret/data/{random.choice(PATHS)}"
        operation, path, data = random.choice(
            [
                ("update", f"sys/policies/acl/{random.choice(['p0', 'p1'])}", self.policy()),
                ("update", entity, {"metadata": color, "policies": random.choice([["p1"], []])}),
                ("update", entity, {"disabled": random.random() < 0.7}),
                ("update", "identity/group/name/staff", {**group, "metadata": color}),
                ("update", "auth/token/revoke", {"token": token}),
                ("update", secret, {"data": {"n": random.random()}}),
                ("delete", secret, {}),
                ("wait", "", {}),
                ("seal", "", {}),
            ]
        )
        note(f"{namespace} {operation} {path} {data}")
        if operation == "wait":
            node.time += 200
        elif operation == "seal":
            node.sealed = True
            with pytest.raises(Sealed):
                await node.core.handle(self.request())
            assert (len(node.core._cache), node.core._cache.size_bytes) == (0, 0)
            node.sealed = False
        else:
            with contextlib.suppress(HoldfastError):  # a batch token cannot be revoked
                await node.ask(operation, path, data, namespace=namespace)

    def request(self) -> Request:
        random = self.random
        namespace, token = random.choice(self.tokens)
        return self.node.request(
            "read",
            f"secret/data/{random.choice(PATHS)}",
            token=token,
            namespace=namespace if random.random() < 0.8 else random.choice(NAMESPACES),
            remote_address=random.choice(["10.0.0.1:1", "192.0.2.1:1"]),
            as_stored=random.random() < 0.8,
            id="1",
        )

    async def read(self, requests: list[Request], *, batched: bool) -> tuple[list[Any], list[bytes]]:
        self.lines = []
        batches = [requests] if batched else [[request] for request in requests]
        responses = [response for batch in batches for response in await self.node.core.read_all(batch)]
        return [
            (type(one), one.message) if isinstance(one, HoldfastError) else one.data for one in responses
        ], self.lines


@settings(max_examples=examples(10), deadline=None, phases=[Phase.reuse, Phase.generate])  # seeds do not shrink
@given(st.integers(0, 2**32), st.sampled_from([BUDGET_BYTES, BUDGET_BYTES, 100_000]))
def test_read_with_shared_decision_cache_equals_uncached(seed: int, budget_bytes: int) -> None:
    async def main() -> None:
        world = World(Random(seed), budget_bytes)
        await world.populate()
        requests = [world.request() for _ in range(40)]
        for _ in range(8):
            with without_caches():
                expected = await world.read(requests, batched=False)
            for batched in world.random.sample([False, True], 2):
                assert await world.read(requests, batched=batched) == expected
            assert world.node.core._cache.size_bytes <= budget_bytes
            await world.change()
            await world.change()

    asyncio.run(main())
