"""A backup belongs to its mount, in every snapshot that has the mount."""

import secrets
from typing import Any

import pytest
from support.clients.azure_in_process import Azure, new_vault
from support.node.core_node import CoreNode

from holdfast.proto.errors import InvalidArgument
from holdfast.storage.keyring import Keyring

CERTIFICATE = {"issuer": {"name": "Self"}, "x509_props": {"subject": "CN=web", "validity_months": 1}}


def copy_with(original: Azure, keyring: Keyring) -> Azure:
    node = CoreNode(keyring=keyring, engines=original.node.engines)
    node.consensus.records.update(original.node.consensus.records)
    node.consensus.applied_index = original.node.consensus.applied_index
    node.token = original.node.token
    return Azure(node)


def after_revocation(keyring: Keyring) -> Keyring:
    return keyring.rotated(secrets.token_bytes, revoke_batch_tokens=True)


@pytest.mark.parametrize(
    ("kind", "method", "path", "body"),
    [
        ("secrets", "PUT", "late", {"value": "text"}),
        ("keys", "POST", "late/create", {"kty": "EC"}),
        ("certificates", "POST", "late/create", {"policy": CERTIFICATE}),
    ],
)
async def test_backup_is_restored_into_a_state_from_before_the_first_backup(
    kind: str, method: str, path: str, body: Any
) -> None:
    earlier = await new_vault()
    later = copy_with(earlier, earlier.node.barrier.keyring.rotated(secrets.token_bytes))
    await later.ok(method, f"/{kind}/{path}", body)
    backup = await later.ok("POST", f"/{kind}/late/backup")

    await earlier.ok("POST", f"/{kind}/restore", backup)
    assert await earlier.ok("GET", f"/{kind}/late") == await later.ok("GET", f"/{kind}/late")


async def test_new_mount_at_the_same_path_rejects_a_backup() -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "secret/data/db", {"data": {}})
    backup = (await node.ask("read", "secret/backup/db"))["backup"]
    await node.ask("delete", "sys/mounts/secret")
    await node.ask("update", "sys/mounts/secret", {"type": "kv", "options": {"version": "2"}})
    with pytest.raises(InvalidArgument, match="created by this mount"):
        await node.ask("update", "secret/restore", {"backup": backup})


async def test_revoked_keyring_cannot_decrypt_a_later_first_backup() -> None:
    revoked = await new_vault()
    keyring = after_revocation(revoked.node.barrier.keyring)
    later = copy_with(revoked, keyring.rotated(secrets.token_bytes))
    await later.store("late")
    backup = await later.ok("POST", "/secrets/late/backup")
    assert (await revoked("POST", "/secrets/restore", backup))[0] == 400
    restored = copy_with(revoked, after_revocation(keyring))  # a snapshot's restore repeats the revocation
    await restored.ok("POST", "/secrets/restore", backup)


def test_revoked_keyring_derives_no_accepted_key_after_reencryption() -> None:
    revoked = Keyring.generate(secrets.token_bytes)
    current = after_revocation(revoked)
    assert set(revoked.derive_keys("path")) < set(current.derive_keys("path"))
    assert set(revoked.derive_keys("path")).isdisjoint(current.without([1]).derive_keys("path"))
