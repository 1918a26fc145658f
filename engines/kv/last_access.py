"""The date on which a secret's value was last read, for protocols that report it.

accessed/<id>   the date as an ordinal; a separate record, so that a read does not modify the secret

Only the first read of each day writes the record.
"""

from collections.abc import Mapping
from datetime import date, datetime

from holdfast.core.plugin import StorageView
from holdfast.core.plugin.internal.batch_reads import BulkView
from holdfast.engines.kv.secret import Secret

_FOLDER = "accessed"


async def record_access(view: StorageView, secret: Secret, now: datetime) -> None:
    """Record that the secret was read today."""
    today = _encode_date(now)
    path = f"{_FOLDER}/{secret.id}"
    if secret.id and await view.parsed(path, _unparsed) != today:
        view.put(path, today)


async def find_unrecorded(view: BulkView, secrets: Mapping[int, Secret], now: datetime) -> set[int]:
    """Return the keys of the secrets for which `record_access` may have to write."""
    today = _encode_date(now)
    dates = await view.parsed([f"{_FOLDER}/{secret.id}" for secret in secrets.values()], _unparsed)
    return {key for key, recorded in zip(secrets, dates, strict=True) if recorded != today}


def _encode_date(now: datetime) -> bytes:
    return b"%d" % now.toordinal()


def _unparsed(record: bytes | None) -> bytes | None:
    return record


async def last_access_date(view: StorageView, secret: Secret) -> str:
    """Return the last access date as YYYY-MM-DD, or "" if the secret was never read."""
    day = await view.get(f"{_FOLDER}/{secret.id}") if secret.id else None
    return "" if day is None else date.fromordinal(int(day)).isoformat()


async def copy_access_date(source: StorageView, secret: Secret, destination: StorageView, copy: Secret) -> None:
    """Give the copy of a secret the original's last access date."""
    if secret.id and (day := await source.get(f"{_FOLDER}/{secret.id}")) is not None:
        destination.put(f"{_FOLDER}/{copy.id}", day)


def delete_access_date(view: StorageView, secret: Secret) -> None:
    """Delete the secret's last access date."""
    if secret.id:
        view.delete(f"{_FOLDER}/{secret.id}")
