"""A managed identity's JWT as the bearer token: every check of a login applies to every request."""

from typing import Any

import pytest
from support.clients.azure_in_process import Azure
from support.fakes.managed_identity import LIFETIME_S, SUBJECT, TENANT, Issuer
from support.node.core_node import CoreNode, RecordingAuditDevice
from support.node.leader_and_follower import Pair

from holdfast.auth.jwt.engine import JwtMethod
from holdfast.cluster.runtime import Runtime
from holdfast.core.audit import AuditBroker
from holdfast.core.quotas.limiter import RateLimiter
from holdfast.proto.errors import InvalidArgument, Unavailable

AUDIENCE = "https://example.com"
ISSUER = Issuer()
ROLE = "auth/jwt/role/web"
SETTING = "auth/jwt/config/bearer"
ELSEWHERE = {"cidrs": "10.0.0.0/8", "mode": "enforced", "force": True}


async def new_node(**options: Any) -> CoreNode:
    return await configure(await CoreNode(methods=[JwtMethod()], **options).bootstrap())


async def configure(node: CoreNode) -> CoreNode:
    await node.ask("update", "secret/data/db", {"data": {"value": "password"}})
    await node.ask("update", "sys/policies/acl/web", {"policy": 'path "secret/data/db" { capabilities = ["read"] }'})
    await node.ask("update", "sys/auth/jwt", {"type": "jwt"})
    await node.ask("update", "auth/jwt/config", ISSUER.config | {"default_role": "web"})
    await node.ask("update", ROLE, ISSUER.role(AUDIENCE, ["web"]))
    assert await read(node) == 401, "it is off by default, even for the default role"
    await node.ask("update", SETTING, {"roles": "web"})
    assert await read(node) == 200
    return node


async def read(node: CoreNode, token: str = "", **claims: Any) -> int:
    token = token or ISSUER.token(AUDIENCE, now=node.time, **claims)
    return (await Azure(node)("GET", "/secrets/db", token=token))[0]


async def test_token_needs_signature_issuer_audience_tenant_and_subject() -> None:
    node = await new_node()
    for claim in ("iss", "aud", "tid", "sub"):
        assert await read(node, **{claim: "other"}) == 401, claim
    for token in (Issuer().token(AUDIENCE, now=node.time), "eyJ.not.json"):
        assert await read(node, token) == 401


async def test_accepted_token_expires() -> None:
    node = await new_node()
    token = ISSUER.token(AUDIENCE, now=node.time)
    node.time += LIFETIME_S + 59  # within the clock skew
    assert await read(node, token) == 200
    node.time += 2
    assert await read(node, token) == 401


@pytest.mark.parametrize(
    ("operation", "path", "data", "status"),
    [
        ("update", SETTING, {"roles": ""}, 401),
        ("delete", ROLE, {}, 401),
        ("delete", "sys/auth/jwt", {}, 401),
        ("update", ROLE, {"token_bound_cidrs": "10.0.0.0/8"}, 401),
        ("update", ROLE, {"token_policies": "other"}, 403),
        ("update", "sys/network-rules/rule/login", {"path": "auth/jwt/login", **ELSEWHERE}, 403),
        ("update", "sys/network-rules/rule/secrets", {"path": "secret", **ELSEWHERE}, 403),
    ],
)
async def test_restriction_applies_to_the_next_request(operation: str, path: str, data: Any, status: int) -> None:
    node = await new_node()
    await node.ask(operation, path, data)
    assert await read(node) == status


@pytest.mark.parametrize(
    "change",
    [
        {"bound_audiences": []},
        {"bound_subject": ""},
        {"bound_claims": {}},
        {"bound_claims": {"tid": "*"}, "bound_claims_type": "glob"},
        {"bound_subject": "", "bound_claims": {"tid": TENANT, "oid": ["*"]}, "bound_claims_type": "glob"},
        {"token_num_uses": 1},
        {"token_type": "service"},
    ],
)
async def test_unsuitable_role_accepts_no_token(change: dict[str, Any]) -> None:
    node = await new_node()
    await node.ask("update", ROLE, change)
    assert await read(node) == 401
    with pytest.raises(InvalidArgument, match="entry 1 of roles cannot accept bearer tokens"):
        await node.ask("update", SETTING, {"roles": "web"})


async def test_each_identity_gets_its_own_role() -> None:
    node = await new_node()
    await node.ask("update", "auth/jwt/role/batch", ISSUER.role(AUDIENCE, ["other"]) | {"bound_subject": "batch"})
    await node.ask("update", SETTING, {"roles": "batch,web"})
    assert [await read(node, sub=subject) for subject in (SUBJECT, "batch", "unknown")] == [200, 403, 401]


async def test_mfa_enforcement_denies_the_request() -> None:
    node = await new_node()
    method = (await node.ask("update", "identity/mfa/method/totp", {"issuer": "Acme"}))["method_id"]
    enforcement = {"mfa_method_ids": [method], "auth_method_types": ["jwt"]}
    await node.ask("update", "identity/mfa/login-enforcement/all", enforcement)
    assert await read(node) == 403
    (entity,) = (await node.ask("list", "identity/entity/id"))["keys"]
    await node.ask("update", "identity/mfa/method/totp/admin-generate", {"method_id": method, "entity_id": entity})
    assert await read(node) == 403


async def test_rate_limit_of_the_selected_role_applies() -> None:
    node = await new_node(rate_limiter=RateLimiter(runtime=Runtime(monotonic=lambda: 0), on_rejected=lambda *_: None))
    await node.ask("update", "auth/jwt/config", ISSUER.config)  # without a default role
    await node.ask("update", "sys/quotas/rate-limit/web", {"path": "auth/jwt/", "role": "web", "rate": 1})
    assert [await read(node), await read(node)] == [200, 429]


async def test_request_is_audited_with_its_login_and_stores_nothing() -> None:
    device = RecordingAuditDevice()
    node = await new_node(audit=AuditBroker([device]))
    device.entries.clear()
    node.consensus.proposed.clear()
    token = ISSUER.token(AUDIENCE, now=node.time)
    assert await read(node, token) == 200
    assert [entry.path for entry in device.entries if entry.type == "response"] == ["auth/jwt/login", "secret/data/db"]
    assert device.entries[0].data["jwt"] != token
    assert not node.consensus.proposed


async def test_fenced_primary_serves_reads_but_issues_no_token() -> None:
    def check_fence() -> None:
        if is_fenced:
            raise Unavailable("fenced")

    is_fenced = False
    pair = await Pair(methods=lambda: [JwtMethod()], check_fence=check_fence).start()
    await configure(pair.leader)
    is_fenced = True
    assert await read(pair.leader) == 200
    assert await read(pair.follower) == 200
    login = {"role": "config/bearer", "jwt": ISSUER.token(AUDIENCE, now=pair.leader.time)}
    with pytest.raises(Unavailable, match="fenced"):
        await pair.leader.auth("auth/jwt/login", login, token="")


async def test_fenced_primary_serves_a_new_identity_with_its_restrictions() -> None:
    def check_fence() -> None:
        if is_fenced:
            raise Unavailable("fenced")

    is_fenced = False
    pair = await Pair(methods=lambda: [JwtMethod()], check_fence=check_fence).start()
    node = await configure(pair.leader)
    accessor = (await node.ask("read", "sys/auth/jwt"))["accessor"]
    own = "secret/data/{{identity.entity.aliases." + accessor + ".name}}"
    policy = f'path "{own}" {{ capabilities = ["deny"] }} path "secret/*" {{ capabilities = ["list"] }}'
    await node.ask("update", "sys/policies/acl/team", {"policy": policy})
    group = await node.ask("update", "identity/group", {"type": "external", "policies": "team"})
    alias = {"name": "team", "mount_accessor": accessor, "canonical_id": group["id"]}
    await node.ask("update", "identity/group-alias", alias)
    await node.ask("update", ROLE, ISSUER.role(AUDIENCE, ["web"]) | {"user_claim": "app", "groups_claim": "groups"})
    entities = await node.ask("list", "identity/entity/id")
    is_fenced = True
    assert await read(node, app="db", groups=[]) == 200
    assert await read(node, app="db", groups=["team"]) == 403
    token = ISSUER.token(AUDIENCE, now=node.time, app="shop", groups=["team"])
    assert await read(node, token) == 200
    for path in ("/secrets", "/secrets/DB"):
        assert (await Azure(node)("GET", path, token=token))[0] == 200
    assert await node.ask("list", "identity/entity/id") == entities
    is_fenced = False
    assert await read(node, token) == 200
    assert await node.ask("list", "identity/entity/id") != entities


async def test_follower_of_a_fenced_primary_applies_current_groups_and_disabled_entities() -> None:
    def check_fence() -> None:
        if is_fenced:
            raise Unavailable("fenced")

    is_fenced = False
    pair = await Pair(methods=lambda: [JwtMethod()], check_fence=check_fence).start()
    node = await configure(pair.leader)
    accessor = (await node.ask("read", "sys/auth/jwt"))["accessor"]
    group = await node.ask("update", "identity/group", {"type": "external", "policies": "web"})
    alias = {"name": "team", "mount_accessor": accessor, "canonical_id": group["id"]}
    await node.ask("update", "identity/group-alias", alias)
    await node.ask("update", ROLE, ISSUER.role(AUDIENCE, ["other"]) | {"user_claim": "app", "groups_claim": "groups"})
    entity = await node.ask("update", "identity/entity", {"disabled": True})
    await node.ask("update", "identity/entity-alias", alias | {"name": "disabled", "canonical_id": entity["id"]})
    assert await read(node, app="member", groups=["team"]) == 200
    is_fenced = True
    for app in ("new", "member") * 2:
        assert await read(pair.follower, app=app, groups=["team"]) == 200
        assert await read(pair.follower, app=app, groups=[]) == 403
    assert await read(pair.follower, app="disabled", groups=["team"]) in (401, 403)
