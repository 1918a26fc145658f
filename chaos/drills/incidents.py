"""The incidents available as drills. They use the faults of the chaos harness."""

from collections.abc import Mapping

from holdfast.chaos.drills.contract import NOTICED, SERVED, DrillObservation, DrillSettings, Incident, Step
from holdfast.chaos.nemesis.contract import FaultError
from holdfast.chaos.nemesis.network import isolate
from holdfast.chaos.nemesis.processes import kill
from holdfast.chaos.nemesis.targets import resolve
from holdfast.chaos.world import World
from holdfast.client import errors

FAULT_TIMEOUT_S = 60.0
"""The real seconds that a fault has to take effect, in addition to the nodes' grace period."""

_EACH_OTHER_HOLDER = "for share in $OTHER_SHARES; do holdfast operator unseal {flags} - < $share; done"


def all_seal(world: World, shape: DrillSettings) -> Mapping[str, str]:
    """Isolate all nodes until they seal. If they would not seal on quorum loss, kill and restart them instead."""
    if shape.nodes > 1 and shape.seal_on_quorum_loss:
        parted = isolate("all").inject(world)
        timeout_s = FAULT_TIMEOUT_S + shape.grace_s
        if not world.until(lambda: not _not_sealed(world), timeout_s) and (states := _not_sealed(world)):
            raise FaultError(f"the isolated nodes did not seal themselves within {timeout_s:g} s: {'; '.join(states)}")
        parted.heal()
    else:
        kill("all", unseal=False).inject(world).heal()
    return {}


def leader_is_lost(world: World, shape: DrillSettings) -> Mapping[str, str]:  # noqa: ARG001
    """Destroy the leader and its disk, and start a replacement node that has not joined yet."""
    (old,) = resolve(world, "leader")
    world.cluster.kill(old)
    world.cluster.wipe(old)
    new = f"node-{len(world.cluster.nodes) + 1}"
    world.cluster.add(new)
    node = world.cluster.nodes[new]
    return {"DEAD": old, "NEW": new, "NEW_CLUSTER_ADDRESS": node.cluster_address, "NEW_ADDRESS": node.api_address}


def _not_sealed(world: World) -> list[str]:
    """Describe each node that does not report that it is sealed."""
    states = []
    for node_id in world.cluster.nodes:
        try:
            if not world.cluster.probe(node_id).sys.seal_status().sealed:
                states.append(f"{node_id} is unsealed")
        except errors.HoldfastError as error:
            states.append(f"{node_id} does not respond ({error})")
    return states


def _unsealed(seen: DrillObservation) -> bool:
    return bool(seen.nodes) and not any(node.sealed for node in seen.nodes.values())


def _a_share_was_taken(seen: DrillObservation) -> bool:
    return any(node.progress or not node.sealed for node in seen.nodes.values())


INCIDENTS = {
    incident.name: incident
    for incident in (
        Incident(
            name="seal",
            summary="A network partition isolates every node; all seal, and key share holders unseal them.",
            minutes=15,
            runbook=(
                "docs/operations/automatic-sealing.md",
                "docs/operations/start.md#unseal-the-cluster",
            ),
            alert="The shop has been unable to read its secrets since a network outage. The network has recovered,"
            " but the shop has not.",
            inject=all_seal,
            steps=(
                NOTICED,
                Step(
                    "the first share is given",
                    _a_share_was_taken,
                    "holdfast operator unseal -cluster -address=$NODE_1 - < $SHARES/holder-1",
                ),
                Step("every node is unsealed", _unsealed, _EACH_OTHER_HOLDER.format(flags="-cluster -address=$NODE_1")),
                SERVED,
            ),
        ),
        Incident(
            name="node",
            summary="A machine and its disk are lost permanently, and a new machine replaces it.",
            minutes=15,
            runbook=("docs/operations/members.md#remove-a-node", "docs/operations/members.md#add-a-node-by-hand"),
            alert="$DEAD is unreachable: its machine was destroyed. Applications are still served, with reduced"
            " failure tolerance. A new machine, $NEW, was set up manually and is running (API $NEW_ADDRESS,"
            " cluster $NEW_CLUSTER_ADDRESS).",
            inject=leader_is_lost,
            nodes_min=3,
            steps=(
                NOTICED,
                Step(
                    "the lost node is no member any more",
                    lambda seen: bool(seen.members) and set(seen.members) <= set(seen.nodes),
                    "holdfast operator raft remove-peer -yes $DEAD",
                ),
                Step(
                    "the new node is a member",
                    lambda seen: bool(seen.members) and set(seen.nodes) <= set(seen.members),
                    "holdfast operator raft join $NEW $NEW_CLUSTER_ADDRESS $NEW_ADDRESS",
                ),
                Step(
                    "every node votes and is unsealed",
                    lambda seen: (
                        set(seen.nodes) == set(seen.members) and all(seen.members.values()) and _unsealed(seen)
                    ),
                    "holdfast operator unseal -address=$NEW_ADDRESS - < $SHARES/holder-1; "
                    + _EACH_OTHER_HOLDER.format(flags="-address=$NEW_ADDRESS"),
                ),
            ),
        ),
        Incident(
            name="restore",
            summary="Secrets were removed by mistake, and last night's snapshot has them.",
            minutes=15,
            runbook=("docs/operations/restore.md",),
            alert="A cleanup job deleted the shop's secrets. Last night's snapshot is $SNAPSHOT. All writers are"
            " stopped.",
            prepare=("holdfast operator raft snapshot save $SNAPSHOT",),
            fault_commands=("holdfast kv metadata delete -yes secret/shop/orders",),
            steps=(
                NOTICED,
                Step(
                    "the snapshot is looked at",
                    lambda seen: seen.done("operator raft snapshot inspect"),
                    "holdfast operator raft snapshot inspect $SNAPSHOT",
                ),
                Step(
                    "it is restored", lambda seen: seen.served, "holdfast operator raft snapshot restore -yes $SNAPSHOT"
                ),
                Step("the data key is new", lambda seen: seen.done("operator rotate"), "holdfast operator rotate"),
                SERVED,
            ),
        ),
        Incident(
            name="isolation",
            summary="A network rule that was meant for other clients blocks an application.",
            minutes=10,
            runbook=("docs/concepts/network-rules.md#clients-are-cut-off",),
            alert="The shop's requests have been denied since this morning's network change. Its token has not"
            " changed.",
            fault_commands=(
                "holdfast network-rule write batch -path=secret/data/shop -cidr=192.0.2.0/24 -enforce -force",
            ),
            steps=(
                NOTICED,
                Step(
                    "the rejecting rule is identified",
                    lambda seen: seen.done("network-rule report") or seen.done("network-rule list"),
                    "holdfast network-rule report",
                ),
                Step(SERVED.name, SERVED.reached, "holdfast network-rule remove -yes batch"),
            ),
        ),
        Incident(
            name="throttling",
            summary="A rate limit that is too low throttles an application.",
            minutes=10,
            runbook=("docs/concepts/quotas.md",),
            alert="Customers are told to retry later whenever they order. The order volume is normal.",
            fault_commands=("holdfast write sys/quotas/rate-limit/shop path=secret/data/shop rate=1 interval=1h",),
            steps=(
                NOTICED,
                Step(
                    "the limit is found",
                    lambda seen: seen.done("list") or seen.done("read"),
                    "holdfast list sys/quotas/rate-limit",
                ),
                Step(
                    SERVED.name,
                    SERVED.reached,
                    "holdfast write sys/quotas/rate-limit/shop path=secret/data/shop rate=500 interval=1s",
                ),
            ),
        ),
    )
}
"""The incidents by name. The variables in an alert are those of the drill's shell."""
