"""Finds in the audit log what a person may have copied, which no revocation undoes."""

import asyncio
import re
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import Any

import msgspec

from holdfast.core.audit.hashing import KEY_PATH, Hasher
from holdfast.core.audit_search.cluster import ClusterSearch
from holdfast.core.audit_search.engine import FULL_LIMIT_MAX
from holdfast.core.audit_search.messages import SUCCESS, Entry, Filter, Gap, Group, Query, Result, shift
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import Mount, find_mount_table
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin.names import paced, scan
from holdfast.core.removal import unrecallable
from holdfast.core.removal.holdings import Person
from holdfast.core.tokens import batch_creators
from holdfast.proto.errors import NotFound
from holdfast.storage.feature_level import FeatureLevel
from holdfast.storage.transaction import Transaction

ITEMS_MAX = 1000

_NOTHING = "(?!)"

_KV_METADATA = "attributes|config$|detailed-metadata|metadata|resource-policy|rotation|rotators|stages|subkeys"
"""The routes of KV version 2 that return no secret. Any other path may be a secret's from when it had version 1."""

_STATIC_SECRETS: Mapping[str, str] = {
    "kv": f"(?!({_KV_METADATA})(/|$))",
    "database": "static-creds/",
    "aws": "static-creds/",
    "ldap": "static-cred/",
    "transit": "export/(?!public-key/|certificate-chain/)|byok-export/|backup/",
    "pki": "managed/(private|backup)/",
    **dict.fromkeys(("gcp", "kubernetes", "rabbitmq", "ssh", "totp", "transform"), _NOTHING),
}
"""By mount type: the paths whose read returns a secret without a lease. Every read of another mount counts."""

_GENERATED_KEYS: Mapping[str, str] = {
    "pki": r"(.+/)?(generate|rotate)/(.+/)?exported$",
    "transit": "datakey/plaintext/",
}
"""By mount type: the paths whose write returns a key that the mount, or an application, keeps using."""

_CERTIFICATES: Mapping[str, str] = {
    "pki": r"(issuer/[^/]+/|root/)?(issue|sign|sign-verbatim|sign-intermediate|sign-self-issued)(/|$)",
    "ssh": r"(issuer/[^/]+/)?(issue|sign)/",
}
"""By mount type: the paths whose write returns a certificate."""

_CORE_PATHS = ("sys/", "auth/", "identity/", "cubbyhole/")

_TOKEN_CREATION = "auth/token/create"  # noqa: S105  (a path)

_GROUPING = ("namespace", "path", "operation")

_SHORTEST_SEARCH_S = 0.1

_SECONDS_CHARS = len("2006-01-02T15:04:05")


@dataclass(repr=False)
class _Item:
    """A path at which a person got something. mount: None if it was disabled or moved since."""

    group: Group
    namespace: str
    path: str
    scope: Scope | None
    mount_path: str
    mount: Mount | None

    def describe(self) -> dict[str, Any]:
        group = self.group
        return {
            "namespace": self.namespace,
            "path": self.path,
            "type": "" if self.mount is None else self.mount.type_name,
            "count": group.count,
            "first": group.first,
            "last": group.last,
        }


class ExposureSearch:
    """One search of this cluster's audit logs. deadline: on the event loop's clock."""

    def __init__(
        self, search: ClusterSearch, txn: Transaction, person: Person, period: tuple[str, str], deadline: float
    ) -> None:
        self._search = search
        self._txn = txn
        self._person = person
        self._start, self._end = period
        self._deadline = deadline
        self._gaps: list[Gap] = []
        self._is_searched = self._is_truncated = False

    async def run(self, longest_ttl_s: int) -> dict[str, Any]:
        """Return the response's fields. The lists are None if no log was searched, which is not the same as empty.

        longest_ttl_s: the system's maximum TTL.
        """
        groups: dict[tuple[Any, ...], Group] = {}
        grouping: tuple[str, ...] = _GROUPING
        if await self._txn.feature_level() >= FeatureLevel.V0_10:  # the previous release's nodes lack this field
            grouping += ("awaits_approval",)
        for result in await self._search_each_id(Filter(), groupings=(grouping,)):
            for group in result.groups[0]:
                if any(group.key[len(_GROUPING) :]):  # once it is approved and runs, it has an entry of its own
                    continue
                if (known := groups.setdefault(group.key, group)) is not group:
                    known.count += group.count
                    known.first, known.last = min(known.first, group.first), max(known.last, group.last)
        items = [await self._locate(groups[key]) async for key in paced(sorted(groups))]
        secrets = [item.describe() for item in items if _is_static_secret(item)]
        issued = [item for item in items if _is_certificate(item)]
        certificates = [
            item.describe() | {"serial_numbers": await self._find_serial_numbers(item)} for item in issued[:ITEMS_MAX]
        ]
        created_tokens = any(item.path.startswith(_TOKEN_CREATION) for item in items)
        batch_tokens = await self._find_orphan_batch_tokens() if created_tokens else []
        not_recalled = [row for item in items if (row := await self._describe_unrecallable(item, longest_ttl_s))]
        is_truncated = self._is_truncated or max(len(secrets), len(issued)) > ITEMS_MAX
        return {
            "secrets_read": secrets[:ITEMS_MAX] if self._is_searched else None,
            "certificates": certificates if self._is_searched else None,
            "orphan_batch_tokens": batch_tokens if self._is_searched else None,
            "not_recalled": not_recalled[:ITEMS_MAX] if self._is_searched else None,
            "audit": {
                "start": self._start,
                "end": self._end,
                "complete": not (self._gaps or is_truncated),
                "truncated": is_truncated,
                "gaps": msgspec.to_builtins(self._gaps),
            },
        }

    async def _search_each_id(self, filter_: Filter, **options: Any) -> list[Result]:
        results: list[Result] = []
        for entity_id in sorted(self._person.entity_ids):
            if (remaining_s := self._deadline - asyncio.get_running_loop().time()) < _SHORTEST_SEARCH_S:
                self._is_truncated = True
                break
            own = msgspec.structs.replace(filter_, entity_id=entity_id, outcome=SUCCESS)
            query = Query(filter=own, start=self._start, end=self._end, **options)
            result = await self._search.search(self._txn, self._person.scope, query, remaining_s)
            self._gaps += [gap for gap in result.gaps if gap not in self._gaps]
            self._is_searched |= bool(result.nodes)
            self._is_truncated |= result.groups_truncated
            results.append(result)
        return results

    async def _locate(self, group: Group) -> _Item:
        namespace, path, *_ = group.key
        scope = (await stored_namespaces(self._txn)).scope(namespace)
        table = None if scope is None else await find_mount_table(self._txn, scope)
        try:
            mount_path, mount, _ = ("", None, ()) if table is None else table.lookup(path.split("/"))
        except NotFound:
            mount_path, mount = "", None
        return _Item(group, namespace, path, scope, mount_path, mount)

    async def _describe_unrecallable(self, item: _Item, longest_ttl_s: int) -> dict[str, Any] | None:
        """Return a row if a path issues access that no revocation ends, and the person may still have it."""
        if item.scope is None:
            return None
        path = item.path.removeprefix(item.mount_path)
        kind = await unrecallable.find(self._txn, item.scope, item.mount, path, longest_ttl_s)
        if kind is None:
            return None
        expires = None if kind.longest_s is None else shift(item.group.last, kind.longest_s)
        if expires is not None and expires <= self._end:
            return None
        return {"path": item.namespace + item.path, "what": kind.what, "remedy": kind.remedy, "expire_time": expires}

    async def _find_serial_numbers(self, item: _Item) -> list[str]:
        """Return a path's latest X.509 certificates. The log has only hashes, so the mount must have stored them."""
        if item.scope is None or item.mount is None or item.mount.type != "pki":
            return []
        responses = await self._read_responses(item.path)
        logged = {str(_member(response, "data").get("serial_number")) for _, response in responses}
        hasher = await self._txn.parsed(KEY_PATH, Hasher.load)
        found = []
        async for name in scan(self._txn, f"{item.mount.records(item.scope)}/certs"):
            if asyncio.get_running_loop().time() > self._deadline:
                self._is_truncated = True
                break
            serial_number = name.replace("-", ":")
            if serial_number in logged or hasher.hash(serial_number) in logged:
                found.append(serial_number)
        return sorted(found)

    async def _find_orphan_batch_tokens(self) -> list[dict[str, Any]]:
        """Return the batch tokens that may still work without the entity. Only the log has each of them."""
        hasher = await self._txn.parsed(KEY_PATH, Hasher.load)
        found = []
        for entry, response in await self._read_responses(f"{_TOKEN_CREATION}*"):
            # Vault's format has the TTL, but not `orphan`. Holdfast's nests `auth`, and hashes its values.
            auth = _member(response, "auth") or _member(_member(response, "data"), "auth")
            is_orphan = auth.get("orphan", auth.get("entity_id") not in self._person.entity_ids)
            if auth.get("token_type") not in ("batch", hasher.hash("batch")) or not is_orphan:
                continue
            ttl_s = auth.get("token_ttl")
            expires = shift(entry.time, ttl_s) if isinstance(ttl_s, int) else None
            created = datetime.fromisoformat(entry.time)
            creator = await batch_creators.load_creator(self._txn, entry.entity_id)
            is_revocable = creator is not None and creator.first <= created
            if is_revocable and await batch_creators.is_revoked(self._txn, [entry.entity_id], created):
                continue
            if expires is None or expires > self._end:
                row = {"path": entry.namespace + entry.path, "creation_time": entry.time, "expire_time": expires}
                found.append(row | {"revocable": is_revocable})
        return found

    async def _read_responses(self, path: str) -> list[tuple[Entry, Mapping[str, Any]]]:
        """Return the person's latest requests to a path, each with its logged response."""
        results = await self._search_each_id(Filter(path=path), full=True, limit=FULL_LIMIT_MAX + 1)
        self._is_truncated |= any(len(result.entries) > FULL_LIMIT_MAX for result in results)
        entries = (entry for result in results for entry in result.entries)
        return [(entry, _member(msgspec.json.decode(entry.line or b"{}"), "response")) for entry in entries]


def _is_static_secret(item: _Item) -> bool:
    _, path, operation, *_ = item.group.key
    if path.startswith(_CORE_PATHS):
        return False
    mount = item.mount
    predates_mount = mount is not None and item.group.first[:_SECONDS_CHARS] < mount.created[:_SECONDS_CHARS]
    if operation in ("create", "update"):
        if mount is None or predates_mount:
            return any(re.search(f"/(?:{pattern})", path) for pattern in _GENERATED_KEYS.values())
        return re.match(_GENERATED_KEYS.get(mount.type, _NOTHING), path.removeprefix(item.mount_path)) is not None
    if operation != "read":
        return False
    if mount is None or predates_mount or (mount.type == "kv" and mount.options.get("version") == "1"):
        return True
    if mount.was_unversioned:  # the UI reads `metadata/` while browsing, and any other route may have been a secret
        return not path.removeprefix(item.mount_path).startswith("metadata/")
    return re.match(_STATIC_SECRETS.get(mount.type, ""), path.removeprefix(item.mount_path)) is not None


def _is_certificate(item: _Item) -> bool:
    _, path, operation, *_ = item.group.key
    if operation not in ("create", "update") or path.startswith(_CORE_PATHS):
        return False
    if item.mount is None:  # its CA may have moved, or still be trusted
        return re.search(f"/(?:{_CERTIFICATES['pki']})", path) is not None
    return re.match(_CERTIFICATES.get(item.mount.type, _NOTHING), path.removeprefix(item.mount_path)) is not None


def _member(logged: Mapping[str, Any], name: str) -> Mapping[str, Any]:
    """Return an object of a log line. It is empty if it is missing, or was replaced by one hash."""
    value = logged.get(name)
    return value if isinstance(value, dict) else {}
