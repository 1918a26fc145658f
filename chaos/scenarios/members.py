"""Membership scenarios: members that are replaced, cloned, lagging, or lost with their whole site."""

from holdfast.chaos.checkers.availability import ServesThrough
from holdfast.chaos.checkers.final_state import NothingReadable, NoUnexpectedEnd
from holdfast.chaos.checkers.replication import CopiedIsKept, DecryptsAfterRotations
from holdfast.chaos.checkers.standard import safe
from holdfast.chaos.nemesis.contract import Fault
from holdfast.chaos.nemesis.membership import (
    add_member,
    clone,
    demote_others,
    leave_behind,
    replace_member,
    replace_paused_member,
    restore_image,
    step_down,
    take_image,
)
from holdfast.chaos.nemesis.processes import kill, pause
from holdfast.chaos.nemesis.sites import in_second_cluster, part_sites, promote_second_cluster
from holdfast.chaos.scenario import Scenario, at, do
from holdfast.chaos.workload.registers import Registers
from holdfast.chaos.workload.replicated_writes import ReplicatedWrites

TWICE = clone("follower")
OLDER_DISKS = restore_image("all")
SINGLE_VOTER_IMAGE = restore_image("node-1", sealed_s=3.0)


def _lose_site(name: str, loss: Fault, description: str) -> Scenario:
    """When the original primary returns, it becomes a secondary of the promoted cluster."""
    return Scenario(
        name=name,
        summary=f"Two clusters lose their leaders and their link; the primary {description}, and the other promoted.",
        workload=[ReplicatedWrites()],
        timeline=[
            at(2, kill("leader"), until=6),
            at(8, in_second_cluster(kill("leader")), until=12),
            at(14, part_sites(), until=18),
            at(21, part_sites(), until=30),  # so that the last writes are not replicated
            at(22, loss, until=28),
            at(24, do("the other cluster is promoted", promote_second_cluster)),
        ],
        duration_s=32,
        node_config={"workers": 1},
        invariants=[CopiedIsKept(), DecryptsAfterRotations(), NothingReadable(), NoUnexpectedEnd()],
    )


SCENARIOS = [
    Scenario(
        name="half-the-cluster-replaced",
        summary="Members, including the leader, are replaced one by one while clients write.",
        timeline=[at(3, replace_member("follower")), at(16, replace_member("leader"))],
        duration_s=34,
        recovery_s=90,
    ),
    Scenario(
        name="paused-member-replaced",
        summary="The leader is paused and removed. It resumes, and must serve nothing outdated.",
        timeline=[at(3, replace_paused_member("leader"))],
        duration_s=34,
        node_config={"seal": {"quorum_loss_grace": "5s"}},
        recovery_s=90,
    ),
    Scenario(
        name="old-disk-image",
        summary="A node restarts from an old disk image, without its later votes and acknowledgements.",
        timeline=[at(2, take_image("node-3")), at(10, restore_image("node-3"))],
        duration_s=26,
        invariants=safe(may_end=None),
        recovery_s=90,
    ),
    # The first image lists no other member. The second lists both as non-voters, so the node sends them its entries.
    Scenario(
        name="image-of-a-single-voter",
        summary="A single node grows to three, and twice restarts from a disk image in which it is the only voter.",
        nodes=1,
        timeline=[
            at(1, take_image("node-1")),
            at(3, add_member()),
            at(4, add_member()),
            at(32, SINGLE_VOTER_IMAGE, until=35),
            at(44, demote_others("node-1"), until=50),
            at(46, take_image("node-1")),
            at(64, SINGLE_VOTER_IMAGE, until=67),
        ],
        duration_s=78,
        node_config={"raft": {"log_tail": 100_000}},  # the node catches up only if the leader's log reaches its image
        recovery_s=90,
    ),
    # The leader is down for a while, so that quorum depends on the cloned node.
    Scenario(
        name="cloned-node",
        summary="A clone of a node runs alongside it, with the same id, certificate and disk contents.",
        timeline=[at(2, TWICE, until=26), at(10, step_down()), at(14, kill("leader"), until=22)],
        duration_s=30,
        invariants=safe(ServesThrough(TWICE.name, within_s=6, pause_s=6)),
    ),
    Scenario(
        name="kill-while-a-snapshot-is-sent",
        summary="A lagging node needs a snapshot; the sender is killed, and then the receiver.",
        workload=[Registers(clients=8, reads=0.2)],
        timeline=[
            at(2, leave_behind("follower"), until=10),
            at(10.2, kill("leader"), until=12),
            at(20, leave_behind("node-3"), until=28),
            at(28.2, kill("node-3"), until=30),
        ],
        duration_s=38,
        node_config={"raft": {"log_tail": 100}},
        recovery_s=90,
    ),
    _lose_site("lost-site", kill("all"), "is killed"),
    _lose_site("paused-site", pause("all"), "is paused"),
    # The primary has time to write past the secondary's position, so that its log looks like a continuation.
    Scenario(
        name="primary-from-older-disks",
        summary="A primary restarts from old disk images and accepts writes; then the secondary is promoted.",
        workload=[ReplicatedWrites()],
        timeline=[
            at(2, take_image("all"), until=2.1),
            at(7, OLDER_DISKS, until=8),
            at(7.5, part_sites(), until=26),
            at(32, do("the other cluster is promoted", promote_second_cluster)),
        ],
        duration_s=40,
        node_config={"workers": 1},
        invariants=[
            CopiedIsKept(disks_lost=OLDER_DISKS.name),
            DecryptsAfterRotations(),
            NothingReadable(),
            NoUnexpectedEnd(),
        ],
    ),
]
