"""Logins that are refused: the node's log says why, and whoever tried learns nothing of it."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping

from holdfast.core.plugin import (
    Field,
    HandlerContext,
    Login,
    LoginRefused,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
)
from holdfast.core.plugin.contract import Handler
from holdfast.core.plugin.forms import contained
from holdfast.core.plugin.helpers.token_params import TokenParams


class Refused(Exception):
    """Somebody is not let in; the message says why, for operators. It quotes no secret and nothing that was sent."""


def logs_in(told: str, recognise: Callable[[HandlerContext, StorageView], Awaitable[Login]]) -> Handler:
    """The handler of a login. recognise: who it is; raises Refused. told: what everybody who is refused learns."""

    async def handle(ctx: HandlerContext, view: StorageView) -> Response:
        try:
            return Response(login=await recognise(ctx, view))
        except Refused as refused:
            raise LoginRefused(told, why=str(refused)) from None

    return handle


def login_path(
    told: str, recognise: Callable[[HandlerContext, StorageView], Awaitable[Login]], members: Mapping[str, Field],
    help_: str,
) -> PathSpec:  # fmt: skip
    """The path of logins that name nobody. told, recognise: see `logs_in`. Nobody waits for another, since machines may
    show the same proof. Where one counts once, a record says so, for which the second login is evaluated again."""
    login = OperationSpec(logs_in(told, recognise), "Log in.", members, in_turn=False, asks_outside=True)
    return PathSpec("login", {Operation.UPDATE: login}, help_, unauthenticated=True)


def check_network(ctx: HandlerContext, params: TokenParams) -> None:
    """Raise Refused for a login from where there is none."""
    if not contained(ctx.remote_address, params.token_bound_cidrs):
        raise Refused("token_bound_cidrs leaves out where it comes from")
