"""Carries transit keys as backups, which have every version and setting, whether or not a key is exportable."""

import base64
import hmac
from collections.abc import Mapping

from msgspec.structs import replace

from holdfast.core.plugin.helpers import soft_delete
from holdfast.core.plugin.helpers.crypto.key_attributes import Attributes
from holdfast.engines.transit import store
from holdfast.engines.transit.backup_format import encode_backup, is_vault_type
from holdfast.engines.transit.keyring import Key, Material
from holdfast.server.rollback.area import Area, find_differences
from holdfast.server.rollback.copiers.objects import Data
from holdfast.server.rollback.late_writes import KEY, key_creation_time
from holdfast.server.rollback.report import Severity

_KIND = KEY
_PROBE = b"holdfast rollback"
_SWITCHED = (
    "Vault has switched it to HKDF, and cannot decrypt its data until it is replaced: whatever Vault encrypted after"
    " the switch is then lost"
)
_SETTINGS = {
    "min_decryption_version": "min_decryption",
    "min_encryption_version": "min_encryption",
    "deletion_allowed": "deletion_allowed",
    "exportable": "exportable",
    "allow_plaintext_backup": "allow_plaintext_backup",
    "auto_rotate_period": "auto_rotate_s",
}
"""Each parameter of a key's configuration, with its attribute of `Key`."""
_EXPORTS = ("encryption-key", "signing-key", "hmac-key")
USES = (
    *("encrypt", "decrypt", "rewrap", "sign", "verify", "hmac", "datakey/plaintext", "datakey/wrapped", "backup"),
    *(f"export/{export}" for export in _EXPORTS),
)
"""The routes that use or reveal the key whose name follows them."""


async def carry_transit(area: Area) -> None:
    """Bring the keys of a transit mount up to date."""
    for name in sorted({*await area.records(store.KEYS), *area.imported("keys/")}):
        with area.carrying(_KIND, name):
            await _carry_key(area, name)
    if (await soft_delete.rules(area.view())).purge_protection:
        reason = "Vault cannot delay the destruction of keys at keys/ and restore/"
        area.deny("purge protection", "", reason, ["keys/*", "restore", "restore/*"])


async def _carry_key(area: Area, name: str) -> None:
    view, path = area.view(), f"keys/{name}"
    key, current = await store.find(view, name), await area.read_vault(path)
    if current is not None and area.was_left_out(name):
        area.report_left_out(_KIND, name)
    elif key is None or key.in_hsm or not is_vault_type(key.type):
        if key is not None:
            what = "it is in an HSM" if key.in_hsm else f"Vault has no type {key.type}"
            area.add(Severity.NOT_CARRIED, _KIND, name, f"{what}: Vault cannot decrypt or verify its data")
        if current is not None and area.was_imported(path) and await _may_replace(area, name, current, {}):
            area.changed("delete", _KIND, name)
            await area.write(f"{path}/config", {"deletion_allowed": True})
            await area.delete(path)
    else:
        _deny_restricted(area, name, key)
        secrets = {number: await store.material(view, key, number) for number in key.versions}
        hmac_keys = {number: item.key if key.type == "hmac" else item.hmac_key for number, item in secrets.items()}
        is_same_key = current is not None and await _has_version(area, name, key.latest, hmac_keys)
        if current is not None and not is_same_key and not await _may_replace(area, name, current, hmac_keys):
            return
        if current and (is_same_key or await _has_version(area, name, current["latest_version"], hmac_keys)):
            key = _merge_settings(area, name, key, current)
        if not _may_configure(area, name, key, current):
            return
        if key.counter_kdf and key.type == "aes128-gcm96":
            reason = "Vault cannot decrypt with a 128-bit key in counter mode: encrypt its data with another key first"
            area.add(Severity.NOT_CARRIED, _KIND, name, reason)
        if key.counter_kdf and current is not None and current.get("kdf") == "hkdf_sha256":
            if area.confirm(Severity.OVERWRITTEN, _KIND, name, _SWITCHED):
                area.changed("update", _KIND, name)
                await _restore(area, name, key, secrets)
        elif current is not None and is_same_key and current["latest_version"] > key.latest:
            area.add(Severity.NOTE, _KIND, name, "Vault has rotated it since, and keeps its newer versions")
            if changes := {field: _config(key)[field] for field in find_differences(_config(key), current)}:
                area.changed("update", _KIND, name)
                await area.write(f"{path}/config", changes)
        elif current is None or not is_same_key or not _has_settings(key, current):
            area.changed("create" if current is None else "update", _KIND, name)
            await _restore(area, name, key, secrets)


async def _restore(area: Area, name: str, key: Key, secrets: Mapping[int, Material]) -> None:
    if key.counter_kdf and key.imported:  # Vault 1.21 switches such a key to HKDF when it next loads it
        key = replace(key, imported=False)
        reason = "to keep its key derivation, Vault gets it as a generated key: it can rotate, but not import a version"
        area.add(Severity.NOTE, _KIND, name, reason)
    await area.write(f"restore/{name}", {"backup": encode_backup(name, key, secrets), "force": True}, secret=True)


def _config(key: Key) -> Data:
    return {name: getattr(key, attribute) for name, attribute in _SETTINGS.items()}


def _merge_settings(area: Area, name: str, key: Key, current: Data) -> Key:
    """Return a key with the settings that only Vault has changed, unless they contradict Holdfast's versions."""
    settings = area.merge("transit settings", name, area.imported_detail(f"keys/{name}"), _config(key), current)
    merged = replace(key, **{_SETTINGS[field]: value for field, value in settings.items() if value is not None})
    is_valid = key.min_available <= merged.min_decryption <= (merged.min_encryption or merged.min_decryption)
    return merged if is_valid else key


def _may_configure(area: Area, name: str, key: Key, current: Data | None) -> bool:
    """Return whether Vault's key has the imported settings or Holdfast's, or the loss of its own is accepted."""
    digests = area.imported_detail(f"keys/{name}")
    if current is None:
        return not digests or area.may_recreate(_KIND, name)
    return area.may_update("transit settings", name, digests, _config(key), current)


def _has_settings(key: Key, current: Data) -> bool:
    is_trimmed = current.get("min_available_version", 0) >= key.min_available
    return is_trimmed and not find_differences({**_config(key), "latest_version": key.latest}, current)


async def _has_version(area: Area, name: str, number: int, hmac_keys: Mapping[int, bytes]) -> bool:
    """Return whether Vault and Holdfast have the same version of a key. Its HMAC key identifies it."""
    if number not in hmac_keys:
        return False
    data = {"input": base64.b64encode(_PROBE).decode(), "key_version": number}
    digest = hmac.digest(hmac_keys[number], _PROBE, "sha256")
    response = await area.query_vault(f"hmac/{name}", data) or {}
    return bool(response.get("hmac") == f"vault:v{number}:{base64.b64encode(digest).decode()}")


async def _may_replace(area: Area, name: str, current: Data, hmac_keys: Mapping[int, bytes]) -> bool:
    """Return whether Vault's key may be overwritten or deleted. Report a version that Holdfast never had."""
    latest, is_imported = current["latest_version"], area.was_imported(f"keys/{name}")
    if is_imported and key_creation_time(current, latest) <= area.run.imported_at:
        return True
    if await _has_version(area, name, latest, hmac_keys):
        return True
    if is_imported and current.get("auto_rotate_period"):  # a restarted Vault does this before it has clients
        reason = f"Vault has rotated it since the cutover: whatever it encrypted with its version {latest} is lost"
        return area.confirm(Severity.OVERWRITTEN, _KIND, name, reason, group="automatic-rotations")
    reason = "Vault has a version that was created after the cutover: decrypt what depends on it, then delete the key"
    area.add(Severity.FAILED, _KIND, name, reason)
    return False


def _deny_restricted(area: Area, name: str, key: Key) -> None:
    attributes = [version.attributes or Attributes() for version in key.versions.values()]
    if any(not item.enabled or item.operations or item.not_before or item.expires for item in attributes):
        patterns = [f"{route}/{name}{rest}" for route in USES for rest in ("", "/*")]
        patterns += ["byok-export/*"] if key.exportable else []
        area.deny(_KIND, name, "Vault cannot disable a version, or limit its operations or validity", patterns)
