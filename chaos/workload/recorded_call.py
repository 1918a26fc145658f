"""Helpers for workload clients, which record each request and its outcome in the history."""

import threading
from collections.abc import Callable, Mapping
from typing import Any, Literal

from holdfast.chaos.history import Entry, History
from holdfast.chaos.seeded_random import Random
from holdfast.chaos.vault_http import HttpError
from holdfast.chaos.world import World
from holdfast.client import errors

_UNKNOWN = (errors.OutcomeUnknown, errors.Fatal)


def outcome_of(error: BaseException, *, writes: bool) -> Literal["fail", "info"]:
    """Classify a failed request: `fail` if it certainly had no effect, `info` if its outcome is unknown."""
    if not writes:
        return "fail"
    certain = isinstance(error, errors.HoldfastError) and not isinstance(error, _UNKNOWN)
    return "fail" if certain else "info"


def random_node(world: World, rng: Random) -> str:
    """Return a random current node. Membership can change during a run."""
    return rng.choice(sorted(world.cluster.nodes))


def in_threads(count: int, client: Callable[[int], None]) -> None:
    """Run `client(number)` in `count` threads and wait for all of them."""
    threads = [threading.Thread(target=client, args=(number,)) for number in range(count)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()


def record_call[T](
    history: History,
    invoke: Entry,
    call: Callable[[], T],
    *,
    writes: bool,
    told: Callable[[T], Mapping[str, Any]] = lambda _: {},
) -> T | None:
    """Make a call and record its outcome. Return the response, or None if the call failed.

    told: maps the response to keyword arguments for `History.complete`.
    """
    try:
        response = call()
    except Exception as error:  # noqa: BLE001  the history must record a completion for every error
        name = f"HTTP {error.status}" if isinstance(error, HttpError) else type(error).__name__
        history.complete(invoke, outcome_of(error, writes=writes), error=name)
        return None
    history.complete(invoke, "ok", **told(response))
    return response
