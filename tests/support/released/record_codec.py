"""Describes and rewrites records with a release's own types, in a process that imports that release.

A type is named `module:Class`, without the leading `holdfast.`.
"""

import os
import pkgutil
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import msgspec
from msgspec import inspect

import holdfast
from holdfast.proto.errors import HoldfastError
from holdfast.storage.decoding import decode_record


class StoredField(NamedTuple):
    """name: `module:Class.field`. form: everything about the field that affects decoding."""

    name: str
    form: str


class ReleasedType(NamedTuple):
    """rewritten: each record after decoding and encoding, or the decoder's error message."""

    fields: dict[str, StoredField]
    rewritten: list[tuple[bytes, str]]


def name_of(kind: type) -> str:
    return f"{kind.__module__.removeprefix('holdfast.')}:{kind.__qualname__}"


def describe(kind: type) -> dict[str, StoredField]:
    """Return the fields at every depth, by their encoded location, which renaming a class does not change."""
    return dict(_walk_fields(inspect.type_info(kind), "", ()))


def _walk_fields(info: Any, location: str, parents: tuple[type, ...]) -> Iterator[tuple[str, StoredField]]:
    if not hasattr(info, "fields"):
        for index, child in enumerate(_children(info)):
            yield from _walk_fields(child, f"{location}[{index}]", parents)
    elif info.cls not in parents:
        is_array = isinstance(info, inspect.NamedTupleType) or getattr(info, "array_like", False)
        for index, field in enumerate(info.fields):
            own = f"{location}.{index if is_array else field.encode_name}"
            form = f"{field.encode_name}: {_form(field.type)} = {_default(field)}"
            yield own, StoredField(f"{name_of(info.cls)}.{field.name}", form)
            yield from _walk_fields(field.type, own, (*parents, info.cls))


def _children(info: inspect.Type) -> Iterator[inspect.Type]:
    for value in msgspec.structs.astuple(info):
        items = value if isinstance(value, tuple) else (value,)
        yield from (item for item in items if isinstance(item, inspect.Type))


def _form(info: Any) -> str:
    if isinstance(info, inspect.Metadata):
        return _form(info.type)
    if isinstance(info, inspect.EnumType):
        return f"one of {sorted(member.value for member in info.cls)}"
    if hasattr(info, "fields"):
        return f"record(tag={getattr(info, 'tag', None)})"
    children = ", ".join(_form(child) for child in _children(info))
    return f"{type(info).__name__}({children})" if children else repr(info)


def _default(field: inspect.Field) -> str:
    if field.required:
        return "required"
    value = field.default if field.default_factory is msgspec.NODEFAULT else field.default_factory()
    if isinstance(value, msgspec.Struct):
        return "a record"  # whose fields have their own descriptions
    return repr(msgspec.to_builtins(value, enc_hook=lambda other: type(other).__name__, order="deterministic"))


def _rewrite(record: bytes, kind: type) -> tuple[bytes, str]:
    try:
        decoded = msgspec.msgpack.decode(record, type=kind)
        if isinstance(getattr(decoded, "format", None), int):
            decoded = decode_record(record, kind, "the record")
    except (msgspec.DecodeError, HoldfastError) as error:
        return b"", str(error)
    return msgspec.msgpack.encode(decoded), ""


def _examine(name: str, records: Sequence[bytes]) -> ReleasedType | None:
    try:
        kind = pkgutil.resolve_name(f"holdfast.{name}")
    except ModuleNotFoundError, AttributeError:
        return None
    return ReleasedType(describe(kind), [_rewrite(record, kind) for record in records])


def run_release(source: Path, records: Mapping[str, Sequence[bytes]]) -> dict[str, ReleasedType | None]:
    """Return a release's version of each named type, or None if it has none. source: see `source_path`."""
    output = subprocess.check_output(
        [sys.executable, "-P", __file__, source],
        input=msgspec.msgpack.encode(records),
        env=os.environ | {"PYTHONPATH": str(source)},
    )
    return msgspec.msgpack.decode(output, type=dict[str, ReleasedType | None])


def _main() -> None:
    assert holdfast.__file__.startswith(sys.argv[1]), f"{holdfast.__file__} is not the release"
    records = msgspec.msgpack.decode(sys.stdin.buffer.read())
    sys.stdout.buffer.write(msgspec.msgpack.encode({name: _examine(name, own) for name, own in records.items()}))


if __name__ == "__main__":
    _main()
