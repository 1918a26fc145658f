"""Sends the requests of a render cycle, so that one that fails or hangs does not hold up the others."""

from __future__ import annotations

import copy
import threading
import time
from collections.abc import Callable, Hashable
from dataclasses import dataclass, field
from typing import Any, TypeVar

from holdfast.client.agent.change_signal import ChangeSignal
from holdfast.proto.errors import HoldfastError, OutcomeUnknown, Unavailable

T = TypeVar("T")

WAIT_S = 2.0
"""How long a cycle waits in total for requests that fail or hang. Files that change together are written together
unless a request takes longer."""

_UNAVAILABLE = (Unavailable, OutcomeUnknown)


class Pending(Exception):
    """A request continues in the background. A later cycle gets its result."""


@dataclass(repr=False)
class _Request:
    result: Any = None
    error: BaseException | None = None
    is_done: bool = False
    is_late: bool = False
    """The cycle has stopped waiting. Only the next one sees the result, so that all templates get it together."""
    done: ChangeSignal = field(default_factory=ChangeSignal)


class Fetcher:
    """Runs at most one request for each key. All methods must be called from one thread at a time.

    An error or a timeout does not show whether the cluster or only one mount's server is down. So after either, `probe`
    is sent before any new request. If it fails too, the remaining requests fail without being sent.

    The cycle waits for a slow request until the probe overtakes it. If the whole cluster is slow, no other template
    could proceed, and a template's first secrets could be due again before its last one arrives.

    probe: sends a request that needs only the cluster.
    on_result: called from any thread when a pending request has ended.
    """

    def __init__(self, probe: Callable[[], object], on_result: Callable[[], None]) -> None:
        self.is_blocking = True
        """Requests run in the caller's thread, and are never pending."""
        self.has_pending = False
        """This cycle has met a pending request."""
        self._probe = probe
        self._on_result = on_result
        self._lock = threading.Lock()
        self._requests: dict[Hashable, _Request] = {}
        self._outage: HoldfastError | None = None
        self._reset()

    def begin(self, *, retry: bool = False) -> None:
        """Start a cycle. One that receives late results repeats no failed request, unless `retry` is set.

        Otherwise two slow failures would keep restarting each other, without any backoff.
        """
        self.has_pending = False
        self._wait_s = WAIT_S
        arrived = [request for request in self._requests.values() if request.is_late and request.is_done]
        retry = retry or not arrived
        if retry:
            self._reset()
        self._requests = {
            key: request
            for key, request in self._requests.items()
            if request.is_late or (request.error is not None and not retry)
        }
        for request in arrived:
            request.is_late = False

    def fetch(self, key: Hashable, send: Callable[[], T], *, needs_only_cluster: bool = False) -> T:
        """Return the result of `send`, or raise its error or Pending."""
        if key not in self._requests:
            self._check_cluster()
            self._requests[key] = self._start(send)
        request = self._requests[key]
        if request.is_late:
            self.has_pending = True
            raise Pending
        if isinstance(request.error, _UNAVAILABLE):
            self._suspects_outage = True
            if needs_only_cluster:
                self._outage = request.error
        if isinstance(request.error, HoldfastError):
            raise copy.copy(request.error)  # a caller may add to the message
        del self._requests[key]
        if request.error is not None:
            raise request.error
        result: T = request.result
        return result

    def discard(self, key: Hashable) -> None:
        """Ignore the result of a request that has been sent."""
        self._requests.pop(key, None)

    def discard_all(self) -> None:
        """Ignore the results of all requests that have been sent."""
        self._requests.clear()
        self._reset()

    def _reset(self) -> None:
        self._wait_s = WAIT_S
        self._suspects_outage = False
        self._has_probed = False
        self._outage = None

    def _check_cluster(self) -> None:
        """Raise Unavailable during an outage of the cluster."""
        if self._outage is None and self._suspects_outage and not self._has_probed:
            probe = _Request()
            self._run(probe, self._probe)
            self._record_probe(probe)
        if self._outage is not None:
            raise Unavailable(self._outage.message)

    def _record_probe(self, probe: _Request) -> None:
        self._has_probed = True
        if isinstance(probe.error, _UNAVAILABLE):
            self._outage = probe.error
        elif probe.error is not None and not isinstance(probe.error, HoldfastError):
            raise probe.error

    def _start(self, send: Callable[[], object]) -> _Request:
        request = _Request()
        if self.is_blocking:
            self._run(request, send)
            return request
        began_s = time.monotonic()
        threading.Thread(target=self._run, args=(request, send), daemon=True).start()
        request.done.wait(self._wait_s)
        if self._wait_s > 0 and not request.is_done:
            self._wait_until_overtaken(request)
        with self._lock:
            request.is_late = not request.is_done
        if request.is_late or isinstance(request.error, _UNAVAILABLE):
            self._wait_s -= time.monotonic() - began_s
        return request

    def _wait_until_overtaken(self, request: _Request) -> None:
        """Send a probe, and wait until it ends or the cluster has served the request."""
        probe = _Request(done=request.done)
        threading.Thread(target=self._run, args=(probe, self._probe), daemon=True).start()
        while not probe.is_done:
            if request.is_done and not isinstance(request.error, _UNAVAILABLE):
                return
            request.done.wait()
        self._record_probe(probe)

    def _run(self, request: _Request, send: Callable[[], object]) -> None:
        try:
            request.result = send()
        except BaseException as error:  # noqa: BLE001 - raised again in the cycle's thread
            request.error = error
        with self._lock:
            request.is_done = True
            is_late = request.is_late
        request.done.set()
        if is_late:
            self._on_result()
