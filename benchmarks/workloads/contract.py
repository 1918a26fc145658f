"""The interface between a comparison and its workloads."""

from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import dataclass
from random import Random

from holdfast.benchmarks.load import LoadResult
from holdfast.benchmarks.servers.contract import Server

SECRETS = 1000
"""The number of secrets that requests are spread over."""

RunLoad = Callable[[float], LoadResult]
"""Applies the load for about the given number of seconds."""


@dataclass(frozen=True)
class Plan:
    """The load parameters.

    in_flight: the number of concurrent requests in a closed loop.
    per_second: the request rate of an open loop, or 0 for a closed loop.
    warm_up_s: the warm-up time before the first round of each workload and server.
    """

    rounds: int
    seconds: float
    warm_up_s: float
    in_flight: int
    per_second: float
    connections: int
    seed: int


@dataclass(frozen=True)
class Workload:
    """A named kind of load.

    summary: a human-readable description.
    secrets: the number of secrets that must be loaded first.
    ready: sets up a round, such as its connections. Only the `RunLoad` that it yields is measured. It raises
        UnsupportedFeature if the server lacks a feature that the workload needs.
    local: the workload sends no requests to the server.
    measures_client: the CPU time that counts is the client's, instead of the server's.
    once: the load is a fixed amount of work, which runs in a single round without a warm-up.
    rounds: the number of rounds, if it differs from the plan.
    """

    name: str
    summary: str
    ready: Callable[[Server, Plan, Random], AbstractContextManager[RunLoad]]
    secrets: int = SECRETS
    local: bool = False
    once: bool = False
    rounds: int | None = None
    measures_client: bool = False
