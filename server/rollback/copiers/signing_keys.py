"""Gives Vault the keys that sign identity tokens, and compares the key sets that verifiers fetch.

Without `sys/raw`, Vault cannot get Holdfast's keys. It then rotates out each key that Holdfast has retired.
"""

import asyncio
from dataclasses import replace
from datetime import timedelta
from typing import Any

import jwt

from holdfast.core.identity.oidc import signing
from holdfast.core.identity.oidc.records import Key, SigningKey, Store
from holdfast.core.plugin.helpers.crypto import private_keys
from holdfast.core.plugin.names import all_names
from holdfast.server.rollback import raw_storage
from holdfast.server.rollback.area import Area
from holdfast.server.rollback.copiers.objects import Data
from holdfast.server.rollback.raw_storage import RawStorage
from holdfast.server.rollback.report import Severity

_KIND = "signing key"
_IMPORTED = "oidc/signing-key/"
"""The manifest's folder with `NAME/KEY_ID` for each imported key pair."""
_NO_EXPIRY = "0001-01-01T00:00:00Z"
_EXPIRY_WAIT_S = 70
"""Vault removes expired keys from its key sets once a minute."""


async def carry_signing_keys(namespace: Area) -> None:
    """Bring the named keys that Holdfast created or rotated up to date. Their settings must have been carried."""
    area = namespace.within("identity/")
    for name, key in (await load_changed_keys(area)).items():
        path = f"oidc/key/{name}"
        with area.carrying(_KIND, path):
            if obstacle := await raw_storage.find_obstacle(area):
                report_lost(area, name, obstacle)
                await _rotate_out(area, name, key)
            elif mounts := await namespace.read_vault("sys/mounts"):
                await _store(replace(area, vault_uuid=mounts["identity/"]["uuid"]), name, key)


async def load_changed_keys(area: Area) -> dict[str, Key]:
    """Return the named keys that Holdfast created or rotated."""
    return {
        name: key
        for name, key in (await _load_keys(area)).items()
        if not area.was_left_out(f"oidc/key/{name}")
        and (not area.was_imported(f"oidc/key/{name}") or key.rotated >= area.run.imported_at)
    }


def report_lost(area: Area, name: str, obstacle: str) -> None:
    """Report a named key whose key pairs cannot be written."""
    reason = f"{obstacle}, so clients need new identity tokens, and verifiers must fetch the key set again"
    area.add(Severity.NOT_CARRIED, _KIND, f"oidc/key/{name}", reason)


async def _load_keys(area: Area) -> dict[str, Key]:
    store = Store(area.run.snapshot.transaction().view(area.scope.shared()))
    return {name: key for name in await all_names(store.view, "key") if (key := await store.key(name))}


async def _store(area: Area, name: str, key: Key) -> None:
    """Replace the key pairs in Vault's record. Those that Vault has generated since its restart have signed nothing."""
    raw = RawStorage(area)
    now = area.run.snapshot.runtime.now()
    path = f"oidc_tokens/named_keys/{name}"
    record = await raw.read_json(path)
    if not record and not area.run.report.dry_run:  # the failure to create the named key has been reported
        return
    if key.next.id not in [entry["key_id"] for entry in record.get("key_ring") or ()]:
        area.changed("update", _KIND, f"oidc/key/{name}")
        for public in signing.to_jwks([key], now)["keys"]:
            await raw.write_json(f"oidc_tokens/public_keys/{public['kid']}", public)
        record["key_ring"] = [
            {"key_id": pair.id, "expire_at": pair.until.isoformat() if pair.until and pair in key.past else _NO_EXPIRY}
            for pair in (*signing.valid(key, now), key.present, key.next)
        ]
        record["signing_key"] = _to_private_jwk(key.present, key.algorithm)
        record["next_signing_key"] = _to_private_jwk(key.next, key.algorithm)
        record["next_rotation"] = (key.rotated + timedelta(seconds=key.rotation_s)).isoformat()
        await raw.write_json(path, record)
    await area.write(f"oidc/key/{name}")  # an update without parameters clears Vault's cache of the keys


def _to_private_jwk(pair: SigningKey, algorithm: str) -> Data:
    codec: Any = jwt.algorithms.get_default_algorithms()[algorithm]
    jwk = codec.to_jwk(private_keys.load(pair.private), as_dict=True)
    return {**jwk, "kid": pair.id, "use": "sig", "alg": algorithm}


async def _rotate_out(area: Area, name: str, key: Key) -> None:
    """Retire Vault's current and next key pairs if Holdfast did, each with its remaining verification time."""
    path = f"oidc/key/{name}"
    folder = f"{_IMPORTED}{name}/"
    imported = {area.imported_detail(folder + key_id): key_id for key_id in area.imported(folder)}
    if area.was_imported(path) and not imported:
        reason = "the import did not record its key IDs: if Holdfast withdrew a key pair, rotate that out in Vault"
        area.confirm(Severity.OPEN, _KIND, path, reason)
    now = area.run.snapshot.runtime.now()
    expirations = {pair.id: pair.until for pair in signing.valid(key, now)}
    for key_id in (imported.get("signing_key"), imported.get("next_signing_key")):
        if key_id and key_id not in (key.present.id, key.next.id):
            remaining = (expirations.get(key_id) or now) - now
            area.changed("rotate", _KIND, path)
            await area.write(f"{path}/rotate", {"verification_ttl": int(remaining.total_seconds())})


async def compare_key_sets(namespace: Area) -> None:
    """Check that each of Vault's key sets has Holdfast's keys, and none that Holdfast has withdrawn."""
    area = namespace.within("identity/")
    now = area.run.snapshot.runtime.now()
    valid = {jwk["kid"] for jwk in signing.to_jwks(list((await _load_keys(area)).values()), now)["keys"]}
    withdrawn = {name.rpartition("/")[2] for name in area.imported(_IMPORTED)} - valid
    providers = [f"oidc/provider/{name}" for name in await area.list_vault("oidc/provider")]
    waits = iter(range(_EXPIRY_WAIT_S))  # for all key sets together
    for path in (f"{issuer}/.well-known/keys" for issuer in ("oidc", *providers)):
        with area.carrying("key set", path):
            published = await _fetch_key_set(area, path)
            while published.keys() & withdrawn and next(waits, None) is not None:
                await asyncio.sleep(1)
                published = await _fetch_key_set(area, path)
            if returned := sorted(published.keys() & withdrawn):
                reason = f"Vault publishes the withdrawn keys {', '.join(returned)}: replace their named keys there"
                area.confirm(Severity.OPEN, "key set", path, reason)
            ours = _index_keys(await area.read_holdfast(path) or {})
            if missing := sorted(key_id for key_id, public in ours.items() if published.get(key_id) != public):
                reason = f"Vault does not publish {', '.join(missing)}, so verifiers reject the tokens that they signed"
                area.add(Severity.NOT_CARRIED, "key set", path, reason)


async def _fetch_key_set(area: Area, path: str) -> dict[str, Data]:
    return _index_keys(await area.run.vault.send("GET", area.path + path))


def _index_keys(key_set: Data) -> dict[str, Data]:
    members = ("alg", "n", "e", "x", "y")
    return {jwk["kid"]: {name: jwk.get(name) for name in members} for jwk in key_set.get("keys") or ()}
