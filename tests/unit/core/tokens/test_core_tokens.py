"""Token storage, lookup and indistinguishable rejections."""

import asyncio
import secrets
from collections.abc import Callable
from datetime import UTC, datetime, timedelta

import msgspec
import pytest
from support.node.core_node import CoreNode

from holdfast.core import tokens
from holdfast.core.mounts.scope import ROOT
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.tokens import TokenEntry
from holdfast.proto.errors import Corruption, PermissionDenied, Unauthenticated, Unavailable
from holdfast.storage.feature_level import NEWEST_LEVEL, FeatureLevel
from holdfast.storage.transaction import Transaction

NOW = datetime(2027, 1, 15, 8, tzinfo=UTC)


class Store:
    """A StorageView of one dict that counts its reads."""

    def __init__(self) -> None:
        self.records: dict[str, bytes] = {}
        self.reads: list[str] = []

    async def get(self, path: str) -> bytes | None:
        self.reads.append(path)
        return self.records.get(path)

    async def parsed[T](self, path: str, parse: Callable[[bytes | None], T]) -> T:
        return parse(await self.get(path))

    def put(self, path: str, value: bytes) -> None:
        self.records[path] = value

    def delete(self, path: str) -> None:
        self.records.pop(path, None)

    async def feature_level(self) -> FeatureLevel:
        return NEWEST_LEVEL

    async def list(self, path: str, *, after: str = "", limit: int = 1000) -> list[str]:
        raise NotImplementedError


def made() -> tuple[Store, str]:
    store = Store()
    tokens.create_salt(store, secrets.token_bytes)
    token = asyncio.run(tokens.create_root(store, now=NOW, random_bytes=secrets.token_bytes))
    return store, token


def test_root_token_is_recognized_and_does_not_expire() -> None:
    store, token = made()
    assert token.startswith("hfs.")
    assert len(token) == 4 + 43
    known = asyncio.run(tokens.lookup(store, token, now=NOW + timedelta(days=40_000)))
    entry = known.entry
    assert entry.policies == ("root",)
    assert (entry.type, entry.orphan, entry.expires, entry.num_uses) == ("service", True, None, 0)
    named = asyncio.run(tokens.by_accessor(store, entry.accessor, now=NOW))
    assert named is not None
    assert (named.hash, named.entry) == (known.hash, known.entry)
    assert asyncio.run(tokens.by_accessor(store, "unknown", now=NOW)) is None


def test_storage_has_only_salted_token_hash() -> None:
    store, token = made()
    for path, record in store.records.items():
        assert token not in path
        assert token.encode() not in record
        assert token[4:].encode() not in record


def test_unknown_tokens_have_same_error_and_storage_reads() -> None:
    store, token = made()
    expired = TokenEntry(accessor="a", policies=("root",), created=NOW - timedelta(hours=2), ttl_s=3600)
    store.put(next(p for p in store.records if p.startswith("id/")), msgspec.msgpack.encode(expired))
    messages, reads = set(), set()
    for wrong in ("", "x", "hfs.", token[:-1], token + "x", token.upper(), "\ud800", "y" * 100_000, token):
        store.reads.clear()
        with pytest.raises(Unauthenticated) as refusal:
            asyncio.run(tokens.lookup(store, wrong, now=NOW))
        messages.add(str(refusal.value))
        if wrong != token:  # only the holder of a stored token can observe the further reads that validate it
            reads.add(tuple(path.split("/")[0] for path in store.reads))
        assert refusal.value.__cause__ is None
    assert len(messages) == 1
    assert reads == {("salt", "id")}


def test_damaged_store_is_corruption_not_a_rejection() -> None:
    store, token = made()
    store.put(next(p for p in store.records if p.startswith("id/")), b"\xc1")
    with pytest.raises(Corruption):
        asyncio.run(tokens.lookup(store, token, now=NOW))
    store.delete("salt")
    with pytest.raises(Corruption):
        asyncio.run(tokens.lookup(store, token, now=NOW))


async def limited(node: CoreNode, policies: tuple[str, ...] = ("other",)) -> str:
    """A token with other policies than root, stored as the token store does."""
    txn = Transaction(node.consensus, node.barrier)
    entry = TokenEntry(accessor="acc", policies=policies, created=NOW)
    token = await tokens.create(txn.view(tokens.tokens_prefix(ROOT)), entry, secrets.token_bytes)
    await node.consensus.propose(txn.batch(), timeout_s=1)
    return token


async def test_token_without_grants_is_denied() -> None:
    node = await CoreNode().bootstrap()
    token = await limited(node)
    for operation, path in (("read", "secret/data/x"), ("update", "secret/data/x"), ("read", "sys/mounts")):
        with pytest.raises(PermissionDenied):
            await node.ask(operation, path, token=token)
        with pytest.raises(Unauthenticated):
            await node.ask(operation, path, token="")
    with pytest.raises(PermissionDenied):
        await node.core.allowed(node.request("update", "sys/seal", token=token)).__aenter__()


async def test_unauthenticated_caller_cannot_discover_mounts() -> None:
    node = await CoreNode().bootstrap()
    for path in ("secret/data/x", "secret/nothing", "nothing/at/all", "sys/nothing"):
        for operation in ("read", "update", "list"):
            with pytest.raises(Unauthenticated):
                await node.ask(operation, path, {"any": "member"}, token="hfs.unknown")


async def test_lookup_self_returns_record_without_token() -> None:
    node = await CoreNode().bootstrap()
    answer = await node.ask("read", "auth/token/lookup-self")
    assert answer["policies"] == ["root"]
    assert answer["path"] == "auth/token/root"
    assert answer["ttl"] == 0
    assert answer["expire_time"] is None
    assert node.token not in str(answer)


async def test_sys_mounts_lists_default_mounts() -> None:
    node = await CoreNode().bootstrap()
    answer = await node.ask("read", "sys/mounts")
    assert list(answer) == ["secret/", "sys/"]
    assert answer["secret/"]["type"] == "kv"
    assert answer["secret/"]["options"] == {"version": "2"}


async def remove_salt(node: CoreNode) -> None:
    txn = Transaction(node.consensus, node.barrier)
    scope = (await stored_namespaces(txn)).locate("team", "auth").scope
    txn.view(tokens.tokens_prefix(scope)).delete("salt")
    await node.consensus.propose(txn.batch(), timeout_s=10)


async def test_first_logins_of_a_namespace_create_its_salt_but_a_lost_one_is_not_replaced() -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/namespaces/team")
    await node.ask("update", "team/sys/auth/approle", {"type": "approle"})
    role = {"role_id": "app", "bind_secret_id": False, "token_bound_cidrs": "10.0.0.0/8"}
    await node.ask("update", "team/auth/approle/role/app", role)
    client = {"namespace": "team", "remote_address": "10.0.0.1:1"}

    async def log_in() -> str:
        return await node.token_by("auth/approle/login", {"role_id": "app"}, token="", **client)

    await remove_salt(node)  # as on a secondary that has just received the namespace
    for token in await asyncio.gather(log_in(), log_in(), log_in()):
        await node.ask("read", "auth/token/lookup-self", token=token, **client)
    await remove_salt(node)
    with pytest.raises(Unavailable):
        await log_in()
