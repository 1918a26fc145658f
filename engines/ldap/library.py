"""Libraries: accounts that were there before, and are lent to one at a time.

Who borrows one is given a password that is made for them. When they give it back, or their lease ends, the account is
given another that nobody is shown. One whose lending failed rests until no act of it can come late.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from holdfast.core.plugin import (
    Act,
    Boolean,
    Duration,
    Field,
    HandlerContext,
    NewLease,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Texts,
)
from holdfast.core.plugin.acting import LATE_S, ActContext, Threads
from holdfast.core.plugin.folder import Folder
from holdfast.core.plugin.helpers.credentials.managed_accounts import manage, release
from holdfast.core.plugin.helpers.credentials.usernames import random_text
from holdfast.core.plugin.leasing import LeaseContext
from holdfast.core.plugin.records import find, save
from holdfast.engines.ldap.directory import Directory
from holdfast.engines.ldap.records import (
    LENT,
    LIBRARY,
    PASSWORD_LENGTH,
    Lent,
    Library,
    load_config,
    new_password,
    of_account,
)
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, PermissionDenied

_MEMBERS: Mapping[str, Field] = {
    "service_account_names": Texts(
        "The existing service accounts that can be checked out.", default=None, count_max=100
    ),
    "ttl": Duration("The TTL of a check-out. Defaults to one day."),
    "max_ttl": Duration("The maximum TTL of a check-out, including renewals. Defaults to one day."),
    "disable_check_in_enforcement": Boolean(
        "Allow checking in an account that another client checked out.", default=None
    ),
}
_OUT: Mapping[str, Field] = {"ttl": Duration("The TTL of this check-out, if shorter than the library's.", default=0)}
_IN: Mapping[str, Field] = {
    "service_account_names": Texts("The accounts to check in. Optional if only one is checked out.", count_max=100)
}


class Libraries(Folder[Library]):
    """See the module."""

    def __init__(self, directory: Directory, threads: Threads) -> None:
        super().__init__(LIBRARY, Library, "library", "The library's name.")
        self._directory = directory
        self._threads = threads

    def paths(self) -> Sequence[PathSpec]:
        """Their part of the engine's."""
        return (
            *self.record_paths(
                OperationSpec(
                    self.write, "Create or update the library. Omitted parameters keep their values.", _MEMBERS
                ),
                "A library: a set of service accounts that can be checked out.",
                several="The libraries.",
                deletion="Delete the library. All its accounts must be checked in.",
            ),
            PathSpec(
                "library/{name}/status",
                {Operation.READ: OperationSpec(self.status, "Read which accounts are checked out, and by whom.")},
                "The check-out status of a library's accounts.",
                captures=self.captures,
            ),
            PathSpec(
                "library/{name}/check-out",
                {Operation.UPDATE: OperationSpec(self.check_out, "Check out an account.", _OUT, writes=True)},
                "Checks out an account.",
                captures=self.captures,
            ),
            PathSpec(
                "library/{name}/check-in",
                {Operation.UPDATE: OperationSpec(self.check_in, "Check in accounts that you checked out.", _IN)},
                "Checks in accounts.",
                captures=self.captures,
            ),
            PathSpec(
                "library/manage/{name}/check-in",
                {Operation.UPDATE: OperationSpec(self.check_in, "Check in accounts that any client checked out.", _IN)},
                "Forces the check-in of accounts.",
                captures=self.captures,
            ),
        )

    async def write(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Make a library or change it."""
        name = ctx.fields["name"]
        sent = {key: value for key, value in ctx.data.items() if value is not None}
        before = await self.find(ctx, view)
        if not sent.get("service_account_names", before is not None and "service_account_names" not in sent):
            raise InvalidArgument("service_account_names is missing", field="service_account_names")
        after = Library(**sent) if before is None else msgspec.structs.replace(before, **sent)
        if not 0 < after.ttl <= after.max_ttl:
            raise InvalidArgument("ttl must be greater than 0 and not longer than max_ttl", field="ttl")
        accounts = after.service_account_names
        gone = [one for one in before.service_account_names if one not in accounts] if before else []
        await self._release(view, gone)
        for account in accounts:
            await manage(view, account.casefold(), f"{LIBRARY}/{name}")
        self.save(ctx, view, after)
        return Response()

    async def delete(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Forget a library. Its accounts stay."""
        library = await self.find(ctx, view)
        if library is not None:
            await self._release(view, library.service_account_names)
        return await super().delete(ctx, view)

    async def _release(self, view: StorageView, accounts: Sequence[str]) -> None:
        for account in accounts:
            if await find(view, of_account(LENT, account), Lent) is not None:
                raise FailedPrecondition(
                    "an account is checked out: check it in first at library/manage/<name>/check-in"
                )
            release(view, account.casefold())

    async def status(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Which accounts are there, and who has the others."""
        found: dict[str, Any] = {}
        for account in (await self.load(ctx, view)).service_account_names:
            lent = await find(view, of_account(LENT, account), Lent)
            who = {"borrower_entity_id": lent.entity, "borrower_client_token": lent.token} if lent else {}
            found[account] = {"available": lent is None, **{key: value for key, value in who.items() if value}}
        return Response(data=found)

    async def check_out(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Lend an account that is there."""
        library, config = await self.load(ctx, view), await load_config(view)
        for account in library.service_account_names:
            path = of_account(LENT, account)
            if await find(view, path, Lent) is None:
                break
        else:
            raise InvalidArgument("no account is available: retry after one is checked in")
        lent = Lent(
            id=ctx.random_bytes(12).hex(),
            library=ctx.fields["name"],
            entity=ctx.caller.entity_id,
            token=ctx.caller.accessor,
            since=ctx.now.timestamp(),
        )
        save(view, path, lent)
        password = await new_password(ctx, config)

        async def do(context: ActContext) -> None:
            await self._threads(self._directory.set_password, config, account, "", password, context.until)

        async def record(view: StorageView) -> None:
            save(view, path, msgspec.structs.replace(lent, given=True))

        async def forget(view: StorageView) -> None:
            view.delete(path)

        ttl_s = min(ctx.data["ttl"] or library.ttl, library.ttl)
        return Response(
            data={"service_account_name": account, "password": password},
            lease=NewLease(ttl_s=ttl_s, max_ttl_s=library.max_ttl, private={"account": account, "lent": lent.id}),
            act=Act(do=do, record=record, forget=forget),
        )

    async def check_in(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Take accounts back. Their leases end later, and find nothing to do."""
        library, config = await self.load(ctx, view), await load_config(view)
        managed = ctx.path.startswith(f"{LIBRARY}/manage/{ctx.fields['name']}/")  # a library may be called manage, too
        anybody = library.disable_check_in_enforcement or managed
        named = ctx.data["service_account_names"]
        back: dict[str, Lent] = {}
        for account in named or library.service_account_names:
            if account not in library.service_account_names:
                raise InvalidArgument("the library has no such account", field="service_account_names")
            lent = await find(view, of_account(LENT, account), Lent)
            if lent is None:
                continue
            if not lent.given and ctx.now.timestamp() < lent.since + LATE_S:
                if named:
                    raise FailedPrecondition("a check-out of an account is in progress: retry in a minute")
            elif anybody or _borrowed(ctx, lent):
                back[account] = lent
            elif named:
                raise PermissionDenied("another client checked out this account, and only that client can check it in")
        if len(back) > 1 and not named:
            raise InvalidArgument(
                "several accounts are checked out: list those to check in", field="service_account_names"
            )
        if not back:
            return Response(data={"check_ins": []})
        passwords = {account: await new_password(ctx, config) for account in back}

        async def do(context: ActContext) -> None:
            for account, password in passwords.items():
                await self._threads(self._directory.set_password, config, account, "", password, context.until)

        async def record(view: StorageView) -> None:
            for account, lent in back.items():
                stored = await find(view, of_account(LENT, account), Lent)
                if stored is not None and stored.id == lent.id:
                    view.delete(of_account(LENT, account))

        return Response(data={"check_ins": list(back)}, act=Act(do=do, record=record))

    async def revoke(self, context: LeaseContext, view: StorageView) -> None:
        """Have an account back that was not given back."""
        path = of_account(LENT, context.private["account"])
        lent = await find(view, path, Lent)
        if lent is None or lent.id != context.private["lent"]:
            return
        config = await load_config(view)
        password = random_text(config.length or PASSWORD_LENGTH, context.random_bytes)
        await self._threads.undo(self._directory.set_password, config, context.private["account"], "", password)
        if lent.given or context.now.timestamp() >= lent.since + LATE_S:
            view.delete(path)


def _borrowed(ctx: HandlerContext, lent: Lent) -> bool:
    """Whether it was who asks. A batch token has no accessor, and nobody can tell it from another."""
    entity, token = ctx.caller.entity_id, ctx.caller.accessor
    return (bool(entity) and entity == lent.entity) or (bool(token) and token == lent.token)
