"""Revocation of tokens by the path that created them."""

import asyncio
import contextlib
import random
from datetime import UTC, datetime
from typing import Any

import msgspec
import pytest
from support.node.core_node import CoreNode
from support.node.workers import node_with_workers
from support.seeds import sample_seeds

from holdfast.core.leases import token_prefix_revocation, token_prefix_scan
from holdfast.core.leases.store import LEASES_PREFIX
from holdfast.core.mounts.scope import ROOT
from holdfast.core.tokens import revoked_prefixes, tidy, tokens_prefix
from holdfast.proto.errors import Overloaded, Unauthenticated
from holdfast.storage.transaction import Transaction

PASSWORD = "correct horse battery"


async def with_users(*names: str) -> CoreNode:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/auth/userpass", {"type": "userpass"})
    for name in names:
        await node.ask("update", f"auth/userpass/users/{name}", {"password": PASSWORD})
    return node


async def login(node: CoreNode, name: str) -> str:
    path = f"auth/userpass/login/{name}"
    return await node.token_by(path, {"password": PASSWORD}, token="")


async def lives(node: CoreNode, token: str) -> bool:
    try:
        await node.ask("read", "auth/token/lookup-self", token=token)
    except Unauthenticated:
        return False
    return True


@pytest.fixture(autouse=True)
def _small_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(token_prefix_scan, "AT_ONCE_MAX", 6)
    monkeypatch.setattr(tidy, "PAGE", 3)


async def with_roles(node: CoreNode, namespace: str = "") -> CoreNode:
    """Add roles whose tokens may create tokens. Those of `child` have a parent."""
    policy = 'path "auth/token/*" { capabilities = ["update"] } path "secret/*" { capabilities = ["read"] }'
    await node.ask("update", "sys/policies/acl/creator", {"policy": policy}, namespace=namespace)
    for role in ("a", "ab", "child"):
        settings = {"orphan": role != "child", "allowed_policies": ["creator"]}
        await node.ask("update", f"auth/token/roles/{role}", settings, namespace=namespace)
    return node


async def create(node: CoreNode, role: str, token_type: str = "service", **more: Any) -> str:
    return await node.token_by(f"auth/token/create/{role}", {"ttl": "100h", "type": token_type}, **more)


async def revoke(node: CoreNode, suffix: str, **more: Any) -> Any:
    return await node.ask("update", f"sys/leases/revoke-prefix/auth/token/create{suffix}", {}, **more)


async def clean_step(node: CoreNode) -> bool:
    more = await token_prefix_revocation.run_step(txn := Transaction(node.consensus, node.barrier))
    await node.consensus.propose(txn.batch(), timeout_s=5)
    return more


async def clean(node: CoreNode) -> None:
    """Run the cleanup to its end, and check that it leaves no record of its own."""
    for _ in range(1000):
        if not await clean_step(node):
            break
    txn = Transaction(node.consensus, node.barrier)
    assert not [name for name in await txn.list(LEASES_PREFIX) if name.startswith("token")]
    assert not (await revoked_prefixes.load(txn.view(tokens_prefix(ROOT)))).prefixes


@pytest.mark.parametrize("verb", ["revoke-prefix", "revoke-force"])
async def test_only_tokens_under_the_prefix_are_revoked_and_counted(verb: str) -> None:
    node = await with_users("amy", "amyx")
    amy, other = await login(node, "amy"), await login(node, "amyx")
    told: Any = await node.ask("update", f"sys/leases/{verb}/auth/userpass/login/amy", {})
    assert told == {"revoked": 1}
    assert (await lives(node, amy), await lives(node, other)) == (False, True)
    assert await node.ask("update", f"sys/leases/{verb}/auth/userpass/login/amy", {}) == {"revoked": 0}
    assert await node.ask("update", f"sys/leases/{verb}/auth", {}) == {"revoked": 1}, "the root token stays"
    assert not await lives(node, other)


@pytest.mark.parametrize("seed", sample_seeds(range(5), in_ci=2))
async def test_validity_matches_a_model_whatever_the_clock_and_the_cleanup_do(seed: int) -> None:
    draw, node = random.Random(seed), await with_roles(await CoreNode().bootstrap())
    tokens: dict[str, tuple[str, str, str]] = {}  # the role, the type and the parent of each token
    revoked: set[str] = set()
    for _ in range(80):
        node.time += draw.uniform(-600, 600)
        action = draw.random()
        creators = [token for token in tokens if token not in revoked and tokens[token][1] == "service"]
        if action < 0.55:
            role, creator = draw.choice(["a", "ab", "child"]), draw.choice([node.token, *creators])
            token_type = draw.choice(["service", "service", "service", "batch"])
            tokens[await create(node, role, token_type, token=creator)] = role, token_type, creator * (role == "child")
        elif action < 0.7:
            suffix = draw.choice(["/a", "/a", "/ab", "/child", ""])
            await revoke(node, suffix)
            for token, (role, token_type, parent) in tokens.items():
                if parent in revoked or (token_type == "service" and suffix in ("", f"/{role}")):
                    revoked.add(token)
        elif action < 0.75 and creators:
            await node.ask("update", "auth/token/renew-self", token=draw.choice(creators))
        else:
            await clean_step(node)
        assert {token for token in tokens if not await lives(node, token)} == revoked
    await clean(node)
    assert {token for token in tokens if not await lives(node, token)} == revoked != set()


@pytest.mark.parametrize("others", [0, 10])
async def test_token_that_is_created_during_the_revocation_is_revoked(others: int) -> None:
    node = await with_roles(await CoreNode().bootstrap())
    for _ in range(others):
        await create(node, "ab")
    chain = [await create(node, "a")]

    async def replace() -> None:
        with contextlib.suppress(Unauthenticated):
            if len(chain) < 5:
                chain.append(await create(node, "a", token=chain[-1]))

    node.before_write(replace, each=True)
    await revoke(node, "/a")
    assert len(chain) > 1
    assert not any([await lives(node, token) for token in chain])


async def test_creation_that_was_evaluated_before_the_revocation_gets_a_valid_token() -> None:
    node = await with_roles(await CoreNode().bootstrap())
    await create(node, "a")

    async def revoke_and_clean() -> None:
        await revoke(node, "/a")
        await clean_step(node)

    node.before_write(lambda: revoke(node, "/a"))
    assert await lives(node, await create(node, "a"))
    creator = await create(node, "a")
    node.before_write(revoke_and_clean)
    with pytest.raises(Unauthenticated):
        await create(node, "ab", token=creator)


async def test_revocation_is_one_small_write_that_workers_with_warm_caches_obey() -> None:
    async with node_with_workers() as rig:
        node = await with_roles(rig)
        await node.ask("update", "secret/data/a", {"data": {"a": 1}})
        tokens = [await create(node, "a") for _ in range(10)]
        tokens.append(await create(node, "child", token=tokens[0]))
        reads = [(process, token) for process in (node, *rig.workers) for token in tokens]
        for process, token in reads * 3:
            await process.ask("read", "secret/data/a", token=token)
        node.consensus.proposed.clear()
        await revoke(node, "/a")
        assert [(len(batch.puts), len(batch.deletes)) for batch in node.consensus.proposed] == [(2, 0)]
        for process, token in reads:
            with pytest.raises(Unauthenticated):
                await process.ask("read", "secret/data/a", token=token)


async def test_namespaces_are_separate_and_a_deleted_one_leaves_no_record() -> None:
    node = await with_roles(await CoreNode().bootstrap())
    tokens = {"": await create(node, "a")}
    for name in ("one", "two"):
        await node.ask("update", f"sys/namespaces/{name}")
        await with_roles(node, name)
        tokens[name] = [await create(node, "a", namespace=name) for _ in range(8)][0]  # noqa: RUF015
        await revoke(node, "/a", namespace=name)
    await clean_step(node)
    await node.ask("delete", "sys/namespaces/two")
    for _ in range(2):
        assert await lives(node, tokens[""])
        with pytest.raises(Unauthenticated):
            await node.ask("read", "auth/token/lookup-self", token=tokens["one"], namespace="one")
        await clean(node)


async def test_pending_revocations_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(revoked_prefixes, "BYTES_MAX", 100)
    node = await CoreNode().bootstrap()
    with pytest.raises(Overloaded):
        await asyncio.gather(*(revoke(node, f"/{number}") for number in range(4)))
    await revoke(node, "")  # a shorter prefix replaces them
    await clean(node)


async def test_stored_job_of_an_interrupted_scan_is_finished() -> None:
    """Data from below feature level 3 can have such a job."""
    node = await with_roles(await CoreNode().bootstrap())
    revoked, other = [await create(node, "a") for _ in range(10)], await create(node, "ab")
    until = datetime.fromtimestamp(node.time + 1, UTC)
    job = {"namespace": "", "prefix": "auth/token/create/a", "until": until, "after": ""}
    txn = Transaction(node.consensus, node.barrier)
    txn.put(f"{LEASES_PREFIX}/tokens-below/0123", msgspec.msgpack.encode(job))
    await node.consensus.propose(txn.batch(), timeout_s=5)
    node.time += 2
    later = await create(node, "a")
    await clean(node)
    assert [await lives(node, token) for token in (*revoked, other, later)] == [False] * 10 + [True, True]


@pytest.mark.parametrize("other_tokens", [0, 8])
async def test_prefix_covers_other_spellings_and_logins_from_before_a_move(other_tokens: int) -> None:
    node = await with_users("amy", "amy2")
    for _ in range(other_tokens):
        await node.token_by("auth/token/create", {"ttl": "1h"})
    tokens = [await login(node, name) for name in ("amy", "Amy", "amy2")]
    await node.ask("update", "sys/remount", {"from": "auth/userpass", "to": "auth/staff/people"})
    await node.ask("update", "sys/leases/revoke-prefix/auth/staff/people/login/AMY")
    tokens.append(await node.token_by("auth/staff/people/login/amy", {"password": PASSWORD}, token=""))
    assert [await lives(node, token) for token in tokens] == [False, False, True, True]
    await node.ask("update", "sys/leases/revoke-prefix/auth/staff")
    assert not any([await lives(node, token) for token in tokens])
