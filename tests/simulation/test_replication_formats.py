"""What clusters store and send at feature level 2 means the same to release 0.3.0. Virtual time."""

import asyncio
import os
import subprocess
import sys
from collections.abc import Iterator
from typing import Any

import msgspec
import pytest
from support.released import source_path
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
import sys, msgspec
from holdfast.cluster.replication import records, wire
def reencode(name, data):
    module = wire if hasattr(wire, name) and not hasattr(records, name) else records
    return msgspec.msgpack.encode(module.decode(data, getattr(module, name)))
samples = msgspec.msgpack.decode(sys.stdin.buffer.read())
sys.stdout.buffer.write(msgspec.msgpack.encode([reencode(*sample) for sample in samples]))
"""

IGNORED_FIELDS = {
    "Bookmark": {"copied_at", "forked", "traced"},
    "Compare": {"mode"},
    "Compared": {"peers", "segment", "timeline", "top"},
    "Promotion": {"shared_after"},
    "Pull": {"mode", "peers_revision", "segment", "top_segment"},
    "Pulled": {"peers", "segment", "timeline", "top"},
    "Read": {"mode"},
    "Report": {"audited", "unreachable"},
    "Reported": {"audited", "fenced"},
    "Secondary": {"former_downstream"},
    "Site": {"region"},
    "Supersede": {"siblings", "timeline"},
    "Superseded": {"divergence"},
}
"""The fields that may be set at level 2 although 0.3.0 drops them. That disables only what later releases added."""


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
            decoded = self.samples[form.__name__, bytes(data)] = decode(data, form, *more)
            return decoded

        return record

    def dropped_by_release(self) -> set[tuple[str, str]]:
        """Return the class and name of each field whose value changes when 0.3.0 decodes and encodes a sample."""
        released = subprocess.run(
            [sys.executable, "-P", "-c", REENCODE],
            input=msgspec.msgpack.encode(list(self.samples)),
            env={**os.environ, "PYTHONPATH": str(source_path("0.3.0"))},
            stdout=subprocess.PIPE,
            check=True,
        )
        return {
            field
            for ours, theirs in zip(self.samples.values(), msgspec.msgpack.decode(released.stdout), strict=True)
            for field in differences(ours, msgspec.msgpack.decode(theirs, type=type(ours)))
        }


def differences(ours: Any, theirs: Any, field: tuple[str, str] = ("", "")) -> Iterator[tuple[str, str]]:
    if isinstance(ours, msgspec.Struct) and type(ours) is type(theirs) and field[1] != "divergence":
        for name in ours.__struct_fields__:
            yield from differences(getattr(ours, name), getattr(theirs, name), (type(ours).__name__, name))
    elif isinstance(ours, tuple) and isinstance(theirs, tuple) and len(ours) == len(theirs):
        for pair in zip(ours, theirs, strict=True):
            yield from differences(*pair, field)
    elif ours != theirs:
        yield field


def capture_at(level: FeatureLevel, monkeypatch: pytest.MonkeyPatch) -> Capture:
    monkeypatch.setattr("holdfast.cluster.seal.initialize.NEWEST_LEVEL", level)
    return Capture(monkeypatch)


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


@pytest.mark.parametrize("level", [FeatureLevel.V0_3, FeatureLevel.V0_4])
def test_former_primary_is_asked_to_step_down_only_at_level_3(
    level: FeatureLevel, monkeypatch: pytest.MonkeyPatch
) -> None:
    capture = capture_at(level, monkeypatch)
    run(miss_two_promotions)
    states = [sample for sample in capture.samples.values() if isinstance(sample, records.ReplicationState)]
    stored = any(entry.demote_only for state in states for entry in (*state.secondaries, *state.siblings))
    assert stored == (wire.STEP_DOWN in capture.calls) == (level is FeatureLevel.V0_4)


def test_release_0_3_0_drops_only_optional_fields_at_level_2(monkeypatch: pytest.MonkeyPatch) -> None:
    capture = capture_at(FeatureLevel.V0_3, monkeypatch)
    run(miss_two_promotions)
    run(replace_performance_secondary)
    # A TopPosition is stored under keys that 0.3.0 never reads. It has no calls that test addresses, and rejects them.
    unknown = {"TopPosition", "CallBack", "CalledBack", "Moved", "Site"}  # a Site is also part of other samples
    capture.samples = {key: sample for key, sample in capture.samples.items() if key[0] not in unknown}
    dropped = capture.dropped_by_release()
    assert dropped <= {(form, name) for form, names in IGNORED_FIELDS.items() for name in names}
    assert dropped >= {("Promotion", "shared_after"), ("Bookmark", "copied_at"), ("Pulled", "top")}
