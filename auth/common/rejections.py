"""Rejected logins: the node logs the reason, and the client gets a generic error."""

from collections.abc import Awaitable, Callable, Mapping

from holdfast.core.plugin import (
    Field,
    HandlerContext,
    Login,
    LoginDenied,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
)
from holdfast.core.plugin.forms import contained
from holdfast.core.plugin.helpers.token_params import TokenParams
from holdfast.core.plugin.internal.contract import Handler


class LoginRejected(Exception):
    """A login is rejected. The message gives operators the reason, and quotes no secret and no client input."""


class LoginRejectedWithoutGuess(LoginRejected):
    """A login is rejected for another reason than a wrong secret, so it does not count toward the user lockout."""


class LoginUnverifiable(LoginRejected):
    """A login is rejected because a signed document is malformed or not authentic. Vault returns status 500 for it."""


def login_handler(
    generic_error: str, authenticate: Callable[[HandlerContext, StorageView], Awaitable[Login]]
) -> Handler:
    """Create a login handler.

    generic_error: the generic error message for the client.
    authenticate: authenticates the client or raises LoginRejected.
    """

    async def handle(ctx: HandlerContext, view: StorageView) -> Response:
        try:
            return Response(login=await authenticate(ctx, view))
        except LoginRejected as rejected:
            counts = not isinstance(rejected, LoginRejectedWithoutGuess)
            error = LoginDenied(generic_error, why=str(rejected), counts=counts)
            if ctx.vault_api and isinstance(rejected, LoginUnverifiable):
                error.details["kind"] = "unverifiable"
            raise error from None

    return handle


def login_path(
    generic_error: str,
    authenticate: Callable[[HandlerContext, StorageView], Awaitable[Login]],
    fields: Mapping[str, Field],
    help_: str,
) -> PathSpec:
    """Create a `login` path that has no username in it. Its first two arguments are those of `login_handler`.

    These logins are not serialized, because many machines may present the same credential. A single-use credential is
    recorded in storage, so a concurrent second login conflicts and is evaluated again.
    """
    login = OperationSpec(
        login_handler(generic_error, authenticate),
        "Log in and receive a token.",
        fields,
        serialize=False,
        calls_external=True,
    )
    return PathSpec("login", {Operation.UPDATE: login}, help_, unauthenticated=True)


def check_network(ctx: HandlerContext, params: TokenParams) -> None:
    """Raise LoginRejected if the client's address is outside token_bound_cidrs."""
    if not contained(ctx.remote_address, params.token_bound_cidrs):
        raise LoginRejected("the client's address is not in token_bound_cidrs")
