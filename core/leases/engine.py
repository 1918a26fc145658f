"""`sys/leases`: look up, renew and revoke leases, with Vault's paths and parameters.

IDs and prefixes are relative to the request's namespace. Handlers receive the whole storage tree, because renewal and
revocation call the engines that issued the leases.
"""

import asyncio
import math
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from http import HTTPStatus

import msgspec

from holdfast.common.revocations import NOTHING_REVOKED
from holdfast.core.follow_up import Commit, FollowUpFailed
from holdfast.core.leases import expiration, importing, prefixes, resolution, revocation_jobs, store
from holdfast.core.leases.after_rollback import AfterRollback
from holdfast.core.leases.effects import EFFECTS, legacy_effects, legacy_prefix_effects
from holdfast.core.leases.engine_calls import EngineFailed, LeaseHooks, private_bytes
from holdfast.core.leases.entries import LeaseEntry, LeaseState
from holdfast.core.leases.holders import Holders, schedule_check
from holdfast.core.leases.obligation_list import ObligationList
from holdfast.core.leases.obligations import lease_hooks
from holdfast.core.leases.other_clusters import OtherClusters, is_local, with_confirmation, with_warning
from holdfast.core.leases.store import LEASES_PREFIX
from holdfast.core.leases.synchronous import claim, revoke_now
from holdfast.core.leases.token_prefix_revocation import is_token_prefix, revoke_tokens
from holdfast.core.leases.token_prefix_scan import count_response
from holdfast.core.leases.wrapping_revocation import also_revoke_wrapping_tokens
from holdfast.core.mounts.router import Paths, SystemMount
from holdfast.core.mounts.table import Kind, find_mount_table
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
from holdfast.core.plugin.effects import with_effects
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.plugin.internal.hooks import hooks_by_type
from holdfast.core.plugin.names import PAGING, Limit, paced, select_names
from holdfast.proto.errors import ENGINE_FAILURE, FailedPrecondition, InvalidArgument, NotFound
from holdfast.storage.transaction import Transaction

SYNC_MAX = 100
"""The maximum number of leases that one request revokes synchronously."""

_HTTP_SYNC_TIMEOUT_S = 20.0
"""The timeout of a synchronous revocation over HTTP. It leaves time to queue the leases that were not revoked."""

COUNTED_MAX = 2_000_000

_COUNTED_PAGE = 50
"""The number of keys read between yields to the event loop. Reading a thousand on a busy machine would make the leader
miss its heartbeats.
"""

_CAPTURES = {"lease": "ID of the lease.", "prefix": "Path prefix of the lease IDs."}

_ID: Mapping[str, Field] = {"lease_id": resolution.LeaseId(help="ID of the lease.", bytes_max=4096)}
_SYNC: Mapping[str, Field] = {
    "sync": Boolean(
        help="Wait until the revocation is complete instead of queuing it. The default is true over HTTP, as in Vault,"
        " and false over gRPC.",
        null_value=False,
        default=None,
    )
}
_LOCAL: Mapping[str, Field] = {
    "local": Boolean(help="Succeed once this cluster's leases are revoked, even if another cluster has such leases.")
}
_TYPE: Mapping[str, Field] = {
    "type": Text(help="Which leases to include: irrevocable or all.", choices=("irrevocable", "all")),
    "include_child_namespaces": Boolean(help="Include the leases of child namespaces."),
    "limit": Limit("The maximum number of leases to return. If omitted, 0 or negative, all are returned."),
}


def lease_mounts(
    engines: Mapping[str, Engine],
    methods: Mapping[str, Engine],
    check_side_effects: Callable[[], None],
    other_clusters: Callable[[], OtherClusters | None] = lambda: None,
) -> Sequence[SystemMount]:
    """Return the system mounts for leases. engines, methods: the secrets engines and auth methods, by type."""
    leases = LeasesEngine(engines, methods, check_side_effects, other_clusters)
    return [
        SystemMount("sys/leases/", leases, lambda _: LEASES_PREFIX),
        _legacy_mount("renew", leases.renewing),
        _legacy_mount("revoke", leases.revoking),
        _legacy_prefix_mount("revoke-prefix", leases.revoking_prefix),
        _legacy_prefix_mount("revoke-force", leases.revoking_force),
    ]


def _legacy_mount(name: str, operation: OperationSpec) -> SystemMount:
    """Return the mount for one of Vault's legacy paths, such as `sys/renew`."""
    operations = {Operation.UPDATE: operation}
    paths = Paths(
        name,
        operation.help,
        with_effects((_path("", operations), _path("{lease...}", operations)), legacy_effects(name)),
    )
    return SystemMount(f"sys/{name}/", paths, lambda _: LEASES_PREFIX)


def _legacy_prefix_mount(name: str, operation: OperationSpec) -> SystemMount:
    path = _path("{prefix...}", {Operation.UPDATE: operation}, sudo=True)
    paths = with_effects((path,), legacy_prefix_effects(name))
    return SystemMount(f"sys/{name}/", Paths(name, operation.help, paths), lambda _: LEASES_PREFIX)


class LeasesEngine:
    """Serves `sys/leases`.

    engines, methods: the secrets engines and auth methods, by type.
    """

    type = "leases"
    help = "Look up, renew and revoke the leases of dynamic secrets."
    sole_routes = (
        "",
        "after-rollback",
        "count",
        "lookup",
        "lookup/{prefix...}",
        "obligations",
        "obligations/{id}",
        "tidy",
    )

    def __init__(
        self,
        engines: Mapping[str, Engine],
        methods: Mapping[str, Engine],
        check_side_effects: Callable[[], None],
        other_clusters: Callable[[], OtherClusters | None] = lambda: None,
    ) -> None:
        self._other_clusters = other_clusters
        self._check_side_effects = check_side_effects
        self._engines = lease_hooks(engines, methods)
        self._obligations = ObligationList({Kind.SECRET: self._engines, Kind.AUTH: hooks_by_type(methods)})
        terms: dict[str, Field] = {**_ID, "increment": Duration(help="Requested TTL, counted from now.")}
        self.renewing = OperationSpec(self._renew, "Renew a lease.", terms, serialize=False)
        self.revoking = OperationSpec(self._revoke, "Revoke a lease and its secret.", {**_ID, **_SYNC}, serialize=False)
        self.revoking_prefix = OperationSpec(
            self._revoke_prefix, "Revoke all leases under a path prefix.", {**_SYNC, **_LOCAL}
        )
        self.revoking_force = OperationSpec(
            self._revoke_force,
            "Remove all leases under a path prefix, even if their engines fail to revoke the secrets.",
        )

    def paths(self) -> Sequence[PathSpec]:
        import_leases = OperationSpec(
            partial(importing.import_leases, self._engines),
            "Import leases from a Vault snapshot.",
            importing.LEASES,
            serialize=False,
            imports=True,
        )
        paths = (
            _path("import", {Operation.UPDATE: import_leases}),
            AfterRollback(self._engines, self._check_side_effects).path(),
            *self._obligations.paths(),
            _path("", {Operation.READ: OperationSpec(_list_all, "List the irrevocable leases.", _TYPE)}, sudo=True),
            _path("count", {Operation.READ: OperationSpec(_count, "Count leases by mount.", _TYPE)}),
            _path(
                "lookup/{prefix...}",
                {Operation.LIST: OperationSpec(_list, "List the leases under a path prefix.", PAGING)},
                sudo=True,
            ),
            _path("lookup", {Operation.UPDATE: OperationSpec(_lookup, "Look up a lease.", _ID, serialize=False)}),
            _path("renew", {Operation.UPDATE: self.renewing}),
            _path("renew/{lease...}", {Operation.UPDATE: self.renewing}),
            _path("revoke", {Operation.UPDATE: self.revoking}),
            _path("revoke/{lease...}", {Operation.UPDATE: self.revoking}),
            _path("revoke-prefix/{prefix...}", {Operation.UPDATE: self.revoking_prefix}, sudo=True),
            _path("revoke-force/{prefix...}", {Operation.UPDATE: self.revoking_force}, sudo=True),
            _path(
                "tidy",
                {
                    Operation.UPDATE: OperationSpec(
                        _tidy, "Check all leases now, and revoke those that have expired or lost their token."
                    )
                },
                sudo=True,
            ),
        )
        return with_effects(paths, EFFECTS)

    async def _renew(self, ctx: HandlerContext, tree: StorageView) -> Response:
        txn, view = _txn_and_view(tree)
        entry = await _require(ctx, txn)
        if entry.state is not LeaseState.HELD:
            raise FailedPrecondition("the lease is being revoked: request a new secret")
        if entry.unconfirmed_until is not None:
            raise FailedPrecondition("the lease's secret is still being created: retry shortly")
        if not entry.renewable:
            raise FailedPrecondition("the lease is not renewable: request a new secret")
        namespaces = await stored_namespaces(txn)
        namespaces.check_open(namespaces.locate("", entry.id).scope)
        ended, expires_at = await Holders(txn, ctx.now).token_expiration(entry)
        if ended:
            raise FailedPrecondition("the lease has ended because its token expired or was revoked")
        if entry.longest_s(ctx.now) <= 0:
            raise FailedPrecondition("the lease has reached its maximum TTL: request a new secret")
        increment_s = ctx.data["increment"] or 0
        try:
            terms = await LeaseHooks(self._engines, ctx.random_bytes, self._check_side_effects).renew(
                txn, entry, ctx.now, increment_s, ctx.compute
            )
        except EngineFailed as failure:
            raise FailedPrecondition(
                f"the engine failed to renew the lease ({failure}): check its external system",
                details={ENGINE_FAILURE: failure.kind},
            ) from None
        after, wanted_s = entry, increment_s or entry.first_ttl_s
        if terms is not None:
            after, wanted_s = _apply_terms(entry, terms), terms.ttl_s or wanted_s
        ttl_s = max(1, min(wanted_s, after.longest_s(ctx.now)))
        renewed = schedule_check(msgspec.structs.replace(after, renewed=ctx.now, ttl_s=ttl_s), expires_at)
        store.change(view, entry, renewed)
        warnings = (f"the increment was capped at the maximum of {ttl_s} s",) if increment_s > ttl_s else ()
        return Response(
            lease_id=_relative_id(ctx, renewed), lease_duration_s=ttl_s, renewable=renewed.renewable, warnings=warnings
        )

    async def _revoke(self, ctx: HandlerContext, tree: StorageView) -> Response:
        txn, _ = _txn_and_view(tree)
        entry = await _find(ctx, txn)
        if entry is None:  # as in Vault, revoking a missing lease succeeds
            return Response(warnings=(f"{NOTHING_REVOKED}: the lease has expired, was revoked or never existed",))
        if _is_synchronous(ctx):
            return await self._revoke_now(txn, [entry.id], ctx)
        await expiration.mark(txn, [entry.id], ctx.now, again=True)
        return _queued(ctx, "the lease is being revoked in the background") if ctx.vault_api else Response()

    async def _revoke_prefix(self, ctx: HandlerContext, tree: StorageView) -> Response:
        response = await self._revoke_under_prefix(ctx, tree)
        others = self._other_clusters()
        if others is None or not others.clusters() or response.refusal:
            return response
        txn, _ = _txn_and_view(tree)
        prefix = _prefix(ctx)
        mounts = await prefixes.mounts_under(txn, prefix)
        if await is_local(txn, prefix, mounts):
            return response
        if ctx.data["local"]:  # a warning would change the status
            return response
        is_awaited = _is_synchronous(ctx) and response.status != HTTPStatus.ACCEPTED
        names_leases = not is_token_prefix(ctx.fields["prefix"].strip("/"))
        if is_awaited and names_leases:
            return with_confirmation(response, others, prefix, mounts)
        return with_warning(ctx, response, others)

    async def _revoke_under_prefix(self, ctx: HandlerContext, tree: StorageView) -> Response:
        txn, _ = _txn_and_view(tree)
        if is_token_prefix(relative := ctx.fields["prefix"].strip("/")):
            return await revoke_tokens(ctx, txn, relative)
        return await also_revoke_wrapping_tokens(ctx, txn, await self._revoke_leases(ctx, tree))

    async def _revoke_leases(self, ctx: HandlerContext, tree: StorageView) -> Response:
        txn, view = _txn_and_view(tree)
        prefix = _prefix(ctx)
        mounts = await prefixes.mounts_under(txn, prefix)
        searched_max = math.inf if ctx.data["sync"] else prefixes.SEARCHED_MAX  # the deadline still applies
        ids = await prefixes.find_ids(txn, prefix, mounts, SYNC_MAX if _is_synchronous(ctx) else 0, searched_max)
        if ids is not None:
            return await self._revoke_now(txn, ids, ctx) if ids else await _nothing_under_prefix(ctx, txn)
        if ctx.data["sync"]:
            raise FailedPrecondition(f"there are over {SYNC_MAX} leases under this prefix: revoke them without sync")
        await expiration.mark(txn, [prefix], ctx.now, again=True)  # a whole ID, which the job does not cover
        await revocation_jobs.add(view, revocation_jobs.Job(prefix=prefix, mounts=mounts), ctx.random_bytes)
        return _queued(
            ctx, "the leases are being revoked in the background; sys/leases/count reports any that cannot be revoked"
        )

    async def _revoke_force(self, ctx: HandlerContext, tree: StorageView) -> Response:
        if ctx.has_final_slash:  # an empty variable may have widened the prefix, so the leases that fail are kept
            return await self._revoke_under_prefix(msgspec.structs.replace(ctx, data={"sync": None}), tree)
        txn, _ = _txn_and_view(tree)
        if is_token_prefix(relative := ctx.fields["prefix"].strip("/")):
            return await revoke_tokens(ctx, txn, relative)
        return await also_revoke_wrapping_tokens(ctx, txn, await self._force_leases(ctx, tree))

    async def _force_leases(self, ctx: HandlerContext, tree: StorageView) -> Response:
        txn, view = _txn_and_view(tree)
        prefix = _prefix(ctx)
        mounts = await prefixes.mounts_under(txn, prefix)
        ids = await prefixes.find_ids(txn, prefix, mounts, SYNC_MAX)
        if ids == []:
            return await _nothing_under_prefix(ctx, txn)
        if ids is not None and ctx.vault_api:  # the job below removes the leases that fail here
            hooks = LeaseHooks(self._engines, ctx.random_bytes, self._check_side_effects)
            if not await revoke_now(hooks, txn, ids, ctx.now, timeout_s=_HTTP_SYNC_TIMEOUT_S):
                return Response()
        await expiration.mark(txn, (ids or [prefix])[: expiration.PAGE], ctx.now, force=True)  # an unmount may follow
        await revocation_jobs.add(view, revocation_jobs.Job(prefix=prefix, mounts=mounts, force=True), ctx.random_bytes)
        return Response(
            warnings=("the leases are removed even if revocation fails: verify that their secrets no longer work",)
        )

    async def _revoke_now(self, txn: Transaction, ids: Sequence[str], ctx: HandlerContext) -> Response:
        """Revoke leases. Those that fail are reported, and queued for retries."""
        hooks = LeaseHooks(self._engines, ctx.random_bytes, self._check_side_effects)
        if not await claim(hooks, txn, ids, ctx.now):
            return await self._attempt(hooks, txn, ids, ctx)

        async def finish(commit: Commit) -> Sequence[str]:
            response = await commit(lambda txn: self._attempt(hooks, txn, ids, ctx))
            if response.refusal:
                raise FollowUpFailed(response.refusal)
            return ()

        return Response(follow_up=finish)

    async def _attempt(self, hooks: LeaseHooks, txn: Transaction, ids: Sequence[str], ctx: HandlerContext) -> Response:
        problems = await revoke_now(hooks, txn, ids, ctx.now, timeout_s=_HTTP_SYNC_TIMEOUT_S if ctx.vault_api else None)
        if not problems:
            return Response()
        await expiration.mark(txn, list(problems), ctx.now, again=True)
        advice = "check its external system; the revocation is retried automatically"
        secrets = "the secret" if len(ids) == 1 else f"{len(problems)} of {len(ids)} secrets"
        causes = ", ".join(sorted(set(problems.values())))
        return Response(
            refusal=f"the engine failed to revoke {secrets} ({causes}): {advice}", status=HTTPStatus.BAD_REQUEST.value
        )


async def _nothing_under_prefix(ctx: HandlerContext, txn: Transaction) -> Response:
    await resolution.reject_misspelled(ctx, txn, ctx.fields["prefix"])
    return count_response(0)


def _is_synchronous(ctx: HandlerContext) -> bool:
    return ctx.vault_api if ctx.data["sync"] is None else bool(ctx.data["sync"])


def _queued(ctx: HandlerContext, warning: str) -> Response:
    return Response(warnings=(warning,), status=HTTPStatus.ACCEPTED.value if ctx.vault_api else 0)


def _apply_terms(entry: LeaseEntry, terms: NewLease) -> LeaseEntry:
    """Return a lease with the terms that its engine returned from a renewal."""
    return msgspec.structs.replace(
        entry,
        max_ttl_s=min(terms.max_ttl_s or entry.max_ttl_s, entry.max_ttl_s),
        renewable=terms.renewable,
        private=private_bytes(terms, entry.mount_type),
    )


async def _lookup(ctx: HandlerContext, tree: StorageView) -> Response:
    entry = await _require(ctx, _txn_and_view(tree)[0])
    return Response(
        data={
            "id": _relative_id(ctx, entry),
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
    _, view = _txn_and_view(tree)
    prefix = _prefix(ctx)
    page = await select_names(ctx, view, f"entry/{prefix}" if prefix else "entry")
    if not page.keys and not ctx.data["after"]:
        raise NotFound("there are no leases under this prefix")
    complete = ctx.data["limit"] is None and not ctx.data["after"]
    return Response(data={"keys": sorted(page.keys) if complete else page.keys}, warnings=page.warnings)


async def _tidy(ctx: HandlerContext, tree: StorageView) -> Response:
    _, view = _txn_and_view(tree)
    await revocation_jobs.add(
        view, revocation_jobs.Job(prefix=ctx.scope.path.removesuffix("/"), tidy=True), ctx.random_bytes
    )
    return Response(warnings=("all leases are being checked in the background",))


async def _count(ctx: HandlerContext, tree: StorageView) -> Response:
    txn, view = _txn_and_view(tree)
    counts: Counter[str] = Counter()
    if ctx.data["type"] == "all":
        for mount in await _all_keys(view, "mount"):
            first = [await view.get(f"mount/{mount}/{ref}") for ref in await view.list(f"mount/{mount}", limit=1)]
            entry = await store.load(view, first[0].decode()) if first and first[0] else None
            if entry is not None and _within(ctx, entry):
                counts[await _mount_path(ctx, txn, entry)] += await txn.count(f"{LEASES_PREFIX}/mount/{mount}")
    else:
        for entry in await _irrevocable(ctx, view):
            counts[await _mount_path(ctx, txn, entry)] += 1
    return Response(data={"lease_count": counts.total(), "counts": dict(sorted(counts.items()))})


async def _list_all(ctx: HandlerContext, tree: StorageView) -> Response:
    """List the irrevocable leases, as Vault does. sys/leases/lookup lists the others."""
    if ctx.data["type"] == "all":
        raise InvalidArgument(
            "only irrevocable leases are listed here: list others at sys/leases/lookup/", field="type"
        )
    txn, view = _txn_and_view(tree)
    found = (await _irrevocable(ctx, view))[: ctx.data["limit"]]
    leases = [
        {
            "lease_id": _relative_id(ctx, entry),
            "mount": await _mount_path(ctx, txn, entry),
            "tries": entry.tries,
            "error": entry.problem,
            "expire_time": rfc3339(entry.expires),
        }
        for entry in found
    ]
    return Response(data={"lease_count": len(leases), "leases": leases})


async def _irrevocable(ctx: HandlerContext, view: StorageView) -> list[LeaseEntry]:
    found = []
    async for ref in paced(await _all_keys(view, "irrevocable")):
        name = await view.get(f"irrevocable/{ref}")
        entry = None if name is None else await store.load(view, name.decode())
        if entry is not None and _within(ctx, entry):
            found.append(entry)
    return found


async def _all_keys(view: StorageView, path: str) -> list[str]:
    names: list[str] = []
    while page := await view.list(path, after=names[-1] if names else "", limit=_COUNTED_PAGE):
        names.extend(name.removesuffix("/") for name in page)
        await asyncio.sleep(0)  # let other tasks run during a long count
        if len(names) >= COUNTED_MAX:
            break
    return names


def _path(pattern: str, operations: Mapping[Operation, OperationSpec], *, sudo: bool = False) -> PathSpec:
    captures = {name: text for name, text in _CAPTURES.items() if f"{{{name}...}}" in pattern}
    return PathSpec(pattern, operations, next(iter(operations.values())).help, captures=captures, sudo=sudo, tree=True)


def _txn_and_view(tree: StorageView) -> tuple[Transaction, StorageView]:
    assert isinstance(tree, Transaction)
    return tree, tree.view(LEASES_PREFIX)


async def _find(ctx: HandlerContext, txn: Transaction) -> LeaseEntry | None:
    """Return the lease that a request names, or None."""
    in_path = ctx.fields.get("lease", "").strip("/")
    text = ctx.data["lease_id"] or in_path
    if not text:
        raise InvalidArgument("lease_id is required", field="lease_id")
    if in_path and in_path != text.strip("/"):  # policies saw only the lease in the path
        raise InvalidArgument("lease_id differs from the lease ID in the path: send only one", field="lease_id")
    lease_id = await resolution.find_id(txn, ctx.scope, text)
    if lease_id is None or in_path not in ("", lease_id):
        await resolution.reject_misspelled(ctx, txn, text)
        return None
    parameters = {"increment": increment} if (increment := ctx.data.get("increment")) else {}
    for declared in ctx.effects:
        if declared.via.in_handler:
            await ctx.authorize(declared.effect, {"lease": lease_id}, parameters=parameters)
    return await store.load(txn.view(LEASES_PREFIX), ctx.scope.path + lease_id)


async def _require(ctx: HandlerContext, txn: Transaction) -> LeaseEntry:
    entry = await _find(ctx, txn)
    if entry is None:
        raise NotFound("no such lease: it has expired, was revoked or never existed")
    return entry


def _prefix(ctx: HandlerContext) -> str:
    """Return the request's prefix as a full path from the root namespace."""
    return (ctx.scope.path + ctx.fields["prefix"]).strip("/")


def _within(ctx: HandlerContext, entry: LeaseEntry) -> bool:
    return entry.mount_path.startswith(ctx.scope.path)


async def _mount_path(ctx: HandlerContext, txn: Transaction, entry: LeaseEntry) -> str:
    """Return the current path of a lease's mount or, if that is disabled, the path at which it issued the lease."""
    scope = (await stored_namespaces(txn)).locate("", entry.id).scope
    table = await find_mount_table(txn, scope)
    path = None if table is None else table.path_by_uuid.get(entry.mount)
    return _relative(ctx, entry.mount_path if path is None else scope.path + path)


def _relative(ctx: HandlerContext, path: str) -> str:
    return path.removeprefix(ctx.scope.path)


def _relative_id(ctx: HandlerContext, entry: LeaseEntry) -> str:
    return _relative(ctx, entry.id)
