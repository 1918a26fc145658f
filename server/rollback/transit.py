"""Carries transit keys as backups, which have every version and setting, whether or not a key is exportable."""

from __future__ import annotations

import base64
import hmac

from holdfast.core.plugin.helpers.crypto.key_attributes import Attributes
from holdfast.engines.transit import store
from holdfast.engines.transit.backup_format import encode_backup, is_vault_type
from holdfast.engines.transit.keyring import Key, Material
from holdfast.server.rollback.area import Area
from holdfast.server.rollback.objects import Data
from holdfast.server.rollback.report import Severity

_KIND = "transit key"
_PROBE = b"holdfast rollback"
_EXPORTS = ("encryption-key", "signing-key", "hmac-key")
_USES = ("encrypt", "decrypt", "rewrap", "sign", "verify", "hmac", "datakey/plaintext", "datakey/wrapped", "backup")


async def carry_transit(area: Area) -> None:
    """Bring the keys of a transit mount up to date."""
    for name in sorted({*await area.records(store.KEYS), *area.imported("keys/")}):
        with area.carrying(_KIND, name):
            await _carry_key(area, name)


async def _carry_key(area: Area, name: str) -> None:
    view, path = area.view(), f"keys/{name}"
    key, current = await store.find(view, name), await area.read_vault(path)
    if current is not None and area.was_left_out(name):
        area.report_left_out(_KIND, name)
    elif key is None or key.in_hsm or not is_vault_type(key.type):
        if key is not None:
            what = "it is in an HSM" if key.in_hsm else f"Vault has no type {key.type}"
            area.add(Severity.NOT_CARRIED, _KIND, name, f"{what}: Vault cannot decrypt or verify its data")
        if current is not None and area.was_imported(path):
            area.changed("delete", _KIND, name)
            await area.write(f"{path}/config", {"deletion_allowed": True})
            await area.delete(path)
    else:
        _deny_restricted(area, name, key)
        secrets = {number: await store.material(view, key, number) for number in key.versions}
        is_same_key = current is not None and await _has_version(area, name, key, secrets[key.latest])
        if current is not None and is_same_key and current["latest_version"] > key.latest:
            area.add(Severity.NOTE, _KIND, name, "Vault has rotated it since, and keeps its newer versions")
            if changes := {field: value for field, value in _config(key).items() if value != current.get(field)}:
                area.changed("update", _KIND, name)
                await area.write(f"{path}/config", changes)
        elif current is None or not is_same_key or not _has_settings(key, current):
            area.changed("create" if current is None else "update", _KIND, name)
            backup = encode_backup(name, key, secrets)
            await area.write(f"restore/{name}", {"backup": backup, "force": True}, secret=True)


def _config(key: Key) -> Data:
    return {
        "min_decryption_version": key.min_decryption,
        "min_encryption_version": key.min_encryption,
        "deletion_allowed": key.deletion_allowed,
        "exportable": key.exportable,
        "allow_plaintext_backup": key.allow_plaintext_backup,
        "auto_rotate_period": key.auto_rotate_s,
    }


def _has_settings(key: Key, current: Data) -> bool:
    wanted = {**_config(key), "latest_version": key.latest, "min_available_version": key.min_available}
    return all(value == current.get(name) for name, value in wanted.items())


async def _has_version(area: Area, name: str, key: Key, material: Material) -> bool:
    """Return whether Vault has a key's latest version. Every version has an HMAC key, which identifies it."""
    data = {"input": base64.b64encode(_PROBE).decode(), "key_version": key.latest}
    digest = hmac.digest(material.key if key.type == "hmac" else material.hmac_key, _PROBE, "sha256")
    response = await area.query_vault(f"hmac/{name}", data) or {}
    return bool(response.get("hmac") == f"vault:v{key.latest}:{base64.b64encode(digest).decode()}")


def _deny_restricted(area: Area, name: str, key: Key) -> None:
    attributes = [version.attributes or Attributes() for version in key.versions.values()]
    if any(not item.enabled or item.operations or item.not_before or item.expires for item in attributes):
        routes = (*_USES, *(f"export/{export}" for export in _EXPORTS))
        patterns = [f"{route}/{name}{rest}" for route in routes for rest in ("", "/*")]
        patterns += ["byok-export/*"] if key.exportable else []
        area.deny(_KIND, name, "Vault cannot disable a version, or limit its operations or validity", patterns)
