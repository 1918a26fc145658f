"""Service account check-out: libraries of existing accounts, each used by one client at a time.

An account gets a password that is never returned when it is added to a library, when it is checked in, and when its
lease ends. A check-out sets a new password and returns it. After a failed check-out, the account stays unavailable
until a delayed password change can no longer take effect.
"""

import dataclasses
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

import msgspec

from holdfast.core.plugin import (
    Duration,
    Field,
    HandlerContext,
    IfEmpty,
    NewLease,
    Object,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    SideEffect,
    StorageView,
    Text,
    Texts,
)
from holdfast.core.plugin.declared import parameters, updated
from holdfast.core.plugin.folder import Folder
from holdfast.core.plugin.helpers import deleted_connections
from holdfast.core.plugin.helpers.credentials.managed_accounts import check_unmanaged, manage, release
from holdfast.core.plugin.helpers.import_paths import import_path
from holdfast.core.plugin.internal.contract import Handler
from holdfast.core.plugin.leasing import ImportedLease, LeaseContext, RenewalRejected, limit_renewal
from holdfast.core.plugin.presentation import UNCONFIRMED
from holdfast.core.plugin.records import find, save
from holdfast.core.plugin.side_effects import LATE_S, SIDE_EFFECT_S, Deadline, NothingDone, SideEffectContext, Threads
from holdfast.engines.ldap.client import LdapClient
from holdfast.engines.ldap.library_passwords import LibraryPasswords
from holdfast.engines.ldap.records import (
    LENT,
    LIBRARY,
    CheckOut,
    Config,
    Library,
    account_path,
    config_for_revocation,
    load_config,
    new_password,
)
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound, PermissionDenied

_CHECK_OUT_PARAMETERS: Mapping[str, Field] = {
    "ttl": Duration("The TTL of this check-out, if shorter than the library's.", default=0)
}
_CHECK_IN_PARAMETERS: Mapping[str, Field] = {
    "service_account_names": Texts(
        "The accounts to check in. Optional if only one is checked out.", count_max=100, if_empty=IfEmpty.EVERYTHING
    )
}
_IMPORT_PARAMETERS: Mapping[str, Field] = {
    **parameters(Library),
    "checked_out": Object(
        "The borrower's entity id, or an empty string, for each account that is checked out.",
        values=Text("An entity id."),
        default={},
    ),
}


class Libraries(Folder[Library]):
    """Handles `library` and its check-out, check-in and status endpoints."""

    def __init__(self, directory: LdapClient, threads: Threads) -> None:
        super().__init__(
            LIBRARY,
            Library,
            "library",
            "The name of the library. It has one segment unless Vault mode is on.",
            tree=True,
        )
        self._directory = directory
        self._threads = threads
        self._passwords = LibraryPasswords(directory)

    def paths(self) -> Sequence[PathSpec]:
        """Return the routes for libraries. The first one that matches applies."""
        specs = (
            PathSpec(
                "library/manage/{name...}/check-in",
                {
                    Operation.UPDATE: OperationSpec(
                        self.check_in, "Check in accounts that any client checked out.", _CHECK_IN_PARAMETERS
                    )
                },
                "Forces the check-in of accounts.",
                captures=self.captures,
            ),
            PathSpec(
                "library/{name...}/status",
                {Operation.READ: OperationSpec(self.status, "Read which accounts are checked out, and by whom.")},
                "The check-out status of a library's accounts.",
                captures=self.captures,
            ),
            PathSpec(
                "library/{name...}/check-out",
                {
                    Operation.UPDATE: OperationSpec(
                        self.check_out,
                        "Check out an account.",
                        _CHECK_OUT_PARAMETERS,
                        writes=True,
                        calls_external=True,
                        presentation=UNCONFIRMED,
                    )
                },
                "Checks out an account.",
                captures=self.captures,
            ),
            PathSpec(
                "library/{name...}/check-in",
                {
                    Operation.UPDATE: OperationSpec(
                        self.check_in, "Check in accounts that you checked out.", _CHECK_IN_PARAMETERS
                    )
                },
                "Checks in accounts.",
                captures=self.captures,
            ),
            *self.record_paths(
                OperationSpec(
                    self.write,
                    "Create or update the library. Omitted parameters keep their values.",
                    parameters(Library),
                ),
                "A library: a set of service accounts that can be checked out.",
                deletion="Delete the library. All its accounts must be checked in.",
            ),
        )
        return (
            *map(_nested_only_in_vault_mode, specs),
            import_path("library/{name...}", self.import_library, "Import a library.", _IMPORT_PARAMETERS),
        )

    async def write(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Create or update a library. It is stored once the passwords of the added accounts have been changed."""
        before = await self.find(ctx, view)
        after = _build_library(ctx, before)
        existing = before.service_account_names if before else ()
        added = [account for account in after.service_account_names if account not in existing]
        if not added:
            await self._store(ctx, view, before, after)
            return Response()
        await self._check_available(ctx, view, existing, after.service_account_names)
        config = await load_config(view)
        passwords = {account: await new_password(ctx, config) for account in added}

        async def do(context: SideEffectContext) -> None:
            await self._threads(self._directory.set_passwords, config, passwords, context.until)

        async def record(view: StorageView) -> None:
            if await self.find(ctx, view) != before:
                raise FailedPrecondition("the library was changed concurrently: read it, then retry")
            await self._store(ctx, view, before, after)

        return Response(act=SideEffect(do=do, record=record))

    async def import_library(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Store a library and its check-outs from a Vault snapshot, without changing any password."""
        library = _build_library(ctx, None)
        await self._store(ctx, view, None, library)
        for account in library.service_account_names:
            if (entity_id := ctx.data["checked_out"].get(account)) is not None:
                checkout = CheckOut(id="", library=ctx.fields["name"], entity=entity_id, since=0, given=True)
                save(view, account_path(LENT, account), checkout)
        return Response()

    async def import_lease(self, lease: ImportedLease, view: StorageView) -> Mapping[str, Any]:
        """Return the private data of an imported check-out's lease.

        A lease outlasts the check-in of its account, so the current check-out belongs to the account's newest lease.
        """
        account, issued = lease.data["service_account_name"], lease.issued.timestamp()
        checkout = await find(view, account_path(LENT, account), CheckOut)
        if checkout is not None and checkout.since <= issued:
            checkout = msgspec.structs.replace(checkout, id=lease.name, token=lease.accessor, since=issued)
            save(view, account_path(LENT, account), checkout)
        return {"account": account, "lent": lease.name}

    async def _check_available(
        self, ctx: HandlerContext, view: StorageView, existing: Sequence[str], accounts: Sequence[str]
    ) -> None:
        """Check that accounts can be added to or removed from the library, before any password is changed.

        existing, accounts: the library's account names before and after the write.
        """
        for account in sorted({*existing} ^ {*accounts}):
            await check_unmanaged(view, account.casefold(), f"{LIBRARY}/{ctx.fields['name']}")
            await _check_checked_in(view, account)

    async def _store(self, ctx: HandlerContext, view: StorageView, before: Library | None, after: Library) -> None:
        existing, accounts = before.service_account_names if before else (), after.service_account_names
        await self._release(view, [account for account in existing if account not in accounts])
        for account in accounts:
            await manage(view, account.casefold(), f"{LIBRARY}/{ctx.fields['name']}")
        self.save(ctx, view, after)

    async def delete(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Delete a library. Its accounts remain in the directory."""
        library = await self.find(ctx, view)
        if library is not None:
            await self._release(view, library.service_account_names)
        return await super().delete(ctx, view)

    async def _release(self, view: StorageView, accounts: Sequence[str]) -> None:
        for account in accounts:
            await _check_checked_in(view, account)
            release(view, account.casefold())

    async def status(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Return each account's availability and, if it is checked out, its borrower."""
        statuses: dict[str, Any] = {}
        for account in (await self.load(ctx, view)).service_account_names:
            checkout = await find(view, account_path(LENT, account), CheckOut)
            borrower = (
                {"borrower_entity_id": checkout.entity, "borrower_client_token": checkout.token} if checkout else {}
            )
            statuses[account] = {
                "available": checkout is None,
                **{key: value for key, value in borrower.items() if value},
            }
        return Response(data=statuses)

    async def check_out(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Check out the first available account."""
        library, config = await self.load(ctx, view), await load_config(view)
        account = await self._choose_account(ctx, view, library, config)
        path = account_path(LENT, account)
        checkout = CheckOut(
            id=ctx.random_bytes(12).hex(),
            library=ctx.fields["name"],
            entity=ctx.caller.entity_id,
            token=ctx.caller.accessor,
            since=ctx.now.timestamp(),
        )
        save(view, path, checkout)
        password = await new_password(ctx, config)

        async def do(context: SideEffectContext) -> None:
            await self._passwords.change(ctx.mount_uuid, config, account, password, context.until)

        async def record(view: StorageView) -> None:
            save(view, path, msgspec.structs.replace(checkout, given=True))

        async def discard_intent(view: StorageView) -> None:
            view.delete(path)

        ttl_s, max_ttl_s = config.lease_ttls(min(ctx.data["ttl"] or library.ttl, library.ttl), library.max_ttl)
        private = {"account": account, "lent": checkout.id} | await deleted_connections.lease_data(view)
        return Response(
            data={"service_account_name": account, "password": password},
            lease=NewLease(ttl_s=ttl_s, max_ttl_s=max_ttl_s, private=private),
            act=SideEffect(do=do, record=record, forget=discard_intent),
        )

    async def _choose_account(self, ctx: HandlerContext, view: StorageView, library: Library, config: Config) -> str:
        """Skip accounts that have left the directory. They stay available, so they would block every later one."""
        names = self._passwords.sort_failed_last(ctx.mount_uuid, library.service_account_names)
        available = [name for name in names if await find(view, account_path(LENT, name), CheckOut) is None]
        if not available:
            raise InvalidArgument("No service accounts available for check-out: retry after an account is checked in")
        if len(available) == 1:
            return available[0]
        return await ctx.compute(self._directory.find_first_account, config, tuple(available), Deadline(SIDE_EFFECT_S))

    async def check_in(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Check in accounts. Their leases remain until they expire, and revoking them then has no effect."""
        library, config = await self.load(ctx, view), await load_config(view)
        managed = ctx.path.startswith(f"{LIBRARY}/manage/{ctx.fields['name']}/")  # a library can also be named "manage"
        any_borrower = library.disable_check_in_enforcement or managed
        named = ctx.data["service_account_names"]
        checkouts: dict[str, CheckOut] = {}
        for account in named or library.service_account_names:
            if account not in library.service_account_names:
                raise InvalidArgument("the library has no such account", field="service_account_names")
            checkout = await find(view, account_path(LENT, account), CheckOut)
            if checkout is None:
                continue
            if not checkout.given and ctx.now.timestamp() < checkout.since + LATE_S:
                if named:
                    raise FailedPrecondition("a check-out of an account is in progress: retry in a minute")
            elif any_borrower or _is_borrower(ctx, checkout):
                checkouts[account] = checkout
            elif named:
                raise PermissionDenied("another client checked out this account, and only that client can check it in")
        if len(checkouts) > 1 and not named:
            raise InvalidArgument(
                "several accounts are checked out: list those to check in", field="service_account_names"
            )
        if not checkouts:
            return Response(data={"check_ins": []})
        passwords = {account: await _new_check_in_password(ctx, config) for account in checkouts}

        async def do(context: SideEffectContext) -> None:
            for account, password in passwords.items():
                await self._passwords.change(ctx.mount_uuid, config, account, password, context.until)

        async def record(view: StorageView) -> None:
            for account, checkout in checkouts.items():
                stored = await find(view, account_path(LENT, account), CheckOut)
                if stored is not None and stored.id == checkout.id:
                    view.delete(account_path(LENT, account))

        return Response(data={"check_ins": list(checkouts)}, act=SideEffect(do=do, record=record))

    async def renew(self, context: LeaseContext, view: StorageView) -> NewLease:
        """Apply the library's current TTLs. Raises RenewalRejected if the account has been checked in."""
        checkout = await find(view, account_path(LENT, context.private["account"]), CheckOut)
        library = None if checkout is None else await find(view, f"{LIBRARY}/{checkout.library}", Library)
        if checkout is None or library is None or checkout.id != context.private["lent"]:
            raise RenewalRejected(
                "the lease cannot be renewed because its account has been checked in: check out again"
            )
        return limit_renewal(context, *(await load_config(view)).lease_ttls(library.ttl, library.max_ttl))

    async def revoke(self, context: LeaseContext, view: StorageView) -> None:
        """Check in the lease's account, unless it has already been checked in."""
        account = context.private["account"]
        path = account_path(LENT, account)
        checkout = await find(view, path, CheckOut)
        if checkout is None or checkout.id != context.private["lent"]:
            return
        config = await config_for_revocation(context, view)
        password = await _new_check_in_password(context, config)
        try:
            await self._passwords.change(context.mount_uuid, config, account, password, Deadline(SIDE_EFFECT_S))
        except NothingDone as nothing:
            raise nothing.error from None
        if checkout.given or context.now.timestamp() >= checkout.since + LATE_S:
            view.delete(path)


async def _new_check_in_password(context: HandlerContext | LeaseContext, config: Config) -> str:
    try:
        return await new_password(context, config)
    except FailedPrecondition:  # a deleted password policy must not leave the borrower's password valid
        return await new_password(context, msgspec.structs.replace(config, password_policy=""))


def _nested_only_in_vault_mode(spec: PathSpec) -> PathSpec:
    """Restrict a route to names of one segment outside Vault mode.

    Otherwise an existing grant on `library/team/*`, which is meant for check-outs, would allow creating libraries.
    """

    async def guarded(verb: Operation, handler: Handler, ctx: HandlerContext, view: StorageView) -> Response:
        name = ctx.fields["name"]
        if not ctx.vault_mode and ("/" in name or (name and verb is Operation.LIST)):
            raise NotFound('there is no such path: a library\'s name can contain "/" only in Vault mode')
        return await handler(ctx, view)

    operations = {
        verb: dataclasses.replace(operation, handler=partial(guarded, verb, operation.handler))
        for verb, operation in spec.operations.items()
    }
    return dataclasses.replace(spec, operations=operations)


def _build_library(ctx: HandlerContext, before: Library | None) -> Library:
    """Apply the request's parameters to a stored library, if any. Raises InvalidArgument."""
    after = updated(before or Library, ctx.data)
    if not 0 < after.ttl <= after.max_ttl:
        raise InvalidArgument("ttl must be greater than 0 and not longer than max_ttl", field="ttl")
    return after


async def _check_checked_in(view: StorageView, account: str) -> None:
    if await find(view, account_path(LENT, account), CheckOut) is not None:
        raise FailedPrecondition("an account is checked out: check it in first at library/manage/<name>/check-in")


def _is_borrower(ctx: HandlerContext, lent: CheckOut) -> bool:
    """Return whether the caller is the borrower. A batch token has no accessor, so only its entity can match."""
    entity, token = ctx.caller.entity_id, ctx.caller.accessor
    return (bool(entity) and entity == lent.entity) or (bool(token) and token == lent.token)
