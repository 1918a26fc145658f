"""Tokens are revoked by the path that they were made at, as Vault's users do it whose tokens are leases."""

from typing import Any

import pytest
from support.core_node import CoreNode

from holdfast.core.leases import token_prefix_revocation
from holdfast.proto.errors import Unauthenticated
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


@pytest.mark.parametrize("verb", ["revoke-prefix", "revoke-force"])
async def test_the_tokens_of_one_user_end_at_once_and_those_of_others_stay(verb: str) -> None:
    node = await with_users("amy", "amyx")
    amy, other = await login(node, "amy"), await login(node, "amyx")
    told: Any = await node.ask("update", f"sys/leases/{verb}/auth/userpass/login/amy", {})
    assert told == {"revoked": 1}
    assert (await lives(node, amy), await lives(node, other)) == (False, True)
    assert await node.ask("update", f"sys/leases/{verb}/auth/userpass/login/amy", {}) == {"revoked": 0}
    assert await node.ask("update", f"sys/leases/{verb}/auth", {}) == {"revoked": 1}, "the root token stays"
    assert not await lives(node, other)


async def test_where_there_are_many_tokens_the_leader_goes_on(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(token_prefix_revocation, "AT_ONCE_MAX", token_prefix_revocation.PAGE)
    node = await with_users("amy")
    for _ in range(token_prefix_revocation.PAGE):
        await node.ask("update", "auth/token/create", {"ttl": "1h"})
    amy = await login(node, "amy")
    assert await node.ask("update", "sys/leases/revoke-prefix/auth/userpass", {}) is None
    node.time += 1
    later = await login(node, "amy")
    while await token_prefix_revocation.run_step(txn := Transaction(node.consensus, node.barrier)):
        await node.consensus.propose(txn.batch(), timeout_s=5)
    assert not await lives(node, amy)
    assert await lives(node, later), "it was made after the revocation"
