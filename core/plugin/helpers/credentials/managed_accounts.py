"""Ensures that only one record rotates an external account's password, since two would invalidate each other's.

managed/<hash of the account>   the path of the managing record
"""

import hashlib

from holdfast.core.plugin.bad_records import BadRecord
from holdfast.core.plugin.internal.contract import StorageView
from holdfast.proto.errors import InvalidArgument


async def manage(view: StorageView, account: str, by: str) -> None:
    """Register a record as an account's manager. Raises InvalidArgument if another existing record manages it.

    account: identifies the account within the mount.
    """
    await check_unmanaged(view, account, by)
    view.put(_path(account), by.encode())


async def check_unmanaged(view: StorageView, account: str, by: str) -> None:
    """Raise InvalidArgument if an existing record other than `by` manages the account."""
    other = (await view.get(_path(account)) or by.encode()).decode(errors="replace")
    if other != by and "/" not in other:
        raise BadRecord("the record of who manages an account does not parse")
    if other != by and await view.get(other) is not None:
        raise InvalidArgument(
            "another role or library of this mount rotates the password of this account: delete that one first",
            field="username",
        )


def release(view: StorageView, account: str) -> None:
    """Release an account, so that another record can manage it."""
    view.delete(_path(account))


def _path(account: str) -> str:
    return f"managed/{hashlib.sha256(account.encode()).hexdigest()}"
