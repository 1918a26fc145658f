"""Records in a login which account it belongs to (`plugin/internal/accounts.py`)."""

import msgspec

from holdfast.core.identity.mfa.logins import LoginOrigin
from holdfast.core.plugin import Login
from holdfast.core.plugin.internal.accounts import ACCOUNT_ID, recorded_account_id
from holdfast.core.plugin.internal.hooks import Hooks
from holdfast.core.tokens.users import has_users
from holdfast.proto.errors import PermissionDenied
from holdfast.storage.transaction import Transaction


async def with_account_id(txn: Transaction, login: Login, at: LoginOrigin, hooks: Hooks) -> Login:
    """Return the login with the ID of its user or role.

    Raises PermissionDenied if the login has waited for an MFA code, and its account was deleted meanwhile.
    """
    if hooks.account_of_login is None:
        return login
    account = await hooks.account_of_login({**login.metadata, **login.known}, txn.view(at.mount.records(at.scope)))
    if at.waiting:
        if (account.id or "") != recorded_account_id(login.known) or (account.id is None and has_users(at.mount)):
            raise PermissionDenied("permission denied: the user or role of this login was deleted: log in again")
        return login
    return msgspec.structs.replace(login, known={**login.known, ACCOUNT_ID: account.id}) if account.id else login
