"""Collects the records that the scripts in `support/virtual/races`, and the background jobs after them, store."""

from collections import defaultdict
from collections.abc import Iterable
from typing import Any
from unittest import mock

import msgspec
from support.virtual.races.run import DELAYS_S, run_case
from support.virtual.races.script import record
from support.virtual.races.world import Place, World

from holdfast.storage.barrier import Barrier
from holdfast.storage.feature_level import FeatureLevel

Records = dict[type, list[bytes]]


def collect_records(level: FeatureLevel, cases: Iterable[tuple[str, Place]]) -> Records:
    """Run each area in both modes on a cluster at a level. Return the distinct records by type."""
    records: dict[type, set[bytes]] = defaultdict(set)
    for area, place in cases:
        for kind, encoded in _run_area(level, area, place):
            records[kind].add(encoded)
    return {kind: sorted(own) for kind, own in records.items()}


def _run_area(level: FeatureLevel, area: str, place: Place) -> list[tuple[type, bytes]]:
    """Stored bytes do not name their type, so they are matched with the encoder's results."""
    structs: set[tuple[type, bytes]] = set()
    stored: set[bytes] = set()
    encode = msgspec.msgpack.encode
    encrypt = Barrier.encrypt

    def observe_encoding(value: object, **options: Any) -> bytes:
        encoded = encode(value, **options)
        if isinstance(value, msgspec.Struct):
            structs.add((type(value), encoded))
        return encoded

    def observe_encryption(barrier: Barrier, key: bytes, plaintext: bytes) -> bytes:
        stored.add(bytes(plaintext))
        return encrypt(barrier, key, plaintext)

    async def scenario(world: World) -> None:
        assert world.primary.state.feature_level == level
        initial = world.save()
        await _run_script_and_jobs(world)
        await world.restore(initial)
        await world.enable_vault_mode()
        await world.replicate()
        await _run_script_and_jobs(world)
        for cluster in world.clusters:  # the records of the seal and of replication are outside the barrier
            stored.update(value for _, value in cluster.state.stored_after(b""))

    with (
        mock.patch("holdfast.cluster.seal.initialize.NEWEST_LEVEL", level),
        mock.patch("holdfast.storage.feature_level.NEWEST_LEVEL", level),
        mock.patch.object(msgspec.msgpack, "encode", observe_encoding),
        mock.patch.object(Barrier, "encrypt", observe_encryption),
    ):
        result = run_case(area, place, 0, scenario)
    assert not result.violation, result.report()
    content = b"".join(stored)  # a record can follow a format byte, or be a field of another record
    return [(kind, encoded) for kind, encoded in structs if encoded in content]


async def _run_script_and_jobs(world: World) -> None:
    """A script ends by deleting its objects, so the jobs start from its largest state."""
    states = [step.after for step in await record(world, world.area.script)]
    await world.restore(max(states, key=lambda state: sum(map(len, state.records.values()))))
    world.now_s += max(DELAYS_S)
    for job in world.jobs:
        await world.run_job(job)
