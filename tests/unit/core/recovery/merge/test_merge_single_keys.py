"""Keys without versions, and those for which a merge cannot generate one, are disabled and recovered too."""

import asyncio
import base64
import hmac
import os
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

import pytest
from cryptography.hazmat.primitives import hashes, keywrap, serialization
from cryptography.hazmat.primitives.asymmetric import ec, padding, utils
from support.node.failover import Failover
from support.node.old_records import storing_without
from support.virtual.restored_sites import REPAIR, read, restore, run_with_plugins, save
from support.virtual.simulated_sites import Site

from holdfast.auth.userpass import UserpassMethod
from holdfast.engines.pki import PkiEngine
from holdfast.engines.ssh import SshEngine
from holdfast.engines.totp import TotpEngine
from holdfast.engines.transit import TransitEngine
from holdfast.proto.errors import FailedPrecondition, PermissionDenied

TEXT = "aGk="
MFA = "identity/mfa/method/totp"
TOTP_KEY = {"generate": True, "issuer": "shop", "account_name": "ann", "qr_size": 0}


class MemoryHsm:
    """Holds P-256 keys, which sign and compute HMACs."""

    def __init__(self) -> None:
        self.keys: dict[tuple[str, bytes], ec.EllipticCurvePrivateKey] = {}

    async def generate(self, label: str, object_id: bytes, kind: str) -> bytes:
        key = self.keys[label, object_id] = ec.generate_private_key(ec.SECP256R1())
        return key.public_key().public_bytes(
            serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo
        )

    async def use(self, label: str, object_id: bytes, kind: str, does: str, algorithm: str, value: bytes) -> bytes:
        key = self.keys[label, object_id]
        if does == "hmac":
            return hmac.digest(object_id, value, "sha256")
        signature = key.sign(value, ec.ECDSA(utils.Prehashed(hashes.SHA256())))
        return b"".join(number.to_bytes(32, "big") for number in utils.decode_dss_signature(signature))

    async def destroy(self, label: str, object_id: bytes = b"") -> None:
        self.keys = {at: key for at, key in self.keys.items() if at != (label, object_id or at[1])}


def on_one_node(test: Callable[[Site], Awaitable[None]]) -> Callable[[], None]:
    hsm = MemoryHsm()
    engines = (partial(TransitEngine, hsm), partial(PkiEngine, hsm=hsm), SshEngine, TotpEngine, UserpassMethod)
    return lambda: run_with_plugins(test, *engines)


async def repair(site: Site, **flags: Any) -> list[str]:
    """Return the actions that remain."""
    ids = list({entry["id"] for entry in (await read(site, REPAIR))["differences"]})
    await site.write(f"{REPAIR}/apply", ids=ids, adopt_keys=True, retire_revived=True, **flags)
    return [entry["action"] for entry in (await read(site, REPAIR))["differences"]]


async def delete(site: Site, path: str) -> None:
    await site.cluster.request("delete", path, token=site.token)


@on_one_node
async def test_revived_and_adopted_ssh_cas_sign_only_once_enabled(site: Site) -> None:
    await site.write("sys/mounts/ssh", type="ssh")
    await site.write("ssh/roles/r", key_type="ca", allow_user_certificates=True, allowed_users="*", default_user="a")
    public_key = (await site.write("ssh/config/ca", key_type="ed25519"))["public_key"]
    snapshot = await save(site)
    await delete(site, "ssh/config/ca")
    await site.write("ssh/config/ca", key_type="ed25519")
    await restore(site, snapshot)
    assert await repair(site) == []
    issuers = (await site.cluster.request("list", "ssh/issuers", token=site.token)).data["keys"]
    assert len(issuers) == 2
    for issuer in issuers:
        await site.write("ssh/config/issuers", default=issuer)
        with pytest.raises(FailedPrecondition, match="disabled"):
            await site.write("ssh/sign/r", public_key=public_key)
        await site.write(f"ssh/issuer/{issuer}", enabled=True)
        await site.write("ssh/sign/r", public_key=public_key)


@on_one_node
async def test_ssh_issuer_that_was_adopted_disabled_is_not_retired_after_a_further_restore(site: Site) -> None:
    await site.write("sys/mounts/ssh", type="ssh")
    for name in ("default-ca", "deleted"):
        await site.write(f"ssh/issuers/import/{name}", key_type="ed25519")
    first = await save(site)
    await asyncio.sleep(2)
    await site.write("ssh/issuers/import/later", key_type="ed25519")
    role = {"key_type": "ca", "allow_user_certificates": True, "allowed_users": "*", "default_user": "a"}
    await site.write("ssh/roles/r", issuer_ref="later", **role)
    second = await save(site)
    await delete(site, "ssh/issuer/deleted")
    await restore(site, first)
    await repair(site)
    await delete(site, "ssh/issuer/deleted")
    await restore(site, second)
    assert set(await repair(site)) == {"manual"}
    await site.write("ssh/issue/r", key_type="ed25519")


@on_one_node
async def test_revived_and_adopted_pki_keys_get_an_issuer_only_once_enabled(site: Site) -> None:
    await site.write("sys/mounts/pki", type="pki")
    root = {"common_name": "ca", "ttl": "1h"}
    issuer = await site.write("pki/root/generate/internal", key_name="deleted", key_type="ec", **root)
    await delete(site, "pki/issuer/default")
    snapshot = await save(site)
    await delete(site, "pki/key/deleted")
    await site.write("pki/keys/generate/internal", key_name="later", key_type="ec")
    await restore(site, snapshot)
    assert await repair(site) == []
    with pytest.raises(FailedPrecondition, match="disabled"):
        await site.write("pki/issuers/import/cert", pem_bundle=issuer["certificate"])
    for name in ("deleted", "later"):
        with pytest.raises(FailedPrecondition, match="disabled"):
            await site.write("pki/intermediate/generate/existing", key_ref=name, common_name="ca")
        await site.write(f"pki/key/{name}", enabled=True)
        await site.write("pki/root/generate/existing", key_ref=name, **root)


@on_one_node
async def test_issuer_of_a_disabled_pki_key_signs_no_certificate_but_still_revokes(site: Site) -> None:
    await site.write("sys/mounts/pki", type="pki")
    root = await site.write("pki/root/generate/internal", key_name="k", key_type="ec", common_name="ca", ttl="9h")
    await site.write("pki/roles/r", allow_any_name=True, key_type="ec", ttl="1h")
    csr = (await site.write("pki/intermediate/generate/internal", key_type="ec", common_name="web"))["csr"]
    leaf = await site.write("pki/issue/r", common_name="web")
    signing = {"csr": csr, "common_name": "web", "ttl": "1h"}
    requests = {
        "issue/r": {"common_name": "web"},
        "root/sign-self-issued": {"certificate": root["certificate"]},
        "sign-verbatim": {"csr": csr, "ttl": "1h"},
        **dict.fromkeys(("sign/r", "root/sign-intermediate"), signing),
    }
    await site.write("pki/key/k", enabled=False)
    for path, data in requests.items():
        with pytest.raises(FailedPrecondition, match="disabled"):
            await site.write(f"pki/{path}", **data)
    await site.write("pki/revoke", serial_number=leaf["serial_number"])
    await site.write("pki/key/k", enabled=True)
    for path, data in requests.items():
        await site.write(f"pki/{path}", **data)


@on_one_node
async def test_revived_mfa_key_is_disabled_and_its_successor_is_adopted(site: Site) -> None:
    async def enroll(device: str) -> None:
        await site.write(f"{MFA}/admin-destroy", **enrollment)
        await site.write(f"totp/keys/{device}", url=(await site.write(f"{MFA}/admin-generate", **enrollment))["url"])

    async def log_in() -> dict[str, Any]:
        return (await site.cluster.request("update", "auth/userpass/login/ann", {"password": "secret"})).auth

    async def validate(device: str) -> None:
        request_id = (await log_in())["mfa_requirement"]["mfa_request_id"]
        code = (await read(site, f"totp/code/{device}"))["code"]
        await site.write("sys/mfa/validate", mfa_request_id=request_id, mfa_payload={method: [code]})

    await site.write("sys/mounts/totp", type="totp")
    await site.write("sys/auth/userpass", type="userpass")
    await site.write("auth/userpass/users/ann", password="secret")
    method = (await site.write(MFA, issuer="shop", qr_size=0))["method_id"]
    enrollment = {"method_id": method, "entity_id": (await log_in())["entity_id"]}
    await site.write("identity/mfa/login-enforcement/all", mfa_method_ids=method, auth_method_types="userpass")
    await enroll("lost")
    snapshot = await save(site)
    await enroll("new")
    await restore(site, snapshot)
    assert await repair(site) == ["manual"]
    with pytest.raises(PermissionDenied, match="disabled"):
        await validate("lost")
    await site.write(f"{MFA}/admin-destroy", **enrollment)
    assert await repair(site) == []
    await site.write("totp/keys/new", enabled=True)
    await validate("new")


@on_one_node
async def test_adopted_totp_key_only_validates(site: Site) -> None:
    await site.write("sys/mounts/totp", type="totp")
    snapshot = await save(site)
    await site.write("totp/keys/x", period=3600, **TOTP_KEY)
    code = await read(site, "totp/code/x")
    await restore(site, snapshot)
    assert await repair(site) == []
    assert await site.write("totp/code/x", **code) == {"valid": True}
    with pytest.raises(FailedPrecondition, match="only validates"):
        await read(site, "totp/code/x")


@on_one_node
async def test_adopted_hsm_key_has_no_output_until_it_is_rotated(site: Site) -> None:
    await site.write("sys/mounts/transit", type="transit")
    snapshot = await save(site)
    await site.write("transit/versions/x", type="ecdsa-p256", hsm=True)
    signature = (await site.write("transit/sign/x", input=TEXT))["signature"]
    await restore(site, snapshot)
    assert await repair(site) == []
    assert (await site.write("transit/verify/x", input=TEXT, signature=signature))["valid"]
    for operation in ("sign", "hmac"):
        with pytest.raises(FailedPrecondition):
            await site.write(f"transit/{operation}/x", input=TEXT)
    await site.write("transit/keys/x/rotate")
    assert (await site.write("transit/sign/x", input=TEXT))["key_version"] == 2


@on_one_node
async def test_colliding_hsm_version_is_recovered_and_outlives_the_serving_key(site: Site) -> None:
    await site.write("sys/mounts/transit", type="transit")
    await site.write("transit/versions/x", type="ecdsa-p256", hsm=True)
    snapshot = await save(site)
    await site.write("transit/keys/x/rotate")
    output = (await site.write("transit/hmac/x", input=TEXT))["hmac"]
    await restore(site, snapshot)
    await site.write("transit/keys/x/rotate")
    assert await repair(site, recover_as="y") == []
    await site.write("transit/keys/x/config", deletion_allowed=True)
    await delete(site, "transit/keys/x")
    await asyncio.sleep(200)
    await site.write("transit/versions/y/2", enabled=True)
    assert (await site.write("transit/verify/y", input=TEXT, hmac=output))["valid"]


@on_one_node
async def test_colliding_hsm_certificate_is_recovered_and_purged_without_the_serving_keys(site: Site) -> None:
    policy = {"subject": "CN=web", "key_type": "ec", "hsm": True, "exportable": False}
    digest = {"value": base64.b64encode(bytes(32)).decode(), "algorithm": "ES256"}
    await site.write("sys/mounts/pki", type="pki")
    for _ in range(2):
        snapshot = await save(site)
        await site.write("pki/managed/certificates/x", **policy)
    signature = (await site.write("pki/managed/jose/sign/x", **digest))["value"]
    await restore(site, snapshot)
    await site.write("pki/managed/certificates/x", **policy)
    assert await repair(site, recover_as="y") == []
    await site.write("pki/managed/certificates/y/2", enabled=True)
    assert (await site.write("pki/managed/jose/verify/y", signature=signature, **digest))["valid"]
    await site.write("pki/managed/jose/sign/y", **digest)
    await delete(site, "pki/managed/certificates/y")
    await asyncio.sleep(200)
    for version in ("1", "2"):
        await site.write("pki/managed/jose/sign/x", version=version, **digest)


@on_one_node
async def test_colliding_wrapping_key_still_unwraps_and_the_imported_key_only_decrypts(site: Site) -> None:
    await site.write("sys/mounts/transit", type="transit")
    snapshot = await save(site)
    public: Any = serialization.load_pem_public_key((await read(site, "transit/wrapping_key"))["public_key"].encode())
    secret = os.urandom(32)
    wrapped = public.encrypt(secret, padding.OAEP(padding.MGF1(hashes.SHA256()), hashes.SHA256(), None))
    imported = base64.b64encode(wrapped + keywrap.aes_key_wrap_with_padding(secret, os.urandom(32))).decode()
    await site.write("transit/keys/x/import", ciphertext=imported)
    ciphertext = (await site.write("transit/encrypt/x", plaintext=TEXT))["ciphertext"]
    await restore(site, snapshot)
    serving = await read(site, "transit/wrapping_key")
    assert await repair(site) == []
    assert await read(site, "transit/wrapping_key") == serving
    await site.write("transit/keys/y/import", ciphertext=imported)
    for name in ("x", "y"):
        assert (await site.write(f"transit/decrypt/{name}", ciphertext=ciphertext))["plaintext"] == TEXT
    with pytest.raises(FailedPrecondition):
        await site.write("transit/encrypt/x", plaintext=TEXT)


async def test_backups_of_both_clusters_are_restored(monkeypatch: pytest.MonkeyPatch) -> None:
    """Earlier releases generate a random backup key."""
    monkeypatch.setattr("holdfast.core.plugin.helpers.crypto.encrypted_backups._derive_keys", lambda *_: [])
    sites = await Failover.start()
    await sites.london.ask("update", "sys/mounts/transit", {"type": "transit"})
    await sites.london.ask("update", "transit/keys/x")
    await sites.london.ask("update", "transit/keys/x/config", {"deletion_allowed": True})
    await sites.promote()
    backups = [await node.ask("read", "transit/sealed-backup/x") for node in (sites.london, sites.paris)]
    await sites.unsent.apply()
    assert await sites.listed() == {}
    for backup in backups:
        await sites.paris.ask("delete", "transit/keys/x")
        await sites.paris.ask("update", "transit/sealed-restore", backup)


async def test_unsent_deletion_disables_a_key_without_a_creation_time() -> None:
    sites = await Failover.start()
    await sites.london.ask("update", "sys/mounts/totp", {"type": "totp"})
    with storing_without("created"):
        await sites.london.ask("update", "totp/keys/x", TOTP_KEY)
    await sites.promote()
    await sites.london.ask("delete", "totp/keys/x")
    await sites.unsent.apply(force=True)
    assert await sites.listed() == {}
    with pytest.raises(FailedPrecondition, match="disabled"):
        await sites.paris.ask("read", "totp/code/x")


async def test_unsent_deletion_disables_an_oidc_key_that_the_primary_rotated() -> None:
    path = "identity/oidc/key/x"
    sites = await Failover.start()
    await sites.london.ask("update", path, {"algorithm": "EdDSA", "allowed_client_ids": "*"})
    await sites.promote()
    await sites.london.ask("delete", path)
    await sites.paris.ask("update", f"{path}/rotate")
    await sites.unsent.apply(force=True)
    assert await sites.listed() == {}
    assert not (await sites.paris.ask("read", path))["allowed_client_ids"]


async def test_unsent_replacement_of_an_ssh_ca_is_repeated() -> None:
    sites = await Failover.start()
    await sites.london.ask("update", "sys/mounts/ssh", {"type": "ssh"})
    await sites.london.ask("update", "ssh/config/ca", {"key_type": "ed25519"})
    await sites.promote()
    await sites.london.ask("delete", "ssh/config/ca")
    await sites.london.ask("update", "ssh/config/ca", {"key_type": "ed25519"})
    await sites.unsent.apply(force=True)
    assert await sites.listed() == {}
    assert await sites.paris.ask("list", "ssh/issuers") == await sites.london.ask("list", "ssh/issuers")
