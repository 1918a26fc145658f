"""A restore lists later keys and revived access, which the repair changes only on request."""

import asyncio
import base64
import json
from collections.abc import Awaitable, Callable
from typing import Any
from unittest import mock

import pytest
from support.virtual.restored_sites import REPAIR, read, reported, restore, run_with_plugins, save
from support.virtual.simulated_sites import Site

from holdfast.auth.approle import ApproleMethod
from holdfast.core.recovery.restore.difference_search import DifferenceSearch
from holdfast.engines.pki import PkiEngine
from holdfast.engines.totp import TotpEngine
from holdfast.engines.transform import TransformEngine
from holdfast.engines.transit import TransitEngine
from holdfast.proto.errors import FailedPrecondition, HoldfastError, InvalidArgument, Unauthenticated

TEXT = "aGk="


def on_one_node(test: Callable[[Site], Awaitable[None]]) -> Callable[[], None]:
    return lambda: run_with_plugins(test, TransitEngine, PkiEngine, TransformEngine, TotpEngine, ApproleMethod)


async def listed(site: Site) -> set[str]:
    return {f"{entry['action']} {entry['path']}" for entry in (await read(site, REPAIR))["differences"]}


async def apply(site: Site, **flags: Any) -> None:
    differences = sorted((await read(site, REPAIR))["differences"], key=lambda entry: -entry["age"])
    await site.write(f"{REPAIR}/apply", ids=[entry["id"] for entry in differences], **flags)


async def delete(site: Site, path: str) -> None:
    await site.cluster.request("delete", path, token=site.token)


async def create_token(site: Site, parent: str = "") -> str:
    response = await site.cluster.request("update", "auth/token/create", {}, token=parent or site.token)
    return response.auth["client_token"]


@on_one_node
async def test_versions_that_two_restores_removed_are_adopted_only_to_decrypt(site: Site) -> None:
    await site.write("sys/namespaces/team")
    await site.write("team/sys/mounts/transit", type="transit")
    await site.write("team/transit/keys/x")
    snapshots = []
    outputs = []
    for _ in range(2):
        snapshots.append(await save(site))
        await site.write("team/transit/keys/x/rotate")
        outputs.append(await site.write("team/transit/encrypt/x", plaintext=TEXT))
    for snapshot in reversed(snapshots):
        await restore(site, snapshot)
    await apply(site, retire_revived=True)
    assert await listed(site) == {"adopt team/transit/keys/x"}
    assert await reported(site) == [REPAIR]
    await apply(site, adopt_keys=True)
    assert await reported(site) == []
    assert (await site.write("team/transit/encrypt/x", plaintext=TEXT))["key_version"] == 4
    for output in outputs:
        assert (await site.write("team/transit/decrypt/x", ciphertext=output["ciphertext"]))["plaintext"] == TEXT
        with pytest.raises(FailedPrecondition):
            await site.write("team/transit/encrypt/x", plaintext=TEXT, key_version=output["key_version"])


@on_one_node
async def test_key_of_a_later_mount_is_adopted_once_that_is_enabled_again(site: Site) -> None:
    snapshot = await save(site)
    await site.write("sys/mounts/transit", type="transit")
    ciphertext = (await site.write("transit/encrypt/x", plaintext=TEXT))["ciphertext"]
    await restore(site, snapshot)
    await apply(site, adopt_keys=True)
    assert await listed(site) == {"adopt transit/keys/x"}
    await site.write("sys/mounts/transit", type="transit")
    await apply(site, adopt_keys=True)
    assert (await site.write("transit/decrypt/x", ciphertext=ciphertext))["plaintext"] == TEXT


@on_one_node
async def test_revived_key_is_disabled_and_can_be_enabled(site: Site) -> None:
    await site.write("sys/mounts/transit", type="transit")
    await site.write("transit/keys/x", exportable=True)
    ciphertext = (await site.write("transit/encrypt/x", plaintext=TEXT))["ciphertext"]
    snapshot = await save(site)
    await delete(site, "sys/mounts/transit")
    await restore(site, snapshot)
    await apply(site, retire_revived=True)
    with pytest.raises(FailedPrecondition):
        await site.write("transit/decrypt/x", ciphertext=ciphertext)
    with pytest.raises(FailedPrecondition):
        await read(site, "transit/export/encryption-key/x")
    await site.write("transit/versions/x/1", enabled=True)
    assert (await site.write("transit/decrypt/x", ciphertext=ciphertext))["plaintext"] == TEXT


@on_one_node
async def test_return_to_the_replaced_state_revives_nothing(site: Site) -> None:
    await site.write("sys/mounts/transit", type="transit")
    await site.write("transit/keys/x")
    snapshot = await save(site)
    await site.write("transit/keys/x/rotate")
    await site.write("transit/keys/later")
    await create_token(site)
    replaced = await save(site)
    await restore(site, snapshot)
    await restore(site, replaced)
    assert await listed(site) == set()


@on_one_node
async def test_revived_tokens_are_revoked_except_those_of_the_request(site: Site) -> None:
    parent = await create_token(site)
    child = Site(site.cluster, await create_token(site, parent), {})
    snapshot = await save(site)
    await site.write("auth/token/revoke", token=parent)
    await restore(site, snapshot, revive=True)
    await apply(child, retire_revived=True)
    assert len(await listed(child)) == 2
    await apply(site, retire_revived=True)
    with pytest.raises(Unauthenticated):
        await listed(child)


@on_one_node
async def test_revived_secret_ids_are_destroyed(site: Site) -> None:
    await site.write("sys/auth/approle", type="approle")
    logins = {}
    for name in ("shared", "local", "deleted", "kept"):
        await site.write(f"auth/approle/role/{name}", role_id=name, local_secret_ids=name == "local")
        logins[name] = (await site.write(f"auth/approle/role/{name}/secret-id"))["secret_id"]
    snapshot = await save(site)
    for name in ("shared", "local"):
        await site.write(f"auth/approle/role/{name}/secret-id/destroy", secret_id=logins[name])
    await delete(site, "auth/approle/role/deleted")
    await restore(site, snapshot, revive=True)
    for name, secret_id in logins.items():
        await site.write("auth/approle/login", role_id=name, secret_id=secret_id)
    await apply(site, retire_revived=True)
    await site.write("auth/approle/login", role_id="kept", secret_id=logins.pop("kept"))
    for name, secret_id in logins.items():
        with pytest.raises(HoldfastError):
            await site.write("auth/approle/login", role_id=name, secret_id=secret_id)


@on_one_node
async def test_later_and_revived_issuers_only_sign_crls(site: Site) -> None:
    await site.write("sys/mounts/pki", type="pki")
    await site.write("pki/roles/web", allow_any_name=True, key_type="ec", ttl="1h")
    for name in ("deleted", "later"):
        snapshot = await save(site)
        await site.write("pki/root/generate/internal", common_name=name, issuer_name=name, key_type="ec", ttl="48h")
    await delete(site, "pki/issuer/deleted")
    await restore(site, snapshot)
    await apply(site, adopt_keys=True, retire_revived=True)
    assert await listed(site) == set()
    for name in ("deleted", "later"):
        await read(site, f"pki/issuer/{name}/crl")
        with pytest.raises(InvalidArgument, match="usage"):
            await site.write(f"pki/issuer/{name}/issue/web", common_name="web")


@on_one_node
async def test_later_oidc_key_is_published_and_a_withdrawn_one_is_not(site: Site) -> None:
    async def published() -> set[str]:
        await asyncio.sleep(1)
        response = await site.cluster.request("read", "identity/oidc/.well-known/keys")
        return {key["kid"] for key in (response.data or json.loads(response.raw.body))["keys"]}

    await site.write("identity/oidc/key/k", algorithm="EdDSA", allowed_client_ids="*")
    await site.write("identity/oidc/role/r", key="k")
    snapshot = await save(site)
    restored = await published()
    await site.write("identity/oidc/key/k/rotate", verification_ttl=0)
    signing = await published()
    await site.write("identity/oidc/key/k/rotate")
    await restore(site, snapshot)
    assert await published() == restored
    await apply(site, adopt_keys=True, retire_revived=True)
    assert await published() & (restored | signing) == signing != restored | signing


@on_one_node
async def test_adopted_transformation_only_decodes(site: Site) -> None:
    await site.write("sys/mounts/transform", type="transform")
    await site.write("transform/role/r", transformations="x")
    snapshot = await save(site)
    await site.write("transform/transformation/x", type="tokenization", allowed_roles="r")
    token = (await site.write("transform/encode/r", value="a"))["encoded_value"]
    await restore(site, snapshot)
    await apply(site, adopt_keys=True)
    assert await site.write("transform/decode/r", value=token) == {"decoded_value": "a"}
    with pytest.raises(InvalidArgument, match="only decodes"):
        await site.write("transform/encode/r", value="a")
    await site.write("transform/transformation/x", decode_only=False)
    await site.write("transform/encode/r", value="a")


@on_one_node
async def test_adopted_managed_certificate_only_verifies_and_is_renewed_with_a_fresh_key(site: Site) -> None:
    await site.write("sys/mounts/pki", type="pki")
    policy = {"subject": "CN=web", "key_type": "ec", "reuse_key": True}
    digest = {"value": base64.b64encode(bytes(32)).decode(), "algorithm": "ES256"}
    await site.write("pki/managed/certificates/earlier", **policy)
    snapshot = await save(site)
    signed = {}
    for name in ("earlier", "later"):
        await site.write(f"pki/managed/certificates/{name}", **policy)
        signed[name] = await site.write(f"pki/managed/jose/sign/{name}", **digest)
    await restore(site, snapshot)
    await apply(site, adopt_keys=True)
    await asyncio.sleep(65)
    for name, output in signed.items():
        version = str(output["version"])
        verify = f"pki/managed/jose/verify/{name}"
        assert (await site.write(verify, signature=output["value"], version=version, **digest))["valid"]
        assert not (await site.write(verify, signature=output["value"], **digest))["valid"]
        await site.write(f"pki/managed/jose/sign/{name}", **digest)
        with pytest.raises(FailedPrecondition, match="adopted"):
            await site.write(f"pki/managed/jose/sign/{name}", version=version, **digest)


@on_one_node
async def test_revived_totp_key_is_disabled(site: Site) -> None:
    await site.write("sys/mounts/totp", type="totp")
    await site.write("totp/keys/x", generate=True, issuer="shop", account_name="ann", qr_size=0)
    snapshot = await save(site)
    await delete(site, "totp/keys/x")
    await restore(site, snapshot)
    await apply(site, retire_revived=True)
    with pytest.raises(FailedPrecondition, match="disabled"):
        await read(site, "totp/code/x")


@on_one_node
async def test_comparison_reads_no_unchanged_token_or_key(site: Site) -> None:
    await site.write("sys/mounts/transit", type="transit")
    counts = []
    for batch in range(2):
        for number in range(5):
            await create_token(site)
            await site.write(f"transit/keys/{batch}-{number}")
        with mock.patch.object(DifferenceSearch, "_read", autospec=True, side_effect=DifferenceSearch._read) as reads:
            await restore(site, await save(site))
        counts.append(reads.call_count)
    assert counts[0] == counts[1]
