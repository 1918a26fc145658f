"""The secrets that templates ask for: each read once for all of them, kept as long as it holds, and read anew when its
lease nears its end, when a watch says that it has changed, or after a while.
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any
from urllib.parse import parse_qsl

from holdfast.client.cache_watch_plan import WATCHED_MAX
from holdfast.client.renewal import PASSING, RENEW_AT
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
"""A path with the members that go with it."""


@dataclass
class _Held:
    """value: as templates see it. due_s: when it is looked at again. ends_s: when its lease ends. place: mount and
    name, where it can be watched. asked: whether a template has asked for it since the last `begin`."""

    value: Mapping[str, Any] = field(repr=False)
    due_s: float
    lease_id: str = ""
    lease_s: float = 0
    ends_s: float = 0
    renewable: bool = False
    place: tuple[str, str] | None = None
    asked: bool = True


class Secrets:
    """See the module. clock: monotonic seconds; wall_clock: Unix seconds. news: called, from any thread, when a secret
    may have changed. interval_s, renew_at: see AgentSettings."""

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
        self._held: dict[Key, _Held] = {}
        self._mounts: dict[str, tuple[str, bool]] = {}
        self._changed: set[tuple[str, str]] = set()
        self._lock = threading.Lock()
        self._watches = Watches(client, self._has_changed)
        self._away: HoldfastError | None = None

    # --- what templates call

    def secret(self, path: str, *members: str) -> Mapping[str, Any]:
        """A secret by its path; with members, `name=value`, what a write answers."""
        key = path.strip("/"), tuple(_pair(member) for member in members)
        held = self._held.get(key)
        if held is None:
            held = self._held[key] = self._written(key) if members else self._read(key)
        held.asked = True
        return held.value

    def fields(self, mount: str, name: str, *, versioned: bool) -> Mapping[str, Any]:
        """The fields of a secret. versioned: whether its mount keeps versions."""
        path = f"{mount}/data/{name}" if versioned else f"{mount}/{name}"
        held = self._held.get((path, ()))
        if held is None:
            held = self._held[path, ()] = self._read_at(path, (mount, name) if versioned else None)
        held.asked = True
        data: Mapping[str, Any] = held.value["Data"]
        return data["data"] if versioned else data

    def names(self, path: str) -> list[str]:
        """The names below a path."""
        key = path.strip("/") + "/", ()
        held = self._held.get(key)
        if held is None:
            try:
                found = self._asked(self._client.logical.list, key[0]).data or {}
            except NotFound:
                found = {}
            held = self._held[key] = _Held({"keys": sorted(found.get("keys", []))}, self._clock() + self._interval_s)
        held.asked = True
        names: list[str] = held.value["keys"]
        return names

    def certificate(self, path: str, *members: str) -> Mapping[str, Any]:
        """A certificate by the path that issues it, as `pkiCert` has it."""
        data = self.secret(path, *members)["Data"]
        chain = [data["certificate"], *(data.get("ca_chain") or ([data["issuing_ca"]] if "issuing_ca" in data else []))]
        found = {"Cert": data["certificate"], "Key": data.get("private_key", ""), "CA": data.get("issuing_ca", "")}
        return {**found, "CAChain": chain[1:], "Pem": "\n".join([data["certificate"], found["Key"]]), "Data": found}

    # --- what the agent calls

    def begin(self) -> None:
        """Templates are filled next."""
        self._away = None
        with self._lock:
            changed, self._changed = self._changed, set()
        for key, held in list(self._held.items()):
            held.asked = False
            if held.place in changed or (held.due_s <= self._clock() and not self._renewed(held)):
                del self._held[key]

    def end(self, *, all_filled: bool) -> None:
        """Templates were filled: forget what none has asked for, unless one got stuck before it could, and watch the
        rest."""
        if all_filled:
            self._held = {key: held for key, held in self._held.items() if held.asked}
        self._watches.watch({held.place for held in self._held.values() if held.place is not None})

    @property
    def leased(self) -> bool:
        """Whether any of them has a lease."""
        return any(held.lease_id for held in self._held.values())

    def renew(self) -> list[str]:
        """In the place of `begin`, for who goes on with what there is: let leases live longer, and forget the rest. The
        paths of those that cannot live longer, once."""
        self._away = None
        self._held = {key: held for key, held in self._held.items() if held.lease_id}
        ends = [key for key, held in self._held.items() if held.due_s <= self._clock() and not self._renewed(held)]
        for key in ends:
            del self._held[key]
        return [path for path, _ in ends]

    @property
    def due_s(self) -> float:
        """When `begin` has something to do, by the clock."""
        return min((held.due_s for held in self._held.values()), default=self._clock() + self._interval_s)

    def forget_leases(self) -> None:
        """The token has ended, and with it all leases that were given to it."""
        self._held = {key: held for key, held in self._held.items() if not held.lease_id}

    def close(self) -> None:
        """Watch no more."""
        self._watches.watch(set())

    # --- how

    def _has_changed(self, place: tuple[str, str]) -> None:
        with self._lock:
            self._changed.add(place)
        self._news()

    def _asked(self, ask: Callable[..., LogicalResponse], *what: Any) -> LogicalResponse:
        """Ask the cluster. While it is away, one question finds that out, in the time that a call may take; the others
        of the same round are not asked."""
        if self._away is not None:
            raise Unavailable(self._away.message)
        try:
            return ask(*what)
        except (Unavailable, OutcomeUnknown) as error:
            self._away = error
            raise

    def _renewed(self, held: _Held) -> bool:
        """Let a lease live longer; whether that was possible and worth it."""
        if not held.renewable:
            return False
        try:
            data = {"lease_id": held.lease_id, "increment": int(held.lease_s)}
            answer = self._asked(self._client.logical.write, "sys/leases/renew", data)
        except HoldfastError as error:
            if isinstance(error, PASSING) and self._clock() + RETRY_S < held.ends_s:
                held.due_s = self._clock() + RETRY_S  # it lives yet, and the cluster comes back
                return True
            log.info("a lease was not renewed, so its secret is read anew: %s", error.message)
            return False
        if answer.lease_duration_s < held.lease_s / 2:
            return False  # it nears the longest that it may live
        held.due_s = self._clock() + answer.lease_duration_s * RENEW_AT
        held.ends_s = self._clock() + answer.lease_duration_s
        return True

    def _written(self, key: Key) -> _Held:
        return self._as_held(self._asked(self._client.logical.write, key[0], dict(key[1])), None)

    def _read(self, key: Key) -> _Held:
        path, _, query = key[0].partition("?")
        asked, mount, versioned = dict(parse_qsl(query)), *self._mount_of(path)
        place = None
        if versioned:
            name = path.removeprefix(mount).strip("/")
            if not name.startswith(("metadata/", "subkeys/")) and name != "config":
                name = name.removeprefix("data/")
                path, place = f"{mount}/data/{name}", None if asked else (mount, name)
        return self._read_at(path, place, asked)

    def _read_at(self, path: str, place: tuple[str, str] | None, asked: Mapping[str, str] | None = None) -> _Held:
        answer = self._asked(self._client.logical.read, path, asked or None)
        if answer.data is None or (place is not None and answer.data.get("data") is None):
            raise NotFound(f"there is no secret at {path}.")
        return self._as_held(answer, place)

    def _as_held(self, answer: LogicalResponse, place: tuple[str, str] | None) -> _Held:
        value = {
            "Data": answer.data or {},
            "LeaseID": answer.lease_id,
            "LeaseDuration": answer.lease_duration_s,
            "Renewable": answer.renewable,
            "RequestID": answer.request_id,
            "Warnings": list(answer.warnings),
            "Auth": answer.auth,
            "WrapInfo": answer.wrap_info,
        }
        lease_s = float(answer.lease_duration_s) if answer.lease_id else 0.0
        wait_s = lease_s * (RENEW_AT if answer.renewable else self._renew_at) if lease_s else self._own_time_s(answer)
        now = self._clock()
        return _Held(value, now + wait_s, answer.lease_id, lease_s, now + lease_s, answer.renewable, place)

    def _own_time_s(self, answer: LogicalResponse) -> float:
        """How long what has no lease holds: a certificate until it nears its end, a password that is rotated until it
        is, everything else for the interval."""
        data = answer.data or {}
        if "certificate" in data and isinstance(ends := data.get("expiration"), int):
            return max(1.0, (ends - self._wall_clock()) * self._renew_at)
        rotates = "rotation_period" in data or "rotation_schedule" in data
        if rotates and isinstance(ttl := data.get("ttl"), int):
            return ttl + 1.0
        return self._interval_s

    def _mount_of(self, path: str) -> tuple[str, bool]:
        """The mount of a path, and whether it keeps versions. Who may not see it is taken to know the whole path."""
        if path not in self._mounts:
            try:
                found = self._asked(self._client.logical.read, f"sys/internal/ui/mounts/{path}").data or {}
            except (NotFound, PermissionDenied, Unimplemented):
                return path, False
            versioned = found.get("type") == "kv" and (found.get("options") or {}).get("version") == "2"
            self._mounts[path] = str(found.get("path", "")).strip("/"), versioned
        return self._mounts[path]


class Watches:
    """Watches over the secrets in use, each over as many of one mount as it may name. changed: called with the mount
    and the name of one."""

    def __init__(self, client: Client, changed: Callable[[tuple[str, str]], None]) -> None:
        self._client = client
        self._changed = changed
        self._watched: dict[tuple[str, tuple[str, ...]], _Stop] = {}

    def watch(self, places: set[tuple[str, str]]) -> None:
        """Watch these, and nothing else."""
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
                            for name in names:  # which may have changed since it was read
                                self._changed((mount, name))
                        elif event.kind is not KvEventKind.HEARTBEAT:
                            self._changed((mount, event.path))
            except Unavailable:
                stop.stopped.wait(RETRY_S)
            except (HoldfastError, RuntimeError) as error:  # RuntimeError: the client is closed
                stop.over = True
                if not stop.stopped.is_set():
                    log.info("secrets below %s are not watched for now: %s", mount, error)
                if isinstance(error, Unauthenticated):
                    for name in names:  # reading them shows that the token has ended
                        self._changed((mount, name))
                return


class _Stop:
    """Ends a watch from another thread. over: whether it has ended by itself."""

    def __init__(self) -> None:
        self.stopped = threading.Event()
        self.over = False
        self._watch: KvWatch | None = None

    def begin(self, watch: KvWatch) -> None:
        """This is the watch from now on."""
        self._watch = watch
        if self.stopped.is_set():
            watch.close()

    def stop(self) -> None:
        """End it."""
        self.stopped.set()
        if self._watch is not None:
            self._watch.close()


def _pair(member: str) -> tuple[str, str]:
    name, equals, value = member.partition("=")
    if not equals:
        raise TemplateError("what goes with a path is written as name=value")
    return name, value
