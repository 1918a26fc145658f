"""The access review of a KV folder: for each secret, its last change, who can read it, and who did.

A response is one page: a range of the folder's names. Each page fits the limits of a request, and a client can show
progress. Any node can serve any page, but one node searches the audit log only once (`review_searches.py`). A grant can
be on several pages, so a client adds up its `secrets`, and takes its latest `last_read`. It is unused only if no page
has a read and every page is `complete`.

The range includes secrets that have been deleted since they were read. They have no row, but their reads use a grant.
"""

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import aclosing
from dataclasses import dataclass
from time import monotonic
from typing import Any

import msgspec

from holdfast.common.kv_paths import VAULT_ROUTES
from holdfast.core.access.evaluator import Routes, Services
from holdfast.core.access.holders import list_holders
from holdfast.core.access.other_denials import find_network_rule, find_restriction
from holdfast.core.access.review_grants import Access, GrantIndex
from holdfast.core.access.review_reads import Reader, Reading, describe_readings, list_readings
from holdfast.core.access.review_searches import ReviewSearches
from holdfast.core.audit_search.messages import SUCCESS, Filter, Gap, GapReason, Query, Result, SecretReads, format_time
from holdfast.core.audit_search.parameters import describe_coverage, requested_period, requested_timeout_s
from holdfast.core.identity import with_identity
from holdfast.core.identity.names import add_names
from holdfast.core.mounts.router import MountedEngine
from holdfast.core.mounts.table import Mount
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import HandlerContext, Operation, StorageView
from holdfast.core.plugin.effects import Check, Effect, Via
from holdfast.core.plugin.internal.secret_facts import SecretFacts
from holdfast.core.plugin.names import paced
from holdfast.core.plugin.walking import scan_tree
from holdfast.core.policy.acl import AccessRequest
from holdfast.core.policy.asked_paths import ANY_NAME, read_asked_path
from holdfast.core.policy.kv_paths import SECRETS_FOLDER, is_versioned_kv
from holdfast.core.tokens import AuthenticatedToken
from holdfast.proto.errors import InvalidArgument, PermissionDenied
from holdfast.storage.transaction import Transaction

DEFAULT_HOURS = 90 * 24

PAGE_SECRETS_MAX = 2500

SEARCH_AUDIT_LOG = Effect(
    "audit.search", "update /sys/audit-search", (Via("update folder", Check.GRANTED, in_handler=True),)
)
"""A review shows who read what, so it needs the right to search the audit log too."""

_COUNTING_S = 2.0
"""How long the first page counts the folder's secrets, for the client's progress line."""

_SEARCH_SHARE = 0.7
"""The part of the remaining time that the search of the audit log may use."""

_TURN_S = 0.005
"""How long a page keeps the event loop. A secret's cost grows with its policies, so a number would not bound that."""

_VALUE_ROUTES = ("data/", "backup/")
"""The routes of KV version 2 whose read returns a secret's value. The other protocols' reads are logged as these."""

_LEVELS = ("allowed", "conditional")

_NOT_KV = "the path is not in a KV mount: give a mount or a folder of one, as `holdfast kv list` takes it"


@dataclass(frozen=True, repr=False)
class _Folder:
    """The reviewed part of a KV mount."""

    routes: Routes
    mounted: MountedEngine
    mount: Mount
    view: StorageView
    prefix: str
    """The text with which the secrets' names begin."""
    is_one_secret: bool
    """The prefix is the whole name."""
    notes: tuple[str, ...]

    def api_path(self, name: str) -> str:
        """Return the path of a secret's read, in the mount's namespace."""
        return f"{self.mounted.path}{'data/' * is_versioned_kv(self.mount)}{name}"

    def select_reads(self, after: str, last: str) -> SecretReads:
        """Return the filter for the reads of a range of names."""
        routes = (*_VALUE_ROUTES, *[""] * self.mount.was_unversioned) if is_versioned_kv(self.mount) else ("",)
        mount = self.routes.scope.path + self.mounted.path
        last = self.prefix if self.is_one_secret else last
        accessor = self.mount.accessor
        return SecretReads(mount=mount, accessor=accessor, routes=routes, prefix=self.prefix, after=after, last=last)


async def review_folder(
    searches: ReviewSearches, services: Services, ctx: HandlerContext, txn: Transaction
) -> dict[str, Any]:
    """Return one page of a folder's review."""
    deadline = monotonic() + requested_timeout_s(ctx)
    await _authorize_search(services, ctx, txn)
    folder = await _locate(services, ctx, txn)
    start, end = requested_period(ctx, DEFAULT_HOURS)
    after, limit = ctx.data["after"], ctx.data["limit"]
    names, total = await _list_names(folder, after, limit + 1)
    problems = list[str]()
    index = await _index_holders(services, ctx, txn, folder, (monotonic() + deadline) / 2, problems)
    while True:
        last = names[limit - 1] if len(names) > limit else ""
        reads = folder.select_reads(after, last)
        filter_ = Filter(operation="read", outcome=SUCCESS, reads=reads)
        query = Query(filter=filter_, start=start, end=end)
        result = await searches.search(txn, ctx.scope, query, lambda: max(0, deadline - monotonic()) * _SEARCH_SHARE)
        if not result.groups_truncated or min(limit, len(names)) <= 1 or result.stopped_at:
            break
        limit = max(1, min(limit, len(names)) // 4)  # too many readers for one search
    result = msgspec.structs.replace(result, gaps=_list_gaps(services, folder, query, result))
    page = _Page(services, ctx, txn, folder, index, query, is_covered=not result.gaps)
    readings = await list_readings(txn, ctx.caller.scope, folder.routes.scope, reads, result.readings)
    ranged = sorted({*names[:limit], *readings})
    turn_end = monotonic() + _TURN_S
    for name in ranged:
        if monotonic() > turn_end:
            await asyncio.sleep(0)
            turn_end = monotonic() + _TURN_S
        await txn.unchecked(page.add(name, readings.get(name, ())))
        if monotonic() > deadline and name != ranged[-1]:  # the next page has the rest
            last = name
            break
    access = AccessRequest(folder.api_path(folder.prefix + ANY_NAME * (not folder.is_one_secret)), Operation.READ)
    return {
        "path": page.mount + folder.prefix + "*" * (not folder.is_one_secret),
        "total": total,
        **await page.finish(),
        **describe_coverage(query, result),
        "all_grants_examined": not problems,
        "notes": [*folder.notes, *problems, *await _list_notes(services, ctx, txn, folder, access)],
        "next_page": {"after": last, "limit": limit, "start": start, "end": end}
        if last and not folder.is_one_secret
        else None,
    }


class _Page:
    """Joins secrets with their grants and their reads. is_covered: the audit log has every read of the period."""

    def __init__(
        self,
        services: Services,
        ctx: HandlerContext,
        txn: Transaction,
        folder: _Folder,
        index: GrantIndex,
        query: Query,
        *,
        is_covered: bool,
    ) -> None:
        self._services, self._ctx, self._txn = services, ctx, txn
        self._folder, self._index, self._start, self._is_covered = folder, index, query.start, is_covered
        self.mount = folder.routes.scope.path.removeprefix(ctx.scope.path) + folder.mounted.path
        self._rows: list[dict[str, Any]] = []
        self._accesses: dict[int, _SharedAccess] = {}
        """By the identity of their `Access`."""

    async def add(self, name: str, readings: Sequence[Reading]) -> None:
        """Add a secret, which may have been deleted."""
        folder, describe = self._folder, self._folder.mounted.hooks.secret_facts
        assert describe is not None
        facts, path = await describe(folder.view, name), folder.api_path(name)
        restriction = None
        if facts is not None and facts.has_restriction:
            request = AccessRequest(path, Operation.READ)
            restriction = await find_restriction(self._services, self._ctx, self._txn, folder.routes, request)
        access = await self._index.find(path, restriction)
        shared = self._accesses.setdefault(id(access), _SharedAccess(len(self._accesses), access, {}))
        for reading in readings:
            shared.last_reads[reading.reader] = max(shared.last_reads.get(reading.reader, ""), reading.last)
        if facts is not None:
            shared.secrets += 1
            self._rows.append(self._describe(name, facts, readings) | {"can_read": shared.position})

    async def finish(self) -> Mapping[str, Any]:
        """Return the response's `secrets`, `grants` and `grant_sets`."""
        async for shared in paced(self._accesses.values()):
            for grant, _ in shared.access:
                grant.secrets += shared.secrets
            async for reader, time in paced(shared.last_reads.items()):
                self._index.note_read(shared.access, reader, time)
        positions = {grant: position for position, grant in enumerate(self._index.list_grants())}
        grants = [grant.describe() async for grant in paced(positions)]
        await add_names(self._txn, self._ctx.caller.scope, self._ctx.scope, grants)
        for described in grants:
            described["name"] = described.pop("readable_name", "") or described["name"]
        grant_sets = [
            {level: [positions[grant] for grant, own in shared.access if own == level] for level in _LEVELS}
            async for shared in paced(self._accesses.values())
        ]
        return {"secrets": self._rows, "grants": grants, "grant_sets": grant_sets}

    def _describe(self, name: str, facts: SecretFacts, readings: Sequence[Reading]) -> dict[str, Any]:
        created, changed = format_time(facts.created), format_time(facts.changed)
        return {
            "path": self.mount + name,
            "created": created,
            "last_change": changed,
            "new": created >= self._start,
            "stale": changed < self._start,
            "usage": "read" if readings else "unused" if self._is_covered else "unknown",
            "last_read": max((reading.last for reading in readings), default=None),
            "read_by": describe_readings(readings),
        }


@dataclass(repr=False)
class _SharedAccess:
    """The grants that several secrets have in common, and who read any of those secrets."""

    position: int
    """In the response's `grant_sets`."""
    access: Access
    last_reads: dict[Reader, str]
    secrets: int = 0


async def _authorize_search(services: Services, ctx: HandlerContext, txn: Transaction) -> None:
    """Raise PermissionDenied unless the caller may use `sys/audit-search`. An effect alone does not need its sudo."""
    await ctx.authorize(SEARCH_AUDIT_LOG)
    caller = ctx.caller
    token = await with_identity(txn, AuthenticatedToken(caller.token_hash, caller.token, caller.scope))
    access = AccessRequest(f"{ctx.scope.path.removeprefix(caller.scope.path)}sys/audit-search", Operation.UPDATE)
    for holder in (token, *token.ceilings):
        if not (await services.policies.decide(txn, holder, access)).grants_sudo:
            raise PermissionDenied('permission denied: a review also requires "sudo" on sys/audit-search')


async def _locate(services: Services, ctx: HandlerContext, txn: Transaction) -> _Folder:
    """Find the folder that the request names. Raises InvalidArgument unless it is in a KV mount."""
    asked = await read_asked_path(txn, ctx.scope, ctx.data["path"])
    prefix = asked.path if asked.is_secret else asked.prefix or f"{asked.path}/"
    namespaces = await stored_namespaces(txn)
    place = namespaces.locate(ctx.scope.path, prefix)
    namespaces.check_open(place.scope)
    routes = await Routes.load(services, txn, place.scope)
    mounts = services.mounted(routes.table, place.scope)
    mounted = next((one for one in mounts if one.hooks.secret_facts and place.path.startswith(one.path)), None)
    if mounted is None:
        raise InvalidArgument(_NOT_KV, field="path")
    mount, relative = routes.table.mounts[mounted.path], place.path.removeprefix(mounted.path)
    route, slash, name = relative.partition("/")
    if is_versioned_kv(mount) and slash and route in VAULT_ROUTES:
        relative = name
    return _Folder(routes, mounted, mount, txn.view(mounted.view_prefix), relative, asked.is_secret, asked.notes)


async def _list_names(folder: _Folder, after: str, count: int) -> tuple[list[str], int | None]:
    """Return the next names in alphabetical order, and on the first page the number of all, if that is quick."""
    if folder.is_one_secret:
        return [folder.prefix], 1
    names, total, stop_counting = list[str](), 0, monotonic() + _COUNTING_S
    scan = scan_tree(folder.view, SECRETS_FOLDER, after, alphabetical=True, prefixes=(folder.prefix,))
    async with aclosing(scan) as found:
        async for name in found:
            total += 1
            if len(names) < count:
                names.append(name)
            elif after or monotonic() > stop_counting:
                return names, None
    return names, None if after else total


async def _index_holders(
    services: Services, ctx: HandlerContext, txn: Transaction, folder: _Folder, deadline: float, problems: list[str]
) -> GrantIndex:
    versioned_mount = folder.mounted.path if is_versioned_kv(folder.mount) else ""
    index = GrantIndex(services, txn, folder.routes, folder.api_path(folder.prefix), versioned_mount)
    async with aclosing(list_holders(services, ctx, txn, folder.routes.scope, deadline, problems)) as holders:
        async for holder in holders:
            await txn.unchecked(index.add(holder))
    return index


def _list_gaps(services: Services, folder: _Folder, query: Query, result: Result) -> list[Gap]:
    """Return what keeps a search from proving that nobody read a secret."""
    found = []
    if result.groups_truncated:
        found.append((GapReason.TOO_MANY_READERS, "there are too many different readers to list: shorten the period"))
    if not folder.mount.local and (others := services.other_clusters()) and (clusters := others.clusters()):
        names = ", ".join(sorted(clusters.values()))
        found.append((GapReason.OTHER_CLUSTERS, f"other clusters have their own audit logs: also run it on {names}"))
    own = [gap for gap in result.gaps if not (folder.mount.local and gap.reason == GapReason.OTHER_CLUSTERS)]
    return own + [Gap(start=query.start, end=query.end, reason=reason, message=message) for reason, message in found]


async def _list_notes(
    services: Services, ctx: HandlerContext, txn: Transaction, folder: _Folder, access: AccessRequest
) -> list[str]:
    notes = []
    if not ctx.scope.is_root:
        notes.append("tokens of parent namespaces can have access too: run the review in the root namespace")
    if network_rule := await find_network_rule(services, ctx, txn, folder.routes, access):
        notes.append(f"{network_rule} limits this path to its CIDRs, for all who are listed")
    return notes
