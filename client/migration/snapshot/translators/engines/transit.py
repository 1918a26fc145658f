"""Translates the transit engine: each key with all its versions, in the format of a transit backup."""

import base64
import secrets
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime
from typing import Any

from holdfast.client.migration.snapshot.fields import Fields, parse_time
from holdfast.client.migration.snapshot.scope import BATCH_BYTES_MAX, Scope, Step
from holdfast.client.migration.snapshot.translators.engines.objects import translate_config
from holdfast.common import json_codec

_KIND = "transit key"
_WRAPPING_KEY = "import/wrapping-key"

_COMMON_TYPES = range(10)
"""The numbers of the key types that Vault and OpenBao have in common. Holdfast supports them all."""

_HMAC, _OPENBAO_HMAC = 11, 10
"""Vault's 10 is a managed key, and OpenBao's 11 is XChaCha20-Poly1305. Only an HMAC key has a key_size."""

_SETTINGS: Mapping[str, Any] = {
    **dict.fromkeys(("type", "key_size", "kdf", "convergent_version", "auto_rotate_period"), 0),
    **dict.fromkeys(("latest_version", "min_encryption_version", "min_available_version"), 0),
    **dict.fromkeys(("derived", "convergent_encryption", "exportable", "allow_plaintext_backup"), False),
    **dict.fromkeys(("deletion_allowed", "Imported", "AllowImportedKeyRotation"), False),
    "name": "",
    "backup_info": None,
}
"""The settings of a key, with the values that they have if an older Vault did not store them."""


def translate(scope: Scope) -> Iterator[Step]:
    """Yield the steps for a transit mount."""
    yield from translate_config(scope, "transit configuration", "config/keys", "config/keys", restriction=True)
    if scope.has_failed("transit configuration", "config/keys"):
        yield scope.step("transit configuration", "config/keys", "config/keys", {"disable_upsert": True}, counted=False)
    yield from translate_config(scope, "transit configuration", "config/cache", "cache-config")
    for name in scope.records.names("policy/"):
        with scope.translating(_KIND, name):
            yield from _translate_key(scope, name)


def _translate_key(scope: Scope, name: str) -> Iterator[Step]:
    stored = Fields(scope.records.json(f"policy/{name}"))
    archive = (scope.records.optional_json(f"archive/{name}") or {}).get("keys") or ()
    policy = {setting: stored.take(setting, default) for setting, default in _SETTINGS.items()}
    if policy["type"] in (_HMAC, _OPENBAO_HMAC) and policy["key_size"]:
        policy["type"] = _HMAC
    elif policy["type"] not in _COMMON_TYPES:
        scope.leave_out(_KIND, name, "Holdfast cannot import managed, CMAC, XChaCha20, ML-DSA or hybrid keys")
        return
    policy["min_decryption_version"] = max(1, stored.take("min_decryption_version", 1))
    versions = dict(enumerate(archive, policy["min_available_version"]))
    versions |= {int(number): entry for number, entry in stored.take("keys", {}).items()}
    restore_info = stored.take("restore_info")
    stored.ignore("archive_version", "archive_min_version").finish()
    path = "import/wrapping-key" if name == _WRAPPING_KEY else f"import/keys/{name}"
    parts = list(_split_key(policy, versions))
    for position, part in enumerate(parts):
        backup = json_codec.dumps({"policy": part, "archived_keys": {"keys": []}})
        data = {"backup": base64.b64encode(backup.encode()).decode(), "restore_info": restore_info}
        yield scope.step(_KIND, name, path, data, counted=not position, concurrent=len(parts) == 1)
        if scope.has_failed(_KIND, name):
            return


def _split_key(policy: Mapping[str, Any], versions: Mapping[int, Any]) -> Iterator[dict[str, Any]]:
    """Yield a key in parts that fit into a request. The newest is first, so an old version never becomes the latest."""
    oldest = max(1, policy["min_available_version"])
    part, entries, size = dict(policy), dict[str, Any](), 0
    for number in range(policy["latest_version"], oldest - 1, -1):
        entry = entries[str(number)] = _convert_version(versions[number])
        size += len(json_codec.dumps(entry))
        if size > BATCH_BYTES_MAX and number > oldest:
            yield {**part, "keys": entries, "min_available_version": number}
            part |= {"latest_version": number - 1, "min_decryption_version": 1, "min_encryption_version": 0}
            entries, size = {}, 0
    yield {**part, "keys": entries}


def _convert_version(entry: Mapping[str, Any]) -> dict[str, Any]:
    """Add the fields that early versions of Vault did not store. A version without an HMAC key has made no HMACs."""
    created = parse_time(entry.get("time")) or datetime.fromtimestamp(entry.get("creation_time", 0), UTC)
    hmac_key = entry.get("hmac_key") or base64.b64encode(secrets.token_bytes(32)).decode()
    fields = {name: value for name, value in entry.items() if value is not None}
    return {**fields, "time": created.isoformat(), "hmac_key": hmac_key}
