"""JWT logins: signatures, claims, key fetching and rejection reasons."""

import asyncio
import json
import threading
from collections.abc import Iterator
from contextlib import nullcontext
from typing import Any

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import rsa
from structlog.testing import capture_logs
from support.fakes.issuer import Issuer, issuer
from support.node.core_node import CoreNode

from holdfast.auth.common import jwt_keys as key_source
from holdfast.auth.common.jwt_claims import verify_jwt
from holdfast.auth.common.rejections import LoginRejected, login_path
from holdfast.auth.jwt import JwtMethod
from holdfast.core.plugin import HandlerContext, Login, PathSpec, StorageView, Text
from holdfast.proto.errors import InvalidArgument, Unauthenticated, Unavailable

CI = {"user_claim": "sub", "bound_audiences": "holdfast", "token_policies": "ci", "token_ttl": "20m"}


@pytest.fixture
def signer() -> Iterator[Issuer]:
    with issuer() as found:
        yield found


async def node_with(signer: Issuer, role: dict[str, Any] | None = None, **config: Any) -> CoreNode:
    node = await CoreNode(methods=[JwtMethod()]).bootstrap()
    await node.ask("update", "sys/auth/jwt", {"type": "jwt"})
    await node.ask("update", "auth/jwt/config", config or {"jwks_url": f"{signer.url}/keys"})
    await node.ask("update", "auth/jwt/role/ci", CI if role is None else role)
    return node


def token(node: CoreNode, signer: Issuer, **claims: Any) -> str:
    said = {"sub": "build-7", "aud": "holdfast", "iss": signer.url, "iat": int(node.time), "exp": int(node.time) + 600}
    said |= claims
    return signer.token(**{name: value for name, value in said.items() if value is not None})


async def login(node: CoreNode, shown: str, role: str = "ci") -> dict[str, Any]:
    return await node.auth("auth/jwt/login", {"role": role, "jwt": shown}, token="")


@pytest.mark.parametrize("source", ["jwks_url", "oidc_discovery_url", "jwt_validation_pubkeys"])
async def test_signed_jwt_gets_role_policies(signer: Issuer, source: str) -> None:
    values = {
        "jwks_url": f"{signer.url}/keys",
        "oidc_discovery_url": signer.url,
        "jwt_validation_pubkeys": [signer.pem()],
    }
    node = await node_with(signer, **{source: values[source], "bound_issuer": signer.url, "default_role": "CI"})
    found = await login(node, token(node, signer), role="")
    assert (found["policies"], found["lease_duration"]) == (["ci", "default"], 1200)
    assert found["metadata"] == {"role": "ci"}
    assert (await node.ask("read", "auth/jwt/config"))["bound_issuer"] == signer.url


async def test_concurrent_logins_with_one_jwt(signer: Issuer) -> None:
    node = await node_with(signer)
    shown = token(node, signer)
    await login(node, shown)
    node.consensus.commit_turns = 5
    await asyncio.gather(*(login(node, shown) for _ in range(20)))
    assert node.consensus.most_at_once == 20


class Tickets:
    """An auth method with single-use credentials."""

    type, kind, help = "tickets", "auth", "Tickets."

    def paths(self) -> list[PathSpec]:
        return [login_path("no", self.recognise, {"ticket": Text("It.", required=True)}, "Log in.")]

    async def recognise(self, ctx: HandlerContext, view: StorageView) -> Login:
        if await view.get(ctx.data["ticket"]) is not None:
            raise LoginRejected("it was shown before")
        view.put(ctx.data["ticket"], b"")
        return Login(alias="somebody")


async def test_single_use_proof_admits_one_concurrent_login() -> None:
    node = await CoreNode(methods=[Tickets()]).bootstrap()
    await node.ask("update", "sys/auth/tickets", {"type": "tickets"})
    shown = [node.auth("auth/tickets/login", {"ticket": "t"}, token="") for _ in range(20)]
    found = await asyncio.gather(*shown, return_exceptions=True)
    assert sum(isinstance(one, dict) for one in found) == 1
    assert sum(isinstance(one, Unauthenticated) for one in found) == 19


@pytest.mark.parametrize(
    ("claims", "role", "reason"),
    [
        ({"aud": "others"}, {}, "aud claim matches none"),
        ({"aud": None}, {}, "aud claim matches none"),
        ({"exp": 1_700_000_000, "iat": 1_699_999_000}, {}, "has expired"),
        ({"exp": None, "iat": None}, {}, "none of the claims exp"),
        ({"iat": None}, {}, "not valid yet"),  # as Vault: without iat and nbf it is valid for its last minutes only
        ({"nbf": 1_900_000_000}, {}, "not valid yet"),
        ({"iss": "https://elsewhere.example.com"}, {}, "iss claim does not match"),
        ({"sub": ""}, {}, "user_claim"),
        ({"sub": "ada\x1b[2J"}, {}, "control characters"),
        ({"sub": "a" * 513}, {}, "too long"),
        ({"exp": float("nan")}, {}, "out of range"),
        ({"exp": 10**400}, {}, "out of range"),
        ({}, {"bound_subject": "build-8"}, "sub claim does not match"),
        ({"env": "test"}, {"bound_claims": {"env": ["prod", "stage"]}}, "the claim env"),
        ({"ref": "tags/v1"}, {"bound_claims": {"ref": "heads/*"}, "bound_claims_type": "glob"}, "the claim ref"),
        ({"ref": "heads/main"}, {"bound_claims": {"ref": "heads/*"}}, "the claim ref"),
        ({}, {"token_bound_cidrs": "10.9.0.0/16"}, "token_bound_cidrs"),
    ],
)
async def test_jwt_that_mismatches_role_is_rejected_with_reason_only_for_operators(
    signer: Issuer, claims: dict[str, Any], role: dict[str, Any], reason: str
) -> None:
    node = await node_with(signer, CI | role, jwks_url=f"{signer.url}/keys", bound_issuer=signer.url)
    shown = token(node, signer, **claims)
    with pytest.raises(Unauthenticated) as refused, capture_logs() as logs:
        await login(node, shown)
    assert reason not in str(refused.value)
    assert [reason in line["reason"] for line in logs if line["event"] == "login_refused"] == [True]
    told = await node.ask("update", "auth/jwt/explain/ci", {"jwt": shown})
    assert not told["accepted"]
    assert reason in told["reason"]


async def test_signature_is_verified_without_algorithm_confusion(signer: Issuer) -> None:
    node = await node_with(signer, jwt_validation_pubkeys=[signer.pem()])
    right = token(node, signer)
    claims = jwt.decode(right, options={"verify_signature": False})
    other = Issuer()
    forged = [
        other.token(**claims),
        jwt.encode(claims, None, "none"),
        right[:-4] + ("AAAA" if right[-4:] != "AAAA" else "BBBB"),
        "not a token",
    ]
    for shown in forged:
        with pytest.raises(Unauthenticated):
            await login(node, shown)
    with pytest.raises(Unauthenticated):
        await login(node, right, role="unknown")
    await login(node, right)


async def test_published_private_rsa_key_admits_nobody_and_blocks_no_other_key(
    signer: Issuer, monkeypatch: pytest.MonkeyPatch
) -> None:
    leaked, sound = (rsa.generate_private_key(65537, 2048) for _ in range(2))
    published = [json.loads(jwt.algorithms.RSAAlgorithm.to_jwk(key)) for key in (leaked, sound.public_key())]
    monkeypatch.setattr(signer, "answer", lambda _path: json.dumps({"keys": published}).encode())
    node = await node_with(signer)
    claims = jwt.decode(token(node, signer), options={"verify_signature": False})
    forged, right = (jwt.encode(claims, jwt.Key.load(key, "RS256")) for key in (leaked, sound))
    with pytest.raises(Unauthenticated):
        await login(node, forged)
    await login(node, right)
    with pytest.raises(LoginRejected, match="contains a private key"):
        verify_jwt(forged, [leaked], ())


@pytest.mark.parametrize("is_private", [False, True])
async def test_published_private_key_verifies_nothing_and_is_logged_without_its_value(
    signer: Issuer, monkeypatch: pytest.MonkeyPatch, is_private: bool
) -> None:
    ((key_id, key),) = signer.keys.items()
    published = json.loads(jwt.algorithms.ECAlgorithm.to_jwk(key if is_private else key.public_key()))
    twin = json.loads(jwt.algorithms.ECAlgorithm.to_jwk(key.public_key())) | {"kid": key_id}
    monkeypatch.setattr(
        signer, "answer", lambda _path: json.dumps({"keys": [published | {"kid": key_id}, twin]}).encode()
    )
    with capture_logs() as logs:
        node = await node_with(signer)
    assert [line["key_ids"] for line in logs if line["event"] == "jwks_has_private_key"] == [[key_id]] * is_private
    assert published.get("d", published["x"]) not in str(logs)
    with pytest.raises(Unauthenticated) if is_private else nullcontext():
        await login(node, token(node, signer))


async def test_cached_keys_outlast_an_outage_by_24_hours(signer: Issuer) -> None:
    node = await node_with(signer)
    await login(node, token(node, signer))
    signer.status = 503
    node.time += key_source.FRESH_S + 24 * 3600 - 60
    await login(node, token(node, signer))
    node.time += 120
    with pytest.raises(Unavailable):
        await login(node, token(node, signer))
    signer.status = 200
    node.time += 60
    await login(node, token(node, signer))


async def test_claims_map_to_alias_groups_and_metadata(signer: Issuer) -> None:
    role = {
        "user_claim": "/user/mail",
        "groups_claim": "groups",
        "claim_mappings": {"/user/team": "team", "beta": "beta"},
        "bound_claims": {"/user/team": ["red", "blue"], "beta": True},
        "bound_audiences": ["holdfast", "others"],
    }
    node = await node_with(signer, role)
    shown = token(
        node,
        signer,
        user={"mail": "ada@example.com", "team": "red"},
        groups=["ops", "dev"],
        beta=True,
        aud=["x", "others"],
    )
    found = await login(node, shown)
    assert found["metadata"] == {"role": "ci", "team": "red", "beta": "true"}
    told = await node.ask("update", "auth/jwt/explain/ci", {"jwt": shown})
    assert (told["user"], told["groups"]) == ("ada@example.com", ["ops", "dev"])
    assert found["entity_id"]


async def test_jwks_is_cached_and_refetched_when_stale_or_key_is_unknown(signer: Issuer) -> None:
    node = await node_with(signer)
    asked = signer.asked
    for _ in range(3):
        await login(node, token(node, signer))
    assert signer.asked == asked
    signer.rotate()
    for _ in range(3):
        with pytest.raises(Unauthenticated):
            await login(node, token(node, signer))
    assert signer.asked == asked  # refetching is rate-limited
    node.time += 11
    await login(node, token(node, signer))
    assert signer.asked == asked + 1
    node.time += 3601
    signer.status = 500
    await login(node, token(node, signer))  # cached keys are used during the outage
    signer.rotate()
    node.time += 11
    with pytest.raises(Unavailable, match="HTTP status 500"):
        await login(node, token(node, signer))


async def test_jwks_is_refetched_when_a_key_is_replaced_under_the_same_id(signer: Issuer) -> None:
    node = await node_with(signer)
    old_token = token(node, signer)
    signer.keys = dict(zip(signer.keys, Issuer().keys.values(), strict=True))
    asked = signer.asked
    node.time += 11
    await login(node, token(node, signer))
    with pytest.raises(Unauthenticated):
        await login(node, old_token)
    assert signer.asked == asked + 1


async def test_logins_with_known_keys_do_not_wait_for_a_slow_server(
    signer: Issuer, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = await node_with(signer)
    node.time += 3601
    asked, answers = threading.Event(), threading.Event()
    real = key_source.fetch_jwks

    def slow(*where: str) -> str:
        asked.set()
        answers.wait(60)
        return real(*where)

    monkeypatch.setattr(key_source, "fetch_jwks", slow)
    first = asyncio.create_task(login(node, token(node, signer)))
    try:
        assert await asyncio.to_thread(asked.wait, 30)
        await asyncio.wait_for(login(node, token(node, signer, sub="build-8")), 30)
        assert not first.done()
    finally:
        answers.set()
    await first


async def test_key_fetches_are_rate_limited(signer: Issuer) -> None:
    node = await node_with(signer)
    other = Issuer()
    other.keys = {"strange": other.keys["key-1"]}
    strange = other.token(sub="x")
    for status, refusal in ((200, Unauthenticated), (500, Unavailable)):
        node.time += 11
        signer.status, asked = status, signer.asked
        for _ in range(3):
            with pytest.raises(refusal):
                await login(node, strange)
        assert signer.asked == asked + 1


@pytest.mark.parametrize(
    "config",
    [
        {},
        {"jwks_url": "ftp://keys.example.com/"},
        {"jwks_url": "file:///etc/passwd"},
        {"jwt_validation_pubkeys": "no key"},
        {"jwks_url": "https://keys.example.com", "jwt_validation_pubkeys": "no key"},
    ],
)
async def test_invalid_config_is_rejected(signer: Issuer, config: dict[str, Any]) -> None:
    node = await node_with(signer)
    with pytest.raises(InvalidArgument):
        await node.ask("update", "auth/jwt/config", config)
    await login(node, token(node, signer))


async def test_unbound_role_is_rejected(signer: Issuer) -> None:
    node = await node_with(signer)
    for role in ({"user_claim": "sub"}, {"bound_audiences": "holdfast"}):
        with pytest.raises(InvalidArgument):
            await node.ask("update", "auth/jwt/role/new", role)


async def test_role_accepts_vault_parameter_names(signer: Issuer) -> None:
    older = {"policies": "app", "ttl": "1h", "max_ttl": "2h", "num_uses": 3, "bound_cidrs": "127.0.0.0/8"}
    node = await node_with(signer, {"user_claim": "sub", "bound_audiences": "holdfast"} | older)
    role = await node.ask("read", "auth/jwt/role/ci")
    assert (role["token_policies"], role["token_ttl"], role["token_max_ttl"]) == (["app"], 3600, 7200)
    assert (role["token_num_uses"], role["token_bound_cidrs"]) == (3, ["127.0.0.0/8"])


async def test_renewal_fails_after_role_deletion(signer: Issuer) -> None:
    node = await node_with(signer)
    found = await login(node, token(node, signer))
    await node.core.handle(node.request("update", "auth/token/renew-self", token=found["client_token"]))
    await node.ask("delete", "auth/jwt/role/ci")
    with pytest.raises(Exception, match="log in again"):
        await node.core.handle(node.request("update", "auth/token/renew-self", token=found["client_token"]))


@pytest.mark.vault_mode(False)
async def test_a_role_without_a_type_accepts_a_jwt_even_if_it_has_redirect_uris(signer: Issuer) -> None:
    node = await node_with(signer, CI | {"allowed_redirect_uris": "http://localhost:8250/oidc/callback"})
    assert (await node.ask("read", "auth/jwt/role/ci"))["role_type"] == "jwt"
    assert await login(node, token(node, signer))
    await node.ask("update", "auth/jwt/role/ci", {"role_type": "oidc"})
    with pytest.raises((InvalidArgument, Unauthenticated)):
        await login(node, token(node, signer))
