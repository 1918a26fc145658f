"""Security scenarios: keys, certificates, tokens, leases and audit during node failures."""

from holdfast.chaos.checkers.availability import ServesThrough
from holdfast.chaos.checkers.final_state import EverythingAudited
from holdfast.chaos.checkers.leases import LeasesKeepTime
from holdfast.chaos.checkers.simple import RevokedStaysRevoked
from holdfast.chaos.checkers.standard import safe
from holdfast.chaos.nemesis.certificates import expiring_certificate
from holdfast.chaos.nemesis.contract import FaultError
from holdfast.chaos.nemesis.membership import step_down
from holdfast.chaos.nemesis.network import isolate
from holdfast.chaos.nemesis.processes import caught_up, kill
from holdfast.chaos.nemesis.rekey import rekey, rotate
from holdfast.chaos.nemesis.services import AuditReceiver, UnsealProvider
from holdfast.chaos.scenario import Scenario, at, do
from holdfast.chaos.workload.audit import Audited
from holdfast.chaos.workload.leases import PLUGIN, Leases
from holdfast.chaos.workload.registers import Registers
from holdfast.chaos.workload.tokens import Tokens
from holdfast.chaos.world import World

PROVIDER = UnsealProvider()


def all_serve(world: World) -> None:
    """Wait until all nodes serve. No shares are submitted, so the provider must auto-unseal the restarted node."""
    if not world.until(lambda: all(caught_up(world, node_id) for node_id in world.cluster.nodes), 45):
        raise FaultError("the restarted node was not auto-unsealed after the seal provider became available again")


RECEIVER = AuditReceiver()
HANGS_FOR_LEADER = RECEIVER.hanging("leader")

SCENARIOS = [
    Scenario(
        name="rekey-under-fault",
        summary="A rekey runs while the leader is killed and the network is partitioned.",
        timeline=[
            at(2, isolate("follower"), until=8),
            at(3, rekey()),
            at(12, kill("leader"), until=15),
            at(18, rekey()),
        ],
        duration_s=28,
    ),
    # The new shares unseal a killed node. Once the provider recovers, a node auto-unseals with it.
    Scenario(
        name="keys-change-without-provider",
        summary="A rekey and a data key rotation run while the auto-unseal provider is down.",
        timeline=[
            at(0, do("the root key is wrapped by an unseal provider too", PROVIDER.add)),
            at(2, PROVIDER.gone(), until=13),
            at(3, rekey()),
            at(6, rotate()),
            at(8, kill("leader"), until=10),
            at(15, kill("follower", unseal=False), until=16),
            at(17, do("the provider unseals the node", all_serve)),
        ],
        duration_s=20,
        setup=[PROVIDER.setup],
        reseal=False,
    ),
    # The node that is killed in the meantime can restart only with the renewed certificate.
    Scenario(
        name="certificate-ends",
        summary="The leader's certificate expires under load, then all certificates; they are renewed too late.",
        timeline=[
            at(2, expiring_certificate("leader", 2), until=8),
            at(10, expiring_certificate("all", 3), until=18),
            at(14, kill("follower"), until=19),
        ],
        duration_s=21,
    ),
    # No node may accept a revoked token.
    Scenario(
        name="tokens-and-partitions",
        summary="Tokens are revoked while the leader is cut off, killed and deposed.",
        workload=[Tokens(clients=6), Registers(clients=2)],
        timeline=[at(3, isolate("leader"), until=8), at(11, kill("leader"), until=14), at(17, step_down())],
        duration_s=22,
        invariants=safe(RevokedStaysRevoked()),
    ),
    # No lease is lost, and none remains valid long after it expires.
    Scenario(
        name="leases-through-kills",
        summary="Leases expire while leaders are killed and partitioned.",
        workload=[Leases(), Registers(clients=2)],
        timeline=[at(6, kill("leader"), until=9), at(16, isolate("leader"), until=24), at(30, kill("all"), until=31)],
        duration_s=40,
        node_config=PLUGIN,
        invariants=safe(LeasesKeepTime(bound_s=15)),
    ),
    Scenario(
        name="audit-through-kills",
        summary="Every response has an audit entry, although nodes are killed and leadership changes.",
        workload=[Audited(), Registers(clients=2)],
        timeline=[at(3, kill("leader"), until=6), at(10, step_down()), at(13, isolate("leader"), until=18)],
        duration_s=22,
        invariants=safe(EverythingAudited()),
    ),
    # The device accepts requests and never responds. No request is served without an audit entry, and service resumes
    # when the device recovers.
    Scenario(
        name="blocked-audit-device",
        summary="The only audit device hangs for the leader, which steps down, and then for all nodes.",
        workload=[Audited(enable=RECEIVER.enable), Registers(clients=2)],
        timeline=[at(2, HANGS_FOR_LEADER, until=12), at(15, RECEIVER.hanging(), until=21)],
        duration_s=23,
        setup=[RECEIVER.setup],
        invariants=safe(EverythingAudited(), ServesThrough(HANGS_FOR_LEADER.name, within_s=8)),
    ),
]
