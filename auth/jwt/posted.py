"""The ID tokens of implicit logins, between the provider's form post and the client's request for a token.

posted/<nonce>   a verified ID token
"""

from holdfast.auth.common.rejections import LoginRejected
from holdfast.auth.jwt.browser import State
from holdfast.core.plugin import HandlerContext, Redacted, StorageView
from holdfast.core.plugin.records import find, save

_SWEPT_MAX = 16


class _Posted(Redacted, frozen=True, kw_only=True):
    format: int = 1
    id_token: str
    expires: int


async def store(ctx: HandlerContext, view: StorageView, state: State, id_token: str) -> None:
    """Store a login's ID token, and delete some whose logins were abandoned."""
    with view.listings(checked=False):
        names = await view.list("posted", limit=_SWEPT_MAX)
    for name in names:
        if (other := await find(view, f"posted/{name}", _Posted)) and other.expires < ctx.now.timestamp():
            view.delete(f"posted/{name}")
    save(view, f"posted/{state.nonce}", _Posted(id_token=id_token, expires=state.expires))


async def take(view: StorageView, state: State) -> str:
    """Return and delete a login's ID token. Raises LoginRejected."""
    if (posted := await find(view, f"posted/{state.nonce}", _Posted)) is None:
        raise LoginRejected("the login has no authorization code, and the provider has posted no ID token")
    view.delete(f"posted/{state.nonce}")
    return posted.id_token
