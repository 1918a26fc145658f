"""OIDC browser logins against a provider that accepts any code. test_oidc_login.py uses a real provider."""

import asyncio
from collections.abc import Iterator
from contextlib import nullcontext
from typing import Any
from urllib.parse import parse_qs, urlsplit

import pytest
from support.fakes.issuer import Issuer, issuer
from support.node.core_node import CoreNode

from holdfast.auth.common import jwt_keys
from holdfast.auth.jwt import OidcMethod
from holdfast.auth.jwt.browser import COMMAND_URI, VALID_S
from holdfast.cluster.runtime import Runtime
from holdfast.core.logins import single_use
from holdfast.core.plugin.walking import scan_tree
from holdfast.engines.totp import TotpEngine
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, Unauthenticated
from holdfast.storage.keyring import Keyring
from holdfast.storage.transaction import Transaction


@pytest.fixture(scope="module")
def provider() -> Iterator[Issuer]:
    with issuer() as server:
        yield server


async def configure(node: CoreNode, provider: Issuer, namespace: str = "", **role: Any) -> CoreNode:
    config = {"oidc_discovery_url": provider.url, "oidc_client_id": "us", "default_role": "staff"}
    role = {"role_type": "oidc", "user_claim": "sub", "allowed_redirect_uris": COMMAND_URI, **role}
    for path, data in (
        ("sys/auth/oidc", {"type": "oidc"}),
        ("auth/oidc/config", config),
        ("auth/oidc/role/staff", role),
    ):
        await node.ask("update", path, data, namespace=namespace)
    return node


async def node_with(provider: Issuer, **role: Any) -> CoreNode:
    return await configure(await CoreNode(methods=[OidcMethod()]).bootstrap(), provider, **role)


async def begin(node: CoreNode, provider: Issuer, namespace: str = "", **claims: Any) -> str:
    """Start a login, prepare the provider's ID token, and return the state."""
    data = {"redirect_uri": COMMAND_URI}
    url = (await node.ask("update", "auth/oidc/oidc/auth_url", data, token="", namespace=namespace))["auth_url"]
    query = {name: value for name, (value,) in parse_qs(urlsplit(url).query).items()}
    times = {"iat": int(node.time), "exp": int(node.time) + 60}
    usual = {"sub": "ada", "aud": "us", "iss": provider.url, "nonce": query["nonce"], "team": "ops"}
    provider.id_token = provider.token(**usual | times | claims)
    return query["state"]


async def finish(node: CoreNode, state: str, namespace: str = "") -> dict[str, Any]:
    data = {"state": state, "code": "any"}
    request = node.request("read", "auth/oidc/oidc/callback", data, token="", namespace=namespace)
    auth = (await node.core.handle(request)).auth
    assert auth is not None
    return auth


@pytest.mark.parametrize(
    "claims",
    [
        {"iss": "https://elsewhere.example.com"},
        {"nonce": "another"},
        {"nonce": None},
        {"aud": "another"},
        {"aud": "api"},
        {"aud": ["us", "another"], "azp": "another"},
        {"team": "sales"},
        {"exp": 1_700_000_000},
    ],
)
async def test_an_id_token_must_be_for_this_client_login_and_role(provider: Issuer, claims: dict[str, Any]) -> None:
    node = await node_with(provider, bound_audiences="us,api", bound_claims={"team": "ops"})
    assert (await finish(node, await begin(node, provider, aud=["us", "api"], azp="us")))["client_token"]
    with pytest.raises(Unauthenticated):
        await finish(node, await begin(node, provider, **claims))


async def test_a_state_completes_one_login_on_any_node(provider: Issuer) -> None:
    keyring = Keyring.generate(Runtime().random_bytes)
    node = await configure(await CoreNode(methods=[OidcMethod()], keyring=keyring).bootstrap(), provider)
    other = CoreNode(node.consensus, methods=[OidcMethod()], keyring=keyring)
    state = await begin(node, provider)
    results = await asyncio.gather(finish(other, state), finish(other, state), return_exceptions=True)
    assert {type(result) for result in results} == {dict, Unauthenticated}
    for spelling in (state, f"{state}\n"):
        with pytest.raises(Unauthenticated, match="already completed"):
            await finish(node, spelling)


async def test_records_of_expired_logins_are_removed(provider: Issuer) -> None:
    node = await node_with(provider)
    for elapsed_s in (0, 0, VALID_S + 2 * single_use.WINDOW_S + 1):
        node.time += elapsed_s
        await finish(node, await begin(node, provider))
    view = Transaction(node.consensus, node.barrier).view("local")
    assert len([path async for path in scan_tree(view, single_use.PREFIX.removeprefix("local/"))]) == 1


async def test_a_state_is_valid_only_in_its_namespace(provider: Issuer) -> None:
    node = await node_with(provider)
    await node.ask("update", "sys/namespaces/team")
    await configure(node, provider, "team")
    state = await begin(node, provider, "team")
    with pytest.raises(Unauthenticated):
        await finish(node, state)
    assert (await finish(node, state, "team"))["client_token"]


async def test_the_role_must_allow_the_redirect_uri_at_both_steps(provider: Issuer) -> None:
    node = await node_with(provider)
    state = await begin(node, provider)
    await node.ask("update", "auth/oidc/role/staff", {"allowed_redirect_uris": "https://app.example.com/callback"})
    with pytest.raises(Unauthenticated):
        await finish(node, state)
    with pytest.raises(InvalidArgument, match="redirect_uri"):
        await begin(node, provider)


async def test_the_callback_returns_no_token_before_mfa(provider: Issuer) -> None:
    node = await configure(await CoreNode(methods=[OidcMethod()], engines=[TotpEngine()]).bootstrap(), provider)
    entity_id = (await finish(node, await begin(node, provider)))["entity_id"]
    method = (await node.ask("update", "identity/mfa/method/totp", {"issuer": "Example"}))["method_id"]
    secret = {"method_id": method, "entity_id": entity_id}
    url = (await node.ask("update", "identity/mfa/method/totp/admin-generate", secret))["url"]
    await node.ask("update", "sys/mounts/totp", {"type": "totp"})
    await node.ask("update", "totp/keys/phone", {"url": url})
    enforcement = {"mfa_method_ids": [method], "auth_method_types": ["oidc"]}
    await node.ask("update", "identity/mfa/login-enforcement/e", enforcement)
    pending = await finish(node, await begin(node, provider))
    assert not pending["client_token"]
    payload = {method: [(await node.ask("read", "totp/code/phone"))["code"]]}
    data = {"mfa_request_id": pending["mfa_requirement"]["mfa_request_id"], "mfa_payload": payload}
    assert await node.token_by("sys/mfa/validate", data, token="")


async def test_a_token_is_not_renewed_after_the_mount_changes_its_provider(provider: Issuer) -> None:
    node = await node_with(provider)
    token = (await finish(node, await begin(node, provider)))["client_token"]
    await node.auth("auth/token/renew-self", token=token)
    with issuer() as other:
        await node.ask("update", "auth/oidc/config", {"oidc_discovery_url": other.url, "oidc_client_id": "us"})
    with pytest.raises(FailedPrecondition, match="log in again"):
        await node.auth("auth/token/renew-self", token=token)


@pytest.mark.vault_mode(False)
async def test_a_role_without_a_type_accepts_both_kinds_of_login(provider: Issuer) -> None:
    node = await node_with(provider, role_type=None, bound_claims={"team": "ops"})
    claims = {"sub": "ada", "team": "ops", "iat": int(node.time), "exp": int(node.time) + 60}
    direct = await node.core.handle(
        node.request("update", "auth/oidc/login", {"jwt": provider.token(**claims)}, token="")
    )
    assert direct.auth is not None
    for auth in (direct.auth, await finish(node, await begin(node, provider))):
        await node.core.handle(node.request("update", "auth/token/renew-self", token=auth["client_token"]))
    with pytest.raises((InvalidArgument, Unauthenticated)):  # an ID token, whose audience the role does not bind
        await node.ask("update", "auth/oidc/login", {"jwt": provider.id_token}, token="")
    await node.ask("update", "auth/oidc/role/staff", {"role_type": "jwt"})
    with pytest.raises(InvalidArgument, match="not an OIDC role"):
        await begin(node, provider)


@pytest.mark.each_api
async def test_redirect_uris_do_not_open_a_jwt_role_to_oidc_logins(provider: Issuer, vault_api: bool) -> None:
    node = await node_with(provider, role_type="jwt", bound_claims={"team": "ops"})
    with pytest.raises(InvalidArgument, match="send role_type too") if vault_api else nullcontext():
        await node.ask("update", "auth/oidc/role/staff", {"allowed_redirect_uris": "https://app.example.test/done"})
    with pytest.raises(InvalidArgument, match="not an OIDC role"):
        await begin(node, provider)


async def test_a_role_without_a_type_or_bindings_accepts_only_oidc_logins(provider: Issuer) -> None:
    node = await node_with(provider, role_type=None)
    assert await finish(node, await begin(node, provider))
    assert (await node.ask("read", "auth/oidc/role/staff"))["role_type"] == "oidc"


async def test_an_expired_state_is_rejected_although_the_id_token_is_valid(provider: Issuer) -> None:
    node = await node_with(provider)
    state = await begin(node, provider, exp=int(node.time) + 10 * VALID_S)
    node.time += VALID_S + 1
    with pytest.raises(Unauthenticated):
        await finish(node, state)


async def test_a_login_does_not_complete_after_its_role_was_deleted(provider: Issuer) -> None:
    node = await node_with(provider)
    state = await begin(node, provider)
    await node.ask("delete", "auth/oidc/role/staff")
    with pytest.raises(Unauthenticated):
        await finish(node, state)


async def test_an_id_token_without_the_groups_claim_is_rejected(provider: Issuer) -> None:
    node = await node_with(provider, groups_claim="groups")
    await finish(node, await begin(node, provider, groups=["ops"]))
    with pytest.raises(Unauthenticated):
        await finish(node, await begin(node, provider))


@pytest.mark.parametrize(
    ("endpoint", "message"),
    [(None, "document has no authorization_endpoint"), ("ftp://127.0.0.1", "provider's authorization_endpoint must")],
)
async def test_unusable_endpoint_is_named(
    provider: Issuer, monkeypatch: pytest.MonkeyPatch, endpoint: str | None, message: str
) -> None:
    node = await node_with(provider)
    fetch = jwt_keys.fetch_discovery_document

    async def fetch_changed(*arguments: Any) -> dict[str, Any]:
        return await fetch(*arguments) | {"authorization_endpoint": endpoint}

    monkeypatch.setattr(jwt_keys, "fetch_discovery_document", fetch_changed)
    with pytest.raises(InvalidArgument, match=message):
        await begin(node, provider)


async def test_login_needs_userinfo_once_it_has_added_a_group(
    provider: Issuer, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def log_in(userinfo: list[str] | int) -> None:
        provider.userinfo = userinfo if isinstance(userinfo, int) else {"sub": "ada", "groups": userinfo}
        await finish(node, await begin(node, provider, groups=["staff", "ops"]))

    monkeypatch.setattr(provider, "userinfo", 401)
    node = await node_with(provider, groups_claim="groups")
    await node.ask("update", "sys/config/vault-mode", {"enabled": True})
    await log_in(["ops", "staff"])
    await log_in(500)
    await log_in(["ops", "staff", "suspended"])
    for status in (401, 500):
        with pytest.raises(Unauthenticated):
            await log_in(status)
    await log_in(["ops"])
    config = {"oidc_discovery_url": provider.url, "oidc_client_id": "us", "default_role": "staff"}
    await node.ask("update", "auth/oidc/config", config)
    await log_in(401)
