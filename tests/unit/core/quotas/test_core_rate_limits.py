"""Rate limit quotas: enforcement before authentication, precedence and ancestor namespaces."""

from typing import Any

import pytest
from support.inputs.client_certificates import Authority
from support.node.core_node import CoreNode, RecordingAuditDevice
from support.node.local_consensus import LocalConsensus

from holdfast.auth.cert import CertMethod
from holdfast.auth.jwt import JwtMethod
from holdfast.cluster.runtime import Runtime
from holdfast.core.audit import AuditBroker
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import MOUNTS_NAME, MountTable
from holdfast.core.namespaces.table import TABLE_PATH, Namespace, Namespaces
from holdfast.core.quotas.limiter import RateLimiter, client_of
from holdfast.proto.errors import AlreadyExists, HoldfastError, InvalidArgument, NotFound, Overloaded, Unauthenticated
from holdfast.storage.transaction import Transaction


class RateLimitedNode(CoreNode):
    """now: monotonic seconds. refused: the quotas that rejected a request."""

    def __init__(self, **more: Any) -> None:
        consensus = LocalConsensus()
        self.now = 1000.0
        self.refused: list[tuple[str, str]] = []
        limiter = RateLimiter(
            runtime=Runtime(monotonic=lambda: self.now), on_rejected=lambda *name: self.refused.append(name)
        )
        super().__init__(consensus, rate_limiter=limiter, **more)

    async def limit(self, name: str, **members: Any) -> None:
        await self.ask("update", f"sys/quotas/rate-limit/{name}", members)

    async def let_in(self, path: str, count: int = 20, **more: Any) -> int:
        """Return how many of the requests are admitted."""
        passed = 0
        for _ in range(count):
            try:
                await self.ask("read", path, **more)
            except Overloaded:
                continue
            except NotFound, Unauthenticated:
                pass
            passed += 1
        return passed


async def test_unauthenticated_clients_are_limited_per_address() -> None:
    node = await RateLimitedNode().bootstrap()
    await node.limit("all", rate=3)
    assert await node.let_in("secret/data/a", token="wrong", remote_address="10.0.0.1:1000") == 3
    assert await node.let_in("secret/data/a", token="wrong", remote_address="10.0.0.1:2000") == 0
    assert await node.let_in("secret/data/a", remote_address="10.0.0.2:1000") == 3
    node.now += 1.0
    assert await node.let_in("secret/data/a", remote_address="10.0.0.1:1000") == 3
    assert set(node.refused) == {("all", "root")}


async def test_request_succeeds_after_retry_after() -> None:
    node = await RateLimitedNode().bootstrap()
    await node.limit("slow", path="secret/", rate="0.5", interval="1s")
    assert await node.let_in("secret/data/a", 1) == 1
    with pytest.raises(Overloaded) as refused:
        await node.ask("read", "secret/data/a")
    assert refused.value.retry_after_ms == 2000
    assert "secret/data" not in refused.value.message
    node.now += 1.9
    assert await node.let_in("secret/data/a", 1) == 0
    node.now += 0.1
    assert await node.let_in("secret/data/a", 1) == 1


async def test_limited_client_is_blocked_for_block_interval() -> None:
    node = await RateLimitedNode().bootstrap()
    await node.limit("block", rate=1, block_interval="30s")
    await node.let_in("secret/data/a", 1)
    with pytest.raises(Overloaded) as refused:
        await node.ask("read", "secret/data/a")
    assert refused.value.retry_after_ms == 30_000
    node.now += 29
    assert await node.let_in("secret/data/a") == 0
    node.now += 1.5
    assert await node.let_in("secret/data/a") == 1


async def test_most_specific_rate_limit_applies_and_group_by_none_is_shared() -> None:
    node = await RateLimitedNode().bootstrap()
    await node.limit("all", rate=10)
    await node.limit("mount", path="secret/", rate=5, group_by="none")
    await node.limit("place", path="secret/data/app*", rate=2)
    assert await node.let_in("sys/mounts") == 10
    assert await node.let_in("secret/data/other", 3, remote_address="10.0.0.1:1") == 3
    assert await node.let_in("secret/data/other", remote_address="10.0.0.2:1") == 2
    assert await node.let_in("secret/data/app/x") == 2


async def test_role_logins_have_separate_rate_limit() -> None:
    node = await RateLimitedNode().bootstrap()
    await node.limit("logins", path="auth/userpass", rate=5)
    await node.limit("mallory", path="auth/userpass", role="mallory", rate=1)
    counts = []
    for path, role in (("login/alice", None), ("login/mallory", None), ("login", "mallory")):
        passed = 0
        for _ in range(4):
            try:
                await node.ask("update", f"auth/userpass/{path}", {"role": role} if role else {}, token="")
            except Overloaded:
                continue
            except NotFound, Unauthenticated:
                pass
            passed += 1
        counts.append(passed)
    assert counts == [4, 1, 0]
    with pytest.raises(Overloaded):
        await node.ask("update", "auth/userpass/login/MALLORY", token="")
    with pytest.raises(AlreadyExists):
        await node.limit("twice", path="auth/userpass/", role="Mallory", rate=1)


async def test_ancestor_namespace_limits_apply() -> None:
    node = await RateLimitedNode().bootstrap()
    txn = Transaction(node.consensus, node.barrier)
    txn.put(TABLE_PATH, Namespaces({"team/": Namespace(id="abcde", uuid="0" * 32)}).encode())
    txn.put(Scope("abcde", "0" * 32, "team/").shared(MOUNTS_NAME), MountTable({}).encode())
    await node.consensus.propose(txn.batch(), timeout_s=1)
    await node.limit("team", path="team/", rate=4)
    assert await node.let_in("team/secret/data/a") == 4
    assert await node.let_in("secret/data/a", namespace="team") == 0
    assert await node.let_in("secret/data/a") == 20


async def test_namespace_limit_is_isolated_and_covers_cached_responses(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    node = await RateLimitedNode().bootstrap()
    for namespace in ("limited", "free"):
        await node.ask("update", f"sys/namespaces/{namespace}")
    await node.ask("update", "sys/namespaces/child", namespace="limited")
    for namespace in ("free", "limited/child"):
        await node.ask("update", "sys/mounts/kv", {"type": "kv"}, namespace=namespace)
        await node.ask("update", "kv/data/a", {"data": {"in": namespace}}, namespace=namespace)
        assert await node.let_in("kv/data/a", 3, namespace=namespace) == 3
    await node.ask("update", "sys/quotas/rate-limit/all", {"rate": 4}, namespace="limited")
    assert await node.let_in("kv/data/a", 3, namespace="free") == 3
    counted, admit = [], RateLimiter.admit

    async def counting(self, request, txn, **more):
        counted.append(request.namespace)
        return await admit(self, request, txn, **more)

    monkeypatch.setattr(RateLimiter, "admit", counting)
    for _ in range(5):
        assert (await node.ask("read", "kv/data/a", namespace="free"))["data"] == {"in": "free"}
    assert not counted, "cached reads in a namespace without limits take the individual path"
    assert await node.let_in("kv/data/a", namespace="limited/child") == 4
    assert await node.let_in("limited/child/kv/data/a") == 0


async def test_exempt_paths_and_the_quotas_themselves_are_never_limited() -> None:
    node = await RateLimitedNode().bootstrap()
    await node.limit("all", rate=0.001)
    await node.ask("update", "sys/quotas/config", {"rate_limit_exempt_paths": "sys/mounts,secret/data/open*"})
    assert await node.let_in("sys/mounts") == 20
    assert await node.let_in("secret/data/opened") == 20
    assert await node.let_in("secret/data/closed") == 1
    assert await node.let_in("sys/quotas/rate-limit/all") == 20
    await node.ask("delete", "sys/quotas/rate-limit/all")
    assert await node.let_in("secret/data/closed") == 20


async def test_forwarded_request_counts_only_on_receiving_node() -> None:
    node = await RateLimitedNode().bootstrap()
    await node.limit("all", rate=1)
    assert await node.let_in("secret/data/a", forwarded_by="node-2") == 20


async def test_rate_limit_rejections_are_audited_when_enabled() -> None:
    device = RecordingAuditDevice()
    node = await RateLimitedNode(audit=AuditBroker([device])).bootstrap()
    await node.limit("all", rate=1)
    await node.let_in("secret/data/a", 2)
    assert not any(entry.error == "RESOURCE_EXHAUSTED" for entry in device.entries)
    switched = {"enable_rate_limit_audit_logging": True, "enable_rate_limit_response_headers": True}
    await node.ask("update", "sys/quotas/config", switched)
    with pytest.raises(Overloaded) as refused:
        await node.ask("read", "secret/data/a")
    assert refused.value.details == {"limit": "1", "interval_s": "1", "reset_ms": "1000"}
    assert any(entry.error == "RESOURCE_EXHAUSTED" for entry in device.entries)


async def test_quotas_are_read_listed_replaced_and_removed() -> None:
    node = await RateLimitedNode().bootstrap()
    await node.limit("q", path="secret/", rate="2.5", interval="10s", block_interval=7, role="r", group_by="none")
    assert await node.ask("read", "sys/quotas/rate-limit/q") == {
        "name": "q",
        "type": "rate-limit",
        "path": "secret/",
        "role": "r",
        "rate": 2.5,
        "interval": 10,
        "block_interval": 7,
        "group_by": "none",
        "inheritable": False,
        "secondary_rate": 0,
    }
    assert await node.ask("list", "sys/quotas/rate-limit") == {"keys": ["q"]}
    with pytest.raises(AlreadyExists):
        await node.limit("other", path="secret", role="r", rate=1)
    await node.limit("q", path="secret/", rate=1000)
    assert repr((await node.ask("read", "sys/quotas/rate-limit/q"))["rate"]) == "1000"
    await node.ask("delete", "sys/quotas/rate-limit/q")
    with pytest.raises(NotFound):
        await node.ask("read", "sys/quotas/rate-limit/q")
    with pytest.raises(NotFound):
        await node.ask("list", "sys/quotas/rate-limit")


@pytest.mark.parametrize(
    ("members", "field"),
    [
        ({}, "rate"),
        ({"rate": 0}, "rate"),
        ({"rate": "nan"}, "rate"),
        ({"rate": "inf"}, "rate"),
        ({"rate": True}, "rate"),
        ({"rate": "1e999"}, "rate"),
        ({"rate": 1, "path": "/secret"}, "path"),
        ({"rate": 1, "path": "a*b"}, "path"),
        ({"rate": 1, "path": "a//b"}, "path"),
        ({"rate": 1, "path": "a" * 2000}, "path"),
        ({"rate": 1, "group_by": "entity"}, "group_by"),
    ],
)
async def test_invalid_limit_is_rejected_and_changes_nothing(members: dict[str, Any], field: str) -> None:
    node = await RateLimitedNode().bootstrap()
    with pytest.raises(InvalidArgument) as refused:
        await node.limit("q", **members)
    assert refused.value.field == field
    with pytest.raises(NotFound):
        await node.ask("read", "sys/quotas/rate-limit/q")


def test_clients_are_keyed_by_ipv4_address_or_ipv6_prefix() -> None:
    assert client_of("10.0.0.1:99") == client_of("10.0.0.1:98") == client_of("[::ffff:10.0.0.1]:97") == "10.0.0.1"
    assert client_of("[2001:db8::1]:1") == client_of("[2001:db8::2:3]:1") != client_of("[2001:db8:0:1::1]:1")
    assert client_of("unix:/tmp/x") == ""


async def test_absolute_exempt_path_is_exempt_from_the_quotas_of_its_namespace() -> None:
    node = await RateLimitedNode().bootstrap()
    await node.ask("update", "sys/namespaces/team")
    await node.ask("update", "sys/quotas/rate-limit/all", {"rate": 2}, namespace="team")
    exempt = {"absolute_rate_limit_exempt_paths": ["team/cubbyhole/a"]}
    await node.ask("update", "sys/quotas/config", exempt)
    assert [await node.let_in(f"cubbyhole/{name}", namespace="team") for name in "ab"] == [20, 2]
    with pytest.raises(InvalidArgument, match="only in the root namespace"):
        await node.ask("update", "sys/quotas/config", exempt, namespace="team")


async def test_role_quota_finds_the_role_that_a_login_does_not_name() -> None:
    node = await RateLimitedNode(methods=[CertMethod(), JwtMethod()]).bootstrap()
    authority, other = Authority(), Authority()
    for method in ("approle", "cert", "jwt"):
        await node.ask("update", f"sys/auth/{method}")
        await node.limit(method, path=f"auth/{method}", role="slow", rate=1)
    await node.ask("update", "auth/approle/role/slow", {"role_id": "12345"})
    await node.ask("update", "auth/cert/certs/slow", {"certificate": authority.pem})
    await node.ask("update", "auth/jwt/config", {"jwt_validation_pubkeys": [other.pem], "default_role": "slow"})

    async def is_limited(method: str, data: dict[str, Any], **more: Any) -> bool:
        for _ in range(2):
            try:
                await node.ask("update", f"auth/{method}/login", data, token="", **more)
            except Overloaded:
                return True
            except HoldfastError:
                continue
        return False

    assert await is_limited("approle", {"role_id": 12345, "role": "other"}, vault_api=True)
    assert not await is_limited("approle", {"role_id": "other"})
    assert await is_limited("cert", {}, certificates=(authority.issue("web").pem,))
    assert not await is_limited("cert", {}, certificates=(other.issue("web").pem,))
    assert not await is_limited("cert", {})
    assert await is_limited("jwt", {"jwt": "a"})
    assert not await is_limited("jwt", {"jwt": "a", "role": "other"})


async def test_lookup_self_without_a_namespace_counts_in_the_tokens_namespace() -> None:
    node = await RateLimitedNode().bootstrap()
    await node.ask("update", "sys/namespaces/team")
    token = (await node.auth("auth/token/create", {"policies": ["default"]}, namespace="team"))["client_token"]
    await node.ask("update", "sys/quotas/rate-limit/all", {"rate": 2}, namespace="team")
    assert await node.let_in("auth/token/lookup-self", token=token) == 2


@pytest.mark.parametrize(
    ("change", "admitted"), [({}, 0), ({"rate": 5}, 5), ({"interval": "1s"}, 2), ({"block_interval": 0}, 2)]
)
async def test_changed_limit_releases_a_blocked_client(change: dict[str, Any], admitted: int) -> None:
    node = await RateLimitedNode().bootstrap()
    settings = {"rate": 2, "interval": "1h", "block_interval": "1h"}
    await node.limit("all", **settings)
    assert await node.let_in("secret/data/a") == 2
    await node.limit("all", **settings | change)
    assert await node.let_in("secret/data/a") == admitted
