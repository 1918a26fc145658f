"""After any changes through any of the engine's routes, a cache that follows the events has what a read returns."""

import json
import random
from contextlib import suppress
from typing import Any

import pytest
from support.node.subscriptions import EventNode, event_node

from holdfast.core.watch.events import Event
from holdfast.proto.errors import (
    AlreadyExists,
    Conflict,
    FailedPrecondition,
    InvalidArgument,
    NotFound,
    PermissionDenied,
)

REJECTIONS = (AlreadyExists, Conflict, FailedPrecondition, InvalidArgument, NotFound, PermissionDenied)
NAMES = ("a", "b")
STEPS = 60
DENY = json.dumps({"Statement": {"Effect": "Deny", "Principal": "*", "Action": "secretsmanager:GetSecretValue"}})


def draw_change(rng: random.Random, step: int, newest: dict[str, int]) -> tuple[str, str, dict[str, Any]]:
    name, other = rng.sample(NAMES, 2)
    value = {"data": {"step": step}}
    number = max(1, newest[name] - rng.choice((0, 0, 1, 2)))
    changes = [
        *[("update", f"secret/data/{name}", value)] * 5,
        ("update", f"secret/data/{name}", {"text": str(step), "stages": ["AWSPENDING"]}),
        ("update", f"secret/data/{name}", {"text": str(step), "tags": {"step": str(step)}}),
        ("patch", f"secret/data/{name}", value),
        ("delete", f"secret/data/{name}", {}),
        *[("update", f"secret/{route}/{name}", {"versions": [number]}) for route in ("delete", "undelete", "destroy")],
        ("update", f"secret/attributes/{name}", {"version": number, "enabled": rng.random() < 0.5}),
        ("update", f"secret/metadata/{name}", {"custom_metadata": {"step": str(step)}}),
        ("update", f"secret/metadata/{name}", {"max_versions": rng.randint(1, 3)}),
        ("update", f"secret/metadata/{name}", {"delete_version_after": rng.choice(("0", "1000h"))}),
        ("delete", f"secret/metadata/{name}", rng.choice(({}, {"recovery_window": "168h"}))),
        *[("update", f"secret/recover/{name}", {})] * 2,
        ("update", f"secret/purge/{name}", {}),
        ("update", f"secret/resource-policy/{name}", {"policy": DENY}),
        ("delete", f"secret/resource-policy/{name}", {}),
        *[("update", f"secret/stages/{name}", {"stage": "AWSCURRENT", "move_to": number, "remove_from": 0})] * 3,
        (
            "update",
            f"sys/kv/{rng.choice(('copy', 'move'))}",
            {"source": f"secret/{name}", "destination": f"secret/{other}"},
        ),
    ]
    return rng.choice(changes)


async def with_version_ids(node: EventNode, name: str, data: dict[str, Any]) -> dict[str, Any]:
    """Replace the version numbers in a request to move a stage."""
    for field in data.keys() & {"move_to", "remove_from"}:
        response = await node.ask("read", f"secret/data/{name}", {"details": True, "version": data[field]})
        data[field] = response["metadata"]["version_id"]
    return data


class Cache:
    """Keeps what it has read, and follows events by the rules of `vault proxy`."""

    def __init__(self, node: EventNode, token: str) -> None:
        self._node = node
        self._token = token
        self._responses: dict[str, dict[int, Any]] = {}
        self.hits = 0

    async def _read(self, path: str, version: int) -> Any:
        with suppress(*REJECTIONS):
            response = await self._node.ask("read", path, {"version": version}, token=self._token)
            if response["data"] is not None:
                return response["data"] if version else response
        return None

    async def check(self, path: str, version: int) -> None:
        current = await self._read(path, version)
        cached = self._responses.setdefault(path, {})
        if version in cached:
            self.hits += 1
            assert cached[version] == current, f"version {version} of {path} is stale"
        elif current is not None:
            cached[version] = current

    async def follow(self, event: Event) -> None:
        path = event.path
        for versions in (text for name, text in event.details.items() if name.endswith("_versions")):
            path = "secret/data/" + path.split("/", 2)[2]
            for version in json.loads(versions):
                self._responses.get(path, {}).pop(version, None)
        if path in self._responses:
            self._responses[path][0] = await self._read(path, 0)
            if self._responses[path][0] is None:
                del self._responses[path]


async def read_served(node: EventNode, name: str) -> tuple[str, str] | None:
    """Return what identifies the version that a read returns."""
    with suppress(*REJECTIONS):
        response = await node.ask("read", f"secret/data/{name}", {"details": True})
        if (value := response.get("data") or response.get("text")) is not None:
            return response["metadata"]["version_id"], repr(value)
    return None


@pytest.mark.parametrize("seed", range(4))
async def test_value_changed_is_true_exactly_when_a_read_returns_another_version(seed: int) -> None:
    rng = random.Random(seed)
    newest = dict.fromkeys(NAMES, 0)
    async with event_node() as node, node.subscribe() as watch:
        for step in range(STEPS):
            operation, path, data = draw_change(rng, step, newest)
            if "resource-policy" in path:  # it changes who may read, and not the value
                continue
            before = {name: await read_served(node, name) for name in NAMES}
            with suppress(*REJECTIONS):
                await node.ask(operation, path, await with_version_ids(node, path[-1], data))
            events = await node.events(watch)
            newest |= {event.path[-1]: int(event.details.get("current_version", 0)) for event in events}
            announced = {event.path[-1] for event in events if event.details.get("value_changed") == "true"}
            assert announced == {name for name in NAMES if await read_served(node, name) != before[name]}, path


async def run_history(seed: int) -> tuple[set[str], int]:
    """Return the routes that made a change, and the number of cache hits."""
    rng = random.Random(seed)
    routes = set()
    newest = dict.fromkeys(NAMES, 0)
    async with event_node() as node, node.subscribe() as watch:
        cache = Cache(node, await node.create_token('path "secret/*" { capabilities = ["read"] }'))
        for step in range(STEPS):
            operation, path, data = draw_change(rng, step, newest)
            with suppress(*REJECTIONS):
                await node.ask(operation, path, await with_version_ids(node, path[-1], data))
            for event in await node.events(watch):
                routes.add(path.split("/")[1])
                newest[event.path[-1]] = int(event.details.get("current_version", 0))
                assert "step" not in repr(dict(event.details))
                await cache.follow(event)
            for name in NAMES:
                for version in {0, *range(max(0, newest[name] - 3), newest[name] + 2)}:
                    await cache.check(f"secret/data/{name}", version)
    return routes, cache.hits


MORE_SEEDS = [pytest.param(range(first, first + 50), marks=pytest.mark.exhaustive) for first in range(12, 162, 50)]


@pytest.mark.parametrize("seeds", [range(12), *MORE_SEEDS], ids=str)
async def test_cache_that_follows_events_is_never_stale(seeds: range) -> None:
    results = [await run_history(seed) for seed in seeds]
    routes = set().union(*(routes for routes, _ in results))
    assert routes == {
        path.split("/")[1] for _, path, _ in (draw_change(random.Random(n), 0, {"a": 0, "b": 0}) for n in range(999))
    }
    assert sum(hits for _, hits in results) > 50 * len(seeds)
