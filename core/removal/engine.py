"""`sys/person-removal`: finds a person, previews their removal, starts it, reports its state, and undoes it."""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from msgspec.structs import replace

from holdfast.core.audit_search.cluster import ClusterSearch
from holdfast.core.audit_search.parameters import period_fields, requested_period, requested_timeout_s
from holdfast.core.identity.records import Entity
from holdfast.core.leases.other_clusters import OtherClusters
from holdfast.core.mounts.router import SystemMount
from holdfast.core.mounts.scope import Scope
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import (
    Boolean,
    Engine,
    HandlerContext,
    IfEmpty,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
    Texts,
)
from holdfast.core.plugin.effects import Effect, Via, with_effects
from holdfast.core.removal import accounts, exclusion, names, people, records, remaining, reports
from holdfast.core.removal.exposure import ExposureSearch
from holdfast.core.removal.holdings import HoldingsScan, Person, creation_hooks
from holdfast.core.removal.people import Match
from holdfast.core.removal.records import Removal
from holdfast.core.tokens import store
from holdfast.proto.errors import FailedPrecondition, NotFound, Overloaded
from holdfast.storage.feature_level import FeatureLevel
from holdfast.storage.transaction import Transaction

MOUNT = "sys/person-removal/"

DEFAULT_HOURS = 90 * 24
PREVIEWS_MAX = 2
"""The number of previews that a node runs at once."""

MATCHES_MAX = 100

_IDS_IN_ERROR = 10

_PERSON = {
    "person": Text("The person's entity name, alias name, email address, entity ID or alias ID.", required=True),
}
_START = {
    **_PERSON,
    "revoke_created": Boolean(
        "Also revoke the orphan tokens, access keys and secret IDs that they created, and disable their rotations.",
        default=False,
    ),
    "keep": Texts(
        "The IDs or paths of what is to stay, out of the status's `remaining`. revoke_created spares these too.",
        if_empty=IfEmpty.NOTHING,
    ),
}


def _on_entity(verb: str, operation: str, *routes: str) -> Sequence[Effect]:
    """Declare an effect that a rule on the entity's ID or name restricts."""
    also = [Via(route, in_handler=True) for route in routes]
    return [Effect(f"entity.{verb}", f"{operation} /identity/entity/{by}", also) for by in ("id/{id}", "name/{name}")]


_READ = _on_entity("read", "read", "update preview", "read status/{id}")
_WRITE = _on_entity("write", "update", "update start", "update restore")


class RemovalEngine:
    """Serves `sys/person-removal` in every namespace. engines, methods: the plugins, by type."""

    type = "person-removal"
    help = "Rejects a person's logins, and revokes their tokens and leases in every cluster."
    sole_routes = ("search",)

    def __init__(
        self,
        engines: Mapping[str, Engine],
        methods: Mapping[str, Engine],
        search: ClusterSearch,
        other_clusters: Callable[[], OtherClusters | None],
    ) -> None:
        self._hooks = creation_hooks(engines, methods)
        self._search = search
        self._other_clusters = other_clusters
        self._previews = 0

    def mounts(self) -> Sequence[SystemMount]:
        """Return the system mounts for `sys/person-removal`."""
        return [SystemMount(MOUNT, self, Scope.shared)]

    def paths(self) -> Sequence[PathSpec]:
        """Return the paths. They require sudo, because they reveal and revoke what other callers hold."""
        updates = {
            "search": OperationSpec(
                _search, "Find a person in this namespace and its children.", _PERSON, reads=True, serialize=False
            ),
            "preview": OperationSpec(
                self._preview,
                "Show what a person holds, created and read. This changes nothing.",
                {**_PERSON, **period_fields(DEFAULT_HOURS)},
                reads=True,
                serialize=False,
            ),
            "start": OperationSpec(
                self._start, "Reject a person's logins, and start to revoke what they hold.", _START, frees=True
            ),
            "restore": OperationSpec(_restore, "Let a removed person log in again.", _PERSON),
        }
        paths = (
            *(PathSpec(name, {Operation.UPDATE: one}, one.help, sudo=True, tree=True) for name, one in updates.items()),
            PathSpec(
                "status/{id}",
                {Operation.READ: OperationSpec(self._read_status, "Show how far a removal has come.")},
                "The state of a person's last removal.",
                captures={"id": "ID of the entity."},
                sudo=True,
                tree=True,
            ),
        )
        return with_effects(paths, (*_READ, *_WRITE))

    async def _preview(self, ctx: HandlerContext, txn: StorageView) -> Response:
        assert isinstance(txn, Transaction)
        match = await _find_one(ctx, txn)
        await _authorize(ctx, _READ, match.entity)
        if self._previews >= PREVIEWS_MAX:
            raise Overloaded("too many previews are in progress on this node: retry shortly", retry_after_ms=1000)
        self._previews += 1
        try:
            # Unchecked: on a busy cluster, some record changes during every scan.
            return Response(data=await txn.unchecked(self._describe(ctx, txn, match)), audit_as_one_hash=True)
        finally:
            self._previews -= 1

    async def _describe(self, ctx: HandlerContext, txn: Transaction, match: Match) -> dict[str, Any]:
        entity_id = match.entity.id
        stems = await people.find_stems(txn, match)
        top = await _find_widest_scope(ctx, txn)
        similar = await people.find_similar(txn, top, stems, entity_id)
        similar_accounts = await accounts.find_similar(txn, top, stems)
        person = Person(scope=ctx.scope, entity_ids=await people.find_entity_ids(txn, ctx.scope, entity_id))
        period = requested_period(ctx, DEFAULT_HOURS)
        deadline = asyncio.get_running_loop().time() + requested_timeout_s(ctx)
        scan = HoldingsScan(txn, person, self._hooks, ctx.now)
        scanning = asyncio.ensure_future(_finishes(scan, deadline))
        try:
            exposure = await ExposureSearch(self._search, txn, person, period, deadline).run(ctx.longest_ttl_s)
            is_finished = await scanning
        finally:
            scanning.cancel()
        return {
            "person": await people.describe(txn, match),
            "similar_entities": await _describe_matches(txn, similar),
            "similar_accounts": similar_accounts[:MATCHES_MAX],
            **reports.describe_holdings(scan.found),
            "scan": {"finished": is_finished, "scanned": scan.scanner.scanned, "unreadable": scan.scanner.unreadable},
            **exposure,
            "other_clusters": sorted(self._list_other_clusters().values()),
        }

    async def _start(self, ctx: HandlerContext, txn: StorageView) -> Response:
        assert isinstance(txn, Transaction)
        level = await txn.feature_level()
        if kept := tuple(filter(None, ctx.data["keep"])):
            level.require(FeatureLevel.V0_10, "keep")
        match = await _find_one(ctx, txn)
        entity = match.entity
        await _reject_own_removal(ctx, txn, entity)
        await _authorize(ctx, _WRITE, entity, parameters={"disabled": True})
        unfinished = None if ctx.data["revoke_created"] else await self._find_unfinished_revocation(txn, match)
        removal = Removal(
            run=ctx.random_bytes(8).hex(),
            namespace_id=ctx.scope.id,
            entity_id=entity.id,
            merged_ids=entity.merged,
            time=ctx.now,
            revokes_created=ctx.data["revoke_created"] or unfinished is not None,
            kept=tuple(dict.fromkeys((*kept, *(unfinished.kept if unfinished else ())))),
            is_recorded=level >= FeatureLevel.V0_10,
        )
        await exclusion.exclude(txn, match, removal)
        return await self._respond(ctx, txn, await _load(ctx, txn, entity.id), removal)

    async def _find_unfinished_revocation(self, txn: Transaction, match: Match) -> Removal | None:
        """Return an unfinished removal with `revoke_created`. A repetition must not cancel that part."""
        if not await people.is_removed(txn, match):
            return None
        earlier = await records.load_removal(txn, records.key_of(match.scope, match.entity.id))
        if earlier is None or not earlier.revokes_created:
            return None
        is_finished = await txn.unchecked(reports.is_revoked_everywhere(txn, earlier, self._list_other_clusters()))
        return None if is_finished else earlier

    async def _read_status(self, ctx: HandlerContext, txn: StorageView) -> Response:
        assert isinstance(txn, Transaction)
        match = await _load(ctx, txn, ctx.fields["id"])
        await _authorize(ctx, _READ, match.entity)
        removal = await records.load_removal(txn, records.key_of(ctx.scope, match.entity.id))
        if removal is None:
            raise NotFound("no removal of this person was started: run `holdfast person remove`")
        return await self._respond(ctx, txn, match, removal)

    async def _respond(self, ctx: HandlerContext, txn: Transaction, match: Match, removal: Removal) -> Response:
        top, others = await _find_widest_scope(ctx, txn), self._list_other_clusters()
        status = await txn.unchecked(reports.describe_status(txn, match, removal, others, ctx.now, top=top))
        return Response(data={"person": await people.describe(txn, match), **status})

    def _list_other_clusters(self) -> Mapping[str, str]:
        others = self._other_clusters()
        return {} if others is None else others.clusters()


async def _search(ctx: HandlerContext, txn: StorageView) -> Response:
    assert isinstance(txn, Transaction)
    found = await txn.unchecked(people.find_people(txn, ctx.scope, ctx.data["person"]))
    stems = {names.stem(ctx.data["person"])} - {""}
    similar = [] if found.matches else await txn.unchecked(remaining.find_similar(txn, ctx.scope, stems))
    return Response(
        data={
            "namespace": ctx.scope.path,
            "matches": await _describe_matches(txn, found.matches),
            "total": len(found.matches),
            "removed": await _describe_matches(txn, found.removed),
            "similar": remaining.describe(similar, ctx.now),
        }
    )


async def _find_widest_scope(ctx: HandlerContext, txn: Transaction) -> Scope:
    """Return where to look for similar names: the highest namespace above the person's that the caller may search."""
    for scope in (await stored_namespaces(txn)).from_root(ctx.scope):
        if scope == ctx.scope or not ctx.caller.scope.contains(scope) or ctx.allows_in_namespace is None:
            continue
        if await ctx.allows_in_namespace(scope, Operation.UPDATE, f"{MOUNT}search"):
            return scope
    return ctx.scope


async def _restore(ctx: HandlerContext, txn: StorageView) -> Response:
    assert isinstance(txn, Transaction)
    match = await _find_one(ctx, txn, prefers_removed=True)
    await _authorize(ctx, _WRITE, match.entity, parameters={"disabled": False})
    if not await people.is_removed(txn, match):
        raise FailedPrecondition("this person is not removed, so nothing was changed: check the name")
    await exclusion.restore(txn, match, ctx.now)
    restored = await people.load_person(txn, ctx.scope, match.entity.id)
    restored = restored or Match(ctx.scope, replace(match.entity, removed=False), is_deleted=True)
    warnings: tuple[str, ...] = ()
    if restored.entity.disabled:
        warnings = ("their entity is also disabled, so they cannot log in until you write disabled=false to it",)
    return Response(data={"person": await people.describe(txn, restored)}, warnings=warnings)


async def _describe_matches(txn: Transaction, matches: Sequence[Match]) -> list[dict[str, Any]]:
    return [await people.describe(txn, match) | {"matched_by": match.matched_by} for match in matches[:MATCHES_MAX]]


async def _load(ctx: HandlerContext, txn: Transaction, entity_id: str) -> Match:
    if (match := await people.load_person(txn, ctx.scope, entity_id)) is None:
        raise NotFound("no entity has this ID in this namespace: search for the person by name")
    return match


async def _find_one(ctx: HandlerContext, txn: Transaction, *, prefers_removed: bool = False) -> Match:
    """Return the only entity that the request can mean, read as a precondition."""
    found = await txn.unchecked(people.find_people(txn, ctx.scope, ctx.data["person"]))
    matches = found.removed if prefers_removed and found.removed else found.matches
    if len(matches) > 1:
        ids = ", ".join(match.entity.id for match in matches[:_IDS_IN_ERROR])
        raise FailedPrecondition(
            f"{len(matches)} entities match, so nothing was changed: give one ID at a time ({ids}). {MOUNT}search"
            " describes them"
        )
    if matches and matches[0].scope != ctx.scope:  # the rules for that namespace must decide
        raise FailedPrecondition(
            f"the person is in a child namespace, so nothing was changed: send the request there. {MOUNT}search"
            " names it"
        )
    if not matches:
        raise NotFound(
            "no entity has this name, email address, alias or ID: check the spelling. Someone who never logged in has"
            f" no entity and no token, so delete only their account. {MOUNT}search lists those with a similar name"
        )
    return await people.confirm(txn, matches[0], ctx.data["person"])


async def _authorize(
    ctx: HandlerContext, effects: Sequence[Effect], entity: Entity, parameters: Mapping[str, Any] | None = None
) -> None:
    for effect in effects:
        await ctx.authorize(effect, {"id": entity.id, "name": entity.name}, parameters=parameters)


async def _reject_own_removal(ctx: HandlerContext, txn: Transaction, entity: Entity) -> None:
    """Raise FailedPrecondition if the removal would revoke the caller's token."""
    caller = ctx.caller
    chain = [caller.token, *await store.load_ancestors(txn.view(store.tokens_prefix(caller.scope)), caller.token)]
    entity_ids = {entity.id, *entity.merged}
    if any(token.entity_id in entity_ids for token in chain):
        raise FailedPrecondition("you cannot remove yourself: ask another administrator")
    if ctx.data["revoke_created"] and not entity_ids.isdisjoint(caller.token.creators or ()):
        raise FailedPrecondition(
            "this person created your token, so revoke_created would revoke it: log in as yourself, or omit that"
        )


async def _finishes(scan: HoldingsScan, deadline: float) -> bool:
    try:
        async with asyncio.timeout_at(deadline):
            await scan.run(with_creations=True)
    except TimeoutError:
        return False
    return True
