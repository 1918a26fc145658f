"""Rejects an unknown member of a JSON body that resembles a real one, because ignoring it could drop a restriction.

Other unknown members stay ignored, so that the requests of a newer SDK keep working.
"""

import functools
import itertools
import json
from collections.abc import Collection, Iterator
from typing import Any

import msgspec
from msgspec import inspect as types

from holdfast.common.spelling import find_intended
from holdfast.proto.errors import InvalidArgument

_EXAMINED_MAX = 100
"""The number of unknown members that are compared. It bounds the work for a caller who is not authorized yet."""

_SHOWN_MAX = 64


def check_member_names(body: bytes, form: type, *, ignored: Collection[str] = ()) -> None:
    """Raise InvalidArgument if a body, which is valid for its form, has a misspelled member with a value.

    ignored: the names that SDKs send although they resemble a real one.
    """
    unknown = _find_unknown(msgspec.json.decode(body), _describe(form))
    for name, known in itertools.islice(unknown, _EXAMINED_MAX):
        if name not in ignored and (intended := find_intended(name[:_SHOWN_MAX], known)):
            raise InvalidArgument(
                f"there is no parameter {json.dumps(name[:_SHOWN_MAX])}, so its value would have no effect:"
                f" did you mean {intended}?",
                field=intended,
            )


@functools.cache
def _describe(form: type) -> types.Type:
    return types.type_info(form)


def _find_unknown(value: Any, kind: types.Type) -> Iterator[tuple[str, Collection[str]]]:
    """Yield each undeclared member that is not empty, with the names that its object declares."""
    match kind, value:
        case types.UnionType(), dict() | list():
            for option in kind.types:
                yield from _find_unknown(value, option)
        case types.CollectionType(), list():
            for entry in value:
                yield from _find_unknown(entry, kind.item_type)
        case types.StructType(), dict():
            declared = {field.encode_name: field.type for field in kind.fields}
            for name, member in value.items():
                if name in declared:
                    yield from _find_unknown(member, declared[name])
                elif member or member is False:
                    yield name, declared
