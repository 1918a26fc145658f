"""Carries the keys, issuers and revocations of a PKI mount. Vault assigns its own IDs to those that it lacks."""

import ssl
from contextlib import suppress

from cryptography.hazmat.primitives import serialization

from holdfast.common.content_digest import changed_fields
from holdfast.core.plugin.helpers.crypto import private_keys
from holdfast.engines.pki import records
from holdfast.engines.pki.records import Certificate, Index, Issuer
from holdfast.server.rollback.area import Area
from holdfast.server.rollback.copiers.objects import Data, Kind, carry_object, read_optional
from holdfast.server.rollback.report import Severity
from holdfast.server.rollback.vault import Rejected

_ISSUERS = Kind("issuer/", "pki issuer", is_prepared=True)
_DEFAULTS = tuple(Kind(f"config/{name}", "configuration", is_prepared=True) for name in ("issuers", "keys"))


async def carry_pki(area: Area) -> None:
    """Bring the CAs of a mount up to date. Revocations precede deletions, because they need their issuer."""
    index = await records.load_index(area.view())
    if not await _may_change_cas(area, index):
        return
    present = await _read_issuers(area)
    # Adding or deleting a CA can change Vault's defaults.
    is_same_set = {issuer["issuer_id"] for issuer in present.values()} >= index.issuers.keys()
    is_same_set &= _has_imported_cas(area, index)
    left_in_hsm = await _add_keys(area, index, present)
    issuers = {issuer_id: (await records.resolve_issuer(area.view(), issuer_id))[1] for issuer_id in index.issuers}
    await _add_issuers(area, issuers, present)
    await _revoke_certificates(area)
    await _delete_removed(area, index)
    await _configure(area, index, issuers)
    for kind, default in zip(_DEFAULTS, (index.issuer, index.key), strict=True):
        if default and default not in left_in_hsm and area.vault_path is not None:
            await carry_object(area, kind, whole=not is_same_set)
    await _carry_acme(area)
    if await area.records("managed"):
        reason = "Vault has no managed certificates: they stay valid, but nothing renews or serves them"
        area.add(Severity.NOT_CARRIED, "managed certificates", "", reason)


def _has_imported_cas(area: Area, index: Index) -> bool:
    return set(area.imported("issuers/")) == set(index.issuers) and set(area.imported("keys/")) == set(index.keys)


async def _may_change_cas(area: Area, index: Index) -> bool:
    """Return whether the imported issuers, keys and defaults are unchanged in Vault, or each loss is accepted.

    They are compared first, because importing, renaming or deleting one of them changes the others.
    """
    objects = [("configuration", kind.path, kind.path, True) for kind in _DEFAULTS if area.was_imported(kind.path)]
    is_same_set = _has_imported_cas(area, index)
    is_changed = not is_same_set
    for kind, ours in (("issuer", index.issuers), ("key", index.keys)):
        imported = area.imported(f"{kind}s/")
        ids = [id_ for id_ in imported if not area.was_left_out(id_)]
        objects += [(f"pki {kind}", f"{kind}/{id_}", f"{kind}s/{id_}", id_ in ours) for id_ in ids]
    comparisons = []
    for kind, path, imported_path, exists in objects:
        stored, current = await area.read_holdfast(path) if exists else None, await read_optional(area, path)
        fields = await area.run.snapshot.fields(area.scope, area.mount_path + path)
        names = fields.keys() & (current or stored or {}).keys()
        wanted, current = (side and {name: side.get(name) for name in names} for side in (stored, current))
        digests = area.imported_detail(imported_path)
        is_changed |= bool(changed_fields(digests or "{}", wanted or {}))
        if wanted and current and (is_same_set or kind != "configuration"):
            wanted = area.merge(kind, path, digests, wanted, current)
        comparisons.append((kind, path, digests, wanted, current))
    if is_changed and area.run.has_begun:  # a difference may be from an interrupted run
        return True
    results = [area.may_replace(*comparison) for comparison in comparisons]
    return all(results)


async def _read_issuers(area: Area) -> dict[bytes, Data]:
    issuers = [await area.read_vault(f"issuer/{issuer_id}") or {} for issuer_id in await area.list_vault("issuers")]
    return {ssl.PEM_cert_to_DER_cert(issuer["certificate"].strip()): issuer for issuer in issuers}


async def _add_keys(area: Area, index: Index, present: dict[bytes, Data]) -> set[str]:
    """Import the keys that Vault lacks. Return the IDs of the managed keys among them, which cannot be imported."""
    known = set(await area.list_vault("keys"))
    left_in_hsm = set()
    for issuer_id, entry in index.issuers.items():
        issuer = (await records.resolve_issuer(area.view(), issuer_id))[1]
        if entry.key_id and (key_id := present.get(issuer.certificate, {}).get("key_id")):
            area.run.identifiers[entry.key_id] = key_id
    for key_id in index.keys:
        if area.run.translate(key_id) in known:
            continue
        with area.carrying("pki key", key_id):
            key = await records.find(area.view(), f"keys/{key_id}", records.Key)
            assert key is not None
            if key.managed:
                reason = f"it is the managed key {key.managed.name} in the HSM: Vault signs no certificate or CRL"
                area.add(Severity.NOT_CARRIED, "pki key", key_id, f"{reason} with it")
                left_in_hsm.add(key_id)
                continue
            pem = private_keys.load(key.private).private_bytes(
                serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
            )
            imported = await area.write("keys/import", {"pem_bundle": pem.decode()}, secret=True)
            area.run.identifiers[key_id] = imported.get("key_id", key_id)
            if area.run.identifiers[key_id] not in known:
                area.changed("create", "pki key", key_id)
    return left_in_hsm


async def _add_issuers(area: Area, issuers: dict[str, Issuer], present: dict[bytes, Data]) -> None:
    for issuer_id, issuer in sorted(issuers.items(), key=lambda item: bool(item[1].revoked)):
        with area.carrying(_ISSUERS.name, issuer_id):
            if issuer.certificate in present:
                area.run.identifiers[issuer_id] = present[issuer.certificate]["issuer_id"]
                continue
            area.changed("create", _ISSUERS.name, f"issuer/{issuer_id}")
            pem = ssl.DER_cert_to_PEM_cert(issuer.certificate)
            if issuer.revoked:
                # Vault's OCSP responder learns of the revocation only if the certificate is not an issuer yet.
                with suppress(Rejected):  # its parent is in another mount
                    await area.write("revoke", {"certificate": pem})
            imported = await area.write("issuers/import/cert", {"pem_bundle": pem})
            area.run.identifiers[issuer_id] = (imported.get("imported_issuers") or [issuer_id])[0]


async def _revoke_certificates(area: Area) -> None:
    now, unknown = area.run.snapshot.runtime.now().timestamp(), 0
    stored, revoked = [set(map(_number, await area.list_vault(path))) for path in ("certs", "certs/revoked")]
    index = await records.load_index(area.view())
    of_issuers = {_number(entry.serial) for entry in index.issuers.values() if entry.serial}
    for serial in await area.records("certs"):
        certificate = await records.find(area.view(), f"certs/{serial}", Certificate)
        number = _number(serial)
        if certificate is None or certificate.expires <= now or number in revoked or number in of_issuers:
            continue
        if not certificate.revoked:
            unknown += number not in stored
            continue
        with area.carrying("pki revocation", serial):
            try:
                await area.write("revoke", {"certificate": ssl.DER_cert_to_PEM_cert(certificate.certificate)})
                area.changed("revoke", "certificate", serial)
            except Rejected:
                if certificate.issuer_id in index.issuers:
                    raise
                area.add(Severity.NOT_CARRIED, "pki revocation", serial, "its issuer was deleted, and signs no CRL")
    if unknown:
        reason = (
            f"Vault cannot store those that Holdfast issued ({unknown:,}). They stay valid. To revoke one, send the"
            " certificate instead of its serial number"
        )
        area.add(Severity.NOTE, "certificates", "", reason)
    if index.issuers:
        reason = "Vault's are lower than Holdfast's: a client that compares them keeps its CRL until that expires"
        area.add(Severity.NOTE, "CRL numbers", "", reason)


def _number(serial: str) -> int:
    return int(serial.replace(":", "").replace("-", ""), 16)


async def _delete_removed(area: Area, index: Index) -> None:
    for kind, ours in (("issuer", index.issuers), ("key", index.keys)):
        in_use = {area.run.translate(identifier) for identifier in ours}
        for identifier in set(area.imported(f"{kind}s/")).intersection(await area.list_vault(f"{kind}s")) - in_use:
            with area.carrying(f"pki {kind}", identifier):
                area.changed("delete", f"pki {kind}", identifier)
                await area.delete(f"{kind}/{identifier}")


async def _configure(area: Area, index: Index, issuers: dict[str, Issuer]) -> None:
    """Write the names and settings. A name that moves to another issuer or key is released first."""
    if area.vault_path is None:
        return
    renamed = []
    for kind, entries in (("issuer", index.issuers), ("key", index.keys)):
        for identifier, entry in entries.items():
            path = f"{kind}/{area.run.translate(identifier)}"
            with area.carrying(f"pki {kind}", path):
                current = await read_optional(area, path)
                if not current or area.was_left_out(identifier):
                    continue
                field = f"{kind}_name"
                digests = area.imported_detail(f"{kind}s/{area.run.translate(identifier)}")
                if area.merge(f"pki {kind}", path, digests, {field: entry.name}, current)[field] != current[field]:
                    area.changed("update", f"pki {kind}", path)
                    if current[field]:  # a write resets what it omits
                        kept = await area.run.vault.parameters(area.vault_path + path) - {field}
                        await area.write(path, {name: current[name] for name in kept & current.keys()})
                    renamed += [(path, entry.name)] if kind == "key" else []
    for path, name in renamed:
        with area.carrying("pki key", path):
            await area.write(path, {"key_name": name})
    for issuer_id, issuer in issuers.items():
        path = f"issuer/{area.run.translate(issuer_id)}"
        with area.carrying(_ISSUERS.name, path):
            if (current := await read_optional(area, path)) is None:
                continue
            if issuer.revoked and not current["revoked"]:
                area.changed("revoke", _ISSUERS.name, path)
                await area.write(f"{path}/revoke")
            await carry_object(area, _ISSUERS, issuer_id)


async def _has_route(area: Area, path: str) -> bool:
    try:
        return bool(await area.run.vault.parameters(f"{area.vault_path}{path}"))
    except Rejected, KeyError:
        return False


async def _carry_acme(area: Area) -> None:
    """Revoke the imported ACME accounts that are no longer valid, and delete the EAB keys that were used or deleted."""
    accounts = set(await area.list_holdfast("acme/mgmt/account/keyid"))
    for account in area.imported("acme-accounts/"):
        path = f"acme/mgmt/account/keyid/{account}"
        with area.carrying("ACME account", account):
            ours, theirs = await area.read_holdfast(path) or {}, await read_optional(area, path) or {}
            if ours.get("status") != "valid" and theirs.get("status") == "valid":
                area.changed("revoke", "ACME account", account)
                await area.write(path, {"status": "revoked"})
            elif ours.get("status") != "valid" and not theirs and not await _has_route(area, path):
                reason = (
                    "Vault has no API to revoke it, so it is valid if it was at the cutover: disable ACME afterwards"
                )
                area.confirm(Severity.OPEN, "ACME account", account, reason)
    if imported_keys := set(area.imported("acme-eab/")):
        for key in imported_keys.intersection(await area.list_vault("eab")) - set(await area.list_holdfast("eab")):
            with area.carrying("ACME EAB key", key):
                area.changed("delete", "ACME EAB key", key)
                await area.delete(f"eab/{key}")
    if count := len(accounts.difference(area.imported("acme-accounts/"))):
        reason = f"Vault cannot import accounts ({count:,}): their clients must register again"
        area.add(Severity.NOT_CARRIED, "ACME accounts", "", reason)
