"""Scenarios with worker processes."""

import itertools

from holdfast.chaos.checkers.availability import NoFailedRequest, ServesThrough
from holdfast.chaos.checkers.simple import RevokedStaysRevoked
from holdfast.chaos.checkers.stability import NoElection
from holdfast.chaos.checkers.standard import safe
from holdfast.chaos.hosts.contract import Capability
from holdfast.chaos.load_balancer import DETECTION_S, LoadBalancer
from holdfast.chaos.nemesis.network import isolate
from holdfast.chaos.nemesis.paused_worker import PAUSED_REGISTER, Change, pause_worker_across
from holdfast.chaos.nemesis.processes import kill, pause, rolling_restart_behind
from holdfast.chaos.nemesis.workers import (
    freeze_worker,
    kill_worker,
    pause_worker,
    wait_for_all_workers,
    wait_for_remote_batches,
)
from holdfast.chaos.scenario import ALONE, Scenario, at, do
from holdfast.chaos.workload.applications import Applications
from holdfast.chaos.workload.registers import Registers
from holdfast.chaos.workload.tokens import Tokens

KILL, FREEZE = kill_worker("all"), freeze_worker("leader")
CHANGES: tuple[Change, ...] = ("revocation", "policy change", "key rotation", "leader change", "seal")
REMOTE_BATCHES = do("followers evaluate writes", wait_for_remote_batches)
BALANCER = LoadBalancer("tcp")

SCENARIOS = [
    # A resumed worker has reads waiting in its sockets and a cache that has missed seconds of writes.
    Scenario(
        name="kill-and-pause-workers",
        summary="Worker processes are killed, paused and resumed, and frozen until their node replaces them.",
        workload=[Registers(reads=0.7, clients=8), Tokens()],
        timeline=[
            at(6, KILL, until=7),
            at(14, pause_worker("all"), until=16),
            at(19, FREEZE, until=31),
            at(34, pause_worker("leader"), until=36),
        ],
        duration_s=40,
        tags=frozenset({ALONE}),
        node_config={"workers": 2},
        invariants=safe(NoElection(KILL.name), ServesThrough(FREEZE.name, within_s=10), RevokedStaysRevoked()),
    ),
    Scenario(
        name="pause-workers-across-changes",
        summary="Workers are paused across a revocation, a policy change, a key rotation, a leader change and a seal.",
        workload=[PAUSED_REGISTER, Applications(clients=2), Registers(clients=2)],
        timeline=[
            at(1, REMOTE_BATCHES),
            *(
                at(2 + 3 * number, pause_worker_across(target, change))
                for number, (change, target) in enumerate(itertools.product(CHANGES, ("follower", "leader")))
            ),
        ],
        duration_s=34,
        node_config={"workers": 2},
        invariants=safe(NoFailedRequest(), RevokedStaysRevoked()),
    ),
    # The second isolation outlasts the grace period, so the node seals and ends its worker.
    Scenario(
        name="partition-workers",
        summary="Nodes whose workers evaluate writes and logins are isolated, sealed, paused and killed.",
        workload=[Applications(), Registers(reads=0.6, clients=4), Tokens(clients=2)],
        timeline=[
            at(1, do("the workers serve", wait_for_all_workers)),
            at(4, isolate("leader"), until=9),
            at(12, isolate("follower"), until=22),
            at(28, pause("follower"), until=31),
            at(34, kill("leader"), until=37),
            at(42, REMOTE_BATCHES),
        ],
        duration_s=45,
        node_config={"workers": 1, "seal": {"quorum_loss_grace": "7s", "on_quorum_return": "peers"}},
        invariants=safe(NoFailedRequest(), RevokedStaysRevoked()),
    ),
    Scenario(
        name="rolling-restart-behind-proxy",
        summary="Nodes with workers restart behind HAProxy; Vault clients without retries see no failure.",
        workload=[Applications(BALANCER, clients=6)],
        timeline=[at(2, rolling_restart_behind(BALANCER))],
        duration_s=40,
        needs=frozenset({Capability.HAPROXY, Capability.NETNS}),
        node_config={"workers": 1, "shutdown_delay": 2 * DETECTION_S},
        invariants=safe(NoFailedRequest()),
    ),
]
