"""Generated graphs of inputs in virtual time, one of which breaks. Run more with `make simulate-agent`."""

import heapq
import itertools
import math
import random
from dataclasses import dataclass, field, replace

import pytest
from support.seeds import select_seeds

from holdfast.client.renewal.schedule import Backoff, Graph, Request, State, Value
from holdfast.proto.errors import HoldfastError, NotFound, PermissionDenied, Unavailable

SEEDS = select_seeds(30)

FAULTS = {
    "unreachable": (0.1, Unavailable("refused")),
    "hanging": (30.0, Unavailable("timed out")),
    "denied": (0.1, PermissionDenied("denied")),
    "deleted": (0.1, NotFound("deleted")),
    "slow": (12.0, None),
}
"""The duration and the error of a request."""

RECOVERY_S = 400
END_S = 520


@dataclass
class Server:
    """The source of one input, and the judge of its values."""

    kind: str
    ttl_s: float
    version: int = 0
    changed_s: float = 0
    expiries: dict[int, float] = field(default_factory=dict)
    is_denied: bool = False
    failing_since_s: float = math.inf
    requests: int = 0

    def respond(self, request: Request[int], now_s: float) -> Value[int]:
        if self.kind == "watched":
            return Value(content=self.version, due_s=now_s + self.ttl_s)
        if request.renews is None:
            self.version += 1
        elif self.expiries[request.renews.content] <= now_s:
            return replace(request.renews, is_renewable=False)
        number = self.version if request.renews is None else request.renews.content
        self.expiries[number] = now_s + self.ttl_s
        due_s = now_s + self.ttl_s * 2 / 3
        return Value(content=number, due_s=due_s, expires_s=now_s + self.ttl_s, is_renewable=self.kind == "renewed")


class Simulation:
    def __init__(self, seed: int) -> None:
        self.rng = rng = random.Random(seed)
        self.now_s = 0.0
        self.stale_s = rng.choice([0, 40, 1000])
        self.graph = Graph[int, int](Backoff(jitter=lambda: rng.uniform(0.75, 1)), self.stale_s)
        keys = range(rng.choice([2, 3, 5, 8, 20]))
        self.servers = [Server(rng.choice(["watched", "renewed", "replaced"]), rng.uniform(10, 200)) for _ in keys]
        self.readers = [{key, rng.choice([key, *keys])} for key in keys]
        self.files: dict[int, dict[int, int]] = {}
        self.broken = rng.choice(keys)
        self.faults = {rng.choice([0, 50]): rng.choice(list(FAULTS)), 200: rng.choice(list(FAULTS)), RECOVERY_S: ""}
        self.events: list[tuple] = []
        self.order = itertools.count()
        for key in keys:
            self.graph.add(key)
            self.graph.depend(key, self.readers[key])
            for _ in range(3 if self.servers[key].kind == "watched" else 0):
                at_s = rng.uniform(0, END_S)
                self.schedule(at_s, self.change, key)
                self.schedule(at_s + 0.05, self.change, key)  # often during the request for the first change

    def schedule(self, at_s: float, *call: object) -> None:
        heapq.heappush(self.events, (at_s, next(self.order), *call))

    def run(self) -> None:
        while self.now_s < END_S:
            while self.events and self.events[0][0] <= self.now_s:
                _, _, function, *arguments = heapq.heappop(self.events)
                function(*arguments)
            for key, request in self.graph.start_due(self.now_s):
                self.send(key, request)
            for reader in self.graph.take_affected(self.now_s):
                self.render(reader)
            next_s = min(self.graph.next_s(self.now_s), self.events[0][0] if self.events else END_S, END_S)
            self.now_s = max(next_s, self.now_s + 0.001)
            self.check_files()
        for key, server in enumerate(self.servers):
            assert server.requests <= 1.5 * END_S / server.ttl_s + 8 + 25 * (key == self.broken), "too many requests"
            assert server.kind != "renewed" or key == self.broken or server.version == 1, "needless replacement"

    def change(self, key: int) -> None:
        self.servers[key].version += 1
        self.servers[key].changed_s = self.now_s
        self.graph.inputs[key].refresh()

    def send(self, key: int, request: Request[int]) -> None:
        fault = ["", *(name for at_s, name in self.faults.items() if at_s <= self.now_s)][-1]
        duration_s, error = FAULTS[fault] if fault and key == self.broken else (self.rng.uniform(0.01, 0.2), None)
        server = self.servers[key]
        server.requests += 1
        result = error or server.respond(request, self.now_s + duration_s)
        self.schedule(self.now_s + duration_s, self.receive, key, request, result)

    def receive(self, key: int, request: Request[int], result: Value[int] | HoldfastError) -> None:
        if self.graph.inputs[key].request is not request:
            return
        server = self.servers[key]
        if isinstance(result, HoldfastError):
            server.is_denied |= isinstance(result, PermissionDenied)
            server.failing_since_s = min(server.failing_since_s, self.now_s)
            self.graph.fail(key, result, self.now_s)
            assert self.graph.inputs[key].state(self.now_s) in (State.STALE, State.FAILED)
        else:
            server.is_denied = False
            server.failing_since_s = math.inf
            self.graph.succeed(key, result)

    def is_permitted(self, key: int, content: int) -> bool:
        server = self.servers[key]
        end_s = server.failing_since_s + self.stale_s if server.kind == "watched" else server.expiries[content]
        return self.now_s < end_s and not server.is_denied

    def render(self, reader: int) -> None:
        inputs = {key: self.graph.inputs[key] for key in self.readers[reader]}
        if all(source.state(self.now_s) <= State.STALE for source in inputs.values()):
            self.files[reader] = {key: source.value.content for key, source in inputs.items()}
            assert all(itertools.starmap(self.is_permitted, self.files[reader].items())), "rendered after its end"

    def check_files(self) -> None:
        """A file's healthy values work, unless its broken input has no value that may be used."""
        has_recovered = self.now_s > RECOVERY_S + 100
        for reader, keys in enumerate(self.readers if self.now_s > 1 else ()):
            file = self.files.get(reader)
            is_affected = self.broken in keys and not has_recovered
            if is_affected and not (file and self.is_permitted(self.broken, file[self.broken])):
                continue
            assert file, f"template {reader} is not written"
            for key in keys - {self.broken} if is_affected else keys:
                server = self.servers[key]
                assert self.is_permitted(key, file[key]), f"input {key} has expired at {self.now_s:.0f} s"
                is_current = file[key] == server.version or self.now_s < server.changed_s + 1
                assert server.kind != "watched" or is_current, f"input {key} is outdated at {self.now_s:.0f} s"


@pytest.mark.parametrize("seed", SEEDS)
def test_broken_input_affects_no_other(seed: int) -> None:
    Simulation(seed).run()
