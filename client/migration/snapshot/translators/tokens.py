"""Token roles, service tokens, and their cubbyholes and wrapped responses.

A token's record has its policies and its parent. Its expiration and the details of its login are in its lease.
"""

import base64
import hashlib
import itertools
import re
from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

from holdfast.client.migration.snapshot.errors import (
    DECODING_ERRORS,
    MalformedRecord,
    Unsupported,
    describe_decoding_error,
)
from holdfast.client.migration.snapshot.fields import Fields, to_seconds
from holdfast.client.migration.snapshot.records import Records, parse_json
from holdfast.client.migration.snapshot.report import ENDED_TOKEN
from holdfast.client.migration.snapshot.scope import Scope, Step
from holdfast.client.migration.snapshot.translators import identity
from holdfast.client.migration.snapshot.translators.auth.common import copy_token_parameters, unix_time
from holdfast.client.migration.snapshot.translators.auth.logins import Logins

_ROLE, _TOKEN = "token role", "token"
_MAC_KEY = "core/index-header-hmac-key"
_LEASES = "sys/expire/id/"

_SALTED_ID = re.compile(r"h[0-9a-f]{64}|[0-9a-f]{40}")
"""The name of a token's record. The name of its lease ends with it, apart from a namespace suffix."""

_ANCESTORS_MAX = 32
"""The cluster rejects a token with more ancestors."""

_NEVER = float("inf")

_Items = Iterator[tuple[str, dict[str, Any]]]


class _Summary(NamedTuple):
    """What is kept in memory about a token.

    expires: in Unix seconds. cubbyhole: its directory in the cubbyhole mount; empty for a wrapping token.
    """

    record: str
    name: str
    parent: str
    expires: float
    cubbyhole: str


def translate(scope: Scope) -> Iterator[Step]:
    """Yield the token roles, tokens and cubbyholes of a namespace. The auth methods must have been imported."""
    for mount in scope.namespace.find_mounts("auth", "token"):
        yield from _translate_roles(scope.for_mount(mount))
    if scope.namespace.id == "root":
        scope.note("batch token", "auth/token/", "Vault does not store batch tokens: their clients must log in again")
    if _MAC_KEY in scope.records:
        with scope.translating("token key", "auth/token/"):
            key = base64.b64encode(scope.records.read(_MAC_KEY)).decode()
            yield scope.step("token key", "auth/token/", "auth/token/import/key", {"key": key}, counted=False)
    yield from _Tokens(scope).translate()
    scope.records.ignore("sys/token/salt", "sys/token/accessor/", "sys/token/parent/")


def _translate_roles(scope: Scope) -> Iterator[Step]:
    for name in scope.records.names("roles/"):
        with scope.translating(_ROLE, name, restriction=True):
            stored = scope.records.json(f"roles/{name}")
            fields = copy_token_parameters(scope.fields(stored, "roles/*")).ignore("name")
            for older in filter(stored.get, ("period", "explicit_max_ttl", "bound_cidrs")):  # a read returns both names
                fields.parameters[older] = fields.parameters[f"token_{older}"]
            yield scope.step(_ROLE, name, f"roles/{name}", fields.finish(), restriction=True)


class _Tokens:
    """The tokens of one namespace. A child is translated twice, so that only summaries have to stay in memory."""

    def __init__(self, scope: Scope) -> None:
        self._scope = scope
        self._records = scope.records.under("sys/token/id/")
        self._leases = dict(_find_leases(scope.records.under(_LEASES)))
        self._logins = [Logins(scope.for_mount(mount)) for mount in scope.namespace.find_mounts("auth")]
        self._cubbyhole_mounts = scope.namespace.find_mounts("mounts", "cubbyhole")
        self._is_identity_incomplete = identity.is_incomplete(scope)
        self._valid: dict[str, _Summary] = {}
        # These three cover the parent namespaces too. `_imported` maps an ID to the token's effective expiration.
        self._withheld: set[str] = scope.shared.setdefault("withheld tokens", set())
        self._ended: set[str] = scope.shared.setdefault("ended tokens", set())
        self._imported: dict[str, float] = scope.shared.setdefault("tokens", {})

    def translate(self) -> Iterator[Step]:
        """Yield the valid tokens, then their cubbyholes."""
        scope = self._scope
        items = itertools.chain(self._orphans(), self._children())
        yield from scope.batches(_TOKEN, "auth/token/import/tokens", "tokens", items, items_max=200)
        secrets = (
            secret for token_id in self._valid if token_id in self._imported for secret in self._secrets(token_id)
        )
        yield from scope.batches("cubbyhole secret", "auth/token/import/cubbyholes", "secrets", secrets)
        for mount in self._cubbyhole_mounts:
            mount.records.ignore("")  # the rest belongs to tokens that were not imported

    def _orphans(self) -> _Items:
        """Yield the valid tokens without a parent, and record a summary of every token that may be valid."""
        for record in self._records.names():
            if (stored := self._read(record)) is None:
                continue
            name = f"{stored.get('path')} (accessor {stored.get('accessor')})"
            with self._scope.translating(_TOKEN, name):
                if (item := self._convert(record, stored)) is None:
                    continue
                cubbyhole = "" if "wrapped" in item else self._cubbyhole_of(record, stored)
                token = _Summary(record, name, item["parent"], item["expire_time"] or _NEVER, cubbyhole)
                self._valid[item["id"]] = token
                if not token.parent:
                    self._imported[item["id"]] = token.expires
                    yield name, item
            if stored["id"] not in self._valid:
                self._withheld.add(stored["id"])

    def _read(self, record: str) -> Mapping[str, Any] | None:
        """Return a token's record. If it is unusable, report the token and return None."""
        try:
            stored: Mapping[str, Any] = self._records.json(record)
            if not isinstance(stored["id"], str) or not isinstance(stored.get("parent") or "", str):
                raise MalformedRecord("the token's ID or parent is not a string")
        except DECODING_ERRORS as error:
            lease = _LEASES + self._leases.get(record, "")
            auth = self._scope.records.peek_field(lease, "auth")
            accessor = auth.get("accessor") if isinstance(auth, dict) else None
            name = f"{self._scope.records.peek_field(lease, 'path') or record} (accessor {accessor or 'unknown'})"
            self._scope.leave_out(_TOKEN, name, describe_decoding_error(error))
            # So that its children are reported, and its leases are not revoked.
            self._withheld.add(str(self._scope.records.peek_field(lease, "client_token")))
            return None
        return stored

    def _children(self) -> _Items:
        """Yield the tokens whose ancestors are all valid."""
        for token_id, token in self._valid.items():
            if not token.parent or (expires := self._effective_expiration(token_id, token)) is None:
                if self._scope.has_failed(_TOKEN, token.name):
                    self._withheld.add(token_id)  # so that its leases are not revoked
                continue
            self._imported[token_id] = expires
            item = self._convert(token.record, self._records.json(token.record))
            assert item is not None
            if token.parent not in self._valid:
                self._limit_to_parent(token, item)
            yield token.name, item

    def _effective_expiration(self, token_id: str, token: _Summary) -> float | None:
        """Return the earliest expiration of a token and its ancestors, or None if one of them is not imported."""
        expires, parent = token.expires, token.parent
        for _ in range(_ANCESTORS_MAX):
            if parent not in self._valid:
                break
            expires, parent = min(expires, self._valid[parent].expires), self._valid[parent].parent
        if parent in self._valid:
            self._scope.leave_out(_TOKEN, token.name, f"it has over {_ANCESTORS_MAX} ancestors")
        elif parent in self._withheld:
            self._scope.withhold(_TOKEN, token.name, "one of its ancestors was not imported")
        elif parent in self._ended:
            self._end(token_id, token.name, "it descends from the token of a deleted user, so it ends with its leases")
        elif not parent or parent in self._imported:
            return min(expires, self._imported.get(parent, _NEVER))
        return None

    def _end(self, token_id: str, name: str, reason: str) -> None:
        self._ended.add(token_id)
        self._scope.note(ENDED_TOKEN, name, reason)

    def _limit_to_parent(self, token: _Summary, item: dict[str, Any]) -> None:
        """Make a token expire with its parent in another namespace, which the cluster does not check per request."""
        if (deadline := self._imported[token.parent]) != _NEVER:
            text = "its parent is in another namespace, so it cannot be renewed past the parent's current expiration"
            self._scope.note(_TOKEN, token.name, text)
            item["expire_time"] = min(token.expires, deadline)
            item["explicit_max_ttl"] = _tightest(item["explicit_max_ttl"], deadline - item["creation_time"])

    def _convert(self, record: str, stored: Mapping[str, Any]) -> dict[str, Any] | None:
        """Return a token's parameters, or None if it has ended. Raises Unsupported."""
        fields = Fields(stored).copy("id", "accessor", "policies", "path", "meta", "role", "entity_id", "bound_cidrs")
        lease = self._scope.records.json(_LEASES + self._leases[record]) if record in self._leases else {}
        auth, expires = lease.get("auth") or {}, unix_time(lease.get("expire_time"))
        uses = _tightest(fields.take("num_uses"), fields.take("NumUses"))  # negative during a revocation
        never_expires = stored["policies"] == ["root"] and not stored.get("ttl")
        if uses < 0 or (not never_expires if expires is None else expires <= self._scope.now.timestamp()):
            return None
        if any(logins.is_of_deleted_user(stored) for logins in self._logins):
            name = f"{stored['path']} (accessor {stored.get('accessor')})"
            self._end(stored["id"], name, "its user was deleted, so it ends with its child tokens and leases")
            return None
        names = fields.take("display_name"), fields.take("DisplayName")
        times = fields.take("creation_time"), fields.take("CreationTime"), unix_time(lease.get("issue_time"))
        limits = fields.take("explicit_max_ttl"), fields.take("ExplicitMaxTTL")
        fields.parameters |= {
            "parent": fields.take("parent", ""),
            "display_name": next(filter(None, names), ""),
            "creation_time": next(filter(None, times), 0),
            "last_renewal_time": unix_time(lease.get("last_renewal_time")),
            "expire_time": expires,
            "creation_ttl": to_seconds(fields.take("ttl", 0)),
            "explicit_max_ttl": to_seconds(_tightest(*limits)),
            "period": to_seconds(fields.take("period") or auth.get("period", 0)),
            "num_uses": uses,
            "renewable": bool(auth.get("renewable")) and expires is not None,
        }
        item = fields.ignore("type", "namespace_id", "cubbyhole_id").finish()
        return item | self._origin(record, stored, auth)

    def _origin(self, record: str, stored: Mapping[str, Any], auth: Mapping[str, Any]) -> dict[str, Any]:
        """Return the parameters that depend on what created a token. Raises Unsupported if that was not imported."""
        if stored.get("entity_id") and self._is_identity_incomplete:
            raise Unsupported("it has an entity, and the identity store was not fully imported")
        if stored["id"].startswith("hvs.") and self._scope.namespace.id != "root":
            raise Unsupported("it is in a namespace, but its client may hold a long form that does not name it")
        if stored["policies"] == ["response-wrapping"]:
            return {"wrapped": self._wrapped_response(self._cubbyhole_of(record, stored))}
        if stored["path"].startswith("auth/token/"):
            if stored.get("role") and self._scope.has_failed(_ROLE, f"auth/token/{stored['role']}"):
                raise Unsupported("its token role was not imported")
            return {}
        for logins in self._logins:
            if stored["path"].startswith(logins.mount.api_path):
                facts = logins.renewal_facts(auth, stored["policies"])
                return {"mount_accessor": logins.mount.accessor, "login": facts}
        raise Unsupported("the auth method that issued it no longer exists")

    def _cubbyhole_of(self, record: str, stored: Mapping[str, Any]) -> str:
        """Return the directory of a token's cubbyhole. An old or a custom token has no cubbyhole ID."""
        if not stored.get("cubbyhole_id") and self._cubbyhole_mounts:
            salted = self._cubbyhole_mounts[0].entry["uuid"] + record
            return hashlib.sha1(salted.encode(), usedforsecurity=False).hexdigest()
        return str(stored.get("cubbyhole_id"))

    def _wrapped_response(self, cubbyhole: str) -> dict[str, Any]:
        text = self._cubbyhole_mounts[0].records.json(f"{cubbyhole}/response")["response"]
        fields = Fields(parse_json(text.encode())).ignore("request_id", "mount_type")
        return fields.copy("data", "auth", "lease_id", "lease_duration", "renewable", "warnings").finish()

    def _secrets(self, token_id: str) -> _Items:
        token = self._valid[token_id]
        for mount in self._cubbyhole_mounts if token.cubbyhole else ():
            for path in mount.records.names(f"{token.cubbyhole}/"):
                name = f"cubbyhole/{path} of {token.name}"
                with self._scope.translating("cubbyhole secret", name):
                    data = mount.records.json(f"{token.cubbyhole}/{path}")
                    yield name, {"token": token_id, "path": path, "data": data}


def _find_leases(leases: Records) -> Iterator[tuple[str, str]]:
    """Yield the record name of each token that has a lease, with the name of that lease."""
    for name in leases.names():
        if _SALTED_ID.fullmatch(record := name.rpartition("/")[2].partition(".")[0]):
            leases.ignore(name)  # unless it is read: its token may be gone
            yield record, name


def _tightest(*limits: int | None) -> int:
    """Return the lowest of some limits, or 0 if none is set."""
    return min(filter(None, limits), default=0)
