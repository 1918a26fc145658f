"""A second restore compares with the history that clients last wrote, and a rotation waits for the repair."""

import asyncio
import hashlib
import re
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any
from unittest import mock

import pytest
from support.virtual.restored_sites import REPAIR, read, restore, run_with_plugins, save
from support.virtual.simulated_sites import DR, Site

from holdfast.auth.approle import ApproleMethod
from holdfast.core.recovery.restore import changes, comparison, dropped, past
from holdfast.core.recovery.restore.rotation_holds import HOLD
from holdfast.engines.pki import PkiEngine
from holdfast.engines.transform import TransformEngine
from holdfast.engines.transit import TransitEngine
from holdfast.storage.transaction import Transaction

TEXT = "aGk="
CARD = "transform/transformation/card"
KEY = "transit/keys/x"
ADOPT = {"adopt_keys": True}
RETIRE = {"retire_revived": True}
BOTH = ADOPT | RETIRE


def on_one_node(test: Any) -> Any:
    async def mount_and_run(site: Site) -> None:
        for kind in ("transit", "transform"):
            await site.write(f"sys/mounts/{kind}", type=kind)
        await site.write("transform/role/r", transformations="card")
        await site.write(CARD, type="tokenization", allowed_roles="r")
        await site.write(KEY)
        await test(site)

    return lambda: run_with_plugins(mount_and_run, TransitEngine, PkiEngine, TransformEngine, ApproleMethod)


async def listed(site: Site) -> list[str]:
    return sorted(f"{entry['action']} {entry['path']}" for entry in (await read(site, REPAIR))["differences"])


async def send_differences(site: Site, route: str = "apply", **flags: Any) -> Sequence[str]:
    """Return the warnings."""
    differences = sorted((await read(site, REPAIR))["differences"], key=lambda entry: -entry["age"])
    data = {"ids": list(dict.fromkeys(entry["id"] for entry in differences)), **flags}
    return (await site.cluster.request("update", f"{REPAIR}/{route}", data, token=site.token, timeout_s=30)).warnings


async def delete(site: Site, path: str, **data: Any) -> None:
    await site.cluster.request("delete", path, data, token=site.token)


async def delete_key(site: Site, path: str = KEY) -> None:
    await site.write(f"{path}/config", deletion_allowed=True)
    await delete(site, path)


async def encode(site: Site, value: str = "a") -> str:
    return (await site.write("transform/encode/r", value=value))["encoded_value"]


async def start_mfa(site: Site) -> dict[str, str]:
    method = await site.write("identity/mfa/method/totp", issuer="shop", qr_size=0)
    entity = await site.write("identity/entity", name="ann")
    factor = {"method_id": method["method_id"], "entity_id": entity["id"]}
    await site.write("identity/mfa/method/totp/admin-generate", **factor)
    await asyncio.sleep(2)
    return factor


async def enroll_again(site: Site, factor: dict[str, str]) -> None:
    for route in ("admin-destroy", "admin-generate"):
        await site.write(f"identity/mfa/method/totp/{route}", **factor)


async def pass_time(site: Site, seconds: float) -> None:
    site.cluster.clock_error_s += seconds
    await asyncio.sleep(65)


@on_one_node
async def test_return_lists_no_deletion_backwards(site: Site) -> None:
    token = await encode(site)
    factor = await start_mfa(site)
    snapshot = await save(site)
    await delete_key(site)
    await delete(site, "transform/tokens/r", token=token)
    await enroll_again(site, factor)
    copy = await save(site)
    await restore(site, snapshot)
    assert len(await listed(site)) == 4
    await restore(site, copy)
    assert await listed(site) == []


@on_one_node
async def test_return_lists_what_was_written_in_between(site: Site) -> None:
    snapshot = await save(site)
    await site.write("transit/keys/later")
    await site.write("transit/keys/adopted")
    copy = await save(site)
    await restore(site, snapshot)
    (adopted,) = [one["id"] for one in (await read(site, REPAIR))["differences"] if one["path"].endswith("adopted")]
    await site.write(f"{REPAIR}/apply", ids=[adopted], adopt_keys=True)
    await delete_key(site, "transit/keys/adopted")
    await delete_key(site)
    await encode(site)
    await restore(site, copy)
    assert await listed(site) == [f"adopt {CARD}", "retire transit/keys/adopted", f"retire {KEY}"]


async def check_deletion_survives_repairs(site: Site, remove: Callable[[Site], Awaitable[None]]) -> None:
    await site.write(f"{KEY}/config", exportable=True)
    await asyncio.sleep(2)
    snapshot = await save(site)
    await remove(site)
    for number in range(3):
        await restore(site, snapshot)
        assert (await listed(site)).count(f"retire {KEY}") == 1
        if number == 2:
            await site.write(f"{KEY}/rotate")
        await send_differences(site, retire_revived=True)
        if await listed(site):
            await send_differences(site, recover_as="namesake")
        assert not (await read(site, KEY))["exportable"]
        assert not (await read(site, "transit/versions/x/latest"))["enabled"]


@on_one_node
async def test_repaired_deletion_still_covers_the_whole_key(site: Site) -> None:
    await check_deletion_survives_repairs(site, delete_key)


@on_one_node
async def test_repaired_soft_deletion_still_covers_the_whole_key(site: Site) -> None:
    await site.write(f"{KEY}/config", deletion_allowed=True)
    await check_deletion_survives_repairs(site, partial(delete, path="transit/versions/x"))


@on_one_node
async def test_repaired_replacement_still_covers_the_whole_key(site: Site) -> None:
    async def replace_key(site: Site) -> None:
        await delete_key(site)
        await site.write(KEY)

    await check_deletion_survives_repairs(site, replace_key)


@on_one_node
async def test_repaired_deletion_of_an_oidc_key_is_repeated(site: Site) -> None:
    path = "identity/oidc/key/k"
    await site.write(path, algorithm="EdDSA", allowed_client_ids="*")
    await asyncio.sleep(2)
    snapshot = await save(site)
    await delete(site, path)
    for _ in range(2):
        await restore(site, snapshot)
        await send_differences(site, retire_revived=True)
        assert not (await read(site, path))["allowed_client_ids"]


@on_one_node
async def test_repaired_deletion_of_a_managed_certificate_covers_a_renewal(site: Site) -> None:
    path = "pki/managed/certificates/web"
    policy = {"subject": "CN=web", "key_type": "ec"}
    await site.write("sys/mounts/pki", type="pki")
    await site.write(path, **policy)
    await asyncio.sleep(2)
    snapshot = await save(site)
    await delete(site, path)
    await restore(site, snapshot)
    await send_differences(site, retire_revived=True)
    await restore(site, snapshot)
    await site.write(path, **policy)
    await send_differences(site, retire_revived=True)
    assert not (await read(site, f"{path}/2"))["enabled"]


@on_one_node
async def test_repaired_deletion_outlasts_a_change_that_leaves_the_key_disabled(site: Site) -> None:
    await site.write(f"{KEY}/config", exportable=True)
    snapshot = await save(site)
    await delete_key(site)
    for _ in range(2):
        await restore(site, snapshot)
        await send_differences(site, retire_revived=True)
        assert not (await read(site, KEY))["exportable"]
        await site.write(f"{KEY}/config", deletion_allowed=True)


@on_one_node
async def test_repaired_deletion_ends_when_the_key_is_enabled(site: Site) -> None:
    snapshot = await save(site)
    await delete_key(site)
    await restore(site, snapshot)
    await send_differences(site, retire_revived=True)
    await site.write("transit/versions/x/1", enabled=True)
    await restore(site, snapshot)
    assert await listed(site) == []


async def rotate_and_retire(site: Site) -> None:
    await site.write(f"{KEY}/rotate")
    await site.write("transit/versions/x/1", enabled=False)


async def soft_delete_key(site: Site) -> None:
    await site.write(f"{KEY}/config", deletion_allowed=True)
    await delete(site, "transit/versions/x")


@pytest.mark.parametrize("remove", [delete_key, soft_delete_key])
@pytest.mark.parametrize("commands", [[BOTH], [RETIRE, ADOPT], [ADOPT, RETIRE]])
@pytest.mark.parametrize("is_deleted_first", [False, True])
def test_deletion_covers_the_versions_of_another_history(
    remove: Callable[[Site], Awaitable[None]], commands: list[dict[str, bool]], is_deleted_first: bool
) -> None:
    async def check(site: Site) -> None:
        snapshot = await save(site)
        for change in (remove, rotate_and_retire) if is_deleted_first else (rotate_and_retire, remove):
            await change(site)
            await restore(site, snapshot)
        for flags in commands:
            await send_differences(site, **flags)
        assert await listed(site) == []
        for number in range(1, (await read(site, KEY))["latest_version"] + 1):
            assert not (await read(site, f"transit/versions/x/{number}"))["enabled"]

    on_one_node(check)()


@on_one_node
async def test_deletion_of_a_disabled_key_covers_the_versions_of_another_history(site: Site) -> None:
    await site.write("transit/versions/x/1", enabled=False)
    snapshot = await save(site)
    await site.write(f"{KEY}/rotate")
    await restore(site, snapshot)
    await soft_delete_key(site)
    for _ in range(2):
        await restore(site, snapshot)
    await send_differences(site, **BOTH)
    assert not (await read(site, "transit/versions/x/2"))["enabled"]


@on_one_node
async def test_deletion_of_a_managed_certificate_covers_the_versions_of_another_history(site: Site) -> None:
    path = "pki/managed/certificates/web"
    policy = {"subject": "CN=web", "key_type": "ec"}
    await site.write("sys/mounts/pki", type="pki")
    await site.write(path, **policy)
    await asyncio.sleep(2)
    snapshot = await save(site)
    await site.write(path, **policy)
    await restore(site, snapshot)
    await delete(site, path)
    await restore(site, snapshot)
    for flags in (RETIRE, ADOPT):
        await send_differences(site, **flags)
    assert not (await read(site, f"{path}/2"))["enabled"]


@on_one_node
async def test_soft_deletion_is_repeated_although_every_version_was_retired(site: Site) -> None:
    await site.write(f"{KEY}/config", exportable=True)
    snapshot = await save(site)
    await rotate_and_retire(site)
    await soft_delete_key(site)
    await restore(site, snapshot)
    await send_differences(site, **BOTH)
    assert not (await read(site, KEY))["exportable"]


@on_one_node
async def test_deletion_outlasts_a_repair_that_only_had_to_retire_versions(site: Site) -> None:
    snapshot = await save(site)
    await rotate_and_retire(site)
    await soft_delete_key(site)
    await restore(site, snapshot)
    await send_differences(site, **BOTH)
    await restore(site, snapshot)
    await site.write(f"{KEY}/rotate")
    await send_differences(site, **BOTH)
    assert not (await read(site, "transit/versions/x/2"))["enabled"]


@on_one_node
async def test_recovered_key_has_no_gap_where_the_serving_history_trimmed(site: Site) -> None:
    async def rotate_and_trim(number: int) -> None:
        await site.write(f"{KEY}/rotate")
        await site.write(f"{KEY}/config", min_decryption_version=number, min_encryption_version=number)
        await site.write(f"{KEY}/trim", min_available_version=number)

    monday = await save(site)
    await site.write(f"{KEY}/rotate")
    await rotate_and_trim(3)
    copy = await save(site)
    await restore(site, monday)
    await send_differences(site, **BOTH)
    await restore(site, copy)
    await rotate_and_trim(4)
    await send_differences(site, recover_as="old")
    for number in (2, 3, 4):
        assert not (await read(site, f"transit/versions/old/{number}"))["enabled"]
    await site.write("transit/keys/old/config", exportable=True, allow_plaintext_backup=True)
    await site.write("transit/restore/again", backup=(await read(site, "transit/backup/old"))["backup"])


async def adopt_after_a_trim(site: Site) -> tuple[bytes, bytes]:
    """Adopt version 3 without the trimmed version 2. Return the snapshots from before and after version 2."""
    monday = await save(site)
    await asyncio.sleep(2)
    await site.write(f"{KEY}/rotate")
    tuesday = await save(site)
    await site.write(f"{KEY}/rotate")
    await site.write(f"{KEY}/config", min_decryption_version=3, min_encryption_version=3)
    await site.write(f"{KEY}/trim", min_available_version=3)
    await restore(site, monday)
    await send_differences(site, adopt_keys=True, retire_revived=True)
    return monday, tuesday


@on_one_node
async def test_version_that_was_trimmed_before_an_adoption_is_listed_as_retired(site: Site) -> None:
    _, tuesday = await adopt_after_a_trim(site)
    await restore(site, tuesday)
    details = {entry["action"]: entry["detail"] for entry in (await read(site, REPAIR))["differences"]}
    assert details["manual"].startswith("version 1-2 was retired")
    assert details["recover"].startswith("version 3-4 was created")


@on_one_node
async def test_new_version_with_the_number_of_a_trimmed_one_is_not_retired(site: Site) -> None:
    monday, _ = await adopt_after_a_trim(site)
    await restore(site, monday)
    await site.write(f"{KEY}/rotate")
    await send_differences(site, adopt_keys=True, retire_revived=True)
    assert await listed(site) == []
    assert (await read(site, KEY))["min_decryption_version"] == 2
    assert (await read(site, "transit/versions/x/2"))["enabled"]


@on_one_node
async def test_adoption_into_a_disabled_key_says_that_it_stays_disabled(site: Site) -> None:
    monday = await save(site)
    await asyncio.sleep(2)
    await site.write(f"{KEY}/rotate")
    await restore(site, monday)
    await asyncio.sleep(2)
    await site.write(f"{KEY}/rotate")
    await site.write(f"{KEY}/rotate")
    await site.write(f"{KEY}/config", min_decryption_version=2)
    await restore(site, monday)
    await send_differences(site, retire_revived=True)

    later, earlier = sorted((await read(site, REPAIR))["differences"], key=lambda entry: entry["age"])
    assert earlier["detail"].startswith("version 2 was created (once adopted, it is disabled")
    assert later["detail"] == "version 2-3 was created"
    await site.write(f"{REPAIR}/apply", ids=[earlier["id"]], adopt_keys=True)
    assert not (await read(site, "transit/versions/x/2"))["enabled"]


async def disable_first_version(site: Site) -> None:
    await site.write("transit/versions/x/1", enabled=False)


async def require_second_version(site: Site) -> None:
    await site.write(f"{KEY}/rotate")
    await site.write(f"{KEY}/config", min_decryption_version=2)


async def add_version(site: Site) -> None:
    await site.write(f"{KEY}/rotate")


@pytest.mark.parametrize("commands", [(BOTH,), (ADOPT, RETIRE), (RETIRE, ADOPT)], ids=["both", "adopt", "retire"])
@pytest.mark.parametrize("change", [delete_key, disable_first_version, require_second_version, add_version])
def test_adopted_version_decrypts_unless_the_repair_warns(change: Any, commands: Sequence[dict[str, bool]]) -> None:
    async def check(site: Site) -> None:
        monday = await save(site)
        await asyncio.sleep(2)
        await change(site)
        await restore(site, monday)
        await asyncio.sleep(2)
        for _ in range(4):
            await site.write(f"{KEY}/rotate")
        ciphertext = (await site.write("transit/encrypt/x", plaintext=TEXT))["ciphertext"]
        await restore(site, monday)

        warnings = [warning for flags in commands for warning in await send_differences(site, **flags)]
        version = "transit/versions/x/5"
        is_announced = any(re.match(rf"{KEY}: version \d-5 was adopted, but it is disabled", one) for one in warnings)
        is_deleted_afterward = change is delete_key and commands[0] is ADOPT  # a deletion covers the whole key
        is_disabled = not (await read(site, version))["enabled"]
        assert is_disabled == (is_announced or is_deleted_afterward), warnings
        if is_disabled:
            await site.write(version, enabled=True)
            await site.write(f"{KEY}/rotate")
        assert (await site.write("transit/decrypt/x", ciphertext=ciphertext))["plaintext"] == TEXT
        await site.write("transit/encrypt/x", plaintext=TEXT)

    on_one_node(check)()


async def delete_after_restoring_a_trimmed_key(site: Site) -> bytes:
    """Return the safety copy, which has no version in common with the deleted key."""
    snapshot = await save(site)
    await site.write(f"{KEY}/rotate")
    await site.write(f"{KEY}/config", min_decryption_version=2, min_encryption_version=2)
    await site.write(f"{KEY}/trim", min_available_version=2)
    copy = await save(site)
    await restore(site, snapshot)
    await delete_key(site)
    return copy


@on_one_node
async def test_return_lists_a_deletion_although_every_shared_version_was_trimmed(site: Site) -> None:
    await restore(site, await delete_after_restoring_a_trimmed_key(site))
    assert await listed(site) == [f"manual {KEY}"]
    await delete_key(site)
    assert await listed(site) == []


@on_one_node
async def test_return_lists_the_deletion_of_a_trimmed_key_that_was_recreated(site: Site) -> None:
    copy = await delete_after_restoring_a_trimmed_key(site)
    await site.write(KEY)
    await restore(site, copy)
    assert await listed(site) == [f"manual {KEY}", f"recover {KEY}"]


@on_one_node
async def test_return_keeps_the_mfa_key_of_its_own_history(site: Site) -> None:
    factor = await start_mfa(site)
    snapshot = await save(site)
    await asyncio.sleep(1)
    await enroll_again(site, factor)
    copy = await save(site)
    await restore(site, snapshot)
    await enroll_again(site, factor)
    await restore(site, copy)
    assert [entry.split()[0] for entry in await listed(site)] == ["manual"]


@on_one_node
async def test_return_after_dismissal_deletes_nothing_beyond_the_limits(site: Site) -> None:
    snapshot = await save(site)
    for value in "abc":
        await encode(site, value)
    copy = await save(site)
    await restore(site, snapshot)
    await send_differences(site, "dismiss")
    await restore(site, copy)
    assert await listed(site) == []
    with mock.patch.object(comparison, "ADDED_BYTES_MAX", 1):
        await restore(site, snapshot)
    await restore(site, copy)
    assert await listed(site) == []


@on_one_node
async def test_newer_snapshot_after_an_older_one_lists_only_real_deletions(site: Site) -> None:
    await site.write("sys/auth/approle", type="approle")
    await site.write("auth/approle/role/app", role_id="app", secret_id_num_uses=9)
    monday = await save(site)
    used, destroyed = [await site.write("auth/approle/role/app/secret-id") for _ in range(2)]
    await site.write("transit/keys/rotated")
    tuesday = await save(site)
    await site.write("auth/approle/login", role_id="app", secret_id=used["secret_id"])
    await site.write("auth/approle/role/app/secret-id/destroy", secret_id=destroyed["secret_id"])
    await site.write("transit/keys/rotated/rotate")
    await restore(site, monday)
    await restore(site, tuesday, revive=True)
    revived = f"retire auth/approle/role/app/secret-id-accessor/{destroyed['secret_id_accessor']}"
    assert await listed(site) == ["adopt transit/keys/rotated", revived]


@on_one_node
async def test_older_snapshot_after_a_newer_one_offers_no_deleted_key(site: Site) -> None:
    monday = await save(site)
    await site.write("transit/keys/deleted")
    tuesday = await save(site)
    await delete_key(site, "transit/keys/deleted")
    await restore(site, tuesday)
    await restore(site, monday)
    assert await listed(site) == []


@on_one_node
async def test_key_that_one_history_deleted_and_the_other_changed_returns_only_by_name(site: Site) -> None:
    path = "identity/oidc/key/k"
    await site.write(path, algorithm="EdDSA")
    snapshot = await save(site)
    await delete(site, path)
    copy = await save(site)
    await restore(site, snapshot)
    await site.write(f"{path}/rotate")
    await restore(site, copy)
    await send_differences(site, adopt_keys=True, retire_revived=True)
    assert await listed(site) == [f"recover {path}"]
    await send_differences(site, recover_as="k")
    assert (await read(site, path))["algorithm"] == "EdDSA"
    assert await listed(site) == []


@on_one_node
async def test_unknown_order_deletes_nothing(site: Site) -> None:
    snapshot = await save(site)
    token = await encode(site)
    copy = await save(site)
    with mock.patch.object(past.Past, "encode", return_value={}):  # as an older release restores
        await restore(site, snapshot)
    await send_differences(site, "dismiss")
    await restore(site, copy)
    await send_differences(site, adopt_keys=True, retire_revived=True)
    assert await listed(site) == [f"manual {CARD}"]
    assert await site.write("transform/decode/r", value=token) == {"decoded_value": "a"}


@on_one_node
async def test_record_that_release_0_7_0_noted_as_dropped_is_not_revived(site: Site) -> None:
    snapshot = await save(site)
    await site.write("identity/oidc/key/k", algorithm="EdDSA")
    copy = await save(site)
    digests = bytearray()
    add = changes.Changes.add

    def note_dropped(self: changes.Changes, path: str, replaced: bytes | None, restored: bytes | None) -> None:
        if replaced is not None and restored is None:
            digests.extend(hashlib.sha256(f"{self.mount.prefix}/{path}\0".encode() + replaced).digest()[:8])
        add(self, path, replaced, restored)

    with (
        mock.patch.object(changes.Changes, "add", note_dropped),
        mock.patch.object(past.Past, "encode", side_effect=lambda: {dropped.DROPPED_PATH: bytes(digests)}),
    ):
        await restore(site, snapshot)
    await send_differences(site, "dismiss")
    await restore(site, copy)
    assert await listed(site) == []
    node = site.cluster.running_node()
    assert await Transaction(node.consensus.raft, node.consensus.barrier()).get(dropped.DROPPED_PATH) is None


@on_one_node
async def test_overdue_rotation_and_renewal_wait_for_the_adoption(site: Site) -> None:
    certificate = "team/pki/managed/certificates/web"
    key = f"team/{KEY}"
    await site.write("sys/namespaces/team")
    for kind in ("pki", "transit"):
        await site.write(f"team/sys/mounts/{kind}", type=kind)
    await site.write(certificate, subject="CN=web", key_type="ec", months=1, renewed_at_percent=1)
    await site.write(key, auto_rotate_period="1h")
    snapshot = await save(site)
    await pass_time(site, 86400)
    ciphertext = (await site.write("team/transit/encrypt/x", plaintext=TEXT))["ciphertext"]
    await restore(site, snapshot)
    await pass_time(site, 3600)
    assert await listed(site) == [f"adopt {certificate}", f"adopt {key}"]
    items = {item["path"]: item for item in (await read(site, "sys/attention"))["items"]}
    assert "by themselves until 20" in items[REPAIR]["detail"]
    await send_differences(site, adopt_keys=True)
    assert (await site.write("team/transit/decrypt/x", ciphertext=ciphertext))["plaintext"] == TEXT


@on_one_node
async def test_rotation_continues_after_a_dismissal_or_a_day(site: Site) -> None:
    await site.write(f"{KEY}/config", auto_rotate_period="1h")
    snapshot = await save(site)
    for is_dismissed in (True, False):
        await site.write(f"{KEY}/rotate")
        await restore(site, snapshot)
        await pass_time(site, 3600)
        assert (await read(site, KEY))["latest_version"] == 1
        if is_dismissed:
            await send_differences(site, "dismiss")
        await pass_time(site, 0 if is_dismissed else HOLD.total_seconds())
        assert (await read(site, KEY))["latest_version"] == 2


@on_one_node
async def test_return_lists_the_rotation_of_a_key_that_its_history_deleted(site: Site) -> None:
    snapshot = await save(site)
    await delete_key(site)
    copy = await save(site)
    await restore(site, snapshot)
    await site.write(f"{KEY}/rotate")
    await restore(site, copy)
    await send_differences(site, adopt_keys=True, retire_revived=True)
    assert await listed(site) == [f"manual {KEY}"]


def test_snapshot_of_the_old_primary_is_ordered_only_before_the_failover() -> None:
    async def test(old: Site, new: Site) -> None:
        await new.follow(old)
        await old.write("sys/mounts/transit", type="transit")
        await old.write(KEY)
        replicated = await save(old)
        await delete_key(old)
        await asyncio.sleep(5)
        old.disconnect(new)
        await old.write("transit/keys/unsent")
        ahead = await save(old)
        old.cluster.crash()
        await new.recover(f"{DR}/secondary/promote", force=True)
        await restore(new, replicated)
        assert await listed(new) == [f"retire {KEY}"]
        await restore(new, ahead)
        await send_differences(new, adopt_keys=True, retire_revived=True)
        assert await listed(new) == ["manual transit/keys/unsent", f"recover {KEY}"]
        await new.write("transit/encrypt/unsent", plaintext=TEXT)

    run_with_plugins(test, TransitEngine, count=2)


@on_one_node
async def test_return_does_not_disable_the_ca_that_a_repair_adopted_disabled(site: Site) -> None:
    await site.write("sys/mounts/pki", type="pki")
    snapshot = await save(site)
    await site.write("pki/root/generate/internal", common_name="root", key_type="ec")
    await site.write("pki/roles/web", allow_any_name=True, key_type="ec", ttl="1h")
    copy = await save(site)
    for further in ((), (snapshot,)):
        await restore(site, snapshot)
        await send_differences(site, adopt_keys=True, retire_revived=True)
        for file in (*further, copy):
            await restore(site, file)
        await send_differences(site, adopt_keys=True, retire_revived=True)
        assert [entry.split()[0] for entry in await listed(site)] == ["manual", "manual"]
        await site.write("pki/issue/web", common_name="web")
        await send_differences(site, "dismiss")


def test_failover_does_not_hide_a_restore_by_an_older_release() -> None:
    async def test(old: Site, new: Site) -> None:
        await new.follow(old)
        await old.write("sys/mounts/transit", type="transit")
        snapshot = await save(old)
        await old.write(KEY)
        copy = await save(old)
        with mock.patch.object(past.Past, "encode", return_value={}):  # as an older release restores
            await restore(old, snapshot)
        await send_differences(old, "dismiss")
        await asyncio.sleep(20)
        old.cluster.crash()
        await new.recover(f"{DR}/secondary/promote", force=True)
        await restore(new, copy)
        assert await listed(new) == [f"manual {KEY}"]

    run_with_plugins(test, TransitEngine, count=2)


@pytest.mark.parametrize("is_downgraded", [False, True])
def test_lineage_counts_after_a_failover_only_if_the_last_restore_wrote_it(is_downgraded: bool) -> None:
    async def test(old: Site, new: Site) -> None:
        await new.follow(old)
        await old.write("sys/mounts/transit", type="transit")
        await restore(old, await save(old))
        snapshot = await save(old)
        await old.write(KEY)
        copy = await save(old)
        if is_downgraded:
            with mock.patch.object(past.Past, "encode", return_value={}):
                await restore(old, snapshot)
            await send_differences(old, "dismiss")
        else:
            await delete_key(old)
        await asyncio.sleep(20)
        old.cluster.crash()
        await new.recover(f"{DR}/secondary/promote", force=True)
        await restore(new, copy)
        assert await listed(new) == [f"{'manual' if is_downgraded else 'retire'} {KEY}"]

    run_with_plugins(test, TransitEngine, count=2)


@on_one_node
async def test_recovery_under_another_name_leaves_the_adoption_and_its_hold(site: Site) -> None:
    await site.write(f"{KEY}/config", auto_rotate_period="1h")
    snapshot = await save(site)
    await site.write(f"{KEY}/rotate")
    copy = await save(site)
    with mock.patch.object(past.Past, "encode", return_value={}):  # as an older release restores
        await restore(site, snapshot)
    await send_differences(site, "dismiss")
    for _ in range(2):
        await site.write(f"{KEY}/rotate")
    ciphertext = (await site.write("transit/encrypt/x", plaintext=TEXT))["ciphertext"]
    await restore(site, copy)
    await send_differences(site, recover_as="y")
    await pass_time(site, 3600)
    assert (await read(site, KEY))["latest_version"] == 2
    await send_differences(site, recover_as="x")
    assert (await site.write("transit/decrypt/x", ciphertext=ciphertext))["plaintext"] == TEXT
    assert await listed(site) == []
