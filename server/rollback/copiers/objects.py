"""Carries the objects that Holdfast and Vault read and write alike, such as roles and configurations.

A read of the snapshot is in Vault's spelling, and the path's declaration says which of its fields a write accepts.
The manifest says which of them Holdfast has changed. Those are merged into Vault's object, which is written whole,
because many writes reset what they omit.
"""

import json
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

from holdfast.common.content_digest import changed_fields, field_digests, is_same, normalize_credentials
from holdfast.common.migration.comparison import Schema
from holdfast.core.mounts.table import AUTH_PREFIX
from holdfast.core.plugin import Field
from holdfast.server.rollback.area import Area
from holdfast.server.rollback.copiers.parameters import can_restrict, is_affected, makes_difference
from holdfast.server.rollback.report import Change, Severity
from holdfast.server.rollback.vault import Rejected

Data = dict[str, Any]
Credentials = Callable[[Area, str], Awaitable[Data]]

_WRITES_MAX = 3
_UNCLEARED = "uncleared value"
_INVALID = (400, 500)
"""The statuses with which Vault rejects a value."""
_BUILT_IN = ("identity/oidc/key/default", "identity/oidc/provider/default", "identity/oidc/assignment/allow_all")


@dataclass(frozen=True)
class Kind:
    """A single object or, if `path` ends in "/", a folder of objects."""

    path: str
    name: str
    credentials: Credentials | None = None
    """Returns the parameters that no read reveals, for an object's path. They cannot be compared, only written."""
    keeps_credentials: bool = False
    """An update leaves the credentials that it omits as they are."""
    convert: Callable[[Data], Data] = dict
    """Turns what a read returns into the parameters of a write."""
    respell: Callable[[Data], Data] = dict
    """Replaces the values in Holdfast's read that mean something else in Vault. They then count as changed."""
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
    mount_parameter: str = ""
    """The parameter with a path in a mount. Vault deletes or moves the object with that mount."""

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


async def carry_object(area: Area, kind: Kind, name: str = "", *, whole: bool = False) -> None:
    """Copy back the changes to one object, or the `whole` of it. Raises Unenforceable."""
    path = kind.path + name
    if kind.is_carried and not await kind.is_carried(area, path):
        return
    if (stored := await area.read_holdfast(path)) is None:
        return
    fields = await area.run.snapshot.fields(area.scope, area.mount_path + path)
    path = area.run.translate(path) if kind.path == "issuer/" else path
    with area.carrying(kind.name, path):
        current = await read_optional(area, path)
        is_left_out = area.was_left_out(path) or (area.was_left_out(name or path) and not area.was_imported(path))
        if current is not None and is_left_out:
            area.report_left_out(kind.name, path)
            return
        digests = None if whole else await _find_baseline(area, kind, path)
        stored = kind.respell(area.run.translate(stored))
        await _Merge(area, kind, path, fields, digests, stored=stored, current=current).apply()


async def _find_baseline(area: Area, kind: Kind, path: str) -> str | None:
    """Return the digests of an object at the import, or None if all its fields count as changed."""
    if kind.is_prepared and Change("create", kind.name, area.path + path) in area.run.report.changes:
        return None
    digests = area.imported_detail(path.replace("issuer/", "issuers/") if kind.path == "issuer/" else path)
    has_defaults = not (kind.is_folder or kind.record or kind.is_prepared)
    if digests is None and has_defaults and area.imported_path is not None:
        defaults = await _read_defaults(area, kind)
        return field_digests(defaults) if defaults else None
    return digests or None


class _Merge:
    """One object as it was imported (`digests`), as Holdfast reads it (`stored`), and as Vault does (`current`)."""

    def __init__(
        self,
        area: Area,
        kind: Kind,
        path: str,
        fields: Mapping[str, Field],
        digests: str | None,
        *,
        stored: Data,
        current: Data | None,
    ) -> None:
        self._area = area
        self._kind = kind
        self._path = path
        self._fields = fields
        self._digests = digests
        self._stored = stored
        self._current = current
        self._schema = _schema_of(area, kind)
        self._ours = _writable(kind, stored, fields)
        self._theirs = kind.convert(current) if current else {}
        self._differing = self._schema.find_differences(self._ours, self._theirs)
        self._changed = self._find_changed()

    async def apply(self) -> None:
        """Write the object if Vault lacks a change. Raises Unenforceable."""
        area = self._area
        kind = self._kind
        if reason := await self._drop_unknown():
            await _withhold(area, kind, self._path, reason, exists=bool(self._current))
            return
        if kind.mount_parameter and await _is_in_new_mount(area, self._stored[kind.mount_parameter]):
            self._changed.add(kind.mount_parameter)
        secrets = await kind.credentials(area, self._path) if kind.credentials else {}
        new_secrets = changed_fields(self._digests or "{}", normalize_credentials(secrets))
        is_changed = bool(self._changed or new_secrets or not self._digests)
        if self._current is None and not is_changed and self._stays_absent():
            return
        outdated = self._find_outdated(is_resumed=area.run.is_resumed and is_changed)
        if not await self._may_write(outdated, is_rewritten=area.run.has_begun and is_changed):
            return
        current = self._current
        if current and area.was_imported(self._path) and self._find_reassigned(current):
            area.changed("delete", kind.name, self._path)  # Holdfast has replaced these credentials
            await area.delete(self._path)
            current = None
        if current is None or outdated or new_secrets:
            if current and kind.keeps_credentials and not new_secrets and "username" not in outdated:
                secrets = {}  # Vault may have rotated them
            area.changed("create" if current is None else "update", kind.name, self._path)
            current = await _replace(area, kind, self._path, await self._merge(outdated), secrets, current)
        if names := " and ".join(self._find_reassigned(current or {})):
            reason = f"Vault assigns another {names}: update the applications or aliases that use it"
            area.add(Severity.NOT_CARRIED, kind.name, self._path, reason)

    def _find_changed(self) -> set[str]:
        """Return the parameters and assigned fields that Holdfast has changed."""
        names = {*self._ours, *self._kind.assigned}
        if not self._digests:
            return names
        changed = _changed_parameters(self._kind, self._stored, changed_fields(self._digests, self._stored))
        # A read may omit what was cleared, and a digest ignores the order of a list.
        omitted = (self._differing & (self._current or {}).keys()) - self._stored.keys()
        changed.update(changed_fields(self._digests, dict.fromkeys(omitted)))
        changed.update(name for name in self._differing if is_same(self._ours[name], self._theirs.get(name)))
        return changed & names

    def _stays_absent(self) -> bool:
        """Return whether an unchanged object that Vault lacks is not created. Defaults need no import."""
        return not self._area.was_imported(self._path) or self._area.keeps_vault_value(self._kind.name, self._path)

    def _find_outdated(self, *, is_resumed: bool) -> set[str]:
        """Return the parameters that must get Holdfast's value in Vault."""
        ours = self._ours
        theirs = self._theirs
        differing = _differences(self._schema, ours, theirs)
        imported = json.loads(self._digests or "{}")
        # Vault omits some parameters until they are set, and some although they are in effect.
        unread = {name for name in ours.keys() - theirs.keys() if ours[name] or name in imported}
        outdated = self._changed & (differing | unread)
        if is_resumed:  # `_write` clears a default in its second request
            outdated |= {name for name in differing if not _is_sent(ours[name]) and self._is_default(name, theirs)}
        kept = differing - outdated
        if kept and not self._area.keeps_vault_value(self._kind.name, self._path, kept):
            return outdated | kept
        return outdated

    def _find_reassigned(self, current: Data) -> list[str]:
        names = (name for name in self._kind.assigned if name in self._changed or not self._current)
        return [name for name in names if self._stored.get(name) != current.get(name)]

    def _is_default(self, name: str, values: Data) -> bool:
        return bool(values[name]) and self._schema.is_unset(name, self._schema.normalize(name, values[name]))

    async def _merge(self, outdated: set[str]) -> Data:
        """Return Vault's parameters, including those that Holdfast lacks, with the outdated ones replaced."""
        merged = dict(self._ours)
        if not self._current:
            return merged
        for name in (self._theirs.keys() & merged.keys()) - outdated:
            is_absent = self._theirs[name] == "" and self._is_default(name, self._ours)  # from an older record
            if not is_absent:
                merged[name] = self._theirs[name]
        if self._kind.free_form:
            return merged
        foreign = await self._read_declared() - {*self._fields, *self._kind.ignored, *self._kind.assigned}
        return merged | {name: self._theirs[name] for name in foreign if _is_sent(self._theirs.get(name))}

    async def _may_write(self, outdated: set[str], *, is_rewritten: bool) -> bool:
        """Return whether a write discards nothing that was changed in Vault, or the loss is accepted."""
        area = self._area
        kind = self._kind
        digests = self._digests
        if not self._current:
            # An interrupted run may have deleted an outdated object in order to replace it.
            return not area.imported_detail(self._path) or is_rewritten or area.may_recreate(kind.name, self._path)
        lost = (outdated & self._theirs.keys()) - {kind.switch if area.run.has_begun else ""}
        if not lost or (kind.is_prepared and not (kind.is_folder and area.was_imported(self._path) and digests)):
            return True
        if not digests and not kind.is_folder:  # a read may return defaults before the first write
            if area.imported_path is None:
                return True
            digests = field_digests(await _read_defaults(area, kind))
        if digests:
            lost &= _changed_in_vault(self._schema, kind, digests, self._current)
        elif self._path in _BUILT_IN:
            return True
        if is_rewritten and (kind.is_folder or kind.record):
            lost = {name for name in lost if _is_sent(self._ours[name])}  # `_write` clears the others last
        return area.may_discard(kind.name, self._path, lost)

    async def _read_declared(self) -> frozenset[str]:
        """Return the parameters that Vault declares."""
        run = self._area.run
        if self._schema.route not in run.parameters:
            run.parameters[self._schema.route] = await run.vault.parameters(f"{self._area.vault_path}{self._path}")
        return run.parameters[self._schema.route]

    async def _drop_unknown(self) -> str:
        """Remove the parameters that Vault lacks. Return why the object must be withheld, or ""."""
        area = self._area
        kind = self._kind
        route = self._schema.route
        is_unused = self._digests and not (self._changed or self._current or area.was_imported(self._path))
        if kind.free_form or area.vault_path is None or is_unused:  # an older Vault may lack the whole path
            return ""
        values = dict(self._ours)
        missing = set[str]()
        for name in values.keys() - await self._read_declared():
            del self._ours[name]
            is_stored = name in self._theirs and name not in self._differing
            is_new = kind.switch in self._changed or is_affected(route, name, values, self._changed)
            if is_new and not is_stored:
                default = (await _read_defaults(area, kind)).get(name)
                if makes_difference(route, name, self._fields[name], values, default):
                    missing.add(name)
        if not missing or (kind.switch and not values[kind.switch]):
            return ""
        reason = f"Vault has no parameter {', '.join(sorted(missing))}"
        if not any(can_restrict(route, name) for name in missing):
            area.add(Severity.NOT_CARRIED, kind.name, self._path, f"{reason}, so the object works without that feature")
        elif kind.switch:
            self._ours[kind.switch] = False
            self._changed.add(kind.switch)
            area.add(Severity.WITHHELD, kind.name, self._path, f"{reason}, so {kind.switch} is false there")
        else:
            return reason
        return ""


async def _is_in_new_mount(namespace: Area, path: str) -> bool:
    """Return whether the rollback has put another mount at a path than the imported one."""
    run = namespace.run
    for at, mount in (await run.snapshot.mounts(namespace.scope)).mounts.items():
        if f"{path}/".startswith(at):
            is_carried = mount.accessor in run.identifiers and namespace.path + at not in run.disabled
            return is_carried and run.baseline.mounts.get(mount.uuid) != namespace.path + at
    return False


def _schema_of(area: Area, kind: Kind) -> Schema:
    prefix = area.mount_path
    if area.mount is not None:
        prefix = f"{AUTH_PREFIX if prefix.startswith(AUTH_PREFIX) else ''}{area.mount.type}/"
    return Schema(f"{prefix}{kind.path}{'*' if kind.is_folder else ''}")


async def _may_delete(area: Area, kind: Kind, path: str) -> bool:
    """Return whether an imported object is unchanged in Vault, or the loss of its changes is accepted."""
    current, digests = await read_optional(area, path), area.imported_detail(path)
    if not (current and digests):
        return True
    fields = await area.run.snapshot.fields(area.scope, area.mount_path + path)
    changed = _changed_in_vault(_schema_of(area, kind), kind, digests, current)
    return area.may_discard(kind.name, path, changed.intersection(_writable(kind, current, fields)))


def _changed_in_vault(schema: Schema, kind: Kind, digests: str, current: Data) -> set[str]:
    """Return the parameters that Vault has changed. The digests are of Holdfast's read, so each spelling is tried."""
    effective = schema.to_effective(current)

    def is_changed(name: str) -> bool:
        spellings = [effective.get(name, current[name]), *(schema.list_defaults(name) if current[name] == "" else ())]
        if schema.to_effective({name: None}).get(name) == current[name]:
            spellings.append(None)
        return all(changed_fields(digests, {name: value}) for value in spellings)

    return _changed_parameters(kind, current, list(filter(is_changed, changed_fields(digests, current))))


def _changed_parameters(kind: Kind, read: Data, changed: list[str]) -> set[str]:
    """Return the parameters that depend on the changed fields of a read."""
    without = kind.convert(read | dict.fromkeys(changed))
    return {name for name, value in kind.convert(read).items() if name in changed or value != without.get(name)}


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


def _is_sent(value: Any) -> bool:
    """Return whether the first request of a write has a value. Vault rejects many empty ones."""
    return bool(value) or value is False


def _differences(schema: Schema, wanted: Data, current: Data) -> set[str]:
    return schema.find_differences(wanted, current) & current.keys()


async def _replace(area: Area, kind: Kind, path: str, wanted: Data, secrets: Data, current: Data | None) -> Data | None:
    """Write an object. If Vault cannot update its older copy, delete that, because it may allow more."""
    if area.run.report.dry_run:
        area.run.report.writes += 1
        return current
    can_recreate = current is not None and kind.is_folder and kind.path not in _NEVER_RECREATED
    try:
        current = await _write(area, kind, path, wanted, secrets, current)
    except Rejected as error:
        if can_recreate and error.status == 400:
            area.changed("delete", kind.name, path)
            await area.delete(path)
            return await _replace(area, kind, path, wanted, secrets, None)
        current = await read_optional(area, path)
        removed = ", ".join(sorted(name for name, value in secrets.items() if not value))
        if current and removed and error.status == 400:  # no read returns them, so they cannot be sent again
            reason = f"Vault rejects it without {removed}, and keeps all its older values: write the changes yourself"
            area.confirm(Severity.OPEN, _UNCLEARED, path, reason)
            return current
        if error.status not in _INVALID or not _find_uncleared(area, kind, wanted, current):
            raise
        current = await _clear_each(area, kind, path, wanted, secrets, current)
    _report_differences(area, kind, path, wanted, current)
    return current


def _find_uncleared(area: Area, kind: Kind, wanted: Data, current: Data | None) -> Data:
    """Return Vault's values of the parameters that should be empty."""
    shown = kind.convert(current) if current else {}
    differing = _differences(_schema_of(area, kind), wanted, shown)
    return {name: shown[name] for name in sorted(differing) if not _is_sent(wanted[name])}


async def _clear_each(
    area: Area, kind: Kind, path: str, wanted: Data, secrets: Data, current: Data | None
) -> Data | None:
    """Write the other changes, and then each empty value that Vault accepts."""
    kept = _find_uncleared(area, kind, wanted, current)
    current = await _write(area, kind, path, wanted | kept, secrets, current)
    for name in list(kept):
        try:
            current = await _write(area, kind, path, wanted | kept | {name: wanted[name]}, secrets, current)
            del kept[name]
        except Rejected as error:
            if error.status not in _INVALID:
                raise
    return current


def _report_differences(area: Area, kind: Kind, path: str, wanted: Data, current: Data | None) -> None:
    """Report what a write has not changed. An empty value can be a restriction, so it needs acceptance."""
    if uncleared := _find_uncleared(area, kind, wanted, current):
        reason = f"Vault cannot clear {', '.join(uncleared)}, as Holdfast did: check what its value there allows"
        area.confirm(Severity.OPEN, _UNCLEARED, path, reason)
    differing = _differences(_schema_of(area, kind), wanted, kind.convert(current) if current else {})
    if names := ", ".join(sorted(differing - uncleared.keys())):
        reason = f"Vault does not store the values of {names}: correct or delete it there"
        area.add(Severity.FAILED, kind.name, path, reason)


_NEVER_RECREATED = ("issuer/", "static-roles/", "static-role/", "config/")
"""The folders whose objects have a key or a password that would be lost."""


async def _write(area: Area, kind: Kind, path: str, wanted: Data, secrets: Data, current: Data | None) -> Data | None:
    """Write until a read agrees. An empty value is sent only if Vault has another value."""
    schema = _schema_of(area, kind)
    data = {name: value for name, value in wanted.items() if _is_sent(value) or (kind.free_form and value is not None)}
    shown = kind.convert(current) if current else {}
    for _ in range(_WRITES_MAX):
        for name in kind.immutable if current else ():
            data.pop(name, None)
        for name in _differences(schema, wanted, shown):
            data[name] = type(shown[name])() if wanted[name] is None else wanted[name]
        await area.write(path, {**data, **kind.fixed, **secrets}, secret=bool(secrets))
        current = await read_optional(area, path)
        shown = kind.convert(current) if current else {}
        if not _differences(schema, wanted, shown):
            break
    return current


async def _withhold(area: Area, kind: Kind, path: str, reason: str, *, exists: bool) -> None:
    if not kind.is_folder or kind.path == "issuer/":  # a deleted issuer would sign no more CRLs
        raise Unenforceable(f"{path} cannot be carried: {reason}")
    area.add(Severity.WITHHELD, kind.name, path, f"{reason}, so the object does not exist there")
    if exists:
        area.changed("delete", kind.name, path)
        await area.delete(path)
