"""Transit key version attributes and soft deletion, independent of the protocol."""

import base64
from typing import Any
from unittest import mock

import pytest
from support.node.core_node import CoreNode

from holdfast.core.background.periodic import PeriodicWork
from holdfast.engines.transit import TransitEngine, store
from holdfast.proto.errors import AlreadyExists, FailedPrecondition, InvalidArgument, NotFound

DAY_S = 86_400
TEXT = {"plaintext": base64.b64encode(b"text").decode()}


async def transit() -> CoreNode:
    node = await CoreNode(engines=[TransitEngine()]).bootstrap()
    await node.ask("update", "sys/mounts/transit", {"type": "transit"})
    return node


async def work(node: CoreNode) -> None:
    engine = TransitEngine()
    periodic = PeriodicWork(
        node.consensus, engines={"transit": engine}, methods={}, barrier=node.open_barrier, runtime=node.runtime
    )
    await periodic.step()  # a mount's first period begins
    node.time += engine.period_s
    while await periodic.step():
        pass


async def opened(node: CoreNode, ciphertext: str) -> Any:
    return (await node.ask("update", "transit/decrypt/k", {"ciphertext": ciphertext}))["plaintext"]


async def test_version_outside_validity_period_only_reads_existing_data() -> None:
    node = await transit()
    now = int(node.time)
    await node.ask("update", "transit/versions/k", {"not_before": now + 60, "expires": now + 120})
    with pytest.raises(FailedPrecondition, match="not_before"):
        await node.ask("update", "transit/encrypt/k", TEXT)
    node.time += 60
    sealed = (await node.ask("update", "transit/encrypt/k", TEXT))["ciphertext"]
    node.time += 60
    with pytest.raises(FailedPrecondition, match="expired"):
        await node.ask("update", "transit/encrypt/k", TEXT)
    assert await opened(node, sealed) == TEXT["plaintext"]
    await node.ask("update", "transit/versions/k/1", {"enabled": False})
    with pytest.raises(FailedPrecondition, match="disabled"):
        await opened(node, sealed)
    await node.ask("update", "transit/versions/k/1", {"enabled": True, "operations": ["encrypt"], "expires": 0})
    await node.ask("update", "transit/encrypt/k", TEXT)
    with pytest.raises(FailedPrecondition, match="may not be used to decrypt"):
        await opened(node, sealed)


async def test_auto_rotated_versions_expire_by_key_policy() -> None:
    node = await transit()
    await node.ask("update", "transit/versions/k", {"tags": {"a": "b"}})
    await node.ask("update", "transit/keys/k/config", {"auto_rotate_period": "60d", "version_ttl": "90d"})
    node.time += 60 * DAY_S
    await work(node)
    found = await node.ask("read", "transit/versions/k/latest")
    assert (found["version"], found["expires"] - found["created"], found["tags"]) == (2, 90 * DAY_S, {"a": "b"})


async def test_deleted_key_is_recoverable_until_retention_ends() -> None:
    node = await transit()
    records = len(node.consensus.records)
    await node.ask("update", "transit/keys/k")
    sealed = (await node.ask("update", "transit/encrypt/k", TEXT))["ciphertext"]
    await node.ask("delete", "transit/versions/k")
    with pytest.raises(InvalidArgument):
        await opened(node, sealed)
    await node.ask("update", "transit/recover/k")
    assert await opened(node, sealed) == TEXT["plaintext"]
    await node.ask("delete", "transit/versions/k")
    node.time += 90 * DAY_S
    await work(node)
    with pytest.raises(NotFound):
        await node.ask("update", "transit/recover/k")
    assert len(node.consensus.records) == records


async def test_deleted_key_stays_recoverable_while_its_application_encrypts() -> None:
    node = await transit()
    await node.ask("update", "transit/config/recovery", {"purge_protection": True})
    ciphertext = (await node.ask("update", "transit/encrypt/k", TEXT))["ciphertext"]
    await node.ask("delete", "transit/versions/k")
    with pytest.raises(AlreadyExists, match="recover it"):
        await node.ask("update", "transit/encrypt/k", TEXT)
    await node.ask("update", "transit/recover/k")
    assert await opened(node, ciphertext) == TEXT["plaintext"]


async def test_live_and_deleted_key_of_one_name_do_not_overwrite_each_other() -> None:
    node = await transit()
    await node.ask("update", "transit/keys/k")
    await node.ask("delete", "transit/versions/k")
    with mock.patch.object(store, "check_name_available"):  # releases up to 0.5.0 stored such pairs
        await node.ask("update", "transit/keys/k")
    for operation, path in (("delete", "versions/k"), ("update", "recover/k")):
        with pytest.raises(AlreadyExists):
            await node.ask(operation, f"transit/{path}")


async def test_rsa_key_size_can_grow_and_old_ciphertext_decrypts() -> None:
    node = await transit()
    await node.ask("update", "transit/versions/k", {"type": "rsa-2048"})
    sealed = (await node.ask("update", "transit/encrypt/k", TEXT))["ciphertext"]
    grown = await node.ask("update", "transit/versions/k", {"type": "rsa-3072"})
    assert (grown["version"], grown["key_bits"]) == (2, 3072)
    assert (await node.ask("read", "transit/versions/k/1"))["key_bits"] == 2048
    assert await opened(node, sealed) == TEXT["plaintext"]
    await node.ask("update", "transit/keys/k/config", {"exportable": True, "allow_plaintext_backup": True})
    backup = (await node.ask("read", "transit/backup/k"))["backup"]
    await node.ask("update", "transit/restore/k", {"backup": backup, "force": True})
    assert await opened(node, sealed) == TEXT["plaintext"]
    with pytest.raises(InvalidArgument, match="only RSA keys"):
        await node.ask("update", "transit/versions/k", {"type": "ecdsa-p256"})


async def test_vault_format_backup_preserves_key_operations() -> None:
    node = await transit()
    await node.ask("update", "transit/versions/k", {"enabled": False, "tags": {"a": "b"}})
    await node.ask("update", "transit/keys/k/config", {"exportable": True, "allow_plaintext_backup": True})
    backup = (await node.ask("read", "transit/backup/k"))["backup"]
    await node.ask("update", "transit/restore/again", {"backup": backup})
    found = await node.ask("read", "transit/versions/again/1")
    assert (found["enabled"], found["tags"]) == (False, {"a": "b"})


async def test_purge_protection_blocks_every_permanent_deletion() -> None:
    node = await transit()
    await node.ask("update", "transit/config/recovery", {"purge_protection": True})
    await node.ask("update", "transit/keys/k")
    await node.ask("update", "transit/keys/k/rotate")
    settings = {"deletion_allowed": True, "min_decryption_version": 2, "min_encryption_version": 2}
    await node.ask("update", "transit/keys/k/config", settings)
    with pytest.raises(FailedPrecondition):
        await node.ask("delete", "transit/keys/k")
    with pytest.raises(FailedPrecondition):
        await node.ask("update", "transit/keys/k/trim", {"min_available_version": 2})
    await node.ask("delete", "transit/versions/k")
    with pytest.raises(FailedPrecondition):
        await node.ask("delete", "transit/deleted/k")


async def test_old_version_id_does_not_match_recreated_key() -> None:
    node = await transit()
    old = await node.ask("update", "transit/versions/k")
    await node.ask("delete", "transit/versions/k")
    await node.ask("delete", "transit/deleted/k")
    await node.ask("update", "transit/versions/k")
    with pytest.raises(NotFound):
        await node.ask("read", f"transit/versions/k/{old['id']}")


async def test_disabled_version_signs_no_csr() -> None:
    node = await transit()
    await node.ask("update", "transit/versions/k", {"type": "ecdsa-p256"})
    assert await node.ask("update", "transit/keys/k/csr")
    await node.ask("update", "transit/versions/k/1", {"enabled": False})
    with pytest.raises(FailedPrecondition, match="disabled"):
        await node.ask("update", "transit/keys/k/csr")


async def test_key_auto_rotates_after_version_import() -> None:
    node = await transit()
    await node.ask("update", "transit/keys/k", {"auto_rotate_period": "24h"})
    await node.ask("update", "transit/versions/k", {"private_key": base64.b64encode(bytes(32)).decode()})
    node.time += 2 * DAY_S
    await work(node)
    assert (await node.ask("read", "transit/versions/k/latest"))["version"] == 3


async def test_a_purge_obeys_deletion_allowed_of_a_key_from_vaults_api() -> None:
    node = await transit()
    await node.ask("update", "transit/keys/k")
    for _ in range(2):
        await node.ask("delete", "transit/versions/k")
        with pytest.raises(FailedPrecondition, match="deletion_allowed"):
            await node.ask("delete", "transit/deleted/k")
        await node.ask("update", "transit/recover/k")
        await node.ask("update", "transit/versions/k/1", {"tags": {"a": "b"}})
    await node.ask("update", "transit/keys/k/config", {"deletion_allowed": True})
    await node.ask("delete", "transit/versions/k")
    await node.ask("delete", "transit/deleted/k")
