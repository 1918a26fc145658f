"""Disk scenarios: full, slow and failing disks, power loss and corruption."""

from holdfast.chaos.checkers.availability import AvoidsSlowDisk, RejectsWrites, ServesThrough
from holdfast.chaos.checkers.standard import safe
from holdfast.chaos.nemesis.corruption import flipped_bits, restore_damaged
from holdfast.chaos.nemesis.disks import (
    failing_sync,
    full_disk,
    power_loss,
    prepare_disks,
    size_limited_disks,
    slow_sync,
)
from holdfast.chaos.scenario import Scenario, at
from holdfast.chaos.workload.registers import Registers

FULL = full_disk("all", left_mib=24)
SLOW_LEADER = slow_sync("leader", 800)

SCENARIOS = [
    Scenario(
        name="disk-full",
        summary="A follower's disk fills up, then the leader's.",
        setup=[size_limited_disks(192)],
        timeline=[at(4, full_disk("follower"), until=11), at(18, full_disk("leader"), until=25)],
        duration_s=32,
        expected_exit_codes=frozenset({70}),
        invariants=safe(may_end=None),
    ),
    # Free space on all nodes falls below the reserve, which is a quarter of a disk this small. Writes are rejected with
    # the reason, no node exits, and writes resume automatically once space is freed.
    Scenario(
        name="all-disks-full",
        summary="All disks fill up together; writes are rejected until space is freed, and reads continue.",
        setup=[size_limited_disks(192)],
        timeline=[at(3, FULL, until=13)],
        duration_s=18,
        reseal=False,
        invariants=safe(
            RejectsWrites(FULL.name, "NoSpace", after_s=4),
            ServesThrough(FULL.name, within_s=2, pause_s=3, served=("read",)),
        ),
    ),
    # Each affected node exits immediately, and no acknowledged write is lost.
    Scenario(
        name="disk-fails-to-sync",
        summary="fsync fails on a follower, then on the leader, then on a majority.",
        setup=[prepare_disks],
        timeline=[
            at(3, failing_sync("follower"), until=8),
            at(14, failing_sync("leader"), until=19),
            at(25, failing_sync("majority"), until=28),
        ],
        duration_s=33,
        expected_exit_codes=frozenset({70}),
        invariants=safe(may_end=None),
    ),
    Scenario(
        name="slow-disks",
        summary="fsync takes 0.4 s on one node, then on a majority.",
        setup=[prepare_disks],
        timeline=[at(3, slow_sync("follower", 400), until=11), at(13, slow_sync("majority", 400), until=21)],
        duration_s=24,
    ),
    Scenario(
        name="slow-leader-disk",
        summary="The leader's fsync takes 0.8 s: it hands over and forwards its reads. Then all nodes lose power.",
        setup=[prepare_disks],
        timeline=[at(3, SLOW_LEADER, until=25), at(25, power_loss("all"), until=26)],
        duration_s=32,
        invariants=safe(AvoidsSlowDisk(SLOW_LEADER.name, after_s=10, read_s=0.4)),
    ),
    Scenario(
        name="power-loss",
        summary="All nodes lose power and their unsynced data; then one node loses power during a write.",
        workload=[Registers(clients=8, reads=0.2)],
        setup=[prepare_disks],
        timeline=[
            at(4, power_loss("all"), until=5),
            at(14, power_loss("leader", torn=True), until=16),
            at(22, power_loss("all", torn=True), until=23),
        ],
        duration_s=32,
    ),
    # Each node reports the corruption at startup, serves nothing, and is rebuilt from its peers. The snapshot is
    # rejected.
    Scenario(
        name="flipped-bits",
        summary="Bits are flipped in a stopped node's log, in another node's data and in a saved snapshot.",
        timeline=[
            at(2, restore_damaged()),
            at(4, flipped_bits("follower", "log"), until=8),
            at(18, flipped_bits("follower", "data"), until=22),
        ],
        duration_s=34,
        expected_exit_codes=frozenset({70}),
        invariants=safe(may_end=None),
        recovery_s=90,
    ),
]
