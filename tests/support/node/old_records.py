"""Stores records as the releases did that lacked some of their fields."""

from collections.abc import Collection, Iterator
from contextlib import contextmanager
from unittest import mock

import msgspec

from holdfast.storage.transaction import Transaction


@contextmanager
def storing_without(*fields: str) -> Iterator[None]:
    """Remove these fields, at any depth, from every record that is written meanwhile."""
    put = Transaction.put

    def put_old_record(txn: Transaction, path: str, value: bytes) -> None:
        if any(msgspec.msgpack.encode(field) in value for field in fields):
            value = msgspec.msgpack.encode(_without(msgspec.msgpack.decode(value), fields))
        put(txn, path, value)

    with mock.patch.object(Transaction, "put", put_old_record):
        yield


def _without(value: object, fields: Collection[str]) -> object:
    if isinstance(value, dict):
        return {key: _without(item, fields) for key, item in value.items() if key not in fields}
    if isinstance(value, list):
        return [_without(item, fields) for item in value]
    return value
