"""The cache of secrets that templates use.

Each secret is read once for all templates. It is read again when its lease nears expiry, when a watch reports a change,
or after the polling interval.
"""

from __future__ import annotations

import contextlib
import logging
import math
import threading
from collections.abc import Callable, Hashable, Iterable, Mapping
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import parse_qsl

from holdfast.client.agent.certificates import IncompleteCertificate, issued_certificate, stored_certificate
from holdfast.client.agent.fetcher import Fetcher, Pending
from holdfast.client.cache_watch_plan import WATCHED_MAX
from holdfast.client.renewal import RENEW_AT, TRANSIENT_ERRORS
from holdfast.client.results import KvEventKind, LogicalResponse
from holdfast.common import json_codec
from holdfast.common.gotemplate.lexer import TemplateError
from holdfast.common.gotemplate.values import JsonNumber, StringMap, Struct, is_number
from holdfast.common.kv_paths import KvPath
from holdfast.proto.errors import (
    HoldfastError,
    NotFound,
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
"""A cache key: a path, and the parameters of a write."""

_EMPTY_WRITE = (("", ""),)
"""The parameters in the key of a write without data, which must differ from the key of a read."""


@dataclass
class _CachedSecret:
    """A cached secret.

    value: the response, by the field names that templates use.
    due_s: the clock time at which to renew or re-read it.
    expires_at_s: the clock time at which its lease expires.
    place: its mount and name, if it can be watched.
    asked: whether a template has used it since the last `begin`.
    stored: it is a certificate from a destination file, and `value` is the result of `pkiCert`.
    is_renewing: its renewal is pending.
    """

    value: Mapping[str, Any] = field(repr=False)
    due_s: float
    lease_id: str = ""
    lease_s: float = 0
    expires_at_s: float = 0
    renewable: bool = False
    place: tuple[str, str] | None = None
    asked: bool = True
    stored: bool = False
    is_renewing: bool = False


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
        self._certificates_requested: set[Key] = set()
        self._changed: set[tuple[str, str]] = set()
        self._lock = threading.Lock()
        self._watches = Watches(client, self._has_changed)
        self._watched: set[tuple[str, str]] = set()
        self._fetcher = Fetcher(lambda: self._client.logical.read("sys/internal/ui/mounts"), news)

    def stop_blocking(self) -> None:
        """From now on, raise Pending instead of waiting for a slow request, and call `news` when it has ended."""
        self._fetcher.is_blocking = False

    # --- template functions

    def secret(self, path: str, *parameters: str) -> Struct:
        """Read a secret or, with `name=value` parameters, write to the path and return the response."""
        key = _key(path, parameters)
        entry = self._cache.get(key)
        if entry is None:
            entry = self._cache[key] = self._write(key) if parameters else self._read(key)
        entry.asked = True
        if entry.stored:
            raise IncompleteCertificate(entry.value)
        return Struct({**entry.value, "Data": _template_value(entry.value["Data"])})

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
        path = path.strip().strip("/")
        key = f"{path}/", ()
        entry = self._cache.get(key)
        if entry is None:
            mount, versioned = self._mount_of(path)
            if versioned and not key[0].startswith(f"{mount}/metadata/"):
                path = f"{mount}/metadata{path.removeprefix(mount)}"
            try:
                listing = self._fetcher.fetch(("list", path), partial(self._client.logical.list, f"{path}/")).data or {}
            except NotFound:
                listing = {}
            entry = self._cache[key] = _CachedSecret(
                {"keys": sorted(listing.get("keys", []))}, self._clock() + self._interval_s
            )
        entry.asked = True
        return list(entry.value["keys"])

    def certificate(self, path: str, *parameters: str, destination: str = "") -> Struct:
        """Return the result of `pkiCert`. Only the first request after a start reuses the destination's certificate.

        Templates that pass the same arguments share one certificate, so that a key in one file fits the certificate in
        another."""
        key = _key(path, parameters)
        entry = self._cache.get(key)
        if entry is None:
            stored = None if key in self._certificates_requested else self._load_certificate(key, destination)
            self._certificates_requested.add(key)
            entry = self._cache[key] = stored or self._write(key)
        entry.asked = True
        return entry.value if isinstance(entry.value, Struct) else issued_certificate(entry.value["Data"])

    # --- the render cycle

    def begin(self) -> None:
        """Start a render cycle: renew the leases that are due, and evict changed or expiring secrets."""
        with self._lock:
            changed, self._changed = self._changed, set()
        for place in changed:
            self._fetcher.discard(("watched", place))  # a pending read may return the value before the change
        self._fetcher.begin(retry=bool(changed))
        for key, entry in list(self._cache.items()):
            entry.asked = False
            if entry.place in changed or (entry.due_s <= self._clock() and not self._renewed(entry)):
                del self._cache[key]

    def end(self, *, all_filled: bool) -> None:
        """End a render cycle: evict unused secrets if all templates were rendered, and watch the rest."""
        if all_filled:
            self._cache = {key: entry for key, entry in self._cache.items() if entry.asked}
        places = {entry.place for entry in self._cache.values() if entry.place is not None}
        # A new watch reports all its secrets as changed, so one that is being read again must stay watched.
        self._watched = places | self._watched if self._fetcher.has_pending else places
        self._watches.watch(self._watched)

    @property
    def leased(self) -> bool:
        """Whether any cached secret has a lease."""
        return any(entry.lease_id for entry in self._cache.values())

    def renew(self) -> list[str]:
        """Renew the leases that are due, and evict the secrets that have no lease.

        This replaces `begin` for a caller that keeps leases alive but does not read secrets again. Returns the paths
        whose leases can no longer be renewed. They are evicted, so each is reported once.
        """
        self._fetcher.begin()
        self._cache = {key: entry for key, entry in self._cache.items() if entry.lease_id}
        due = [key for key, entry in self._cache.items() if entry.due_s <= self._clock() and not self._renewed(entry)]
        for key in due:
            del self._cache[key]
        return [path for path, _ in due]

    @property
    def due_s(self) -> float:
        """The clock time at which a cached secret is next due to be renewed or read again."""
        times = (entry.expires_at_s if entry.is_renewing else entry.due_s for entry in self._cache.values())
        return min(times, default=self._clock() + self._interval_s)

    def clear_leases(self) -> None:
        """Evict all leased secrets, because their token was replaced and its leases expire with it."""
        self._fetcher.discard_all()
        self._cache = {
            key: entry for key, entry in self._cache.items() if not entry.lease_id and not entry.value.get("Auth")
        }

    def export(self, offset_s: float) -> list[dict[str, Any]]:
        """Return the leased secrets as JSON values. offset_s: converts a clock time to Unix time."""
        return [
            {
                "path": path,
                "parameters": dict(parameters),
                "value": entry.value,
                "due_s": entry.due_s + offset_s,
                "ends_s": entry.expires_at_s + offset_s,
            }
            for (path, parameters), entry in self._cache.items()
            if entry.lease_id and not entry.value["Auth"]
        ]

    def restore(self, exported: Iterable[Mapping[str, Any]], offset_s: float) -> None:
        """Add the secrets that another agent exported. Renewable ones are due at once, in case they were revoked."""
        for entry in exported:
            value = entry["value"]
            self._cache[entry["path"], tuple(sorted(entry["parameters"].items()))] = _CachedSecret(
                value,
                due_s=-math.inf if value["Renewable"] else entry["due_s"] - offset_s,
                lease_id=value["LeaseID"],
                lease_s=value["LeaseDuration"],
                expires_at_s=entry["ends_s"] - offset_s,
                renewable=value["Renewable"],
            )

    def discard_certificate(self, incomplete: IncompleteCertificate) -> None:
        """Evict a certificate that came from a destination file, so that a new one is issued."""
        self._cache = {key: entry for key, entry in self._cache.items() if entry.value is not incomplete.certificate}

    def use_client(self, client: Client) -> None:
        """Send further requests through another client. Watches resume at the end of the next render cycle."""
        self.close()
        self._fetcher.discard_all()
        self._client, self._watches = client, Watches(client, self._has_changed)

    def close(self) -> None:
        """Stop all watches."""
        self._watches.watch(set())

    # --- internals

    def _has_changed(self, place: tuple[str, str]) -> None:
        with self._lock:
            self._changed.add(place)
        self._news()

    def _renewed(self, entry: _CachedSecret) -> bool:
        """Renew a lease. Return False if it cannot be renewed for at least half its original TTL."""
        if not entry.renewable:
            return False
        data = {"lease_id": entry.lease_id, "increment": int(entry.lease_s)}
        renew = partial(self._client.logical.write, "sys/leases/renew", data)
        entry.is_renewing = False
        try:
            response, renewed_s = self._fetcher.fetch(("renew", entry.lease_id), lambda: (renew(), self._clock()))
        except Pending:
            entry.is_renewing = True
            return self._clock() < entry.expires_at_s
        except HoldfastError as error:
            if isinstance(error, TRANSIENT_ERRORS) and self._clock() + RETRY_S < entry.expires_at_s:
                entry.due_s = self._clock() + RETRY_S  # still valid: retry when the cluster is back
                return True
            log.info("a lease was not renewed, so its secret is read again: %s", error.message)
            return False
        if response.lease_duration_s < entry.lease_s / 2:
            return False  # near its maximum TTL
        entry.due_s = renewed_s + response.lease_duration_s * RENEW_AT
        entry.expires_at_s = renewed_s + response.lease_duration_s
        return self._clock() < entry.expires_at_s

    def _write(self, key: Key) -> _CachedSecret:
        path, data = key[0], dict[str, Any](pair for pair in key[1] if pair[0])
        mount, versioned = self._mount_of(path)
        if versioned:
            path, data = _versioned_path(mount, path), {"data": data}
        write = partial(self._client.logical.write, ignore_unknown=True)
        return self._fetch_entry(("write", key), lambda: self._to_entry(write(path, data), None))

    def _load_certificate(self, key: Key, destination: str) -> _CachedSecret | None:
        """Return the certificate in a destination file, unless it is due to be replaced."""
        content = ""
        with contextlib.suppress(OSError):
            if Path(destination).is_file():
                content = Path(destination).read_text(errors="replace")
        stored = stored_certificate(content, dict(key[1]))
        if stored is None:
            return None
        replace_at_s = stored.not_before_s + (stored.not_after_s - stored.not_before_s) * self._renew_at
        remaining_s = replace_at_s - self._wall_clock()
        return _CachedSecret(stored.value, self._clock() + remaining_s, stored=True) if remaining_s > 0 else None

    def _read(self, key: Key) -> _CachedSecret:
        path, _, query = key[0].partition("?")
        parameters, mount, versioned = dict(parse_qsl(query)), *self._mount_of(path)
        place = None
        if versioned:
            path = _versioned_path(mount, path)
            if path.startswith(f"{mount}/data/") and not parameters:
                place = mount, path.removeprefix(f"{mount}/data/")
        return self._read_at(path, place, parameters)

    def _read_at(
        self, path: str, place: tuple[str, str] | None, asked: Mapping[str, str] | None = None
    ) -> _CachedSecret:
        key = ("watched", place) if place else ("read", path, *(asked or {}).items())
        return self._fetch_entry(key, partial(self._send_read, path, place, asked))

    def _fetch_entry(self, key: Hashable, send: Callable[[], _CachedSecret]) -> _CachedSecret:
        """Return a request's result. One that was pending can have expired since, while the agent's login failed."""
        now = self._clock()
        entry = self._fetcher.fetch(key, send)
        return self._fetcher.fetch(key, send) if entry.lease_s and entry.expires_at_s <= now else entry

    def _send_read(self, path: str, place: tuple[str, str] | None, asked: Mapping[str, str] | None) -> _CachedSecret:
        response = self._client.logical.read(path, asked or None)
        data = response.data or {}
        deleted = data.get("data") is None and (place is not None or data.keys() == {"data", "metadata"})
        if deleted or (response.data is None and not response.auth):
            raise NotFound(f"there is no secret at {path}.")
        return self._to_entry(response, place)

    def _to_entry(self, response: LogicalResponse, place: tuple[str, str] | None) -> _CachedSecret:
        value = {
            "RequestID": response.request_id,
            "LeaseID": response.lease_id,
            "LeaseDuration": response.lease_duration_s,
            "Renewable": response.renewable,
            "Data": response.data or {},
            "Warnings": list(response.warnings),
            "Auth": _auth_struct(response.auth) if response.auth else None,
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

        A token or a certificate is cached until it nears expiry, a static credential until its next rotation, and
        anything else for the polling interval.
        """
        data = response.data or {}
        if token_s := (response.auth or {}).get("lease_duration"):
            return float(token_s) * self._renew_at
        if "certificate" in data and isinstance(due := data.get("expiration"), int):
            return max(1.0, (due - self._wall_clock()) * self._renew_at)
        rotates = "rotation_period" in data or "rotation_schedule" in data
        if rotates and isinstance(ttl := data.get("ttl"), int):
            return ttl + 1.0
        return self._interval_s

    def _mount_of(self, path: str) -> tuple[str, bool]:
        """Return a path's mount and whether it is KV version 2, or (path, False) if the mount cannot be looked up."""
        if path not in self._mounts:
            look_up = partial(self._client.logical.read, f"sys/internal/ui/mounts/{path}")
            try:
                mount = self._fetcher.fetch(("mount", path), look_up, needs_only_cluster=True).data or {}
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


def _key(path: str, parameters: tuple[str, ...]) -> Key:
    """Return the cache key of a request. Empty parameters are skipped, and spaces around names and values removed."""
    pairs = [parameter.partition("=") for parameter in parameters if parameter]
    if not all(equals for _, equals, _ in pairs):
        raise TemplateError("parameters after a path must have the form name=value")
    data = {name.strip(): value.strip() for name, _, value in pairs}
    return path.strip().strip("/"), tuple(sorted(data.items())) or (_EMPTY_WRITE if parameters else ())


def _versioned_path(mount: str, path: str) -> str:
    """Insert `data/` into a path of a KV version 2 mount, unless the path already names an endpoint."""
    return KvPath(f"{mount}/", path.removeprefix(mount).strip("/")).template_path()


def _template_value(value: Any) -> Any:
    """Copy JSON data for a template, which may modify the copy, and convert its numbers as Go does."""
    if isinstance(value, Mapping):
        return {name: _template_value(element) for name, element in value.items()}
    if isinstance(value, list):
        return [_template_value(element) for element in value]
    return JsonNumber(json_codec.dumps(value)) if is_number(value) else value


def _auth_struct(auth: Mapping[str, Any]) -> Struct:
    """Return a response's `auth` with Vault Agent's field names. The API's own names work too."""
    fields = {
        "ClientToken": auth.get("client_token", ""),
        "Accessor": auth.get("accessor", ""),
        "Policies": auth.get("policies") or [],
        "Metadata": StringMap(auth.get("metadata") or {}),
        "LeaseDuration": auth.get("lease_duration", 0),
        "Renewable": auth.get("renewable", False),
    }
    return Struct(fields, hidden=auth)
