"""The JSON documents that configure MongoDB users: statements and the write concern. Pure.

As in Vault, keys are case-insensitive, and null is the same as an omitted value.
"""

import contextlib
import re
from collections.abc import Sequence
from typing import Any

import msgspec

from holdfast.common.padded_base64 import decode_padded
from holdfast.proto.errors import InvalidArgument

ADMIN = "admin"

_DATABASE_NAME = re.compile(r'\$external|[^/\\. "$\x00]{1,63}')


class _Grant(msgspec.Struct):
    role: str = ""
    db: str = ""


class _Statement(msgspec.Struct):
    db: str = ""
    roles: tuple[_Grant, ...] = ()


class _WriteConcern(msgspec.Struct):
    w: int = 0
    wmode: str = ""
    wtimeout: int = 0
    fsync: bool = False
    j: bool = False


def parse_creation(statements: Sequence[str]) -> tuple[str, list[dict[str, str]]]:
    """Return a new user's authentication database and roles. Raises InvalidArgument."""
    field, example = "creation_statements", '{"db": "admin", "roles": [{"role": "read", "db": "shop"}]}'
    statement = _decode(statements[0] if statements else "", _Statement, field, example)
    if not statement.roles:
        raise InvalidArgument(f"roles array is required in creation statement, as in {example}", field=field)
    database = check_database(statement.db or ADMIN, field)
    return database, [{"role": grant.role, "db": grant.db or database} for grant in statement.roles]


def find_user_databases(creation_statements: Sequence[str]) -> list[str]:
    """Return the authentication database in a list, which is empty unless these are MongoDB statements."""
    try:
        return [parse_creation(creation_statements)[0]]
    except InvalidArgument:
        return []


def parse_revocation(statements: Sequence[str]) -> str:
    """Return the database from which a user is dropped. Raises InvalidArgument."""
    field = "revocation_statements"
    statement = _decode(",".join(statements) or "{}", _Statement, field, '{"db": "admin"}')
    return check_database(statement.db or ADMIN, field)


def parse_write_concern(text: str) -> dict[str, Any]:
    """Convert `write_concern`, which may be in base64, to MongoDB's format. Raises InvalidArgument."""
    with contextlib.suppress(ValueError):
        text = decode_padded(re.sub(r"[\r\n]", "", text)).decode()
    concern = _decode(text, _WriteConcern, "write_concern", '{"wmode": "majority", "wtimeout": 5000}')
    if not all(0 <= number < 2**31 for number in (concern.w, concern.wtimeout)):
        raise InvalidArgument("w and wtimeout in write_concern must be from 0 to 2147483647", field="write_concern")
    journal = {"j": True} if concern.j or concern.fsync else {}
    return {"w": concern.w or concern.wmode or "majority", "wtimeout": concern.wtimeout, **journal}


def check_database(name: str, field: str) -> str:
    """Return the name. Raises InvalidArgument unless MongoDB allows it for a database."""
    if not _DATABASE_NAME.fullmatch(name):
        raise InvalidArgument(
            f'{field} has an invalid database name: use at most 63 characters, without spaces or /\\."$', field=field
        )
    return name


def _decode[T](text: str, kind: type[T], field: str, example: str) -> T:
    try:
        document = msgspec.json.decode(text)
        return msgspec.convert({} if document is None else _normalize(document), kind)
    except msgspec.MsgspecError, RecursionError:
        raise InvalidArgument(f"{field} must be one JSON object, such as {example}", field=field) from None


def _normalize(value: Any) -> Any:
    if isinstance(value, dict):
        return {key.lower(): _normalize(item) for key, item in value.items() if item is not None}
    return [_normalize(item) for item in value] if isinstance(value, list) else value
