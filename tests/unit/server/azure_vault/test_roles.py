"""Each built-in role allows its Azure operations and denies the rest, alone and beside the other roles."""

import base64
import re
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest
from support.clients.azure_in_process import Azure, new_vault

from holdfast.gateways.azure.config import AzureConfig
from holdfast.proto.errors import PermissionDenied
from holdfast.server.azure_vault.roles import role_policies

POLICIES = role_policies(AzureConfig())
ACTIONS = {
    "administrator": ".*",
    "reader": ".*/read",
    "secrets-officer": "secrets/.*",
    "secrets-user": "secrets/(read|get)",
    "crypto-officer": "(keys|rotation)/.*",
    "crypto-user": "keys/(read|update|backup|use|wrap)",
    "crypto-service-encryption-user": "keys/(read|wrap)",
    "certificates-officer": "(certificates|issuers|contacts)/.*",
    "certificate-user": "(certificates|keys|secrets)/read|secrets/get",
}
BLOCK = base64.urlsafe_b64encode(bytes(32)).decode().rstrip("=")
SIGN = {"alg": "ES256", "value": BLOCK}
TAGGED = {"tags": {"team": "shop"}, "attributes": {"enabled": True, "nbf": 1, "exp": 4_000_000_000}}
CERTIFICATE = {"issuer": {"name": "Self"}, "x509_props": {"subject": "CN=web"}, "key_props": {"kty": "EC"}}
ROTATION = {
    "lifetimeActions": [{"trigger": {"timeBeforeExpiry": "P1M"}, "action": {"type": "Rotate"}}],
    "attributes": {"expiryTime": "P1Y"},
}


class Caller:
    """Sends requests with some roles. The root token repeats a denied one, so that the next step is possible."""

    def __init__(self, azure: Azure, token: str, roles: Sequence[str]) -> None:
        self.azure = azure
        self.token = token
        self.roles = roles

    async def __call__(self, action: str, method: str, path: str, body: Any = None) -> Any:
        status, response = await self.azure(method, path, body, self.token)
        if any(re.fullmatch(ACTIONS[role], action) for role in self.roles):
            assert status < 300, (method, path, response)
            return response
        assert status == 403, (method, path, response)
        return await self.azure.ok(method, path, body)


async def caller_with(*roles: str) -> Caller:
    azure = await new_vault()
    names = [f"key-vault-{role}" for role in roles]
    for name in names:
        await azure.node.ask("update", f"sys/policies/acl/{name}", {"policy": POLICIES[name]})
    return Caller(azure, await azure.node.token_by("auth/token/create", {"policies": names}), roles)


async def use_keys(call: Caller) -> None:
    await call("keys/create", "POST", "/keys/aes/create", {"kty": "oct", **TAGGED})
    await call("keys/create", "PUT", "/keys/imported", {"key": {"kty": "oct", "k": BLOCK}})
    await call("keys/create", "POST", "/keys/aes/rotate")
    await call("keys/update", "PATCH", "/keys/imported", {"key_ops": ["encrypt"]})
    await call("rotation/write", "PUT", "/keys/aes/rotationpolicy", ROTATION)
    stored = await call("rotation/read", "GET", "/keys/aes/rotationpolicy")
    assert ROTATION["lifetimeActions"][0] in stored["lifetimeActions"]
    wrapped = await call("keys/wrap", "POST", "/keys/aes/wrapkey", {"alg": "A256KW", "value": BLOCK})
    await call("keys/wrap", "POST", "/keys/aes/unwrapkey", {"alg": "A256KW", "value": wrapped["value"]})
    encrypted = await call("keys/use", "POST", "/keys/aes/encrypt", {"alg": "A256GCM", "value": BLOCK})
    await call("keys/use", "POST", "/keys/aes/decrypt", {"alg": "A256GCM", **encrypted})
    await call("keys/use", "POST", "/rng", {"count": 8})


async def use_certificates(call: Caller) -> None:
    await call("certificates/create", "POST", "/certificates/web/create", {"policy": CERTIFICATE})
    await call("certificates/read", "GET", "/certificates/web/pending")
    await call("certificates/read", "GET", "/certificates/web/policy")
    await call("certificates/update", "PATCH", "/certificates/web/policy", CERTIFICATE)
    bundle = await call("secrets/get", "GET", "/secrets/web")
    await call("certificates/create", "POST", "/certificates/copy/import", {"value": bundle["value"]})
    signature = await call("keys/use", "POST", "/keys/web/sign", SIGN)
    await call("keys/use", "POST", "/keys/web/verify", {**SIGN, "digest": BLOCK, "value": signature["value"]})
    await call("issuers/read", "GET", "/certificates/issuers")
    await call("contacts/write", "PUT", "/certificates/contacts", {"contacts": [{"email": "ops@example.com"}]})


async def delete_and_restore(call: Caller, kind: str, name: str) -> None:
    await call(f"{kind}/get" if kind == "secrets" else f"{kind}/read", "GET", f"/{kind}/{name}")
    await call(f"{kind}/update", "PATCH", f"/{kind}/{name}/", TAGGED)
    backup = await call(f"{kind}/backup", "POST", f"/{kind}/{name}/backup")
    await call(f"{kind}/delete", "DELETE", f"/{kind}/{name}")
    await call(f"{kind}/read", "GET", f"/deleted{kind}/{name}")
    await call(f"{kind}/recover", "POST", f"/deleted{kind}/{name}/recover")
    await call(f"{kind}/delete", "DELETE", f"/{kind}/{name}")
    await call(f"{kind}/purge", "DELETE", f"/deleted{kind}/{name}")
    await call(f"{kind}/restore", "POST", f"/{kind}/restore", backup)


@pytest.mark.parametrize("roles", [*([role] for role in ACTIONS), list(ACTIONS)[1:]], ids="+".join)
async def test_roles_allow_exactly_their_operations(roles: list[str]) -> None:
    call = await caller_with(*roles)
    await call("secrets/set", "PUT", "/secrets/db", {"value": "x", **TAGGED})
    await use_keys(call)
    await use_certificates(call)
    for kind, name in (("secrets", "db"), ("keys", "aes"), ("certificates", "web")):
        await delete_and_restore(call, kind, name)
        if any(re.fullmatch(ACTIONS[role], f"{kind}/read") for role in roles):
            for path in (f"/{kind}", f"/deleted{kind}", f"/{kind}/{name}/versions", f"/{kind}/web/versions"):
                listed = await call(f"{kind}/read", "GET", path)
                hides_unreadable = path == "/secrets" and roles == ["reader"]
                assert (listed != await call.azure.ok("GET", path)) is hides_unreadable


async def test_secrets_user_reads_a_certificate_that_a_pki_role_signed() -> None:
    call = await caller_with("secrets-user")
    ask = call.azure.node.ask
    await ask("update", "pki/root/generate/internal", {"common_name": "Root", "key_type": "ec"})
    await ask("update", "pki/roles/web", {"allow_any_name": True, "key_type": "any", "max_ttl": "240h"})
    await call.azure.ok("POST", "/certificates/web/create", {"policy": CERTIFICATE | {"issuer": {"name": "web"}}})
    await call("secrets/get", "GET", "/secrets/web")


async def test_no_role_exports_keys_or_changes_the_vault() -> None:
    call = await caller_with(*ACTIONS)
    await call.azure.node.ask("update", "transit/keys/k", {"exportable": True, "allow_plaintext_backup": True})
    for operation, path, data in (
        ("update", "transit/keys/k/config", {"exportable": True}),
        ("update", "transit/keys/k/config", {"allow_plaintext_backup": True}),
        ("update", "transit/keys/new", {"exportable": True}),
        ("read", "transit/export/encryption-key/k", {}),
        ("read", "transit/backup/k", {}),
        ("update", "transit/config/recovery", {"days": 7}),
        ("update", "pki/config/recovery", {"days": 7}),
        ("update", "secret/config", {"recovery_window": "0s"}),
    ):
        with pytest.raises(PermissionDenied):
            await call.azure.node.ask(operation, path, data, token=call.token)


def test_every_role_is_tested_and_documented() -> None:
    page = (Path(__file__).parents[4] / "docs/reference/azure-key-vault.md").read_text()
    assert set(re.findall(r"`(key-vault-[a-z-]+)`", page)) == {f"key-vault-{role}" for role in ACTIONS} == set(POLICIES)
