"""Key sources, response modes and `provider_config` of the `jwt` auth method, with providers on loopback."""

import json
from collections.abc import Iterator
from typing import Any
from urllib.parse import parse_qs, urlsplit

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from support.fakes.issuer import Issuer, issuer
from support.fakes.stub_http_server import ReceivedRequest, stub_http_server
from support.node.cloud_identity import cloud_identity_for
from support.node.core_node import CoreNode

from holdfast.auth.common import jwt_keys
from holdfast.auth.jwt import JwtMethod, providers
from holdfast.auth.jwt.browser import COMMAND_URI
from holdfast.common import http
from holdfast.core.outbound import http_calls
from holdfast.core.plugin.helpers.credentials import node_identity
from holdfast.proto.errors import InvalidArgument, Unauthenticated, Unavailable

UI_URI = "https://holdfast.example.com/ui/vault/auth/jwt/oidc/callback"
CALLBACK = "auth/jwt/oidc/callback"


@pytest.fixture(scope="module")
def provider() -> Iterator[Issuer]:
    with issuer() as server:
        yield server


async def node_with(config: dict[str, Any], **role: Any) -> CoreNode:
    node = await CoreNode(methods=[JwtMethod()]).bootstrap()
    await node.ask("update", "sys/auth/jwt")
    await node.ask("update", "auth/jwt/config", {"default_role": "app", **config})
    await node.ask("update", "auth/jwt/role/app", {"user_claim": "sub", "bound_audiences": "us", **role})
    return node


def token_of(node: CoreNode, signer: Issuer, **claims: Any) -> str:
    return signer.token(**{"sub": "ada", "aud": "us", "iss": signer.url, "exp": int(node.time) + 60} | claims)


async def groups_of(node: CoreNode, token: str, **data: str) -> list[str] | str:
    """Return the groups of a login, or the reason why it is rejected."""
    result = await node.ask("update", "auth/jwt/explain/app", {"jwt": token, **data})
    return result["groups"] if result["accepted"] else result["reason"]


async def test_jwks_pairs_accept_each_key_set_until_it_is_removed(provider: Issuer) -> None:
    with issuer() as other:
        pairs = [{"jwks_url": f"{signer.url}/keys"} for signer in (provider, other)]
        node = await node_with({"jwks_pairs": pairs})
        for signer in (provider, other):
            assert await groups_of(node, token_of(node, signer)) == []
        await node.ask("update", "auth/jwt/config", {"jwks_pairs": pairs[1:]})
        assert await groups_of(node, token_of(node, other)) == []
        with pytest.raises(Unauthenticated):
            await node.auth("auth/jwt/login", {"role": "app", "jwt": token_of(node, provider)}, token="")


@pytest.mark.parametrize(("use", "count"), [("sig", 1), ("jwt-svid", 1), ("enc", 0)])
def test_only_encryption_keys_are_excluded(use: str, count: int) -> None:
    (key,) = json.loads(Issuer().answer("/keys"))["keys"]
    assert len(jwt_keys.parse(json.dumps({"keys": [key | {"use": use}]}))) == count


@pytest.mark.parametrize("location", ["/keys", "https://other.test/keys", "http://issuer.test/keys", "/moved"])
def test_key_fetch_follows_redirects_within_one_origin(monkeypatch: pytest.MonkeyPatch, location: str) -> None:
    def transport(method: str, url: str, **_: Any) -> http.Response:
        is_keys = url.endswith("/keys")
        return http.Response(200 if is_keys else 302, {"Location": location}, Issuer().answer("/keys"))

    monkeypatch.setattr(http_calls, "request", transport)
    if location == "/keys":
        assert jwt_keys.parse(jwt_keys.fetch_jwks("https://issuer.test/moved", "", ""))
    else:
        with pytest.raises(Unavailable, match="302"):
            jwt_keys.fetch_jwks("https://issuer.test/moved", "", "")


@pytest.mark.parametrize(("name", "claim"), [("ibmisam", "a b"), ("secureauth", "a,b")])
async def test_groups_in_one_string_are_split(provider: Issuer, name: str, claim: str) -> None:
    config = {"jwks_url": f"{provider.url}/keys", "provider_config": {"provider": name}}
    node = await node_with(config, groups_claim="groups")
    assert await groups_of(node, token_of(node, provider, groups=claim)) == ["a", "b"]


async def test_azure_groups_are_fetched_only_from_microsoft_graph(monkeypatch: pytest.MonkeyPatch) -> None:
    def graph(method: str, url: str, headers: dict[str, str], **_: Any) -> http.Response:
        is_allowed = (method, headers["Authorization"]) == ("POST", "Bearer access")
        return http.Response(200 if is_allowed else 401, {}, json.dumps({"value": [url]}).encode())

    monkeypatch.setattr(http_calls, "request", graph)
    signer, access = Issuer(), {"distributed_claim_access_token": "access"}
    config = {"jwt_validation_pubkeys": [signer.pem()], "provider_config": {"provider": "azure"}}
    node = await node_with(config, groups_claim="groups")

    def overflowing(endpoint: str) -> str:
        return token_of(node, signer, _claim_names={"groups": "s"}, _claim_sources={"s": {"endpoint": endpoint}})

    token = overflowing("https://graph.windows.net/t/users/u/getMemberObjects")
    assert await groups_of(node, token, **access) == ["https://graph.microsoft.com/v1.0/t/users/u/getMemberObjects"]
    assert "no groups" in await groups_of(node, token, distributed_claim_access_token="wrong")
    assert "neither" in await groups_of(node, overflowing("https://graph.microsoft.com.test/x"), **access)
    assert await groups_of(node, token_of(node, signer, groups=["a"])) == ["a"]
    await node.ask(
        "update", "auth/jwt/config", config | {"provider_config": {"provider": "azure", "fetch_groups": True}}
    )
    assert await groups_of(node, token, **access) == ["https://graph.microsoft.com/v1.0/me/getMemberObjects"]


async def test_google_groups_and_custom_schemas(provider: Issuer, monkeypatch: pytest.MonkeyPatch) -> None:
    key = rsa.generate_private_key(65537, 2048)
    pages = {("ada", ""): ["a"], ("ada", "next"): ["b"], ("a", ""): ["parent", "b"], ("parent", ""): ["too-deep"]}

    def google(request: ReceivedRequest) -> tuple[int, bytes]:
        if request.path == "/token":
            (assertion,) = parse_qs(request.body.decode())["assertion"]
            grant = jwt.decode(
                assertion,
                jwt.Key.load(key.public_key(), "RS256"),
                ["RS256"],
                {"verify_exp": False, "verify_iat": False},
                audience=f"{url}/token",
            )
            return 200, json.dumps({"access_token": grant["sub"]}).encode()
        query = {name: value for name, (value,) in parse_qs(urlsplit(request.path).query).items()}
        page = (query.get("userKey", ""), query.get("pageToken", ""))
        body = {"groups": [{"email": name} for name in pages.get(page, ())], "customSchemas": {"Work": {"team": "ops"}}}
        body |= {"nextPageToken": "next"} if page == ("ada", "") else {}
        return 200 if request.headers["Authorization"] == "Bearer admin" else 401, json.dumps(body).encode()

    with stub_http_server(google) as url:
        monkeypatch.setattr(providers, "DIRECTORY_URL", url)
        pem = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()
        account = json.dumps({"client_email": "robot", "private_key": pem, "token_uri": f"{url}/token"})
        options = {"provider": "gsuite", "gsuite_admin_impersonate": "admin", "groups_recurse_max_depth": "1"}
        options |= {"fetch_groups": "true", "fetch_user_info": "true", "user_custom_schemas": "Work"}
        config = {"jwks_url": f"{provider.url}/keys", "provider_config": options | {"gsuite_service_account": account}}
        node = await node_with(config, groups_claim="groups", bound_claims={"/Work/team": "ops"})
        assert await groups_of(node, token_of(node, provider)) == ["a", "b", "parent"]
    assert (await node.ask("read", "auth/jwt/config"))["provider_config"] == options
    with pytest.raises(InvalidArgument, match="own files"):
        await node.ask(
            "update", "auth/jwt/config", config | {"provider_config": options | {"gsuite_service_account": "/key"}}
        )


@pytest.mark.vault_mode(False)
@pytest.mark.parametrize(("principal", "group"), [("", "Bearer node"), ("robot", "Bearer robot as admin")])
async def test_only_vault_mode_asks_google_with_the_nodes_identity(
    provider: Issuer, monkeypatch: pytest.MonkeyPatch, principal: str, group: str
) -> None:
    def google(request: ReceivedRequest) -> tuple[int, bytes]:
        body: dict[str, Any] = {"groups": [{"email": request.headers.get("Authorization")}]}
        if request.path.startswith("/metadata"):
            body = {"access_token": "node"}
        elif request.path == "/robot:signJwt" and request.headers["Authorization"] == "Bearer node":
            body = {"signedJwt": "{iss} as {sub}".format_map(json.loads(json.loads(request.body)["payload"]))}
        elif request.path == "/token":
            body = {"access_token": parse_qs(request.body.decode())["assertion"][0]}
        return 200, json.dumps(body).encode()

    with stub_http_server(google) as url:
        monkeypatch.setattr(node_identity, "GOOGLE_URL", f"{url}/metadata")
        for name, path in (("DIRECTORY_URL", ""), ("SIGNING_URL", ""), ("TOKEN_URL", "/token")):
            monkeypatch.setattr(providers, name, url + path)
        options = {"provider": "gsuite", "fetch_groups": True, "gsuite_admin_impersonate": "admin"}
        keys = {"jwks_url": f"{provider.url}/keys"}
        config = keys | {"provider_config": options | {"impersonate_principal": principal}}
        node = await node_with(keys, groups_claim="groups")
        with pytest.raises(InvalidArgument, match="only Vault mode"):
            await node.ask("update", "auth/jwt/config", config)
        await node.ask("update", "sys/config/vault-mode", {"enabled": True})
        await node.ask("update", "auth/jwt/config", config)
        assert await groups_of(node, token_of(node, provider)) == [group]

        await node.ask("update", "sys/namespaces/team")
        await node.ask("update", "team/sys/auth/jwt")
        await node.ask("update", "team/auth/jwt/config", config)
        role = {"user_claim": "sub", "bound_audiences": "us", "groups_claim": "groups"}
        await node.ask("update", "team/auth/jwt/role/app", role)
        explanation = ("update", "team/auth/jwt/explain/app", {"jwt": token_of(node, provider)})
        assert "cloud_identity_namespaces" in (await node.ask(*explanation))["reason"]
        with cloud_identity_for("team"):
            assert (await node.ask(*explanation))["groups"] == [group]

        await node.ask("update", "sys/config/vault-mode", {"enabled": False})
        assert "only Vault mode" in await groups_of(node, token_of(node, provider))


@pytest.mark.parametrize("response_type", ["code", "id_token"])
@pytest.mark.parametrize("redirect_uri", [COMMAND_URI, UI_URI])
async def test_form_post_login(provider: Issuer, response_type: str, redirect_uri: str) -> None:
    config = {"oidc_discovery_url": provider.url, "oidc_client_id": "us", "oidc_response_mode": "form_post"}
    node = await node_with(config | {"oidc_response_types": response_type}, allowed_redirect_uris=redirect_uri)
    started = await node.ask("update", "auth/jwt/oidc/auth_url", {"redirect_uri": redirect_uri, "client_nonce": "n"})
    query = {name: value for name, (value,) in parse_qs(urlsplit(started["auth_url"]).query).items()}
    assert (query["response_mode"], query["response_type"]) == ("form_post", response_type)
    assert query["redirect_uri"] == redirect_uri.replace("/ui/vault/", "/v1/")
    provider.id_token = token_of(node, provider, nonce=query["nonce"])
    result = {"state": query["state"], "code": "any" if response_type == "code" else ""}
    if response_type == "id_token":
        for forged in (token_of(node, provider, nonce="other"), token_of(node, Issuer(), nonce=query["nonce"])):
            with pytest.raises(Unauthenticated):
                await node.ask("update", CALLBACK, result | {"id_token": forged}, token="")
    form = result | ({"id_token": provider.id_token} if response_type == "id_token" else {})
    relayed = await node.core.handle(node.request("update", CALLBACK, form, token=""))
    assert relayed.auth is None
    if redirect_uri == UI_URI:
        assert relayed.raw is not None
        assert dict(relayed.raw.headers)["Location"].startswith(f"{UI_URI}?state=")

    async def finish(client_nonce: str) -> Any:
        operation = "update" if redirect_uri == UI_URI else "read"
        return (
            await node.core.handle(node.request(operation, CALLBACK, result | {"client_nonce": client_nonce}, token=""))
        ).auth

    with pytest.raises(Unauthenticated):
        await finish("another client")
    assert await finish("n")
    with pytest.raises(Unauthenticated):
        await finish("n")
