"""JWT and OIDC logins grant what they grant in a real Vault that has the same provider."""

import threading
import time
from collections.abc import Iterator
from typing import Any
from urllib.parse import parse_qs, urlsplit

import hvac
import pytest
from structlog.testing import capture_logs
from support.fakes.issuer import Issuer, issuer
from support.node.core_node import CoreNode
from support.servers.vault_server import VaultServer, vault_server
from support.vault.login_pair import LoginPair

from holdfast.auth.jwt import JwtMethod
from holdfast.auth.jwt.browser import COMMAND_URI
from holdfast.core.outbound.breaker import FAILURES_TO_OPEN
from holdfast.proto.errors import Unauthenticated

pytestmark = [pytest.mark.both_modes, pytest.mark.usefixtures("vault_mode")]

CLIENT = {"oidc_client_id": "us", "oidc_client_secret": "a secret: +&="}
PROFILE = {"sub": "ada", "email": "ada@example.com", "groups": ["ops"]}
MAPS_EMAIL = {"claim_mappings": {"email": "email"}}


@pytest.fixture(scope="module")
def vault() -> Iterator[VaultServer]:
    with vault_server() as server:
        yield server


@pytest.fixture
def provider() -> Iterator[Issuer]:
    with issuer() as server:
        yield server


def signed(provider: Issuer, **claims: Any) -> str:
    now = int(time.time())
    return provider.token(**{"iss": provider.url, "sub": "ada", "aud": "us", "iat": now, "exp": now + 3600} | claims)


async def mounted(vault: VaultServer, provider: Issuer, **config: Any) -> LoginPair:
    node = await CoreNode(methods=[JwtMethod()]).bootstrap()
    node.time = time.time() + 1800  # within the validity of every token of the test
    pair = LoginPair(node, vault)
    await pair.enable("jwt", oidc_discovery_url=provider.url, jwt_supported_algs="ES256", **config)
    await pair.add_external_group("ops")
    role = {"role_type": "jwt", "user_claim": "sub", "bound_audiences": "us"}
    await pair.write("role/plain", **role)
    await pair.write("role/grouped", **role, groups_claim="groups")
    return pair


async def identity_policies(pair: LoginPair, logins: tuple[dict[str, Any], ...], action: str = "lookup") -> list[Any]:
    """Look up or renew the node's and Vault's token, and return their identity policies afterwards."""
    ours, theirs = ({"token": auth["client_token"]} for auth in logins)
    await pair.node.core.handle(pair.node.request("update", f"auth/token/{action}", ours))
    pair.vault.write_data(f"auth/token/{action}", data=theirs)
    tokens = (
        await pair.node.ask("update", "auth/token/lookup", ours),
        pair.vault.write_data("auth/token/lookup", data=theirs)["data"],
    )
    return [token.get("identity_policies") or [] for token in tokens]


async def test_login_without_groups_ends_external_memberships(vault: VaultServer, provider: Issuer) -> None:
    pair = await mounted(vault, provider)
    earlier = await pair.login("login", role="grouped", jwt=signed(provider, groups=["ops"]))
    assert await identity_policies(pair, earlier, "renew") == [["ops"], ["ops"]]
    assert await pair.policies("login", role="plain", jwt=signed(provider)) == [["default"]] * 2
    assert await identity_policies(pair, earlier) == [[], []]


@pytest.mark.parametrize(("first", "last"), [("grouped", "plain"), ("plain", "grouped")])
async def test_renewal_keeps_the_groups_of_the_last_login_unlike_vault(
    vault: VaultServer, provider: Issuer, first: str, last: str
) -> None:
    pair = await mounted(vault, provider)
    earlier = await pair.login("login", role=first, jwt=signed(provider, groups=["ops"]))
    await pair.login("login", role=last, jwt=signed(provider, groups=["ops"]))
    granted = {"grouped": ["ops"], "plain": []}
    assert await identity_policies(pair, earlier, "renew") == [granted[last], granted[first]]


@pytest.mark.parametrize("name", ["a\u3000b", "a\u00a0b", "\U0001f469\u200d\U0001f4bb", "a\u200cb", "\U0001fae9"])
async def test_user_claim_may_have_any_space_or_joiner(vault: VaultServer, provider: Issuer, name: str) -> None:
    pair = await mounted(vault, provider)
    ours, theirs = await summaries(pair, *await pair.login("login", role="plain", jwt=signed(provider, sub=name)))
    assert ours == theirs
    assert ours["alias"] == name


async def summaries(pair: LoginPair, ours: Any, theirs: Any) -> list[dict[str, Any]]:
    """Return the alias, the policies and the metadata of the node's and Vault's login, or nothing for a rejection."""
    entities = (
        ours and await pair.node.ask("read", f"identity/entity/id/{ours['entity_id']}"),
        theirs and pair.vault.read(f"identity/entity/id/{theirs['entity_id']}")["data"],
    )
    return [
        {"alias": entity["aliases"][0]["name"], "policies": auth["policies"], **auth["metadata"]} if auth else {}
        for auth, entity in zip((ours, theirs), entities, strict=True)
    ]


async def browser_logins(
    vault: VaultServer, provider: Issuer, role: dict[str, Any], **id_claims: Any
) -> list[dict[str, Any]]:
    def authorize(response: dict[str, Any]) -> dict[str, str]:
        query = parse_qs(urlsplit(response["auth_url"]).query)
        provider.id_token = signed(provider, nonce=query["nonce"][0], **id_claims)
        return {"state": query["state"][0], "code": "any"}

    pair = await mounted(vault, provider, **CLIENT)
    await pair.write("role/web", **{"user_claim": "sub"} | role, role_type="oidc", allowed_redirect_uris=COMMAND_URI)
    path = f"{pair.mount}/oidc"
    request = {"role": "web", "redirect_uri": COMMAND_URI}
    callback = authorize(await pair.node.ask("update", f"{path}/auth_url", request, token=""))
    try:
        ours = await pair.node.auth(f"{path}/callback", callback, token="")
        await pair.node.auth("auth/token/renew-self", token=ours["client_token"])
    except Unauthenticated:
        ours = {}
    callback = authorize(pair.vault.write_data(f"{path}/auth_url", data=request)["data"])
    try:
        theirs = pair.vault.adapter.get(f"/v1/{path}/callback", params=callback)["auth"]
    except hvac.exceptions.InvalidRequest:
        theirs = {}
    return await summaries(pair, ours, theirs)


@pytest.mark.parametrize("is_signed", [False, True])
@pytest.mark.parametrize(
    "role", [{"user_claim": "email"}, {"groups_claim": "groups"}, {"bound_claims": {"/groups/0": "ops"}}, MAPS_EMAIL]
)
async def test_userinfo_supplies_missing_claims(
    vault: VaultServer, provider: Issuer, role: dict[str, Any], is_signed: bool
) -> None:
    claims = PROFILE | {"exp": 1, "nbf": 2**39, "aud": ["another"]}
    provider.userinfo = provider.token(**claims) if is_signed else claims
    ours, theirs = await browser_logins(vault, provider, role)
    assert ours == theirs != {}


@pytest.mark.parametrize(
    "userinfo",
    [
        PROFILE | {"sub": "eve"},
        PROFILE | {"sub": None},
        PROFILE | {"iss": "x"},
        Issuer().token(**PROFILE),
        "",
        401,
        500,
    ],
    ids=["other-user", "no-user", "other-issuer", "other-key", "empty", "401", "500"],
)
async def test_unusable_userinfo_is_ignored(vault: VaultServer, provider: Issuer, userinfo: Any) -> None:
    provider.userinfo = userinfo
    expected = {"alias": "ada", "policies": ["default"], "role": "web"}
    with capture_logs() as events:
        assert await browser_logins(vault, provider, MAPS_EMAIL) == [expected] * 2
    assert "fallback_in_use" in [event["event"] for event in events]
    assert await browser_logins(vault, provider, {"groups_claim": "groups"}) == [{}, {}]
    assert await browser_logins(vault, provider, {"bound_claims": {"email": PROFILE["email"]}}) == [{}, {}]


async def test_token_endpoint_does_not_close_the_breaker_of_userinfo(
    vault: VaultServer, provider: Issuer, monkeypatch: pytest.MonkeyPatch
) -> None:
    respond = provider.respond

    def disconnect_userinfo(path: str, authorization: str, body: bytes) -> tuple[int, str, bytes]:
        if path == "/userinfo":
            raise TimeoutError  # the server closes the connection
        return respond(path, authorization, body)

    monkeypatch.setattr(provider, "respond", disconnect_userinfo)
    provider.userinfo = PROFILE
    pair = await mounted(vault, provider, **CLIENT)
    await pair.write("role/web", user_claim="sub", role_type="oidc", allowed_redirect_uris=COMMAND_URI, **MAPS_EMAIL)
    request = {"role": "web", "redirect_uri": COMMAND_URI}
    with capture_logs() as events:
        for _ in range(FAILURES_TO_OPEN):
            pending = await pair.node.ask("update", f"{pair.mount}/oidc/auth_url", request, token="")
            query = parse_qs(urlsplit(pending["auth_url"]).query)
            provider.id_token = signed(provider, nonce=query["nonce"][0])
            await pair.node.auth(f"{pair.mount}/oidc/callback", {"state": query["state"][0], "code": "any"}, token="")
    assert "circuit_breaker_open" in [event["event"] for event in events]


@pytest.mark.mode_difference("OIDC UserInfo")
async def test_userinfo_replaces_claims_in_vault_mode(vault: VaultServer, provider: Issuer, applies: bool) -> None:
    provider.userinfo = PROFILE
    ours, theirs = await browser_logins(vault, provider, MAPS_EMAIL | {"groups_claim": "groups"}, email="in-token")
    assert theirs["email"] == PROFILE["email"]
    assert ours == (theirs if applies else theirs | {"email": "in-token"})


async def test_mapped_list_in_userinfo_does_not_reject_the_login(vault: VaultServer, provider: Issuer) -> None:
    provider.userinfo = PROFILE
    logins = await browser_logins(vault, provider, {"claim_mappings": {"groups": "groups"}})
    assert logins == [{"alias": "ada", "policies": ["default"], "role": "web"}, {}]


@pytest.mark.parametrize("advertised", [None, ["client_secret_post"]])
@pytest.mark.parametrize("method", ["client_secret_basic", "client_secret_post"])
async def test_client_authenticates_as_the_provider_requires(
    vault: VaultServer, provider: Issuer, method: str, advertised: list[str] | None
) -> None:
    provider.client = (method, CLIENT["oidc_client_secret"])
    provider.discovery = {"token_endpoint_auth_methods_supported": advertised}
    ours, theirs = await browser_logins(vault, provider, {})
    assert ours == theirs != {}


async def test_device_flow_uses_userinfo_and_the_advertised_method(vault: VaultServer, provider: Issuer) -> None:
    provider.client = ("client_secret_post", CLIENT["oidc_client_secret"])
    provider.discovery = {
        "token_endpoint_auth_methods_supported": ["client_secret_post"],
        "device_authorization_endpoint": f"{provider.url}/device",
    }
    provider.userinfo = PROFILE
    provider.id_token = signed(provider)
    pair = await mounted(vault, provider, **CLIENT)
    await pair.node.ask("update", f"{pair.mount}/role/grouped", {"role_type": "oidc", "callback_mode": "device"})
    pending = await pair.node.ask("update", f"{pair.mount}/oidc/auth_url", {"role": "grouped"}, token="")
    auth = await pair.node.auth(f"{pair.mount}/oidc/poll", {"state": pending["state"]}, token="")
    assert auth["identity_policies"] == ["ops"]
    assert provider.rejected_clients == 0


async def test_login_with_a_known_key_does_not_wait_for_other_key_sets(provider: Issuer) -> None:
    node = await CoreNode(methods=[JwtMethod()]).bootstrap()
    node.time = time.time() + 1800
    await node.ask("update", "sys/auth/jwt", {"type": "jwt"})
    await node.ask("update", "auth/jwt/role/app", {"role_type": "jwt", "user_claim": "sub", "bound_audiences": "us"})
    with issuer() as other:
        other.rotate()  # to another key ID
        pairs = [{"jwks_url": f"{server.url}/keys"} for server in (other, provider)]
        await node.ask("update", "auth/jwt/config", {"jwks_pairs": pairs, "jwt_supported_algs": "ES256"})
        node.time += 60
        await node.auth("auth/jwt/login", {"role": "app", "jwt": signed(provider)}, token="")
        assert other.asked == 1

        other.keys = Issuer().keys
        assert other.keys.keys() == provider.keys.keys()
        await node.auth("auth/jwt/login", {"role": "app", "jwt": signed(other)}, token="")


async def test_key_sets_are_fetched_concurrently(provider: Issuer, monkeypatch: pytest.MonkeyPatch) -> None:
    node = await CoreNode(methods=[JwtMethod()]).bootstrap()
    node.time = time.time() + 1800
    pairs = [{"jwks_url": f"{provider.url}/{name}"} for name in ("first", "second")]
    await node.ask("update", "sys/auth/jwt", {"type": "jwt"})
    await node.ask("update", "auth/jwt/role/app", {"role_type": "jwt", "user_claim": "sub", "bound_audiences": "us"})
    await node.ask("update", "auth/jwt/config", {"jwks_pairs": pairs, "jwt_supported_algs": "ES256"})
    all_requested = threading.Barrier(len(pairs), timeout=10)
    answer = provider.answer

    def answer_together(path: str) -> bytes:
        all_requested.wait()
        return answer(path)

    monkeypatch.setattr(provider, "answer", answer_together)
    provider.rotate()
    node.time += 60
    await node.auth("auth/jwt/login", {"role": "app", "jwt": signed(provider)}, token="")
