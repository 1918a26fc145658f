"""The cache of secrets that templates use.

Each secret is read once for all templates. It is read again when its lease nears expiry, when a watch reports a change,
or after the polling interval.
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any
from urllib.parse import parse_qsl

from holdfast.client.cache_watch_plan import WATCHED_MAX
from holdfast.client.renewal import RENEW_AT, TRANSIENT_ERRORS
from holdfast.client.results import KvEventKind, LogicalResponse
from holdfast.common.gotemplate.lexer import TemplateError
from holdfast.proto.errors import (
    HoldfastError,
    NotFound,
    OutcomeUnknown,
    PermissionDenied,
    Unauthenticated,
    Unavailable,
    Unimplemented,
)

if TYPE_CHECKING:
    from holdfast.client.sync import Client
    from holdfast.client.watch import KvWatch

log = logging.getLogger("holdfast.agent")

RETRY_S = 5.0

Key = tuple[str, tuple[tuple[str, str], ...]]
"""A cache key: a path and its parameters."""


@dataclass
class _CachedSecret:
    """A cached secret.

    value: the response as templates see it.
    due_s: the clock time at which to renew or re-read it.
    ends_s: the clock time at which its lease expires.
    place: its mount and name, if it can be watched.
    asked: whether a template has used it since the last `begin`.
    """

    value: Mapping[str, Any] = field(repr=False)
    due_s: float
    lease_id: str = ""
    lease_s: float = 0
    ends_s: float = 0
    renewable: bool = False
    place: tuple[str, str] | None = None
    asked: bool = True


class Secrets:
    """Reads, caches, renews and watches secrets.

    clock: returns monotonic seconds.
    wall_clock: returns Unix time.
    news: called from any thread when a secret may have changed.
    interval_s, renew_at: as in AgentSettings.
    """

    def __init__(
        self,
        client: Client,
        *,
        clock: Callable[[], float],
        wall_clock: Callable[[], float],
        news: Callable[[], None],
        interval_s: float,
        renew_at: float,
    ) -> None:
        self._client = client
        self._clock = clock
        self._wall_clock = wall_clock
        self._news = news
        self._interval_s = interval_s
        self._renew_at = renew_at
        self._cache: dict[Key, _CachedSecret] = {}
        self._mounts: dict[str, tuple[str, bool]] = {}
        self._changed: set[tuple[str, str]] = set()
        self._lock = threading.Lock()
        self._watches = Watches(client, self._has_changed)
        self._unavailable: HoldfastError | None = None

    # --- template functions

    def secret(self, path: str, *members: str) -> Mapping[str, Any]:
        """Read a secret or, with `name=value` parameters, write to the path and return the response."""
        key = path.strip("/"), tuple(_pair(member) for member in members)
        entry = self._cache.get(key)
        if entry is None:
            entry = self._cache[key] = self._write(key) if members else self._read(key)
        entry.asked = True
        return entry.value

    def fields(self, mount: str, name: str, *, versioned: bool) -> Mapping[str, Any]:
        """Return a secret's fields. `versioned` says whether its mount is KV version 2."""
        path = f"{mount}/data/{name}" if versioned else f"{mount}/{name}"
        entry = self._cache.get((path, ()))
        if entry is None:
            entry = self._cache[path, ()] = self._read_at(path, (mount, name) if versioned else None)
        entry.asked = True
        data: Mapping[str, Any] = entry.value["Data"]
        return data["data"] if versioned else data

    def names(self, path: str) -> list[str]:
        """List the keys under a path."""
        key = path.strip("/") + "/", ()
        entry = self._cache.get(key)
        if entry is None:
            try:
                listing = self._request(self._client.logical.list, key[0]).data or {}
            except NotFound:
                listing = {}
            entry = self._cache[key] = _CachedSecret(
                {"keys": sorted(listing.get("keys", []))}, self._clock() + self._interval_s
            )
        entry.asked = True
        names: list[str] = entry.value["keys"]
        return names

    def certificate(self, path: str, *members: str) -> Mapping[str, Any]:
        """Issue a certificate, and return it in the form of `pkiCert`."""
        data = self.secret(path, *members)["Data"]
        chain = [data["certificate"], *(data.get("ca_chain") or ([data["issuing_ca"]] if "issuing_ca" in data else []))]
        parts = {"Cert": data["certificate"], "Key": data.get("private_key", ""), "CA": data.get("issuing_ca", "")}
        return {**parts, "CAChain": chain[1:], "Pem": "\n".join([data["certificate"], parts["Key"]]), "Data": parts}

    # --- the render cycle

    def begin(self) -> None:
        """Start a render cycle: renew the leases that are due, and evict changed or expiring secrets."""
        self._unavailable = None
        with self._lock:
            changed, self._changed = self._changed, set()
        for key, entry in list(self._cache.items()):
            entry.asked = False
            if entry.place in changed or (entry.due_s <= self._clock() and not self._renewed(entry)):
                del self._cache[key]

    def end(self, *, all_filled: bool) -> None:
        """End a render cycle: evict unused secrets if all templates were rendered, and watch the rest."""
        if all_filled:
            self._cache = {key: entry for key, entry in self._cache.items() if entry.asked}
        self._watches.watch({entry.place for entry in self._cache.values() if entry.place is not None})

    @property
    def leased(self) -> bool:
        """Whether any cached secret has a lease."""
        return any(entry.lease_id for entry in self._cache.values())

    def renew(self) -> list[str]:
        """Renew the leases that are due, and evict the secrets that have no lease.

        This replaces `begin` for a caller that keeps leases alive but does not read secrets again. Returns the paths
        whose leases can no longer be renewed. They are evicted, so each is reported once.
        """
        self._unavailable = None
        self._cache = {key: entry for key, entry in self._cache.items() if entry.lease_id}
        ends = [key for key, entry in self._cache.items() if entry.due_s <= self._clock() and not self._renewed(entry)]
        for key in ends:
            del self._cache[key]
        return [path for path, _ in ends]

    @property
    def due_s(self) -> float:
        """The clock time at which a cached secret is next due to be renewed or read again."""
        return min((entry.due_s for entry in self._cache.values()), default=self._clock() + self._interval_s)

    def forget_leases(self) -> None:
        """Evict all leased secrets, because their token was replaced and its leases expire with it."""
        self._cache = {key: entry for key, entry in self._cache.items() if not entry.lease_id}

    def close(self) -> None:
        """Stop all watches."""
        self._watches.watch(set())

    # --- internals

    def _has_changed(self, place: tuple[str, str]) -> None:
        with self._lock:
            self._changed.add(place)
        self._news()

    def _request(self, ask: Callable[..., LogicalResponse], *what: Any) -> LogicalResponse:
        """Send a request. Once one finds the cluster unavailable, the rest of the cycle fails without waiting."""
        if self._unavailable is not None:
            raise Unavailable(self._unavailable.message)
        try:
            return ask(*what)
        except (Unavailable, OutcomeUnknown) as error:
            self._unavailable = error
            raise

    def _renewed(self, entry: _CachedSecret) -> bool:
        """Renew a lease. Return False if it cannot be renewed for at least half its original TTL."""
        if not entry.renewable:
            return False
        try:
            data = {"lease_id": entry.lease_id, "increment": int(entry.lease_s)}
            response = self._request(self._client.logical.write, "sys/leases/renew", data)
        except HoldfastError as error:
            if isinstance(error, TRANSIENT_ERRORS) and self._clock() + RETRY_S < entry.ends_s:
                entry.due_s = self._clock() + RETRY_S  # still valid: retry when the cluster is back
                return True
            log.info("a lease was not renewed, so its secret is read again: %s", error.message)
            return False
        if response.lease_duration_s < entry.lease_s / 2:
            return False  # near its maximum TTL
        entry.due_s = self._clock() + response.lease_duration_s * RENEW_AT
        entry.ends_s = self._clock() + response.lease_duration_s
        return True

    def _write(self, key: Key) -> _CachedSecret:
        return self._to_entry(self._request(self._client.logical.write, key[0], dict(key[1])), None)

    def _read(self, key: Key) -> _CachedSecret:
        path, _, query = key[0].partition("?")
        parameters, mount, versioned = dict(parse_qsl(query)), *self._mount_of(path)
        place = None
        if versioned:
            name = path.removeprefix(mount).strip("/")
            if not name.startswith(("metadata/", "subkeys/")) and name != "config":
                name = name.removeprefix("data/")
                path, place = f"{mount}/data/{name}", None if parameters else (mount, name)
        return self._read_at(path, place, parameters)

    def _read_at(
        self, path: str, place: tuple[str, str] | None, asked: Mapping[str, str] | None = None
    ) -> _CachedSecret:
        response = self._request(self._client.logical.read, path, asked or None)
        if response.data is None or (place is not None and response.data.get("data") is None):
            raise NotFound(f"there is no secret at {path}.")
        return self._to_entry(response, place)

    def _to_entry(self, response: LogicalResponse, place: tuple[str, str] | None) -> _CachedSecret:
        value = {
            "Data": response.data or {},
            "LeaseID": response.lease_id,
            "LeaseDuration": response.lease_duration_s,
            "Renewable": response.renewable,
            "RequestID": response.request_id,
            "Warnings": list(response.warnings),
            "Auth": response.auth,
            "WrapInfo": response.wrap_info,
        }
        lease_s = float(response.lease_duration_s) if response.lease_id else 0.0
        wait_s = (
            lease_s * (RENEW_AT if response.renewable else self._renew_at)
            if lease_s
            else self._cache_duration_s(response)
        )
        now = self._clock()
        return _CachedSecret(value, now + wait_s, response.lease_id, lease_s, now + lease_s, response.renewable, place)

    def _cache_duration_s(self, response: LogicalResponse) -> float:
        """Return how long to cache a secret that has no lease.

        A certificate is cached until it nears expiry, a static credential until its next rotation, and anything else
        for the polling interval.
        """
        data = response.data or {}
        if "certificate" in data and isinstance(ends := data.get("expiration"), int):
            return max(1.0, (ends - self._wall_clock()) * self._renew_at)
        rotates = "rotation_period" in data or "rotation_schedule" in data
        if rotates and isinstance(ttl := data.get("ttl"), int):
            return ttl + 1.0
        return self._interval_s

    def _mount_of(self, path: str) -> tuple[str, bool]:
        """Return a path's mount and whether it is KV version 2, or (path, False) if the mount cannot be looked up."""
        if path not in self._mounts:
            try:
                mount = self._request(self._client.logical.read, f"sys/internal/ui/mounts/{path}").data or {}
            except (NotFound, PermissionDenied, Unimplemented):
                return path, False
            versioned = mount.get("type") == "kv" and (mount.get("options") or {}).get("version") == "2"
            self._mounts[path] = str(mount.get("path", "")).strip("/"), versioned
        return self._mounts[path]


class Watches:
    """Watches the secrets in use, with as few streams per mount as the API allows.

    `changed` is called with the mount and name of a changed secret.
    """

    def __init__(self, client: Client, changed: Callable[[tuple[str, str]], None]) -> None:
        self._client = client
        self._changed = changed
        self._watched: dict[tuple[str, tuple[str, ...]], _Stop] = {}

    def watch(self, places: set[tuple[str, str]]) -> None:
        """Watch exactly the given secrets for changes, and stop watching all others."""
        names: dict[str, list[str]] = {}
        for mount, name in sorted(places):
            names.setdefault(mount, []).append(name)
        wanted = {
            (mount, tuple(of_mount[first : first + WATCHED_MAX]))
            for mount, of_mount in names.items()
            for first in range(0, len(of_mount), WATCHED_MAX)
        }
        for which, stop in list(self._watched.items()):
            if stop.over or which not in wanted:
                self._watched.pop(which).stop()
        for which in wanted - self._watched.keys():
            stop = self._watched[which] = _Stop()
            threading.Thread(target=self._follow, args=(*which, stop), daemon=True).start()

    def _follow(self, mount: str, names: tuple[str, ...], stop: _Stop) -> None:
        while not stop.stopped.is_set():
            try:
                with self._client.kv.watch(names, mount=mount) as watch:
                    stop.begin(watch)
                    for event in watch.events():
                        if event.kind in (KvEventKind.STANDING, KvEventKind.RESYNCHRONIZE):
                            for name in names:  # it may have changed since it was read
                                self._changed((mount, name))
                        elif event.kind is not KvEventKind.HEARTBEAT:
                            self._changed((mount, event.path))
            except Unavailable:
                stop.stopped.wait(RETRY_S)
            except (HoldfastError, RuntimeError) as error:  # RuntimeError: the client is closed
                stop.over = True
                if not stop.stopped.is_set():
                    log.info("cannot currently watch secrets under %s: %s", mount, error)
                if isinstance(error, Unauthenticated):
                    for name in names:  # re-reading reveals the invalid token to the agent
                        self._changed((mount, name))
                return


class _Stop:
    """Stops a watch from another thread. `over` is set if the watch ended with an error."""

    def __init__(self) -> None:
        self.stopped = threading.Event()
        self.over = False
        self._watch: KvWatch | None = None

    def begin(self, watch: KvWatch) -> None:
        """Register the current watch, and close it if a stop was already requested."""
        self._watch = watch
        if self.stopped.is_set():
            watch.close()

    def stop(self) -> None:
        """Stop the watch."""
        self.stopped.set()
        if self._watch is not None:
            self._watch.close()


def _pair(member: str) -> tuple[str, str]:
    name, equals, value = member.partition("=")
    if not equals:
        raise TemplateError("parameters after a path must have the form name=value")
    return name, value
