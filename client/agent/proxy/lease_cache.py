"""The proxy's cache of leased secrets and tokens. Identical requests get the same response while it can be renewed.

As in Vault Agent, a response is cached only if it is renewable and belongs to a known token: the agent's own, or one
created through the proxy. Secrets without a lease and wrapped responses are never cached. An entry is evicted together
with the token that owns it.
"""

import hashlib
import json
import logging
import re
import secrets
import threading
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from holdfast.client.agent.proxy.messages import ProxyResponse, Request, Unreachable
from holdfast.client.agent.secrets import RETRY_S
from holdfast.client.renewal.schedule import RENEW_AT

log = logging.getLogger("holdfast.agent")

KEPT_MAX = 10_000
"""The maximum number of cached responses. Further responses are passed through uncached."""

WAIT_S = 60.0
"""How long a request waits for an identical one in flight, and the longest the renewal thread sleeps."""

_IGNORED_HEADERS = frozenset(("x-vault-index", "x-vault-forward", "x-vault-inconsistent"))
"""Headers that do not affect the response, and so are not part of the cache key."""

_CAN_BE_RENEWED = re.compile(rb'"renewable"\s*:\s*true')

_REVOCATION = re.compile(
    r"/v1/(?P<namespace>(?:[^/]+/)*?)"
    r"(?:auth/token/(?P<ending>revoke|revoke-self|revoke-accessor|revoke-orphan)"
    r"|sys/(?:leases/)?(?P<of_lease>revoke|revoke-force|revoke-prefix)(?:/(?P<which>.+?))?)/?"
)
_RENEWAL = re.compile(r"/v1/(?:[^/]+/)*?(?:auth/token|sys|sys/leases)/renew(?:-self|-accessor)?(?:/.*)?")


@dataclass
class _CachedLease:
    """A cached lease or token.

    owner: the token whose revocation also revokes this entry; "" for none.
    token, accessor: set if the entry is a token.
    lease_id: set if the entry is a lease in `namespace`.
    duration_s: the original TTL.
    due_s: the clock time of the next renewal.
    """

    request: Request
    response: ProxyResponse
    at_s: float
    owner: str = field(repr=False)
    namespace: str
    token: str = field(default="", repr=False)
    accessor: str = ""
    lease_id: str = ""
    duration_s: float = 0
    due_s: float = 0
    expires_at_s: float = 0

    def last(self, now_s: float, duration_s: float) -> None:
        """Set the renewal and expiry times for a TTL that starts now."""
        self.due_s, self.expires_at_s = now_s + duration_s * RENEW_AT, now_s + duration_s


class CachedResponse(NamedTuple):
    """A response and its age in the cache. `age_s` is None for a cache miss."""

    response: ProxyResponse
    age_s: float | None = None


class LeaseCache:
    """Caches and renews leased responses.

    send: sends a request to the cluster; raises Unreachable.
    own: returns the agent's token, if the proxy uses it for requests.
    clock: returns seconds.
    changed: called when entries may have been added, renewed or evicted.
    """

    def __init__(
        self,
        send: Callable[[Request], ProxyResponse],
        own: Callable[[], str],
        clock: Callable[[], float],
        changed: Callable[[], None] = lambda: None,
    ) -> None:
        self._changed = changed
        self._send = send
        self._own = own
        self._clock = clock
        self._lock = threading.Lock()
        self._entries: dict[bytes, _CachedLease] = {}
        self._in_flight: dict[bytes, threading.Event] = {}
        self._wakeup = threading.Event()
        self._renewing: threading.Thread | None = None
        self._closed = threading.Event()

    def ask(self, request: Request) -> CachedResponse:
        """Return a cached or fresh response. Identical concurrent requests wait for the first. Raises Unreachable."""
        key, done = _key(request), threading.Event()
        with self._lock:
            if (cached := self._lookup(key)) is not None:
                return cached
            before = self._in_flight.setdefault(key, done)
        if before is not done:
            before.wait(WAIT_S)
            with self._lock:
                if (cached := self._lookup(key)) is not None:
                    return cached
        try:
            response = self._send(request)
            if response.status < 300:
                self._consider(key, request, response)
            return CachedResponse(response)
        finally:
            if before is done:
                with self._lock:
                    del self._in_flight[key]
                done.set()

    def evict(
        self, *, token: str = "", accessor: str = "", lease_id: str = "", path: str = "", namespace: str | None = None
    ) -> None:
        """Evict the entries of a token, an accessor, a lease or a request path prefix. `namespace` None means all."""

        def matches(lease: _CachedLease) -> bool:
            if path and lease.request.path.startswith(path):
                return namespace is None or lease.request.namespace == namespace
            return bool(
                (token and token in (lease.token, lease.owner))
                or (accessor and lease.accessor == accessor)
                or (lease_id and lease.lease_id == lease_id)
            )

        self._drop(matches)

    def evict_all(self) -> None:
        """Evict every entry."""
        self._drop(lambda _: True)

    def renew(self) -> None:
        """Renew the entries that are due, and evict those that cannot be renewed. A background thread calls this."""
        with self._lock:
            due = [(key, lease) for key, lease in self._entries.items() if lease.due_s <= self._clock()]
        for key, lease in due:
            if self._closed.is_set() or self._renew_entry(lease):
                continue
            with self._lock:
                self._entries.pop(key, None)
            self.evict(token=lease.token)
        if due:
            self._changed()

    def export(self, offset_s: float) -> list[dict[str, Any]]:
        """Return the entries as JSON values. offset_s: converts a clock time to Unix time."""
        with self._lock:
            return [_exported(key, lease, offset_s) for key, lease in self._entries.items()]

    def restore(self, exported: Iterable[Mapping[str, Any]], offset_s: float) -> None:
        """Add the entries that another agent exported. They are renewed at once, which evicts the revoked ones."""
        with self._lock:
            for entry in exported:
                self._add(bytes.fromhex(entry["key"]), _restored(entry, offset_s))
        self._wakeup.set()

    def close(self) -> None:
        """Stop renewing."""
        self._closed.set()
        self._wakeup.set()

    # --- caching

    def _lookup(self, key: bytes) -> CachedResponse | None:
        entry, now = self._entries.get(key), self._clock()
        return None if entry is None or now >= entry.expires_at_s else CachedResponse(entry.response, now - entry.at_s)

    def _consider(self, key: bytes, request: Request, response: ProxyResponse) -> None:
        """Cache the response if it is cacheable, or evict what the request revoked."""
        if (match := _REVOCATION.fullmatch(request.path)) and request.method in ("POST", "PUT", "DELETE"):
            self._revoked(match, request)
            return
        if not isinstance(response.body, bytes) or not _CAN_BE_RENEWED.search(response.body):
            return
        if _RENEWAL.fullmatch(request.path):
            return  # each renewal request must reach the cluster
        body = _object(response.body)
        auth, now = body.get("auth") or {}, self._clock()
        if body.get("lease_id") and body.get("renewable"):
            lease_id = str(body["lease_id"])
            entry = _CachedLease(
                request, response, now, request.token, _namespace(request, lease_id), lease_id=lease_id
            )
            entry.duration_s = float(body.get("lease_duration") or 0)
        elif auth.get("client_token") and auth.get("renewable"):
            entry = _CachedLease(
                request, response, now, "" if auth.get("orphan") else request.token, _namespace(request, "auth/")
            )
            entry.token, entry.accessor = str(auth["client_token"]), str(auth.get("accessor", ""))
            entry.duration_s = float(auth.get("lease_duration") or 0)
        else:
            return
        entry.last(now, entry.duration_s)
        with self._lock:
            if (entry.owner or entry.lease_id) and not self._knows(entry.owner):
                return
            if len(self._entries) >= KEPT_MAX or self._closed.is_set():
                return
            self._add(key, entry)
        self._wakeup.set()
        self._changed()

    def _add(self, key: bytes, entry: _CachedLease) -> None:
        self._entries[key if key not in self._entries else secrets.token_bytes(32)] = entry
        if self._renewing is None:
            self._renewing = threading.Thread(target=self._renew_all, daemon=True)
            self._renewing.start()

    def _knows(self, token: str) -> bool:
        return bool(token) and (token == self._own() or any(lease.token == token for lease in self._entries.values()))

    def _drop(self, matches: Callable[[_CachedLease], bool]) -> None:
        """Evict the matching entries and, recursively, the entries that they own."""
        with self._lock:
            while gone := [key for key, lease in self._entries.items() if matches(lease)]:
                tokens = {self._entries.pop(key).token for key in gone} - {""}
                matches = lambda lease, tokens=tokens: lease.owner in tokens  # type: ignore[misc]  # noqa: E731
        self._changed()

    def _revoked(self, match: re.Match[str], request: Request) -> None:
        """Evict the tokens or leases that a proxied request revoked."""
        body, ending = _object(request.body), match["ending"]
        namespace = "/".join(part for part in (request.namespace, match["namespace"].strip("/")) if part)
        if ending == "revoke-self":
            self.evict(token=request.token)
        elif ending == "revoke-accessor":
            self.evict(accessor=_credential(body, "accessor"))
        elif ending == "revoke-orphan":
            ended = _credential(body, "token")
            with self._lock:
                for lease in self._entries.values():
                    if lease.token and lease.owner == ended:
                        lease.owner = ""  # child tokens become orphans
            self.evict(token=ended)
        elif ending:
            self.evict(token=_credential(body, "token"))
        elif match["of_lease"] == "revoke":
            self.evict(lease_id=match["which"] or _credential(body, "lease_id"))  # in any namespace
        elif prefix := match["which"] or str(body.get("prefix", "")):
            self.evict(lease_id=prefix)
            self._drop(
                lambda lease: (
                    lease.namespace == namespace and bool(lease.lease_id) and lease.lease_id.startswith(prefix)
                )
            )

    # --- renewal

    def _renew_all(self) -> None:
        while not self._closed.is_set():
            self._wakeup.clear()
            self.renew()
            with self._lock:
                next_s = min((lease.due_s for lease in self._entries.values()), default=self._clock() + WAIT_S)
            self._wakeup.wait(max(0.0, min(next_s - self._clock(), WAIT_S)))

    def _renew_entry(self, lease: _CachedLease) -> bool:
        """Renew an entry. Return False if it cannot be renewed for at least half its original TTL."""
        path, data, token = "sys/leases/renew", {"lease_id": lease.lease_id}, lease.request.token
        if lease.token:
            path, data, token = "auth/token/renew-self", {}, lease.token
        headers = (("Content-Type", "application/json"), ("X-Vault-Namespace", lease.namespace))
        renewal = Request(
            "PUT", f"/v1/{path}", headers, json.dumps({**data, "increment": int(lease.duration_s)}).encode(), token
        )
        try:
            response = self._send(renewal)
        except Unreachable:
            response = ProxyResponse(503)
        now = self._clock()
        if (response.status >= 500 or response.status == 429) and now + RETRY_S < lease.expires_at_s:
            lease.due_s = now + RETRY_S  # still valid: retry when the cluster is back
            return True
        body = _object(response.body) if response.status == 200 else {}
        duration_s = float((body.get("auth") or body).get("lease_duration", 0))
        if duration_s < lease.duration_s / 2:
            return False  # expired, or near its maximum TTL
        lease.last(now, duration_s)
        return True


_EXPORTED = ("owner", "namespace", "token", "accessor", "lease_id", "duration_s")


def _exported(key: bytes, lease: _CachedLease, offset_s: float) -> dict[str, Any]:
    """Return an entry without its request's body, which may be a password and is not needed again."""
    request, response = lease.request, lease.response
    assert isinstance(response.body, bytes)
    return {
        **{name: getattr(lease, name) for name in _EXPORTED},
        "key": key.hex(),
        "request": [request.method, request.target, request.namespace, request.token],
        "response": [response.status, [list(pair) for pair in response.headers], response.body.decode("latin-1")],
        "at_s": lease.at_s + offset_s,
        "ends_s": lease.expires_at_s + offset_s,
    }


def _restored(entry: Mapping[str, Any], offset_s: float) -> _CachedLease:
    (method, target, namespace, token), (status, headers, body) = entry["request"], entry["response"]
    return _CachedLease(
        Request(method, target, (("X-Vault-Namespace", namespace),), token=token),
        ProxyResponse(status, tuple(map(tuple, headers)), body.encode("latin-1")),
        at_s=entry["at_s"] - offset_s,
        expires_at_s=entry["ends_s"] - offset_s,
        **{name: entry[name] for name in _EXPORTED},
    )


def _key(request: Request) -> bytes:
    """Return the cache key, which covers the method, target, headers, token and body."""
    headers = sorted((name.lower(), value) for name, value in request.headers if name.lower() not in _IGNORED_HEADERS)
    encoded = json.dumps([request.method, request.target, headers, request.token]).encode()
    return hashlib.sha256(b"%d %b%b" % (len(encoded), encoded, request.body)).digest()


def _namespace(request: Request, inner: str) -> str:
    """Return the namespace of a lease or token from the request's header and path prefix.

    inner: the lease ID, or "auth/" for a token. Its first segment marks the end of the namespace in the path.
    """
    path = request.path.removeprefix("/v1/")
    mount = inner.partition("/")[0] + "/"
    before = "" if path.startswith(mount) else path.partition(f"/{mount}")[0]
    return "/".join(part for part in (request.namespace, before) if part)


def _credential(body: Mapping[str, Any], name: str) -> str:
    """Return a token, an accessor or a lease ID as the cluster reads it."""
    return str(body.get(name, "")).removeprefix("\ufeff").strip().strip('"')


def _object(body: object) -> Mapping[str, Any]:
    try:
        parsed = json.loads(body) if isinstance(body, bytes) else None
    except ValueError, RecursionError:
        parsed = None
    return parsed if isinstance(parsed, dict) else {}
