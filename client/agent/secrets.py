"""The secrets that templates and `holdfast run` use. Connects their schedule to requests and watches."""

import contextlib
import copy
import math
import threading
import time
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping
from concurrent.futures import Future, wait
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

from holdfast.client.agent.certificates import IncompleteCertificate, issued_certificate
from holdfast.client.agent.change_signal import SIGNAL_CHECK_S
from holdfast.client.agent.sources import Key, Place, Secret, Sources, ignore_countdown, log
from holdfast.client.agent.watches import RETRY_S, Watches
from holdfast.client.renewal import background
from holdfast.client.renewal.schedule import STALE_S, Backoff, Graph, Request, Settling, State, Value, is_tolerated
from holdfast.common import json_codec
from holdfast.common.gotemplate.lexer import TemplateError
from holdfast.common.gotemplate.values import JsonNumber, Struct, is_number
from holdfast.proto.errors import HoldfastError, NotFound, PermissionDenied, Unauthenticated

if TYPE_CHECKING:
    from holdfast.client.sync import Client

__all__ = ["RETRY_S", "Failure", "Key", "Pending", "Secrets", "Watches", "log"]

FIRST_READS_S = 0.25
"""How long a cycle waits in total for new secrets. Otherwise a template would be rendered once for each of them."""

_EMPTY_WRITE = (("", ""),)
"""The parameters in the key of a write without data, which must differ from the key of a read."""


class Pending(Exception):
    """A secret has no usable value yet. Its readers are affected when its request ends."""


class Failure(NamedTuple):
    """A failing secret. attempts: its consecutive failed reads.

    remaining_s: how long its last good value is used. It is infinite for a static role before its scheduled rotation.
    """

    error: HoldfastError
    attempts: int
    remaining_s: float


class Secrets:
    """Reads, caches, renews and watches secrets. Use it from one thread at a time.

    Results take effect in `begin`, so that all readers in a cycle get the same value of a secret.

    clock: returns monotonic seconds.
    wall_clock: returns Unix time.
    news: called from any thread when a cycle has work.
    interval_s, renew_at, stale_s, vault_timing: as in AgentSettings.
    on_error: called in a cycle with the error of each failed request.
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
        stale_s: float = STALE_S,
        vault_timing: bool = False,
        backoff: Backoff | None = None,
        on_error: Callable[[HoldfastError], None] = lambda _: None,
    ) -> None:
        self._sources = Sources(
            client=client,
            clock=clock,
            wall_clock=wall_clock,
            interval_s=interval_s,
            renew_at=renew_at,
            vault_timing=vault_timing,
        )
        self._graph = Graph[Key, Secret](backoff or Backoff(min_s=RETRY_S), stale_s)
        self._clock = clock
        self._news = news
        self._on_error = on_error
        self._results: dict[Key, tuple[Request[Secret], Future[Value[Secret]]]] = {}
        self._is_blocking = True
        self._began_s = clock()
        self._wait_s = FIRST_READS_S
        self._used: set[Key] = set()
        """The secrets that the current reader has used in this cycle."""
        self._certificates_requested: set[Key] = set()
        self._changed: set[Place] = set()
        self._lock = threading.Lock()
        self._watches = Watches(client, self._has_changed, news)
        self._watch_update = Settling()

    def stop_blocking(self) -> None:
        """From now on, raise Pending instead of waiting for a slow request, and call `news` when it has ended."""
        self._is_blocking = False

    # --- template functions

    def secret(self, path: str, *parameters: str) -> Struct:
        """Read a secret or, with `name=value` parameters, write to the path and return the response."""
        secret = self._get(_key(path, parameters))
        if isinstance(secret.fields, Struct):
            raise IncompleteCertificate(secret.fields)
        return Struct({"RequestID": secret.request_id, **secret.fields, "Data": _template_value(secret.fields["Data"])})

    def fields(self, mount: str, name: str, *, versioned: bool) -> Mapping[str, Any]:
        """Return a secret's fields. `versioned` says whether its mount is KV version 2."""
        data: Mapping[str, Any] = self._get(self._locate(mount, name, versioned=versioned)).fields["Data"]
        return data["data"] if versioned else data

    def add_fields(self, mount: str, name: str, fields: Mapping[str, Any], *, versioned: bool) -> None:
        """Add a KV secret that the caller has just read, so that `fields` needs no request until it is due."""
        key = self._locate(mount, name, versioned=versioned)
        secret = Secret({"Data": {"data": fields} if versioned else fields}, place=self._sources.located[key])
        self._insert(key, Value(content=secret, due_s=self._clock() + self._sources.interval_s))

    def names(self, path: str) -> list[str]:
        """List the keys under a path."""
        return list(self._get((path.strip().strip("/") + "/", ())).fields["keys"])

    def certificate(self, path: str, *parameters: str, destination: str = "") -> Struct:
        """Return the result of `pkiCert`. Only the first request after a start reuses the destination's certificate.

        Templates that pass the same arguments share one certificate, so that a key in one file fits the certificate in
        another."""
        key = _key(path, parameters or ("",))
        is_first = key not in self._certificates_requested and key not in self._graph.inputs
        self._certificates_requested.add(key)
        if is_first and (stored := self._sources.load_certificate(key, destination)) is not None:
            self._insert(key, stored)
        fields = self._get(key).fields
        return fields if isinstance(fields, Struct) else issued_certificate(fields["Data"])

    # --- the render cycle

    def begin(self) -> None:
        """Start a cycle: record the results and changes that have arrived, and send the requests that are due."""
        self._used = set()
        self._wait_s = FIRST_READS_S
        with self._lock:
            changed = self._changed
            self._changed = set()
        for key, value in self._values():
            if value.content.place in changed:
                self._graph.inputs[key].refresh()
        for key, request in self._due_requests():
            self._send(key, request)

    def take_affected(self) -> set[Hashable]:
        """Return the readers whose secrets have changed, failed, recovered or expired since the last call."""
        return self._graph.take_affected(self._clock())

    @contextlib.contextmanager
    def reading(self, reader: Hashable) -> Iterator[None]:
        """Record a reader's secrets. If it fails, it also keeps its earlier ones, whose leases are still in use."""
        try:
            yield
        except BaseException:
            self._used |= self._graph.keys_of(reader)
            raise
        finally:
            self._graph.depend(reader, self._used)
            self._used = set()

    def end(self, *, all_filled: bool) -> None:
        """End a cycle: evict unused secrets, and watch the rest.

        Secrets that were restored, or used outside `reading`, belong to the reader None until `all_filled`.
        """
        self._graph.depend(None, self._used if all_filled else self._used | self._graph.keys_of(None))
        self._graph.remove_unused()
        if self._watch_update.admits(self._clock(), is_wanted=True, is_settling=self.is_settling):
            self._watches.watch(set(self._watchable_places()))

    def state(self, reader: Hashable) -> State:
        """Return the worst state of a reader's secrets."""
        states = [State.CURRENT]
        for key in self._graph.keys_of(reader):
            source = self._graph.inputs[key]
            states.append(source.state(self._clock()))
            if source.value and (place := source.value.content.place) and self._watches.is_interrupted(place):
                states.append(State.STALE)
        return max(states)

    def failure(self, reader: Hashable = None) -> Failure | None:
        """Describe the reader's secret that has failed most often, if any is failing."""
        sources = (self._graph.inputs[key] for key in sorted(self._graph.keys_of(reader)))
        failures = [
            Failure(source.error, source.failed_reads, max(0.0, source.usable_until_s - self._clock()))
            for source in sources
            if source.error is not None
        ]
        return max(failures, key=lambda failure: failure.attempts, default=None)

    @property
    def is_settling(self) -> bool:
        """Whether a healthy secret is about to deliver a result."""
        return self._graph.is_settling(self._clock())

    @property
    def leased(self) -> bool:
        """Whether any cached secret has a lease."""
        return any(value.content.lease_id for _, value in self._values())

    @property
    def leased_until_s(self) -> float:
        """When the first of the cached leases ends."""
        return min((value.expires_s for _, value in self._values() if value.content.lease_id), default=math.inf)

    def renew(self) -> list[str]:
        """Renew the leases that are due, and evict the secrets that have no lease.

        This replaces `begin` for a caller that keeps leases alive but does not read secrets again. Returns the paths
        whose leases can no longer be renewed. They are evicted, so each is reported once.
        """
        for key, value in self._values():
            if not value.content.lease_id:
                del self._graph.inputs[key]
        ending = []
        for key, request in self._due_requests():
            if request.renews is None:
                del self._graph.inputs[key]
                ending.append(key[0])
            else:
                self._send(key, request)
        return ending

    @property
    def due_s(self) -> float:
        """The clock time at which the next cycle is due, unless `news` is called earlier."""
        return min(self._graph.next_s(self._began_s), self._watch_update.due_s)

    def clear_leases(self) -> None:
        """Replace all leased secrets, because their token was replaced and its leases expire with it."""
        for source in self._graph.inputs.values():
            if source.request is not None or isinstance(source.error, Unauthenticated | PermissionDenied):
                source.restart()
        for key, value in self._values():
            if value.content.lease_id or value.content.fields.get("Auth"):
                self._graph.discard(key)

    def retry(self) -> None:
        """End the backoff of all failed secrets."""
        for source in self._graph.inputs.values():
            if source.failures:
                source.refresh()

    def export(self, offset_s: float) -> list[dict[str, Any]]:
        """Return the leased secrets as JSON values. offset_s: converts a clock time to Unix time."""
        return [
            {
                "path": path,
                "parameters": dict(parameters),
                "value": {"RequestID": value.content.request_id, **value.content.fields},
                "due_s": max(0.0, value.due_s + offset_s),
                "ends_s": value.expires_s + offset_s,
            }
            for (path, parameters), value in self._values()
            if value.content.lease_id and not value.content.fields["Auth"] and math.isfinite(value.expires_s)
            if self._clock() < self._graph.inputs[path, parameters].usable_until_s
        ]

    def restore(self, exported: Iterable[Mapping[str, Any]], offset_s: float) -> None:
        """Add the secrets that another agent exported. Renewable ones are renewed first, in case they were revoked."""
        for entry in exported:
            key = entry["path"], tuple(sorted(entry["parameters"].items()))
            fields = entry["value"]
            value = Value(
                content=Secret(fields),
                due_s=-math.inf if fields["Renewable"] else entry["due_s"] - offset_s,
                expires_s=entry["ends_s"] - offset_s,
                is_renewable=fields["Renewable"],
            )
            self._insert(key, value)
            if value.due_s <= self._clock():
                self._graph.inputs[key].await_result()
        self._graph.depend(None, set(self._graph.inputs))

    def discard_certificate(self, incomplete: IncompleteCertificate) -> None:
        """Evict a certificate that came from a destination file, so that a new one is issued."""
        for key, value in self._values():
            if value.content.fields is incomplete.certificate:
                self._graph.discard(key)

    def use_client(self, client: Client) -> None:
        """Send further requests through another client. Watches resume at the end of the next render cycle."""
        self.close()
        self._sources.client = client
        self._watches = Watches(client, self._has_changed, self._news)
        for source in self._graph.inputs.values():
            if source.request is not None or source.failures:
                source.restart()

    def close(self) -> None:
        """Stop all watches."""
        self._watches.watch(set())

    # --- internals

    def _locate(self, mount: str, name: str, *, versioned: bool) -> Key:
        """Return the key of a secret, and record that its mount needs no lookup."""
        key = f"{mount}/data/{name}" if versioned else f"{mount}/{name}", ()
        self._sources.located[key] = (mount, name) if versioned else None
        return key

    def _has_changed(self, place: tuple[str, str]) -> None:
        with self._lock:
            self._changed.add(place)
        self._news()

    def _values(self) -> list[tuple[Key, Value[Secret]]]:
        return [(key, source.value) for key, source in self._graph.inputs.items() if source.value is not None]

    def _watchable_places(self) -> Iterator[Place]:
        """Omit the secrets whose reads are rejected, because one of them would end the stream of the others."""
        for key, value in self._values():
            error = self._graph.inputs[key].error
            if value.content.place is not None and (error is None or is_tolerated(error)):
                yield value.content.place

    def _insert(self, key: Key, value: Value[Secret]) -> None:
        self._graph.add(key).start(self._clock())
        self._graph.succeed(key, value)

    def _get(self, key: Key) -> Secret:
        """Return a secret's usable value, or raise its error or Pending."""
        self._used.add(key)
        is_new = key not in self._graph.inputs
        source = self._graph.add(key)
        if self._is_blocking and source.state(self._clock()) is State.PENDING:
            self._send(key, source.start(self._clock()))
        elif is_new and self._wait_s > 0:
            began_s = time.monotonic()
            wait([self._send(key, source.start(self._clock()))], self._wait_s)
            self._wait_s -= time.monotonic() - began_s
            self._collect(key)
        if source.value is not None and source.state(self._clock()) <= State.STALE:
            return source.value.content
        if source.error is not None:
            raise copy.copy(source.error)  # a caller may add to the message
        raise Pending

    def _due_requests(self) -> Iterator[tuple[Key, Request[Secret]]]:
        """Record the results that have arrived, and yield the requests to send."""
        for key in list(self._results):
            self._collect(key)
        self._began_s = self._clock()
        yield from self._graph.start_due(self._began_s)
        if self._is_blocking:  # a renewal may just have shown that its lease must be replaced
            yield from self._graph.start_due(self._began_s)

    def _send(self, key: Key, request: Request[Secret]) -> Future[Value[Secret]]:
        if request.renews is None:
            result = background.start(partial(self._sources.fetch, key), self._news)
        else:
            result = background.start(partial(self._sources.renew, request.renews), self._news)
        self._results[key] = request, result
        if self._is_blocking:
            while not result.done():
                wait([result], SIGNAL_CHECK_S)
            self._collect(key)
        return result

    def _collect(self, key: Key) -> None:
        request, result = self._results[key]
        if not result.done():
            return
        del self._results[key]
        source = self._graph.inputs.get(key)
        if source is None or source.request is not request:
            return
        try:
            self._graph.succeed(key, ignore_countdown(source.value, result.result()))
        except HoldfastError as error:
            self._graph.fail(key, error, self._clock())
            if isinstance(error, NotFound):
                source.withhold()
            self._on_error(error)


def _key(path: str, parameters: tuple[str, ...]) -> Key:
    """Return the cache key of a request. Empty parameters are skipped, and spaces around names and values removed."""
    pairs = [parameter.partition("=") for parameter in parameters if parameter]
    if not all(equals for _, equals, _ in pairs):
        raise TemplateError("parameters after a path must have the form name=value")
    data = {name.strip(): value.strip() for name, _, value in pairs}
    return path.strip().strip("/"), tuple(sorted(data.items())) or (_EMPTY_WRITE if parameters else ())


def _template_value(value: Any) -> Any:
    """Copy JSON data for a template, which may modify the copy, and convert its numbers as Go does."""
    if isinstance(value, Mapping):
        return {name: _template_value(element) for name, element in value.items()}
    if isinstance(value, list):
        return [_template_value(element) for element in value]
    return JsonNumber(json_codec.dumps(value)) if is_number(value) else value
