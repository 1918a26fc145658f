"""Generates the ID of a new user or role (`accounts.py`)."""

from collections.abc import Callable

import msgspec

from holdfast.core.imports.state import Phase, import_state
from holdfast.core.plugin.internal.accounts import AccountId
from holdfast.core.plugin.internal.context import StorageView
from holdfast.storage.feature_level import FeatureLevel
from holdfast.storage.view import View, transaction_of

_ID_BYTES = 8


async def new_account_id(view: StorageView, random_bytes: Callable[[int], bytes]) -> AccountId:
    """Return a random ID. An account gets none during an import, because its imported tokens record none."""
    if await view.feature_level() < FeatureLevel.V0_10:
        return msgspec.UNSET
    if isinstance(view, View) and (await import_state(transaction_of(view))).phase is Phase.IMPORTING:
        return msgspec.UNSET
    return random_bytes(_ID_BYTES).hex()
