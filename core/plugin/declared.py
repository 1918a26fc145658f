"""Stored objects that are declared once. The parameters, their validation and the response follow from the Struct.

    class Role(msgspec.Struct, frozen=True, kw_only=True):
        format: int = 1
        host: Annotated[str, Text("Host name of the server.", required=True)]
        password: Annotated[str, Text("Password of the account.", secret=True)] = ""
        policies: Annotated[tuple[str, ...], Policies("Policies to attach.", as_written=True)] = ()
        max_retries: Annotated[int, Integer(no_effect("the client retries"), minimum=-1)] = -1
        written: Written = ()

An attribute that is annotated with a `Field` is a parameter, and the attribute's default is the parameter's. It holds
the effective value (`Field.effective`). `written` holds what a read needs besides: the client's spelling, if it
differs, and the deprecated name that the client used. A secret parameter is never returned.

Older releases ignore attributes that they do not know, and drop them when they write the record. A new attribute that
restricts something therefore needs a feature level (`Stored.level`).
"""

import dataclasses
import functools
from collections.abc import Mapping
from typing import Any, NamedTuple, get_type_hints

import msgspec

from holdfast.core.plugin.fields import Field, FormHints, IfEmpty, NullMap, Object, missing, not_null
from holdfast.core.plugin.forms import Metadata
from holdfast.core.plugin.internal.contract import StorageView
from holdfast.storage.feature_level import FeatureLevel

_NO_EFFECT = "Stored and returned, but has no effect"


class Spelling(msgspec.Struct, frozen=True, array_like=True):
    """How a client wrote a parameter."""

    parameter: str
    value: str | tuple[str, ...] | None
    """None if it equals the effective value."""
    alias: str = ""
    """The deprecated name that was used, if any."""


Written = tuple[Spelling, ...]
"""The type of a record's `written` attribute."""

Pairs = tuple[tuple[str, str], ...]
"""The type of a map attribute in a record that must be hashable. Requests and responses have an object."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class Stored:
    """Optional details of a parameter, as a further annotation after its `Field`."""

    parameter: str = ""
    """The parameter's name, if it is not the attribute's."""
    alias: str = ""
    """A deprecated name. A read returns it too, if the last write of the parameter used it."""
    omit_empty: bool = False
    """Whether a read omits an empty value."""
    level: FeatureLevel | None = None
    """The feature level that a value other than the default requires."""


NULL_UNTIL_WRITTEN = object()
"""A further annotation of a list or map that Vault returns as null until a client writes it, even if empty.

The record needs a `written` attribute. See `with_nulls`.
"""


class _Parameter(NamedTuple):
    attribute: str
    field: Field
    details: Stored
    default: Any


def no_effect(reason: str) -> str:
    """Return the help of a parameter that is only stored and returned. reason: a lowercase clause."""
    return f"{_NO_EFFECT}: {reason}."


@functools.cache
def _declared(kind: type[msgspec.Struct]) -> Mapping[str, _Parameter]:
    hints, declared = get_type_hints(kind, include_extras=True), {}
    for attribute in msgspec.structs.fields(kind):
        notes = getattr(hints[attribute.name], "__metadata__", ())
        if field := next((note for note in notes if isinstance(note, Field)), None):
            details = next((note for note in notes if isinstance(note, Stored)), Stored())
            default = (
                attribute.default if attribute.default_factory is msgspec.NODEFAULT else attribute.default_factory()
            )
            default = None if default is msgspec.NODEFAULT else default
            declared[details.parameter or attribute.name] = _Parameter(attribute.name, field, details, default)
    return declared


@functools.cache
def _null_until_written(kind: type[Any]) -> tuple[str, ...]:
    hints = get_type_hints(kind, include_extras=True)
    return tuple(name for name, hint in hints.items() if NULL_UNTIL_WRITTEN in getattr(hint, "__metadata__", ()))


def parameters(kind: type[msgspec.Struct], *, replaces: bool = False) -> dict[str, Field]:
    """Return the parameters of a write, for `OperationSpec.fields`. An omitted parameter is None.

    replaces: a write replaces the whole record, so an omitted parameter has its default instead.
    """
    fields = {}
    for name, (_, declared, details, default) in _declared(kind).items():
        field = dataclasses.replace(
            declared, hints=FormHints(default, declared.required, _NO_EFFECT not in declared.help)
        )
        optional = dataclasses.replace(field, required=False, default=None)
        fields[name] = dataclasses.replace(field, default=default) if replaces and not details.alias else optional
        if details.alias:
            fields[details.alias] = dataclasses.replace(optional, deprecated=name, hints=None)
    return fields


def updated[S: msgspec.Struct](
    record: S | type[S], data: Mapping[str, Any], *, aliases: Mapping[str, str] | None = None, **rest: Any
) -> S:
    """Return a record with a request's parameters applied. Raises InvalidArgument if a required one is missing.

    record: the stored record, whose values omitted parameters keep, or its class for a new record.
    aliases: deprecated names by parameter, for a Struct that several paths share. rest: the undeclared attributes.
    """
    kind, before = (record, None) if isinstance(record, type) else (type(record), record)
    values, written = {}, {spelling.parameter: spelling for spelling in getattr(before, "written", ())}
    for name, (attribute, field, details, default) in _declared(kind).items():
        alias = (aliases or {}).get(name, details.alias)
        alias = alias if data.get(alias) is not None else ""
        given = data[alias] if alias and data.get(name) is None else data.get(name)
        if isinstance(given, NullMap) and getattr(field, "if_empty", None) is IfEmpty.EVERYTHING:
            if getattr(before, attribute, None):  # keeping the value may keep a grant, and clearing it may lift a limit
                raise not_null(name)
        elif given is not None:
            value = {} if isinstance(given, NullMap) else field.effective(given)
            values[attribute] = tuple(value.items()) if isinstance(value, dict) and default == () else value
            written.pop(name, None)
            if (alias and value) or value != given:
                written[name] = Spelling(name, None if value == given else given, alias if value else "")
        if field.required and values.get(attribute, getattr(before, attribute, None)) in (None, "", b"", (), {}):
            raise missing(field, name)
    for name in _null_until_written(kind):
        alias = _declared(kind)[name].details.alias if name in _declared(kind) else ""
        if isinstance(data.get(name), NullMap):
            written.pop(name, None)
        elif data.get(name) in ((), {}) or data.get(alias) in ((), {}):
            written.setdefault(name, Spelling(name, None))
    if "written" in kind.__struct_fields__:
        values["written"] = tuple(written[name] for name in sorted(written))
    return kind(**values | rest) if before is None else msgspec.structs.replace(before, **values | rest)


def unwritten[S: msgspec.Struct](record: S, name: str) -> S:
    """Return a record that does not remember how, or whether, a parameter was written."""
    written = tuple(spelling for spelling in getattr(record, "written", ()) if spelling.parameter != name)
    return msgspec.structs.replace(record, written=written)


def defaults(kind: type[msgspec.Struct]) -> dict[str, Any]:
    """Return the default of each parameter. Passing one to `updated` resets the parameter."""
    return {name: parameter.default for name, parameter in _declared(kind).items()}


async def require_levels(view: StorageView, record: msgspec.Struct) -> None:
    """Raise FailedPrecondition if a record uses a parameter that some node of the cluster would ignore.

    The records that it contains, such as its token parameters, are checked too.
    """
    for value in msgspec.structs.astuple(record):
        if isinstance(value, msgspec.Struct):
            await require_levels(view, value)
    for name, (attribute, _, details, default) in _declared(type(record)).items():
        if details.level is not None and getattr(record, attribute) != default:
            (await view.feature_level()).require(details.level, name)


def response(record: msgspec.Struct) -> dict[str, Any]:
    """Return a record's parameters as they were written, without the secret ones."""
    data, written = {}, {spelling.parameter: spelling for spelling in getattr(record, "written", ())}
    for name, (attribute, field, details, _) in _declared(type(record)).items():
        value, spelling = getattr(record, attribute), written.get(name)
        if field.secret or (details.omit_empty and not value):
            continue
        # Other code may have changed the attribute since, and a read must never hide the effective value.
        if spelling and spelling.value is not None and field.effective(spelling.value) == value:
            value = spelling.value
        if isinstance(value, tuple):
            value = dict(value) if isinstance(field, Object | Metadata) else list(value)
        data[name] = value
        if spelling and spelling.alias:
            data[spelling.alias] = value
    return data


def with_nulls(data: dict[str, Any], record: object, *, vault_api: bool) -> dict[str, Any]:
    """Return a record's response. vault_api: its `NULL_UNTIL_WRITTEN` attributes are null if they were never set."""
    if not (vault_api and isinstance(record, msgspec.Struct) and hasattr(record, "written")):
        return data
    written = {spelling.parameter for spelling in record.written}
    unset = (name for name in _null_until_written(type(record)) if name not in written and data.get(name) in ([], {}))
    return data | dict.fromkeys(unset)
