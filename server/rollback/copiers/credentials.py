"""Carries the keys and credentials that no read returns: of SSH, TOTP, RabbitMQ, AWS, AppRole and cert logins."""

import base64
import ssl

from holdfast.auth.approle import records as approle
from holdfast.common.content_digest import changed_fields, is_same
from holdfast.engines.ssh import keys as ssh_keys
from holdfast.server.rollback.area import Area, find_differences
from holdfast.server.rollback.copiers.objects import Data, Unenforceable, read_optional
from holdfast.server.rollback.copiers.secret_ids import carry_secret_ids
from holdfast.server.rollback.report import Change, Severity

_TOTP_SETTINGS = {**{name: name for name in ("issuer", "account_name", "algorithm", "digits")}, "period": "period_s"}
"""The fields that Vault returns for a TOTP key, each with the attribute of our record."""


async def carry_ssh(area: Area) -> None:
    """Bring an SSH CA up to date."""
    for issuer_id in await area.records("issuers"):
        reason = "Vault has one SSH CA for each mount, so only the default issuer is carried"
        area.add(Severity.NOT_CARRIED, "SSH issuer", f"issuer/{issuer_id}", reason)
    ours = await area.record("ca")
    with area.carrying("SSH CA", "config/ca"):
        current = (await read_optional(area, "config/ca") or {}).get("public_key", "")
        if current.split()[:2] == ours.get("public", "").split()[:2]:
            return
        if managed := ours.get("managed"):
            reason = f"it is the managed key {managed['name']} in the HSM: Vault cannot sign with it"
            area.add(Severity.NOT_CARRIED, "SSH CA", "config/ca", reason)
        if current and not area.was_imported("ca"):
            area.report_left_out("SSH CA", "config/ca")
            return
        digests = area.imported_detail("ca")
        wanted = {"public_key": ours["written"] or f"{ours['public']}\n"} if ours else None
        if area.keeps_unchanged("SSH CA", "config/ca", digests, wanted):
            return
        is_resumed = not current and area.run.has_begun and changed_fields(digests or "{}", wanted or {})
        present = {"public_key": current} if current else None
        if not (is_resumed or area.may_replace("SSH CA", "config/ca", digests, wanted, present)):
            return
        if current:
            area.changed("delete", "SSH CA", "config/ca")
            await area.delete("config/ca")
        if wanted and not managed:
            area.changed("create", "SSH CA", "config/ca")
            await area.write("config/ca", {"private_key": ssh_keys.pem_of(ours["private"]), **wanted}, secret=True)


async def carry_totp(area: Area) -> None:
    """Bring the TOTP keys up to date. Vault does not reveal a secret, so one that only Vault has replaced remains."""
    for name in sorted({*await area.records("keys"), *area.imported("keys/")}):
        path = f"keys/{name}"
        with area.carrying("TOTP key", path):
            await _carry_totp_key(area, name, path)


async def _carry_totp_key(area: Area, name: str, path: str) -> None:
    key = await area.record(path)
    current = await area.read_vault(path)
    digests = area.imported_detail(path)
    if current and area.was_left_out(name):
        area.report_left_out("TOTP key", path)
        return
    if not key:
        if current and area.may_replace("TOTP key", path, digests, None, current):
            area.changed("delete", "TOTP key", path)
            await area.delete(path)
        return
    if key.get("enabled") is False:
        area.add(Severity.FAILED, "TOTP key", path, "Vault cannot disable a TOTP key: enable or delete it")
        return
    wanted = {field: key[stored] for field, stored in _TOTP_SETTINGS.items()}
    secret = base64.b32encode(key["secret"]).decode()
    hidden = {"key": secret.rstrip("="), "skew": key["skew"]}
    if current and not find_differences(wanted, current) and not changed_fields(digests or "{}", hidden):
        return
    if area.keeps_unchanged("TOTP key", path, digests, wanted | hidden):  # its settings belong to its secret
        return
    if area.may_replace("TOTP key", path, digests, wanted, current):
        area.changed("update" if current else "create", "TOTP key", path)
        await area.write(path, wanted | hidden | {"key": secret}, secret=True)


async def carry_rabbitmq(area: Area) -> None:
    """Write the connection if Holdfast has changed it. Neither side can read it."""
    path = "config/connection"
    if connection := await area.record(path):
        if area.was_left_out(path):
            area.report_left_out("configuration", path)
            return
        if connection["certificate"]:
            area.add(Severity.NOTE, "configuration", path, "Vault trusts its system's CAs instead of certificate")
        names = ("connection_uri", "username", "password", "username_template", "password_policy")
        data = {name: connection[name] for name in names}
        if not changed_fields(area.imported_detail(path) or "{}", data):
            return
        with area.carrying("configuration", path):
            area.changed("update", "configuration", path)
            await area.write(path, {**data, "verify_connection": False}, secret=True)


async def carry_aws(area: Area) -> None:
    """Report the static roles whose access keys Vault lacks."""
    for name in await area.records("static-roles"):
        ours, theirs = await area.record(f"static-roles/{name}"), await read_optional(area, f"static-creds/{name}")
        if ours["password"].partition(":")[0] != (theirs or {}).get("access_key"):
            reason = "Vault cannot adopt its access key: create the role again there, and let applications read it"
            area.add(Severity.NOT_CARRIED, "static role", f"static-roles/{name}", reason)


async def carry_ldap_libraries(area: Area) -> None:
    """Report the library accounts, whose passwords change at every check-in."""
    for name in await area.list_holdfast("library"):
        reason = "Vault may have outdated passwords: check each account out and in once, which sets a new password"
        area.add(Severity.NOT_CARRIED, "library", f"library/{name}", reason)


async def carry_crls(area: Area) -> None:
    """Bring the CRLs of a cert auth method up to date. Raises Unenforceable."""
    for name in sorted({*await area.records("crls"), *area.imported("crls/")}):
        path = f"crls/{name}"
        with area.carrying("CRL", path):
            ours, current = await area.record(path), await read_optional(area, path)
            wanted = _crl_fields(await area.read_holdfast(path)) if ours else None
            if ours.get("serials_only"):
                if not (current and area.was_imported(path)):
                    raise Unenforceable(f"only the serial numbers of {path} are known, and Vault needs the CRL")
            elif not _may_replace_crl(area, path, wanted, _crl_fields(current)):
                continue
            elif not ours:
                if current is not None:
                    area.changed("delete", "CRL", path)
                    await area.delete(path)
            elif current is None or not is_same(wanted, _crl_fields(current)):
                area.changed("create" if current is None else "update", "CRL", path)
                pem = ssl.DER_cert_to_PEM_cert(await area.view().get(f"revoked/{name}") or b"")
                crl = {"crl": pem.replace("CERTIFICATE", "X509 CRL")}
                await area.write(path, {"url": ours["url"]} if ours.get("url") else crl)


def _may_replace_crl(area: Area, path: str, wanted: Data | None, current: Data | None) -> bool:
    digests = area.imported_detail(path)
    if current and not is_same(wanted, current) and area.keeps_unchanged("CRL", path, digests, wanted):
        return False
    return area.may_replace("CRL", path, digests, wanted, current)


def _crl_fields(read: Data | None) -> Data | None:
    """Return what identifies a CRL: its URL, or else its serial numbers."""
    if read is None:
        return None
    url = (read.get("cdp") or {}).get("url")
    return {"url": url, "serials": None if url else list(read.get("serials") or ())}


async def carry_approle(area: Area) -> None:
    """Carry the role IDs and the secret IDs."""
    for name in await area.records("role"):
        role = await approle.load_role(area.view(), name)
        assert role is not None
        path = f"role/{name}"
        with area.carrying("role", path):
            current = await area.read_vault(f"{path}/role-id")
            if current is not None and area.was_left_out(name) and not area.was_imported(path):
                continue
            if current is not None and current["role_id"] != role.role_id and not await _keeps_id(area, path, role):
                if not await _may_set_id(area, path, role, current):
                    continue
                area.changed("update", "role ID", path)
                await area.write(f"{path}/role-id", {"role_id": role.role_id}, secret=True)
            await carry_secret_ids(area, name, role, exists=current is not None)


async def _keeps_id(area: Area, path: str, role: approle.Role) -> bool:
    """Return whether Vault's other role ID stays. That of a changed role may be from the rollback's own creation."""
    if Change("create", "role", area.path + path) in area.run.report.changes:
        return False
    ours = {**(await area.read_holdfast(path) or {}), "role_id": role.role_id}
    return area.keeps_unchanged("role ID", path, area.imported_detail(path), ours)


async def _may_set_id(area: Area, path: str, role: approle.Role, current: Data) -> bool:
    """Return whether Vault's role ID may be replaced. A role that the rollback creates has a random one at first."""
    if f"role:{area.path}{path}" in area.run.report.unaccepted and not area.run.report.dry_run:
        return False
    digests = area.imported_detail(path)
    if area.run.has_begun and (not digests or changed_fields(digests, await area.read_holdfast(path) or {})):
        return True
    return area.may_update("role", path, digests, {"role_id": role.role_id}, current)
