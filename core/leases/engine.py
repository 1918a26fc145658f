"""`sys/leases`: looking up, renewing and revoking leases. Paths, members and meanings are Vault's.

Ids and prefixes are those of the request's namespace. Handlers are given the whole tree, because taking back and
renewing reaches into the mounts that gave the leases.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Mapping, Sequence

import msgspec

from holdfast.core.leases import expiration, revocation_jobs, store
from holdfast.core.leases.engine_calls import Calling, EngineFailed, private_bytes
from holdfast.core.leases.entries import LeaseEntry, LeaseState
from holdfast.core.leases.holders import Holders, looked_at_next
from holdfast.core.leases.revocation import taken_back
from holdfast.core.leases.store import LEASES_PREFIX
from holdfast.core.leases.token_prefix_revocation import revoke_tokens
from holdfast.core.mounts.router import Paths, SystemMount
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import (
    Boolean,
    Duration,
    Engine,
    Field,
    HandlerContext,
    NewLease,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
)
from holdfast.core.plugin.names import PAGING, Limit, paced, scan, select_page
from holdfast.core.plugin.times import rfc3339
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound
from holdfast.storage.transaction import Transaction

SYNC_MAX = 100
"""How many leases one request takes back while the caller waits."""

COUNTED_MAX = 2_000_000

_COUNTED_PAGE = 50
"""How many names are read before others get a turn at the event loop: a leader that reads a thousand on a busy machine
is taken for dead."""

_CAPTURES = {"lease": "The lease's id.", "prefix": "What the ids of the leases begin with."}

_ID: Mapping[str, Field] = {"lease_id": Text(help="The lease.", bytes_max=4096)}
_LATER: Mapping[str, Field] = {
    "sync": Boolean(help="Answer when they have been taken back, and not when that is noted.")
}
_TYPE: Mapping[str, Field] = {
    "type": Text(help="Which leases: irrevocable, or all.", choices=("irrevocable", "all")),
    "include_child_namespaces": Boolean(help="Those of the namespaces below, too."),
    "limit": Limit("The maximum number of leases to return. If omitted, 0 or negative, all are returned."),
}


def lease_mounts(engines: Mapping[str, Engine]) -> Sequence[SystemMount]:
    """What the core mounts beside `sys/`. engines: by type."""
    leases = LeasesEngine(engines)
    return [
        SystemMount("sys/leases/", leases, lambda _: LEASES_PREFIX),
        _older("renew", leases.renewing),
        _older("revoke", leases.revoking),
        _older_prefix("revoke-prefix", leases.revoking_prefix),
        _older_prefix("revoke-force", leases.revoking_force),
    ]


def _older(name: str, operation: OperationSpec) -> SystemMount:
    """One of Vault's older names."""
    operations = {Operation.UPDATE: operation}
    paths = Paths(name, operation.help, (_path("", operations), _path("{lease...}", operations)))
    return SystemMount(f"sys/{name}/", paths, lambda _: LEASES_PREFIX)


def _older_prefix(name: str, operation: OperationSpec) -> SystemMount:
    path = _path("{prefix...}", {Operation.UPDATE: operation}, sudo=True)
    return SystemMount(f"sys/{name}/", Paths(name, operation.help, (path,)), lambda _: LEASES_PREFIX)


class LeasesEngine:
    """See the module. engines: by type."""

    type = "leases"
    help = "The leases of what engines gave away: showing, renewing and revoking them."

    def __init__(self, engines: Mapping[str, Engine]) -> None:
        self._engines = engines
        terms: dict[str, Field] = {**_ID, "increment": Duration(help="How long it is to live from now on.")}
        self.renewing = OperationSpec(self._renew, "Let a lease live longer, from now on.", terms, in_turn=False)
        self.revoking = OperationSpec(
            self._revoke, "Take back what was given with a lease.", {**_ID, **_LATER}, in_turn=False
        )
        self.revoking_prefix = OperationSpec(self._revoke_prefix, "Take back all leases below a path.", _LATER)
        self.revoking_force = OperationSpec(
            self._revoke_force, "End all leases below a path, even when their engines fail."
        )

    def paths(self) -> Sequence[PathSpec]:
        """See Engine."""
        return (
            _path("", {Operation.READ: OperationSpec(_list_all, "List leases.", _TYPE)}, sudo=True),
            _path("count", {Operation.READ: OperationSpec(_count, "Count leases by mount.", _TYPE)}),
            _path(
                "lookup/{prefix...}",
                {Operation.LIST: OperationSpec(_list, "List leases below a path.", PAGING)},
                sudo=True,
            ),
            _path("lookup", {Operation.UPDATE: OperationSpec(_lookup, "Look up a lease.", _ID)}),
            _path("renew", {Operation.UPDATE: self.renewing}),
            _path("renew/{lease...}", {Operation.UPDATE: self.renewing}),
            _path("revoke", {Operation.UPDATE: self.revoking}),
            _path("revoke/{lease...}", {Operation.UPDATE: self.revoking}),
            _path("revoke-prefix/{prefix...}", {Operation.UPDATE: self.revoking_prefix}, sudo=True),
            _path("revoke-force/{prefix...}", {Operation.UPDATE: self.revoking_force}, sudo=True),
            _path("tidy", {Operation.UPDATE: OperationSpec(_tidy, "Look at all leases now.")}, sudo=True),
        )

    async def _renew(self, ctx: HandlerContext, tree: StorageView) -> Response:
        txn, view = _whole(tree)
        entry = await _named(ctx, view)
        if entry.state is not LeaseState.HELD:
            raise FailedPrecondition("the lease is being revoked: ask for a new one")
        if entry.acting_until is not None:
            raise FailedPrecondition("what the lease is for is still being made: try again in a moment")
        if not entry.renewable:
            raise FailedPrecondition("the lease cannot be renewed: ask for a new one")
        namespaces = await stored_namespaces(txn)
        namespaces.check_open(namespaces.locate("", entry.id).scope)
        ended, ends = await Holders(txn, ctx.now).ends(entry)
        if ended:
            raise FailedPrecondition("the token that the lease was given to has ended, and the lease with it")
        if entry.longest_s(ctx.now) <= 0:
            raise FailedPrecondition("the lease has reached the end of its longest life: ask for a new one")
        asked_s = ctx.data["increment"] or 0
        try:
            terms = await Calling(self._engines, ctx.random_bytes).renew(txn, entry, ctx.now, asked_s)
        except EngineFailed as failure:
            raise FailedPrecondition(
                f"the engine did not renew the lease ({failure}): see to what it manages"
            ) from None
        after, wanted_s = entry, asked_s or entry.first_ttl_s
        if terms is not None:
            after, wanted_s = _on_terms(entry, terms), terms.ttl_s or wanted_s
        ttl_s = max(1, min(wanted_s, after.longest_s(ctx.now)))
        renewed = looked_at_next(msgspec.structs.replace(after, renewed=ctx.now, ttl_s=ttl_s), ends)
        store.change(view, entry, renewed)
        cut = (f"the increment was cut to the longest that is allowed, {ttl_s} s",) if asked_s > ttl_s else ()
        return Response(
            lease_id=_shown_id(ctx, renewed), lease_duration_s=ttl_s, renewable=renewed.renewable, warnings=cut
        )

    async def _revoke(self, ctx: HandlerContext, tree: StorageView) -> Response:
        txn, view = _whole(tree)
        entry = await _find(ctx, view)
        if entry is None:  # as Vault: what is not there is revoked already
            return Response()
        if ctx.data["sync"]:
            await self._take_back(txn, [entry.id], ctx)
        else:
            await expiration.mark(txn, [entry.id], ctx.now, again=True)
        return Response()

    async def _revoke_prefix(self, ctx: HandlerContext, tree: StorageView) -> Response:
        txn, view = _whole(tree)
        prefix = _prefix(ctx)
        tokens = await revoke_tokens(ctx, txn, ctx.fields["prefix"].strip("/"))
        if not await _below(view, prefix, 1):
            return _tokens_revoked(tokens)
        if not ctx.data["sync"]:
            await revocation_jobs.add(view, revocation_jobs.Job(prefix=prefix), ctx.random_bytes)
            return Response(
                warnings=("the leases are being revoked; those that cannot be are counted by sys/leases/count",)
            )
        ids = await _below(view, prefix, SYNC_MAX + 1)
        if len(ids) > SYNC_MAX:
            raise FailedPrecondition(f"there are over {SYNC_MAX} leases below this path: revoke them without sync")
        await self._take_back(txn, ids, ctx)
        return Response()

    async def _revoke_force(self, ctx: HandlerContext, tree: StorageView) -> Response:
        txn, view = _whole(tree)
        tokens = await revoke_tokens(ctx, txn, ctx.fields["prefix"].strip("/"))
        if not await _below(view, _prefix(ctx), 1):
            return _tokens_revoked(tokens)
        await revocation_jobs.add(view, revocation_jobs.Job(prefix=_prefix(ctx), force=True), ctx.random_bytes)
        return Response(
            warnings=("the leases end whatever their engines say: see that what was given with them is of no use",)
        )

    async def _take_back(self, txn: Transaction, ids: Sequence[str], ctx: HandlerContext) -> None:
        calling, view = Calling(self._engines, ctx.random_bytes), txn.view(LEASES_PREFIX)
        for lease_id in ids:
            entry = await store.load(view, lease_id)
            if entry is None:
                continue
            try:
                await calling.revoke(txn, entry, ctx.now)
            except EngineFailed as failure:
                raise FailedPrecondition(
                    f"the engine did not take back what was given ({failure}): see to what it manages and try again, or"
                    " revoke without sync, so that it is tried again by itself"
                ) from None
            taken_back(view, entry, ctx.now)


def _tokens_revoked(found: int | None) -> Response:
    """The answer where no lease is below the path. found: as `revoke_tokens` says it."""
    if found is None:
        return Response(warnings=("the tokens below this path are being revoked",))
    nothing = ("nothing was revoked: no lease and no token is below this path",)
    return Response(data={"revoked": found}, warnings=() if found else nothing)


def _on_terms(entry: LeaseEntry, terms: NewLease) -> LeaseEntry:
    """A lease on the terms that its engine renews it on."""
    return msgspec.structs.replace(
        entry,
        max_ttl_s=min(terms.max_ttl_s or entry.max_ttl_s, entry.max_ttl_s),
        renewable=terms.renewable,
        private=private_bytes(terms),
    )


async def _lookup(ctx: HandlerContext, tree: StorageView) -> Response:
    entry = await _named(ctx, _whole(tree)[1])
    return Response(
        data={
            "id": _shown_id(ctx, entry),
            "issue_time": rfc3339(entry.issued),
            "expire_time": rfc3339(entry.expires),
            "last_renewal": None if entry.renewed is None else rfc3339(entry.renewed),
            "renewable": entry.renewable and entry.state is LeaseState.HELD,
            "ttl": entry.remaining_s(ctx.now) if entry.state is LeaseState.HELD else 0,
            "state": entry.state.value,
            "tries": entry.tries,
            "problem": entry.problem,
        }
    )


async def _list(ctx: HandlerContext, tree: StorageView) -> Response:
    _, view = _whole(tree)
    prefix = _prefix(ctx)
    page = await select_page(ctx, lambda after: scan(view, f"entry/{prefix}" if prefix else "entry", after))
    if not page.keys and not ctx.data["after"]:
        raise NotFound("there are no leases below this path")
    complete = ctx.data["limit"] is None and not ctx.data["after"]
    return Response(data={"keys": sorted(page.keys) if complete else page.keys}, warnings=page.warnings)


async def _tidy(ctx: HandlerContext, tree: StorageView) -> Response:
    _, view = _whole(tree)
    await revocation_jobs.add(
        view, revocation_jobs.Job(prefix=ctx.scope.path.removesuffix("/"), tidy=True), ctx.random_bytes
    )
    return Response(warnings=("all leases are being looked at, in the background",))


async def _count(ctx: HandlerContext, tree: StorageView) -> Response:
    txn, view = _whole(tree)
    counts: Counter[str] = Counter()
    if ctx.data["type"] == "all":
        for mount in await _all(view, "mount"):
            first = [await view.get(f"mount/{mount}/{ref}") for ref in await view.list(f"mount/{mount}", limit=1)]
            entry = await store.load(view, first[0].decode()) if first and first[0] else None
            if entry is not None and _within(ctx, entry):
                counts[_relative(ctx, entry.mount_path)] += await txn.count(f"{LEASES_PREFIX}/mount/{mount}")
    else:
        for entry in await _irrevocable(ctx, view):
            counts[_relative(ctx, entry.mount_path)] += 1
    return Response(data={"lease_count": counts.total(), "counts": dict(sorted(counts.items()))})


async def _list_all(ctx: HandlerContext, tree: StorageView) -> Response:
    """As Vault's: those that could not be revoked. Others are listed by sys/leases/lookup."""
    if ctx.data["type"] == "all":
        raise InvalidArgument(
            "only irrevocable leases are listed here: list others at sys/leases/lookup/", field="type"
        )
    found = (await _irrevocable(ctx, _whole(tree)[1]))[: ctx.data["limit"]]
    leases = [
        {
            "lease_id": _shown_id(ctx, entry),
            "mount": _relative(ctx, entry.mount_path),
            "tries": entry.tries,
            "error": entry.problem,
            "expire_time": rfc3339(entry.expires),
        }
        for entry in found
    ]
    return Response(data={"lease_count": len(leases), "leases": leases})


async def _irrevocable(ctx: HandlerContext, view: StorageView) -> list[LeaseEntry]:
    found = []
    async for ref in paced(await _all(view, "irrevocable")):
        name = await view.get(f"irrevocable/{ref}")
        entry = None if name is None else await store.load(view, name.decode())
        if entry is not None and _within(ctx, entry):
            found.append(entry)
    return found


async def _all(view: StorageView, path: str) -> list[str]:
    names: list[str] = []
    while page := await view.list(path, after=names[-1] if names else "", limit=_COUNTED_PAGE):
        names.extend(name.removesuffix("/") for name in page)
        await asyncio.sleep(0)  # counting a million must not keep others waiting
        if len(names) >= COUNTED_MAX:
            break
    return names


async def _below(view: StorageView, prefix: str, limit: int) -> list[str]:
    walk, ids = revocation_jobs.Walk(f"entry/{prefix}" if prefix else "entry"), list[str]()
    while len(ids) < limit and (paths := await walk.page(view, limit)):
        ids.extend(path.removeprefix("entry/") for path in paths)
    return ids


def _path(pattern: str, operations: Mapping[Operation, OperationSpec], *, sudo: bool = False) -> PathSpec:
    captures = {name: text for name, text in _CAPTURES.items() if f"{{{name}...}}" in pattern}
    return PathSpec(pattern, operations, next(iter(operations.values())).help, captures=captures, sudo=sudo, tree=True)


def _whole(tree: StorageView) -> tuple[Transaction, StorageView]:
    assert isinstance(tree, Transaction)
    return tree, tree.view(LEASES_PREFIX)


async def _find(ctx: HandlerContext, view: StorageView) -> LeaseEntry | None:
    """The lease that a request names; None when there is none."""
    given = ctx.data["lease_id"] or ctx.fields.get("lease", "")
    if not given:
        raise InvalidArgument("give the lease's id", field="lease_id")
    try:
        return await store.load(view, ctx.scope.path + given.strip("/"))
    except InvalidArgument:
        return None  # no path, and so no lease's id


async def _named(ctx: HandlerContext, view: StorageView) -> LeaseEntry:
    entry = await _find(ctx, view)
    if entry is None:
        raise NotFound("there is no such lease: it has ended, or was never given")
    return entry


def _prefix(ctx: HandlerContext) -> str:
    """The prefix that a request names, from the root."""
    return (ctx.scope.path + ctx.fields["prefix"]).strip("/")


def _within(ctx: HandlerContext, entry: LeaseEntry) -> bool:
    return entry.mount_path.startswith(ctx.scope.path)


def _relative(ctx: HandlerContext, path: str) -> str:
    return path.removeprefix(ctx.scope.path)


def _shown_id(ctx: HandlerContext, entry: LeaseEntry) -> str:
    return _relative(ctx, entry.id)
