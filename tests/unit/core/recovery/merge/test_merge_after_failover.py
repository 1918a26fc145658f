"""`unsent apply` adds key material, and never replaces any."""

import itertools
from contextlib import suppress
from typing import Any

import pytest
from support.node.core_node import CoreNode
from support.node.failover import Failover

from holdfast.core.recovery.merge import planning
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound, Unavailable
from holdfast.storage.batch import Batch

KEY = "transit/keys/x"
TEXT = "aGk="


async def start(engine: str = "transit", path: str = KEY, **settings: Any) -> Failover:
    sites = await Failover.start()
    await sites.london.ask("update", f"sys/mounts/{engine}", {"type": engine})
    await sites.london.ask("update", path, settings)
    await sites.promote()
    return sites


async def rotate_and_encrypt(node: CoreNode) -> str:
    await node.ask("update", f"{KEY}/rotate")
    return (await node.ask("update", "transit/encrypt/x", {"plaintext": TEXT}))["ciphertext"]


async def decrypts(node: CoreNode, ciphertext: str, name: str = "x") -> bool:
    try:
        return (await node.ask("update", f"transit/decrypt/{name}", {"ciphertext": ciphertext}))["plaintext"] == TEXT
    except FailedPrecondition, InvalidArgument:
        return False


async def test_colliding_version_is_recovered_disabled_with_the_stricter_restrictions() -> None:
    sites = await start()
    colliding = await rotate_and_encrypt(sites.london)
    later = await rotate_and_encrypt(sites.london)
    serving = await rotate_and_encrypt(sites.paris)
    await sites.london.ask("update", f"{KEY}/config", {"exportable": True, "deletion_allowed": True})
    await sites.paris.ask("update", f"{KEY}/config", {"min_decryption_version": 2})
    await sites.paris.ask("update", "transit/versions/x/2", {"operations": ["decrypt"]})
    with pytest.raises(InvalidArgument, match="one key"):
        await sites.unsent.apply("transit", recover_as="y")
    assert "already has" in (await sites.unsent.apply(KEY, recover_as="x")).skipped[0]["reason"]
    await sites.unsent.apply(KEY, recover_as="y", force=True)

    assert await sites.listed() == {}
    assert await decrypts(sites.paris, serving)
    assert await decrypts(sites.paris, later)
    assert not await decrypts(sites.paris, colliding, "y")
    recovered = await sites.paris.ask("read", "transit/keys/y")
    assert recovered.items() >= {("exportable", False), ("deletion_allowed", False), ("min_decryption_version", 2)}
    version = await sites.paris.ask("update", "transit/versions/y/2", {"enabled": True})
    assert list(version["operations"]) == ["decrypt"]
    assert await decrypts(sites.paris, colliding, "y")


async def test_forced_trim_spares_the_primarys_own_version_and_leaves_a_valid_backup() -> None:
    sites = await start(exportable=True, allow_plaintext_backup=True)
    ciphertexts = [await rotate_and_encrypt(sites.london) for _ in range(3)]
    await sites.london.ask("update", f"{KEY}/config", {"min_decryption_version": 4, "min_encryption_version": 4})
    await sites.london.ask("update", f"{KEY}/trim", {"min_available_version": 4})
    serving = await rotate_and_encrypt(sites.paris)
    await sites.unsent.apply(KEY, force=True)
    await sites.paris.ask("update", "transit/restore/y", await sites.paris.ask("read", "transit/backup/x"))
    assert [await decrypts(sites.paris, text, "y") for text in (serving, *ciphertexts)] == [True, False, False, True]


async def test_repeated_apply_does_not_recreate_a_deleted_key() -> None:
    sites = await start(path="transit/keys/other")
    await sites.london.ask("update", KEY)
    await sites.unsent.apply()
    await sites.paris.ask("update", f"{KEY}/config", {"deletion_allowed": True})
    await sites.paris.ask("delete", KEY)
    await sites.unsent.apply("transit", force=True)
    with pytest.raises(NotFound):
        await sites.paris.ask("read", KEY)


@pytest.mark.parametrize("primary_deletes", [True, False])
async def test_deletion_applies_to_a_key_whose_shared_versions_were_trimmed(primary_deletes: bool) -> None:
    sites = await start()
    deleting = sites.paris if primary_deletes else sites.london
    trimming = sites.london if primary_deletes else sites.paris
    ciphertext = await rotate_and_encrypt(trimming)
    await trimming.ask("update", f"{KEY}/config", {"min_decryption_version": 2, "min_encryption_version": 2})
    await trimming.ask("update", f"{KEY}/trim", {"min_available_version": 2})
    await deleting.ask("update", f"{KEY}/config", {"deletion_allowed": True})
    await deleting.ask("delete", KEY)
    await sites.unsent.apply(KEY, force=True)
    assert not await decrypts(sites.paris, ciphertext)


async def test_rotation_between_two_batches_is_not_overwritten(monkeypatch: pytest.MonkeyPatch) -> None:
    sites = await start()
    later = [await rotate_and_encrypt(sites.london) for _ in range(4)]
    await sites.paris.ask("update", "secret/data/x", {"data": {}})  # otherwise the first batch marks this mount as used
    serving: list[str] = []
    commit = sites.commit

    async def commit_and_rotate(batch: Batch) -> bool:
        is_applied = await commit(batch)
        while len(serving) < 2:
            serving.append(await rotate_and_encrypt(sites.paris))
        return is_applied

    monkeypatch.setattr(planning, "_PAGE_BYTES", 1)
    monkeypatch.setattr(sites, "commit", commit_and_rotate)
    await sites.unsent.apply(KEY, force=True)
    assert [await decrypts(sites.paris, text) for text in (*serving, *later[2:])] == [True] * 4


async def test_issuers_of_both_clusters_keep_their_keys() -> None:
    sites = await start("pki", "pki/roles/web", allow_any_name=True, key_type="ec", ttl="1h")
    root = {"common_name": "ca", "key_type": "ec", "ttl": "24h", "issuer_name": "ca", "key_name": "key"}
    other = await sites.london.ask("update", "pki/root/generate/internal", root)
    serving = await sites.paris.ask("update", "pki/root/generate/internal", root)
    await sites.unsent.apply("pki", force=True)
    await sites.unsent.apply(f"pki/issuer/{other['issuer_id']}", recover_as="old")
    await sites.unsent.apply("pki", force=True)
    leaf = {"common_name": "web"}
    assert (await sites.paris.ask("update", "pki/issue/web", leaf))["issuing_ca"] == serving["certificate"]
    with pytest.raises(InvalidArgument, match="usage"):
        await sites.paris.ask("update", "pki/issuer/old/issue/web", leaf)
    await sites.paris.ask("patch", "pki/issuer/old", {"usage": "issuing-certificates"})
    assert (await sites.paris.ask("update", "pki/issuer/old/issue/web", leaf))["issuing_ca"] == other["certificate"]


async def test_colliding_managed_certificate_is_recovered_disabled() -> None:
    path = "pki/managed/certificates/web"
    policy = {"subject": "CN=web", "key_type": "ec"}
    sites = await start("pki", path, **policy)
    for node in (sites.london, sites.paris):
        await node.ask("update", path, policy)
    serving = await sites.paris.ask("read", f"{path}/2")
    await sites.unsent.apply(path, force=True, recover_as="web2")
    recovered = await sites.paris.ask("read", f"{path}2/2")
    assert recovered["certificate"] == (await sites.london.ask("read", f"{path}/2"))["certificate"]
    assert not recovered["enabled"]
    assert await sites.paris.ask("read", f"{path}/2") == serving


async def test_transformation_keeps_its_alphabet_beside_another_with_that_name() -> None:
    sites = await start("transform", "transform/role/r", transformations="a,b")
    encoded = {}
    for node, name, alphabet in ((sites.london, "a", "0123456789"), (sites.paris, "b", "9876543210")):
        await node.ask("update", "transform/alphabet/digits", {"alphabet": alphabet})
        await node.ask("update", "transform/template/t", {"pattern": r"(\d{8})", "alphabet": "digits"})
        settings = {"template": "t", "tweak_source": "internal", "allowed_roles": "r"}
        await node.ask("update", f"transform/transformations/fpe/{name}", settings)
        encoded[name] = await node.ask("update", "transform/encode/r", {"value": "12345678", "transformation": name})
    await sites.unsent.apply("transform", force=True)
    for name, output in encoded.items():
        request = {"value": output["encoded_value"], "transformation": name}
        assert await sites.paris.ask("update", "transform/decode/r", request) == {"decoded_value": "12345678"}


async def test_ssh_ca_of_the_old_primary_becomes_a_further_issuer() -> None:
    sites = await start("ssh", "ssh/roles/r", key_type="ca", allow_user_certificates=True)
    for node in (sites.london, sites.paris):
        await node.ask("update", "ssh/config/ca", {"key_type": "ed25519"})
    serving = await sites.paris.ask("read", "ssh/config/ca")
    await sites.unsent.apply("ssh", force=True)
    assert await sites.paris.ask("read", "ssh/config/ca") == serving
    assert len((await sites.paris.ask("list", "ssh/issuers"))["keys"]) == 2


async def test_colliding_totp_key_is_recovered_disabled() -> None:
    key = {"generate": True, "issuer": "shop", "account_name": "ann", "qr_size": 0}
    sites = await start("totp", "totp/keys/other", **key)
    for node in (sites.london, sites.paris):
        await node.ask("update", "totp/keys/x", key)
    code = await sites.paris.ask("read", "totp/code/x")
    await sites.unsent.apply("totp", force=True)
    assert await sites.paris.ask("read", "totp/code/x") == code
    assert await sites.listed() == {"totp/keys/x": "write blocked"}
    await sites.unsent.apply("totp/keys/x", recover_as="y")
    with pytest.raises(FailedPrecondition, match="disabled"):
        await sites.paris.ask("read", "totp/code/y")
    await sites.paris.ask("update", "totp/keys/y", {"enabled": True})
    assert await sites.paris.ask("update", "totp/code/y", await sites.london.ask("read", "totp/code/x")) == {
        "valid": True
    }


async def test_forced_deletion_spares_a_template_that_the_primary_uses() -> None:
    sites = await start("transform", "transform/template/t", pattern=r"(\d{8})")
    await sites.london.ask("delete", "transform/template/t")
    await sites.paris.ask("update", "transform/transformations/fpe/x", {"template": "t"})
    await sites.unsent.apply("transform", force=True)
    assert await sites.paris.ask("read", "transform/template/t")


async def test_repeated_apply_does_not_recreate_a_deleted_oidc_key() -> None:
    sites = await start()
    await sites.london.ask("update", "identity/oidc/key/x", {"algorithm": "EdDSA"})
    await sites.unsent.apply(force=True)
    await sites.paris.ask("delete", "identity/oidc/key/x")
    assert await sites.listed() == {}


def interrupt_after(sites: Failover, count: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Make one commit fail, after this many."""
    commit = sites.commit
    numbers = itertools.count()

    async def commit_or_fail(batch: Batch) -> bool:
        if next(numbers) == count:
            raise Unavailable("interrupted")
        return await commit(batch)

    monkeypatch.setattr(sites, "commit", commit_or_fail)


async def test_interrupted_adoption_does_not_recreate_a_deleted_token(monkeypatch: pytest.MonkeyPatch) -> None:
    async def decodes(token: str) -> bool:
        with suppress(InvalidArgument, NotFound):
            return bool(await sites.paris.ask("update", "transform/decode/r", {"value": token}))
        return False

    monkeypatch.setattr(planning, "_PAGE_BYTES", 1)
    sites = await start("transform", "transform/transformation/card", type="tokenization", allowed_roles="r")
    for node in (sites.london, sites.paris):
        await node.ask("update", "transform/role/r", {"transformations": "card"})
    tokens = [(await sites.london.ask("update", "transform/encode/r", {"value": v}))["encoded_value"] for v in "abcde"]
    interrupt_after(sites, 5, monkeypatch)
    with pytest.raises(Unavailable):
        await sites.unsent.apply("transform/transformation")
    deleted, *_ = [token for token in tokens if await decodes(token)]
    await sites.paris.ask("delete", "transform/tokens/r", {"token": deleted})
    await sites.unsent.apply("transform/transformation")
    assert [token for token in tokens if not await decodes(token)] == [deleted]
