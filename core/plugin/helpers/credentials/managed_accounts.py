"""Who changes the password of an account elsewhere: there can be one only, or they would invalidate each other's.

managed/<hash of the account>   the path of the record that does
"""

from __future__ import annotations

import hashlib

from holdfast.core.plugin.contract import StorageView
from holdfast.proto.errors import InvalidArgument


async def manage(view: StorageView, account: str, by: str) -> None:
    """Note it, unless another record that is still there does. account: what tells it from others of the mount. Raises
    InvalidArgument."""
    other = (await view.get(_path(account)) or by.encode()).decode(errors="replace")
    if other != by and await view.get(other) is not None:
        raise InvalidArgument(
            "another role or library of this mount changes the password of this account: delete that one first",
            field="username",
        )
    view.put(_path(account), by.encode())


def leave(view: StorageView, account: str) -> None:
    """Let another one have it."""
    view.delete(_path(account))


def _path(account: str) -> str:
    return f"managed/{hashlib.sha256(account.encode()).hexdigest()}"
