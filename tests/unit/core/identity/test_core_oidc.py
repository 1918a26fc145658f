"""Identity tokens and the OIDC provider: claims, single-use codes and client assignments."""

import base64
import hashlib
import json
from datetime import UTC, datetime
from typing import Any

import jwt
import pytest
from support.node.core_node import CoreNode, run_due_work

from holdfast.core.identity.oidc import claims
from holdfast.core.identity.oidc.provider import CODE_S
from holdfast.core.identity.oidc.records import Code
from holdfast.core.identity_templates import AliasFacts, GroupFacts, Subject
from holdfast.core.request import Response
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound, PermissionDenied, Unauthenticated

ISSUER = "https://vault.example:8200"
URI = "https://app.example/callback"
VERIFIER = "v" * 43


def body(response: Response, status: int = 200) -> Any:
    assert response.raw is not None
    assert response.raw.status == status, response.raw.body
    return json.loads(response.raw.body)


class RelyingParty:
    """An OIDC client, and Ada, who is assigned to it."""

    def __init__(self, node: CoreNode, ada: str, entity: str) -> None:
        self.node = node
        self.ada = ada
        self.entity = entity
        self.client: dict[str, Any] = {}

    async def ask(self, operation: str, path: str, data: dict[str, Any] | None = None, **more: Any) -> Response:
        return await self.node.core.handle(self.node.request(operation, f"identity/oidc/{path}", data, **more))

    async def register(self, **more: Any) -> None:
        asked = {"redirect_uris": [URI], "assignments": ["allow_all"], "key": "fast", **more}
        await self.node.ask("update", "identity/oidc/client/shop", asked)
        self.client = await self.node.ask("read", "identity/oidc/client/shop")

    async def authorize(self, status: int = 200, **more: Any) -> Any:
        asked = {
            "scope": "openid profile",
            "response_type": "code",
            "client_id": self.client["client_id"],
            "redirect_uri": URI,
            "state": "s",
            "nonce": "n",
            **more,
        }
        token = asked.pop("token", self.ada)
        return body(await self.ask("read", "provider/default/authorize", asked, token=token), status)

    async def redeem(self, code: str, status: int = 200, **more: Any) -> Any:
        asked = {
            "grant_type": "authorization_code",
            "code": code,
            "redirect_uri": URI,
            "client_id": self.client["client_id"],
            "client_secret": self.client.get("client_secret", ""),
            **more,
        }
        return body(await self.ask("update", "provider/default/token", asked, token=""), status)

    async def keys(self, path: str = "provider/default/") -> jwt.PyJWKSet:
        return jwt.PyJWKSet.from_dict(body(await self.ask("read", f"{path}.well-known/keys", token="")))

    async def read(self, token: str, audience: str, path: str = "provider/default/") -> dict[str, Any]:
        kid = jwt.get_unverified_header(token)["kid"]
        key = next(one for one in (await self.keys(path)).keys if one.key_id == kid)
        said: dict[str, Any] = jwt.decode(
            token, key, ["ES256"], audience=audience, options={"verify_exp": False, "verify_iat": False}
        )
        return said


async def with_shop() -> RelyingParty:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/auth/userpass", {"type": "userpass"})
    await node.ask("update", "auth/userpass/users/ada", {"password": "a", "token_policies": "oidc"})
    rule = 'path "identity/oidc/*" { capabilities = ["read", "update"] }'
    await node.ask("update", "sys/policies/acl/oidc", {"policy": rule})
    login = await node.auth("auth/userpass/login/ada", {"password": "a"}, token="")
    entity = login["entity_id"]
    await node.ask("update", f"identity/entity/id/{entity}", {"name": "ada", "metadata": {"email": "ada@example"}})
    await node.ask("update", "identity/oidc/config", {"issuer": ISSUER})
    await node.ask("update", "identity/oidc/key/fast", {"algorithm": "ES256", "allowed_client_ids": "*"})
    template = '{"email": {{identity.entity.metadata.email}}}'
    await node.ask("update", "identity/oidc/scope/profile", {"template": template})
    await node.ask("update", "identity/oidc/provider/default", {"scopes_supported": "profile"})
    found = RelyingParty(node, login["client_token"], entity)
    await found.register()
    return found


async def test_authorization_code_is_single_use() -> None:
    shop = await with_shop()
    given = await shop.authorize()
    assert given["state"] == "s"
    tokens = await shop.redeem(given["code"])
    said = await shop.read(tokens["id_token"], shop.client["client_id"])
    issuer = f"{ISSUER}/v1/identity/oidc/provider/default"
    assert (said["iss"], said["sub"], said["nonce"], said["email"]) == (issuer, shop.entity, "n", "ada@example")
    half = hashlib.sha256(tokens["access_token"].encode()).digest()[:16]
    assert said["at_hash"] == base64.urlsafe_b64encode(half).decode().rstrip("=")
    assert (await shop.redeem(given["code"], 400))["error"] == "invalid_grant"
    info = body(await shop.ask("read", "provider/default/userinfo", token=tokens["access_token"]))
    assert info == {"email": "ada@example", "sub": shop.entity}


async def test_access_token_is_valid_only_for_userinfo_and_required_by_it() -> None:
    shop = await with_shop()
    await shop.node.ask("update", f"identity/entity/id/{shop.entity}", {"policies": "oidc"})
    access = (await shop.redeem((await shop.authorize())["code"]))["access_token"]
    for path in (
        "secret/data/x",
        "identity/oidc/key/fast",
        "auth/token/lookup-self",
        f"identity/entity/id/{shop.entity}",
    ):
        with pytest.raises(PermissionDenied):
            await shop.node.ask("read", path, token=access)
    for token in (shop.ada, shop.node.token):
        assert body(await shop.ask("read", "provider/default/userinfo", token=token), 401)["error"] == "invalid_token"
    await shop.node.ask("update", f"identity/entity/id/{shop.entity}", {"disabled": True})
    assert body(await shop.ask("read", "provider/default/userinfo", token=access), 403)["error"] == "access_denied"
    shop.node.time += 25 * 3600
    with pytest.raises(Unauthenticated):
        await shop.ask("read", "provider/default/userinfo", token=access)


async def test_pkce_binds_code_to_initiator() -> None:
    shop = await with_shop()
    await shop.node.ask("delete", "identity/oidc/client/shop")
    await shop.register(client_type="public", redirect_uris=["http://127.0.0.1/callback"])
    assert "client_secret" not in shop.client
    uri = "http://127.0.0.1:41234/callback"
    assert (await shop.authorize(400, redirect_uri=uri))["error"] == "invalid_request"
    challenge = base64.urlsafe_b64encode(hashlib.sha256(VERIFIER.encode()).digest()).decode().rstrip("=")
    asked = {"redirect_uri": uri, "code_challenge": challenge, "code_challenge_method": "S256"}
    for verifier in ("", "w" * 43, challenge):
        code = (await shop.authorize(**asked))["code"]
        assert (await shop.redeem(code, 400, redirect_uri=uri, code_verifier=verifier))["error"] == "invalid_grant"
    code = (await shop.authorize(**asked))["code"]
    assert (await shop.redeem(code, redirect_uri=uri, code_verifier=VERIFIER))["token_type"] == "Bearer"


async def test_redirect_uri_may_differ_only_in_loopback_port() -> None:
    shop = await with_shop()
    await shop.register(redirect_uris=["http://localhost/callback", "http://[::1]:1/callback"])
    for uri in ("http://localhost:41234/callback", "http://[::1]/callback"):
        await shop.authorize(redirect_uri=uri)
    for uri in (
        "http://evil.example\\@localhost/callback",  # browsers go to evil.example
        "http://evil.example@localhost/callback",
        "http://localhost:1/callback#x",
        "http://local\thost/callback",
        "http://127.0.0.1/callback",
    ):
        assert (await shop.authorize(400, redirect_uri=uri))["error"] == "invalid_redirect_uri"


@pytest.mark.parametrize(
    ("asked", "error"),
    [
        ({"client_id": "x"}, "invalid_client_id"),
        ({"redirect_uri": URI + "/x"}, "invalid_redirect_uri"),
        ({"redirect_uri": "http://127.0.0.1/callback"}, "invalid_redirect_uri"),
        ({"response_type": "token"}, "unsupported_response_type"),
        ({"response_type": ""}, "invalid_request"),
        ({"scope": "profile"}, "invalid_request"),
        ({"code_challenge_method": "S256"}, "invalid_request"),
        ({"token": "ROOT"}, "access_denied"),
        ({"max_age": 60}, "max_age_violation"),
    ],
)
async def test_invalid_client_request_is_rejected(asked: dict[str, Any], error: str) -> None:
    shop = await with_shop()
    shop.node.time += 61
    given = {name: shop.node.token if value == "ROOT" else value for name, value in asked.items()}
    assert (await shop.authorize(400, **given))["error"] == error


@pytest.mark.parametrize(
    ("asked", "status", "error"),
    [
        ({"client_secret": "x"}, 401, "invalid_client"),
        ({"client_id": "x"}, 401, "invalid_client"),
        ({"grant_type": "password"}, 400, "unsupported_grant_type"),
        ({"code": "x"}, 400, "invalid_grant"),
        ({"redirect_uri": URI + "/x"}, 400, "invalid_grant"),
    ],
)
async def test_a_code_is_redeemed_by_its_client_only(asked: dict[str, Any], status: int, error: str) -> None:
    shop = await with_shop()
    code = (await shop.authorize())["code"]
    assert (await shop.redeem(**{"code": code, "status": status, **asked}))["error"] == error


async def test_expired_authorization_codes_are_swept() -> None:
    shop = await with_shop()
    code = (await shop.authorize())["code"]
    await shop.authorize()
    shop.node.time += CODE_S
    assert (await shop.redeem(code, 400))["error"] == "invalid_grant"
    before = {key.key_id for key in (await shop.keys()).keys}
    shop.node.time += 24 * 3600
    await run_due_work(shop.node.housekeeper())
    assert not await shop.node.core._committer.transaction().view("local/oidc-code").list("")
    after = {key.key_id for key in (await shop.keys()).keys}
    assert before < after  # the previously published next key signs, and a new next key exists


async def test_client_requires_assignment() -> None:
    shop = await with_shop()
    group = (await shop.node.ask("update", "identity/group", {"member_entity_ids": [shop.entity]}))["id"]
    await shop.node.ask("update", "identity/oidc/assignment/staff", {"group_ids": "none"})
    await shop.register(assignments=["staff"])
    assert (await shop.authorize(400))["error"] == "access_denied"
    await shop.node.ask("update", "identity/oidc/assignment/staff", {"group_ids": group})
    await shop.authorize()
    with pytest.raises(FailedPrecondition, match="client shop"):
        await shop.node.ask("delete", "identity/oidc/assignment/staff")


async def test_unassigned_entity_is_hidden_from_clients() -> None:
    shop = await with_shop()
    await shop.node.ask("update", "identity/oidc/assignment/staff", {"entity_ids": shop.entity})
    await shop.register(assignments=["staff"])
    access, code = (
        (await shop.redeem((await shop.authorize())["code"]))["access_token"],
        (await shop.authorize())["code"],
    )
    await shop.node.ask("update", "identity/oidc/assignment/staff", {"entity_ids": "none"})
    assert (await shop.redeem(code, 400))["error"] == "invalid_grant"
    assert body(await shop.ask("read", "provider/default/userinfo", token=access), 403)["error"] == "access_denied"


async def test_child_token_does_not_count_as_new_login() -> None:
    shop = await with_shop()
    await shop.node.ask(
        "update", "sys/policies/acl/more", {"policy": 'path "auth/token/create" { capabilities = ["update"] }'}
    )
    await shop.node.ask("update", f"identity/entity/id/{shop.entity}", {"policies": "more"})
    shop.node.time += 61
    child = await shop.node.token_by("auth/token/create", {}, token=shop.ada)
    assert (await shop.authorize(400, token=child, max_age=60))["error"] == "max_age_violation"
    await shop.authorize(token=child, max_age=62)


async def test_identity_token_has_subject_and_audience() -> None:
    shop = await with_shop()
    template = '{"groups": {{identity.entity.groups.names}}}'
    await shop.node.ask("update", "identity/oidc/role/ci", {"key": "fast", "template": template, "ttl": "1h"})
    given = (await shop.ask("read", "token/ci", token=shop.ada)).data
    assert given is not None
    said = await shop.read(given["token"], given["client_id"], "")
    assert (said["sub"], said["groups"], said["iss"]) == (shop.entity, [], f"{ISSUER}/v1/identity/oidc")
    asked = {"token": given["token"], "client_id": given["client_id"]}
    assert body(await shop.ask("update", "introspect", asked)) == {"active": True}
    assert not body(await shop.ask("update", "introspect", {**asked, "client_id": "other"}))["active"]
    assert not body(await shop.ask("update", "introspect", {"token": given["token"][:-4] + "AAAA"}))["active"]
    await shop.node.ask("update", "identity/oidc/key/fast/rotate", {"verification_ttl": "10m"})
    assert body(await shop.ask("update", "introspect", asked))["active"]
    shop.node.time += 601
    assert not body(await shop.ask("update", "introspect", asked))["active"]
    with pytest.raises(FailedPrecondition, match="no entity"):
        await shop.ask("read", "token/ci")


async def test_discovery_document_lists_endpoints() -> None:
    shop = await with_shop()
    found = body(await shop.ask("read", "provider/default/.well-known/openid-configuration", token=""))
    issuer = f"{ISSUER}/v1/identity/oidc/provider/default"
    assert found["issuer"] == issuer
    assert found["token_endpoint"] == f"{issuer}/token"
    assert found["authorization_endpoint"] == f"{ISSUER}/ui/vault/identity/oidc/provider/default/authorize"
    assert found["scopes_supported"] == ["profile", "openid"]
    await shop.node.ask("update", "identity/oidc/config", {"issuer": ""})
    with pytest.raises(FailedPrecondition, match="identity/oidc/config"):
        await shop.ask("read", "provider/default/.well-known/openid-configuration", token="")
    with pytest.raises(NotFound):
        await shop.ask("read", "provider/none/.well-known/openid-configuration", token="")


@pytest.mark.parametrize(
    ("path", "data", "words"),
    [
        ("scope/x", {"template": '{"sub": "root"}'}, "may not set sub"),
        ("scope/x", {"template": '{"x": "{{identity.entity.name}}"}'}, "unquoted"),
        ("scope/x", {"template": '{"x": {{identity.entity.colour}}}'}, "no such template"),
        ("scope/openid", {"description": "x"}, "built in"),
        ("client/x", {"redirect_uris": "/callback"}, "absolute URLs"),
        ("client/x", {"redirect_uris": "javascript:alert(1)"}, "absolute URLs"),
        ("client/x", {"assignments": "none"}, "no such assignment"),
        ("client/x", {"key": "none"}, "no such signing key"),
        ("config", {"issuer": "vault.example"}, "issuer must consist"),
        ("provider/x", {"scopes_supported": "none"}, "no such scope"),
    ],
)
async def test_invalid_settings_are_rejected(path: str, data: dict[str, Any], words: str) -> None:
    shop = await with_shop()
    with pytest.raises(InvalidArgument, match=words):
        await shop.node.ask("update", f"identity/oidc/{path}", data)


def test_authorization_code_does_not_display_its_secret() -> None:
    now = datetime(2027, 1, 1, tzinfo=UTC)
    code = Code(
        provider="p",
        client_id="c",
        entity_id="e",
        redirect_uri=URI,
        scopes=(),
        nonce="n",
        challenge=VERIFIER,
        method="plain",
        auth_time=now,
        created=now,
    )
    assert VERIFIER not in repr(code)


def test_metadata_cannot_set_reserved_claims() -> None:
    somebody = Subject("1", "ada", {"nonce": "x"})
    with pytest.raises(InvalidArgument, match="may not set nonce"):
        claims.of("{{identity.entity.metadata}}", somebody, datetime(2027, 1, 1, tzinfo=UTC))


def test_claim_values_are_json_quoted() -> None:
    subject = Subject(
        "id", 'A"da', {"a.b": "x"}, {"acc": AliasFacts("1", "ada", {"k": "v"})}, (GroupFacts("g", "staff"),)
    )
    template = """{"name": {{identity.entity.name}}, "all": [{{ identity.entity.metadata.a.b }},
        {{identity.entity.groups.ids}}], "alias": {{identity.entity.aliases.acc.metadata.k}},
        "none": {{identity.entity.aliases.other.name}},
        "until": {{time.now.plus.1h}}, "since": {{time.now.minus.30s}}}"""
    found = claims.of(template, subject, datetime.fromtimestamp(1000, UTC))
    assert found == {"name": 'A"da', "all": ["x", ["g"]], "alias": "v", "none": "", "until": 4600, "since": 970}


async def test_tokens_stay_verifiable_when_their_key_changes_its_algorithm() -> None:
    shop = await with_shop()
    before = (await shop.redeem((await shop.authorize())["code"]))["id_token"]
    await shop.ask("update", "key/fast", {"algorithm": "ES384"})
    after = (await shop.redeem((await shop.authorize())["code"]))["id_token"]
    assert jwt.get_unverified_header(after)["alg"] == "ES384"
    assert (await shop.read(before, shop.client["client_id"]))["sub"] == shop.entity
    assert (await shop.keys())[jwt.get_unverified_header(after)["kid"]].algorithm_name == "ES384"
