"""Finds every type that could be a stored record, whether or not a sample writes it."""

import importlib

import msgspec
from support.checkout import ROOT
from support.released.record_codec import describe

_PACKAGES = ("auth", "cluster", "core", "engines", "server", "storage")


def find_record_types() -> set[type]:
    """Return the server's structs that msgpack can decode."""
    found: set[type] = set()
    for package in _PACKAGES:
        for file in (ROOT / package).rglob("*.py"):
            if file.stem != "__main__":
                name = ".".join(("holdfast", *file.relative_to(ROOT).with_suffix("").parts)).removesuffix(".__init__")
                classes = [value for value in vars(importlib.import_module(name)).values() if isinstance(value, type)]
                found.update(kind for kind in classes if kind.__module__ == name and issubclass(kind, msgspec.Struct))
    return set(filter(_is_decodable, found))


def _is_decodable(kind: type) -> bool:
    try:
        msgspec.msgpack.Decoder(kind)
    except NameError, TypeError:  # an annotation is only for the type checker, or msgspec does not support it
        return False
    return not any("CustomType" in field.form for field in describe(kind).values())
