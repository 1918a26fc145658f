"""`sys/audit-search`: finds and counts the audit entries of a namespace on all nodes."""

import ipaddress
import math
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from time import monotonic
from typing import Any

import msgspec

from holdfast.core.audit_search.cluster import ClusterSearch
from holdfast.core.audit_search.messages import OUTCOMES, Entry, Filter, Query, Result, format_time
from holdfast.core.audit_search.parameters import (
    describe_coverage,
    describe_groups,
    hash_credential,
    period_fields,
    requested_period,
    requested_timeout_s,
)
from holdfast.core.identity.names import Person, add_names, find_people, find_person, only_person, readable_name
from holdfast.core.mounts.router import SystemMount
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import find_mount_table
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import (
    Boolean,
    Field,
    HandlerContext,
    IfEmpty,
    Integer,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
    Texts,
)
from holdfast.core.plugin.names import paced
from holdfast.core.plugin.presentation import ENTITY_ID
from holdfast.core.policy.asked_paths import AskedPath, read_asked_path
from holdfast.core.policy.kv_paths import audited_paths
from holdfast.core.tokens.batch import BATCH_CHARS_MAX
from holdfast.proto.errors import InvalidArgument
from holdfast.storage.transaction import Transaction

LIMIT_MAX, FULL_LIMIT_MAX = 1000, 100
"""The maximum number of entries in a page, without and with their whole log lines."""

_DEFAULT_HOURS = 24

_INTERVALS_S = (1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 10_800, 21_600, 43_200, 86_400)
"""The widths of histogram buckets. Wider buckets are whole days."""

_GROUP_BY = (
    *("namespace", "path", "operation", "outcome", "error"),
    *("entity_id", "display_name", "accessor", "remote_address", "node"),
)

_FIELDS: Mapping[str, Field] = {
    **period_fields(_DEFAULT_HOURS),
    "path": Text('Path of the request or of one of its effects, or a folder. A trailing "*" matches any suffix.'),
    "operation": Text("Operation of the request, such as read or update, or the name of an event."),
    "outcome": Text("Outcome of the request. It is unknown if the log has no response.", choices=OUTCOMES),
    "person": Text("The caller's name as reports show it, their email address, or the ID of their entity."),
    "entity_id": Text("ID of the caller's entity.", refers_to=ENTITY_ID),
    "display_name": Text("Display name of the caller's token."),
    "accessor": Text("Accessor of the caller's token, or its hash from an audit entry.", secret=True),
    "token": Text("The caller's token, or its hash from an audit entry.", bytes_max=BATCH_CHARS_MAX, secret=True),
    "remote_address": Text("IP address of the client, or a CIDR block."),
    "request_id": Text("ID of the request."),
    "type": Text("Type of the entries.", default="response", choices=("response", "request", "event", "any")),
    "recursive": Boolean("Include the entries of child namespaces.", default=True),
    "node": Text("ID of the only node to search. Defaults to all nodes."),
    "device": Text("Path of the file audit device to search. Defaults to the oldest one."),
    "limit": Integer("Maximum number of entries to return, newest first.", maximum=LIMIT_MAX, default=100),
    "cursor": Text(
        "The next_cursor of the previous page.",
        pattern=r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{9}Z[0-9a-f]{0,32}",
        rule="the next_cursor of a response",
    ),
    "full": Boolean(f"Return each entry's whole log line too. The limit is then {FULL_LIMIT_MAX}.", default=False),
    "buckets": Integer("Maximum number of histogram buckets. 0 returns no histogram.", maximum=500, default=0),
    "group_by": Texts("Fields by which to count the entries.", choices=_GROUP_BY, if_empty=IfEmpty.NOTHING),
    "group_limit": Integer("Maximum number of groups to return, largest first.", maximum=LIMIT_MAX, default=100),
}

_TIME_CHARS = 30


class AuditSearchEngine:
    """Serves `sys/audit-search` in every namespace."""

    type = "audit-search"
    help = "Searches the audit log of this namespace on all nodes."
    sole_routes = ("",)

    def __init__(self, search: ClusterSearch) -> None:
        self._search = search

    def mounts(self) -> Sequence[SystemMount]:
        """Return the system mounts for `sys/audit-search`."""
        return [SystemMount("sys/audit-search/", self, Scope.shared)]

    def paths(self) -> Sequence[PathSpec]:
        """Return the path. It requires sudo, because entries name objects that the token may be unable to list."""
        search = OperationSpec(self._handle, "Find and count audit entries.", _FIELDS, reads=True, serialize=False)
        return (PathSpec("", {Operation.UPDATE: search}, self.help, sudo=True, tree=True),)

    async def _handle(self, ctx: HandlerContext, view: StorageView) -> Response:
        assert isinstance(view, Transaction)
        data = ctx.data
        limit = min(data["limit"], FULL_LIMIT_MAX if data["full"] else LIMIT_MAX)
        start, end = requested_period(ctx, _DEFAULT_HOURS)
        asked = await read_asked_path(view, ctx.scope, data["path"])
        query = Query(
            filter=await _with_path(view, ctx.scope, await _requested_filter(view, data), asked),
            start=start,
            end=end,
            before=_parse_cursor(data["cursor"]),
            limit=limit and limit + 1,  # the extra entry shows that there is another page
            full=data["full"],
            interval_s=_choose_interval_s(start, end, data["buckets"]),
            groupings=(data["group_by"],) if data["group_by"] else (),
        )
        result, person = await self._search_as_meant(ctx, view, query)
        entries, cursor = _select_page(query, result, limit)
        groups = result.groups[0] if query.groupings else []
        described_entries = [_describe_entry(entry, full=query.full) for entry in entries]
        described_groups = describe_groups(data["group_by"], groups[: data["group_limit"]])
        await add_names(view, ctx.caller.scope, ctx.scope, [*described_entries, *described_groups])
        response = {
            "path": _describe_path(asked),
            "person": person and {"id": person.entity.id, "readable_name": readable_name(person.entity)},
            "notes": list(asked.notes),
            "entries": described_entries,
            "next_cursor": cursor,
            "total": result.total if query.counts else None,
            "histogram": _describe_histogram(query, result) if query.interval_s else None,
            "groups": described_groups if query.groupings else None,
            "groups_truncated": result.groups_truncated or len(groups) > data["group_limit"],
        }
        return Response(data=response | describe_coverage(query, result), audit_as_one_hash=True)

    async def _search_as_meant(
        self, ctx: HandlerContext, txn: Transaction, query: Query
    ) -> tuple[Result, Person | None]:
        """Search, and return whose entries they are if a name said so.

        Reports show a person's name in place of the token's, so a `display_name` that no entry has may be a person's.
        """
        data, deadline = ctx.data, monotonic() + requested_timeout_s(ctx)

        async def search(filter_: Filter) -> Result:
            asked, timeout_s = msgspec.structs.replace(query, filter=filter_), max(deadline - monotonic(), 0.001)
            return await self._search.search(txn, ctx.scope, asked, timeout_s, device=data["device"], node=data["node"])

        if data["person"]:
            if data["entity_id"]:
                raise InvalidArgument("provide either person or entity_id", field="person")
            person = await find_person(txn, ctx.caller.scope, ctx.scope, data["person"])
            return await search(_of_person(query.filter, person)), person
        result, name = await search(query.filter), data["display_name"]
        if not name or data["entity_id"] or result.entries or result.total or result.stopped_at:
            return result, None
        people = await find_people(txn, ctx.caller.scope, ctx.scope, name)
        if not any(readable_name(one.entity).casefold() == name.strip().casefold() for one in people):
            return result, None
        person = only_person(people)
        return await search(_of_person(msgspec.structs.replace(query.filter, display_name=""), person)), person


def _of_person(filter_: Filter, person: Person) -> Filter:
    return msgspec.structs.replace(filter_, entity_id=person.entity.id, merged_ids=person.entity.merged)


async def _requested_filter(txn: Transaction, data: Mapping[str, Any]) -> Filter:
    try:
        network = data["remote_address"] and str(ipaddress.ip_network(data["remote_address"], strict=False))
    except ValueError:
        raise InvalidArgument("remote_address must be an IP address or a CIDR block", field="remote_address") from None
    return Filter(
        recursive=data["recursive"],
        type=data["type"] or "response",
        accessor=await hash_credential(txn, data["accessor"]),
        token=await hash_credential(txn, data["token"]),
        network=network,
        **{name: data[name] for name in ("operation", "outcome", "request_id", "entity_id", "display_name")},
    )


async def _with_path(txn: Transaction, scope: Scope, filter_: Filter, asked: AskedPath) -> Filter:
    """Return the filter with every spelling of a path. An entry's path does not include its namespace."""
    if "*" in asked.path and not asked.is_secret:
        raise InvalidArgument('path may contain "*" only at the end', field="path")
    if not asked.path:
        return filter_
    path = asked.path if asked.prefix is None else f"{asked.prefix}*"
    others = await _other_spellings(txn, scope, path, recursive=filter_.recursive)
    # What does not exist now may have been a folder then.
    below = asked.prefix is None and not asked.is_secret
    filter_ = msgspec.structs.replace(filter_, path=path, other_paths=others, below=below)
    child = (await stored_namespaces(txn)).locate(scope.path, path)
    if child.scope.path == scope.path:
        return filter_
    others = await _other_spellings(txn, child.scope, child.path, recursive=False)
    return msgspec.structs.replace(filter_, child=child.scope.path, child_paths=(child.path, *others))


def _describe_path(asked: AskedPath) -> str:
    """Say which paths were searched. It is "" for all."""
    if asked.is_secret or not asked.path:
        return asked.path
    return f"{asked.path} and everything below it" if asked.prefix in (None, f"{asked.path}/") else f"{asked.prefix}*"


async def _other_spellings(txn: Transaction, scope: Scope, path: str, *, recursive: bool) -> tuple[str, ...]:
    """Return the API paths that a KV secret's short path has in the searched namespaces."""
    scopes = filter(scope.contains, (await stored_namespaces(txn)).scopes()) if recursive else [scope]
    tables = [await txn.unchecked(find_mount_table(txn, searched)) async for searched in paced(scopes)]
    return audited_paths((table for table in tables if table is not None), path)


def _parse_cursor(cursor: str) -> tuple[str, str] | None:
    """Split a cursor into the time and the ID of the last entry of the previous page."""
    if not cursor:
        return None
    time = cursor[:_TIME_CHARS]
    try:
        if datetime.fromisoformat(time).year > 1000:
            return time, cursor[_TIME_CHARS:]
    except ValueError:
        pass
    raise InvalidArgument("cursor must be the next_cursor of a response", field="cursor")


def _select_page(query: Query, result: Result, limit: int) -> tuple[list[Entry], str]:
    """Return a page and its cursor. If time ran out, the page ends where a node stopped, so no page skips an entry."""
    entries = [entry for entry in result.entries if entry.time >= result.stopped_at]
    if len(entries) > limit:
        return entries[:limit], entries[limit - 1].time + entries[limit - 1].id
    if not result.stopped_at or not limit:
        return entries, ""
    position = result.stopped_at, ""
    return entries, "".join(min(position, query.before or position))


def _choose_interval_s(start: str, end: str, buckets: int) -> int:
    """Return the narrowest round width at which the period needs at most this many buckets, or two if that is 1."""
    if not buckets:
        return 0
    first, last = _unix_s(start), math.ceil(datetime.fromisoformat(end).timestamp()) - 1
    for interval_s in _INTERVALS_S:
        if last // interval_s - first // interval_s < buckets:
            return interval_s
    return math.ceil((last - first + 1) / max(buckets - 1, 1) / 86_400) * 86_400


def _describe_histogram(query: Query, result: Result) -> dict[str, Any]:
    first, end = _unix_s(query.start), math.ceil(datetime.fromisoformat(query.end).timestamp())
    buckets = [
        {
            "time": format_time(datetime.fromtimestamp(start, UTC)),
            **dict(zip(OUTCOMES, result.buckets.get(start, [0] * len(OUTCOMES)), strict=True)),
        }
        for start in range(first - first % query.interval_s, end, query.interval_s)
    ]
    return {"interval": query.interval_s, "buckets": buckets}


def _describe_entry(entry: Entry, *, full: bool) -> dict[str, Any]:
    described: dict[str, Any] = msgspec.structs.asdict(entry) | {"policies": list(entry.policies)}
    line = described.pop("line")
    return described | {"entry": msgspec.json.decode(line) if line else None} if full else described


def _unix_s(time: str) -> int:
    return math.floor(datetime.fromisoformat(time).timestamp())
