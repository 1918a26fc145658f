"""Carries the objects that Holdfast and Vault read and write alike, such as roles and configurations.

A read of the snapshot is in Vault's spelling, and the path's declaration says which of its fields a write accepts.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

from holdfast.common.content_digest import changed_fields, field_digests, is_same, normalize_credentials
from holdfast.core.plugin import Field
from holdfast.server.rollback.area import Area
from holdfast.server.rollback.parameters import NEVER_RESTRICTING, makes_difference
from holdfast.server.rollback.report import Severity
from holdfast.server.rollback.vault import Rejected

Data = dict[str, Any]
Credentials = Callable[[Area, str], Awaitable[Data]]

_WRITES_MAX = 3
_NEVER_READ = frozenset({"use_pre111_group_cn_behavior"})
"""Parameters that Vault may omit from a read although they are in effect. They count as imported there."""
_BUILT_IN = ("identity/oidc/key/default", "identity/oidc/provider/default", "identity/oidc/assignment/allow_all")


@dataclass(frozen=True)
class Kind:
    """A single object or, if `path` ends in "/", a folder of objects."""

    path: str
    name: str
    credentials: Credentials | None = None
    """Returns the parameters that no read reveals, for an object's path. They cannot be compared, only written."""
    convert: Callable[[Data], Data] = dict
    """Turns what a read returns into the parameters of a write."""
    listing: str = ""
    """The path that lists the folder, if it is not `path`."""
    record: str = ""
    """The record of a single object. Without that record, a read returns only defaults."""
    ignored: frozenset[str] = frozenset()
    """Parameters that are neither sent nor compared. None of them restricts access."""
    fixed: Mapping[str, Any] = field(default_factory=dict)
    """Parameters of every write, which are not compared."""
    immutable: frozenset[str] = frozenset()
    """Parameters that Vault rejects in an update, even with their current value."""
    free_form: bool = False
    """Vault accepts parameters that it does not declare."""
    assigned: tuple[str, ...] = ()
    """Fields that Vault assigns, and that applications depend on."""
    is_carried: Callable[[Area, str], Awaitable[bool]] | None = None
    """Returns whether the object at a path can be carried, and reports it otherwise."""
    switch: str = ""
    """The parameter that turns off all that a configuration governs."""
    is_prepared: bool = False
    """An earlier step creates or changes the object, so a difference need not be from a client of Vault."""

    @property
    def is_folder(self) -> bool:
        """Whether this is a folder of objects, each of which can be deleted."""
        return self.path.endswith("/")


class Unenforceable(Exception):
    """A mount's configuration has a restriction that Vault lacks."""


async def carry_kind(area: Area, kind: Kind) -> None:
    """Bring all objects of a kind up to date, and leave deletions to `delete_removed`. Raises Unenforceable."""
    if kind.is_folder:
        for name in await area.list_holdfast(kind.listing or kind.path[:-1]):
            await carry_object(area, kind, name)
    elif not kind.record or await area.record(kind.record):
        await carry_object(area, kind)


async def delete_removed(area: Area, kind: Kind) -> None:
    """Delete the imported objects of a kind that Holdfast no longer has."""
    if kind.is_folder:
        present = set(await area.list_holdfast(kind.listing or kind.path[:-1]))
        names = [name for name in area.imported(kind.path) if name not in present and "/secret-id/" not in name]
    else:
        is_gone = not (await area.record(kind.record) if kind.record else await area.read_holdfast(kind.path))
        names = [""] if is_gone and area.was_imported(kind.path) else []
    for name in names:
        path = kind.path + name
        with area.carrying(kind.name, path):
            if await _exists(area, kind, name) and await _may_delete(area, kind, path):
                area.changed("delete", kind.name, path)
                await area.delete(path)


async def _exists(area: Area, kind: Kind, name: str) -> bool:
    """Return whether Vault has an object. The list decides whether an error means that it is missing."""
    try:
        return bool(await area.read_vault(kind.path + name))
    except Rejected as error:
        if error.status not in (400, 500):
            raise
    return kind.is_folder and name in await area.list_vault(kind.listing or kind.path[:-1])


async def carry_object(area: Area, kind: Kind, name: str = "") -> None:
    """Bring one object up to date. Raises Unenforceable."""
    path = kind.path + name
    if kind.is_carried and not await kind.is_carried(area, path):
        return
    if (stored := await area.read_holdfast(path)) is None:
        return
    fields = await area.run.snapshot.fields(area.scope, area.mount_path + path)
    wanted = area.run.translate(_writable(kind, stored, fields))
    path = area.run.translate(path) if kind.path == "issuer/" else path
    with area.carrying(kind.name, path):
        current = await read_optional(area, path)
        is_left_out = area.was_left_out(path) or (area.was_left_out(name or path) and not area.was_imported(path))
        if current is not None and is_left_out:
            area.report_left_out(kind.name, path)
        elif reason := await _drop_unknown(area, kind, path, wanted, fields, current or {}):
            await _withhold(area, kind, path, reason, exists=bool(current))
        elif await _may_write(area, kind, path, stored, wanted, current):
            secrets = await kind.credentials(area, path) if kind.credentials else {}
            if (
                current
                and area.was_imported(path)
                and any(stored.get(key) != current.get(key) for key in kind.assigned)
            ):
                area.changed("delete", kind.name, path)  # Holdfast has replaced these credentials
                await area.delete(path)
                current = None
            # Vault may have rotated credentials that are still the imported ones in Holdfast.
            has_new_secrets = changed_fields(area.imported_detail(path) or "{}", normalize_credentials(secrets))
            unchanged = _NEVER_READ.difference(changed_fields(area.imported_detail(path) or "{}", stored))
            assumed = {key: stored.get(key) for key in unchanged}
            if current is None or has_new_secrets or _is_outdated(wanted, assumed | kind.convert(current)):
                area.changed("create" if current is None else "update", kind.name, path)
                current = await _replace(area, kind, path, wanted, secrets, current)
            if changed := [key for key in kind.assigned if stored.get(key) != (current or {}).get(key)]:
                reason = (
                    f"Vault assigns another {' and '.join(changed)}: update the applications or aliases that use it"
                )
                area.add(Severity.NOT_CARRIED, kind.name, path, reason)


async def _may_delete(area: Area, kind: Kind, path: str) -> bool:
    """Return whether an imported object is unchanged in Vault, or the loss of its changes is accepted."""
    current, digests = await read_optional(area, path), area.imported_detail(path)
    if not (current and digests):
        return True
    fields = await area.run.snapshot.fields(area.scope, area.mount_path + path)
    changed = _changed_parameters(kind, digests, current)
    return area.may_discard(kind.name, path, changed.intersection(_writable(kind, current, fields)))


async def _may_write(area: Area, kind: Kind, path: str, stored: Data, wanted: Data, current: Data | None) -> bool:
    """Return whether a write discards nothing that was changed in Vault, or the loss is accepted."""
    digests, has_begun = area.imported_detail(path), area.run.has_begun
    is_rewritten = has_begun and (
        not digests or bool(_changed_parameters(kind, digests, stored) & {*wanted, *kind.assigned})
    )
    if not current:
        # An interrupted run may have deleted an outdated object in order to replace it.
        return not digests or is_rewritten or area.may_recreate(kind.name, path)
    lost = set(_differences(wanted, kind.convert(current))) - {kind.switch if has_begun else ""}
    if not lost or (kind.is_prepared and (not kind.is_folder or not digests)):
        return True
    if not digests and not kind.is_folder:  # a read may return defaults before the first write
        if area.imported_path is None:
            return True
        digests = field_digests(await _read_defaults(area, kind))
    if digests:
        lost &= _changed_parameters(kind, digests, current)
    elif path in _BUILT_IN:
        return True
    if is_rewritten and (kind.is_folder or kind.record):
        lost = {name for name in lost if wanted[name] or wanted[name] is False}  # `_write` clears the others last
    return area.may_discard(kind.name, path, lost)


def _changed_parameters(kind: Kind, digests: str, current: Data) -> set[str]:
    """Return the parameters that depend on the fields that have changed since the import."""
    changed = changed_fields(digests, current)
    converted, without = kind.convert(current), kind.convert(current | dict.fromkeys(changed))
    return {name for name, value in converted.items() if name in changed or value != without.get(name)}


async def _read_defaults(area: Area, kind: Kind) -> Data:
    """Return what a read of a mount's configuration returns before it is written."""
    if kind.is_folder or area.mount is None:
        return {}
    return await area.run.snapshot.read(area.scope, area.mount_path + kind.path, is_new_mount=True) or {}


async def read_optional(area: Area, path: str) -> Data | None:
    """Read an object from Vault. Some plug-ins report a missing one as an error, which the write then settles."""
    try:
        return await area.read_vault(path)
    except Rejected as error:
        if error.status not in (400, 500):
            raise
        return None


def _writable(kind: Kind, stored: Data, fields: Mapping[str, Field]) -> Data:
    """Return the parameters of a write. One that the read omits is None, so that Vault's older value is cleared."""
    converted = kind.convert(stored)
    names = [name for name, declared in fields.items() if not (declared.deprecated or declared.secret)]
    wanted = {name: converted.get(name) for name in (converted if kind.free_form else names)}
    return {name: value for name, value in wanted.items() if name not in kind.ignored and name not in kind.fixed}


async def _drop_unknown(
    area: Area, kind: Kind, path: str, wanted: Data, fields: Mapping[str, Field], current: Data
) -> str:
    """Remove the parameters that Vault lacks. Return why the object must be withheld, or ""."""
    if kind.free_form or area.vault_path is None:
        return ""
    key = f"{area.mount.kind} {area.mount.type} {kind.path}" if area.mount else area.mount_path + kind.path
    if key not in area.run.parameters:
        area.run.parameters[key] = await area.run.vault.parameters(area.vault_path + path)
    values, missing = dict(wanted), set[str]()
    for name in values.keys() - area.run.parameters[key]:
        value, default = wanted.pop(name), (await _read_defaults(area, kind)).get(name)
        is_stored = name in current and is_same(value, current[name])
        if not is_stored and makes_difference(kind.path, name, fields[name], values, default):
            missing.add(name)
    if not missing or (kind.switch and not values[kind.switch]):
        return ""
    reason = f"Vault has no parameter {', '.join(sorted(missing))}"
    if missing <= NEVER_RESTRICTING:
        area.add(Severity.NOT_CARRIED, kind.name, path, f"{reason}, so the object works without that feature")
    elif kind.switch:
        wanted[kind.switch] = False
        area.add(Severity.WITHHELD, kind.name, path, f"{reason}, so {kind.switch} is false there")
    else:
        return reason
    return ""


def _is_outdated(wanted: Data, current: Data) -> bool:
    """Return whether an object must be written. Vault omits some parameters from a read until they are set."""
    return any(not is_same(value, current.get(name)) for name, value in wanted.items())


def _differences(wanted: Data, current: Data) -> list[str]:
    return [name for name, value in wanted.items() if name in current and not is_same(value, current[name])]


async def _replace(area: Area, kind: Kind, path: str, wanted: Data, secrets: Data, current: Data | None) -> Data | None:
    """Write an object. If Vault cannot update its older copy, delete that, because it may allow more."""
    if area.run.report.dry_run:
        area.run.report.writes += 1
        return current
    try:
        return await _write(area, kind, path, wanted, secrets, current)
    except Rejected as error:
        if current is None or not kind.is_folder or error.status != 400 or kind.path in _NEVER_RECREATED:
            raise
    area.changed("delete", kind.name, path)
    await area.delete(path)
    return await _write(area, kind, path, wanted, secrets, None)


_NEVER_RECREATED = ("issuer/", "static-roles/", "static-role/", "config/")
"""The folders whose objects have a key or a password that would be lost."""


async def _write(area: Area, kind: Kind, path: str, wanted: Data, secrets: Data, current: Data | None) -> Data | None:
    """Write until a read agrees. Vault rejects many empty values, so one is sent only if Vault has another value."""
    data = {
        name: value
        for name, value in wanted.items()
        if value or value is False or (kind.free_form and value is not None)
    }
    shown = kind.convert(current) if current else {}
    for _ in range(_WRITES_MAX):
        for name in kind.immutable if current else ():
            data.pop(name, None)
        for name in _differences(wanted, shown):
            data[name] = type(shown[name])() if wanted[name] is None else wanted[name]
        await area.write(path, {**data, **kind.fixed, **secrets}, secret=bool(secrets))
        current = await read_optional(area, path)
        shown = kind.convert(current) if current else {}
        if not _differences(wanted, shown):
            return current
    reason = f"Vault does not store the values of {', '.join(_differences(wanted, shown))}: correct or delete it there"
    area.add(Severity.FAILED, kind.name, path, reason)
    return current


async def _withhold(area: Area, kind: Kind, path: str, reason: str, *, exists: bool) -> None:
    if not kind.is_folder or kind.path == "issuer/":  # a deleted issuer would sign no more CRLs
        raise Unenforceable(f"{path} cannot be carried: {reason}")
    area.add(Severity.WITHHELD, kind.name, path, f"{reason}, so the object does not exist there")
    if exists:
        area.changed("delete", kind.name, path)
        await area.delete(path)
