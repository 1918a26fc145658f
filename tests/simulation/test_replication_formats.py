"""What clusters store and send at the last release's feature level means the same to that release. Virtual time."""

import asyncio
import os
import subprocess
import sys
from collections.abc import Iterator
from typing import Any

import msgspec
import pytest
from support.released import LAST_RELEASE, SUPPORTED_LEVELS, source_path
from support.virtual.replication_sim.checks import find_lag
from support.virtual.replication_sim.faults import crash_cluster, isolate_cluster
from support.virtual.replication_sim.mistakes.commands import on_secondary
from support.virtual.replication_sim.mistakes.scenarios import build_chain, promote, replicate, run
from support.virtual.replication_sim.mistakes.world import MistakesWorld
from support.virtual.replication_sim.network import Network

from holdfast.cluster.replication import records, wire
from holdfast.cluster.replication.records import Mode
from holdfast.storage.feature_level import FeatureLevel

REENCODE = """
import pkgutil, sys, msgspec
def reencode(name, data):
    return msgspec.msgpack.encode(msgspec.msgpack.decode(data, type=pkgutil.resolve_name(name)))
samples = msgspec.msgpack.decode(sys.stdin.buffer.read())
sys.stdout.buffer.write(msgspec.msgpack.encode([reencode(*sample) for sample in samples]))
"""

IGNORED_FIELDS: set[tuple[str, str]] = set()
"""The classes and names of the fields that may be set although the release drops them."""


class Capture:
    """The names of all calls between clusters, and all messages and replication records that were read."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.calls: set[str] = set()
        self.samples: dict[tuple[str, bytes], msgspec.Struct] = {}
        call, decode_message, decode_record = Network.call, wire.decode_message, records.decode_after_format

        def record_call(network: Network, caller: Any, target: str, name: str, payload: bytes) -> Any:
            self.calls.add(name)
            return call(network, caller, target, name, payload)

        monkeypatch.setattr(Network, "call", record_call)
        monkeypatch.setattr(wire, "decode_message", self._recording(decode_message))
        monkeypatch.setattr(records, "decode_after_format", self._recording(decode_record))

    def _recording(self, decode: Any) -> Any:
        def record(data: bytes, form: type, *more: Any) -> Any:
            decoded = decode(data, form, *more)
            self.samples[f"{form.__module__}:{form.__name__}", msgspec.msgpack.encode(decoded)] = decoded
            return decoded

        return record

    def dropped_by_release(self) -> set[tuple[str, str]]:
        """Return the class and name of each field whose value changes when the release rewrites a sample."""
        released = subprocess.run(
            [sys.executable, "-P", "-c", REENCODE],
            input=msgspec.msgpack.encode(list(self.samples)),
            env={**os.environ, "PYTHONPATH": str(source_path(LAST_RELEASE))},
            stdout=subprocess.PIPE,
            check=True,
        )
        return {
            field
            for ours, theirs in zip(self.samples.values(), msgspec.msgpack.decode(released.stdout), strict=True)
            for field in differences(ours, msgspec.msgpack.decode(theirs, type=type(ours)))
        }


def differences(ours: Any, theirs: Any, field: tuple[str, str] = ("", "")) -> Iterator[tuple[str, str]]:
    if isinstance(ours, msgspec.Struct) and type(ours) is type(theirs):
        for name in ours.__struct_fields__:
            yield from differences(getattr(ours, name), getattr(theirs, name), (type(ours).__name__, name))
    elif isinstance(ours, tuple) and isinstance(theirs, tuple) and len(ours) == len(theirs):
        for pair in zip(ours, theirs, strict=True):
            yield from differences(*pair, field)
    elif ours != theirs:
        yield field


async def miss_two_promotions(world: MistakesWorld) -> None:
    london, paris, berlin = world.clusters
    await replicate(world, paris, london)
    await replicate(world, berlin, london, Mode.PERFORMANCE)
    isolate_cluster(world, london)
    await promote(world, paris)
    assert await world.wait_until(lambda: berlin.upstream is paris and not find_lag(berlin), 15)
    crash_cluster(world, paris)
    await promote(world, berlin)
    world.network.cut.clear()
    await asyncio.sleep(15)


async def replace_performance_secondary(world: MistakesWorld) -> None:
    _, paris, berlin = world.clusters
    await build_chain(world)
    await world.execute(on_secondary(berlin, "promote", force=True, drill=False))
    assert await world.wait_until(lambda: paris.upstream is berlin and not find_lag(paris), 15)


def test_former_primary_is_asked_to_step_down(monkeypatch: pytest.MonkeyPatch) -> None:
    capture = Capture(monkeypatch)
    run(miss_two_promotions)
    states = [sample for sample in capture.samples.values() if isinstance(sample, records.ReplicationState)]
    assert any(entry.demote_only for state in states for entry in (*state.secondaries, *state.siblings))
    assert wire.STEP_DOWN in capture.calls


def test_last_release_drops_only_optional_fields_at_its_level(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("holdfast.cluster.seal.initialize.NEWEST_LEVEL", FeatureLevel(SUPPORTED_LEVELS[LAST_RELEASE]))
    capture = Capture(monkeypatch)
    run(miss_two_promotions)
    run(replace_performance_secondary)
    assert {type(sample).__name__ for sample in capture.samples.values()} >= {"Bookmark", "Pulled", "Supersede"}
    assert capture.dropped_by_release() == IGNORED_FIELDS
