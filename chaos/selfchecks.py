"""Self-checks of the harness: for each bug in `bugs.py`, a scenario in which the checkers must detect the bug.

A self-check passes only if every checker listed for the bug reports a violation. Its control is the same scenario
without the bug and must pass normally, which shows that the bug caused the violations.
"""

import dataclasses
from typing import Any

from holdfast.chaos.bugs import BUGS, inject_bug
from holdfast.chaos.checkers.availability import AvoidsSlowDisk, NoFailedRequest, RejectsWrites, ServesThrough
from holdfast.chaos.checkers.final_state import EverythingAudited, NoUnexpectedEnd
from holdfast.chaos.checkers.leases import LeasesKeepTime
from holdfast.chaos.checkers.replication import CopiedIsKept, DecryptsAfterRotations
from holdfast.chaos.checkers.seal_on_quorum_loss import SealsInTime
from holdfast.chaos.checkers.signals import ToleranceHolds
from holdfast.chaos.checkers.simple import NothingDestroyed, RevokedStaysRevoked
from holdfast.chaos.checkers.stability import NoElection, NoSeal
from holdfast.chaos.checkers.standard import safe
from holdfast.chaos.hosts.contract import Capability
from holdfast.chaos.load_balancer import DETECTION_S, LoadBalancer
from holdfast.chaos.nemesis.clocks import prepare_clocks, wrong_clock
from holdfast.chaos.nemesis.disks import full_disk, prepare_disks, size_limited_disks, slow_sync
from holdfast.chaos.nemesis.flood import enable_logins, flood
from holdfast.chaos.nemesis.network import isolate
from holdfast.chaos.nemesis.paused_worker import PAUSED_REGISTER, pause_worker_across
from holdfast.chaos.nemesis.processes import kill, rolling_restart_behind
from holdfast.chaos.nemesis.services import AuditReceiver
from holdfast.chaos.nemesis.sites import part_sites, promote_second_cluster
from holdfast.chaos.nemesis.tolerance import exhaust_tolerance_with_sealed_followers
from holdfast.chaos.nemesis.workers import wait_for_all_workers
from holdfast.chaos.scenario import Scenario, at, do
from holdfast.chaos.workload.applications import Applications
from holdfast.chaos.workload.audit import Audited
from holdfast.chaos.workload.leases import PLUGIN, Leases
from holdfast.chaos.workload.registers import Registers
from holdfast.chaos.workload.replicated_writes import ReplicatedWrites
from holdfast.chaos.workload.retention import Retention
from holdfast.chaos.workload.tokens import Tokens

SELF_CHECK, CONTROL = "self-check-", "control-"
"""Scenario name prefixes, followed by the bug's name."""

SMOKE = frozenset(
    {
        "ack-before-commit",
        "read-without-barrier",
        "keep-keys-on-quorum-loss",
        "accept-revoked-token",
        "plaintext-on-disk",
    }
)
"""The self-checks (runs with a known bug that the checkers must detect) that `make test-all` runs."""

LEASE_BOUND_S = 25.0
"""The seconds by which a lease may outlive its TTL on a new, healthy cluster: a new leader expires none for 15 s."""

LEASE_LATE_S = 10.0
"""How late a lease may be revoked, in seconds, not counting the 15 s in which a new leader expires none."""

GRACE_S = 3.0
"""A short quorum loss grace period, in seconds, that still exceeds an election on a busy machine."""

_SOON_SEALED = {"seal": {"quorum_loss_grace": f"{GRACE_S:g}s", "on_quorum_return": "peers"}}

_FULL = full_disk("all", left_mib=24)

_SLOW = slow_sync("leader", 800)

_FLOOD = flood("leader", verify=False)  # a stalled node does not respond

_WORKERS_SERVE = do("the workers serve", wait_for_all_workers)

_BALANCER = LoadBalancer("tcp")

_RECEIVER = AuditReceiver()

_AUDITED = {
    "workload": [Audited(clients=1, rate=2.0, enable=_RECEIVER.enable), Registers(clients=2, rate=5.0)],
    "setup": [_RECEIVER.setup],
}

_SHOWN_BY: dict[str, dict[str, Any]] = {
    "ack-before-commit": {
        "workload": [Registers(keys=4, reads=0.6, cas=0.1)],
        "timeline": [at(2, isolate("leader"), until=7)],
        "duration_s": 9,
    },
    "read-without-barrier": {
        "workload": [Registers(keys=4)],
        "timeline": [at(2, isolate("follower"), until=6)],
        "duration_s": 7,
    },
    "keep-keys-on-quorum-loss": {
        "workload": [Registers(clients=2)],
        "timeline": [at(1, isolate("follower"), until=12)],
        "duration_s": 13,
        "node_config": _SOON_SEALED,
        "invariants": safe(SealsInTime(grace_s=GRACE_S)),
    },
    "stale-sealed-read": {
        "workload": [Registers(reads=0.8)],
        "timeline": [at(2, isolate("follower"), until=11)],
        "duration_s": 12,
        "node_config": _SOON_SEALED,
    },
    "accept-revoked-token": {
        "workload": [Tokens(clients=4), Registers(clients=1)],
        "duration_s": 8,
        "invariants": safe(RevokedStaysRevoked()),
    },
    "lose-audit-line": {
        "workload": [Audited(), Registers(clients=1)],
        "duration_s": 6,
        "invariants": safe(EverythingAudited()),
    },
    "ignore-full-disk": {
        "workload": [Registers(clients=2)],
        "setup": [size_limited_disks(192)],
        "timeline": [at(1, _FULL, until=8)],
        "duration_s": 9,
        "invariants": safe(RejectsWrites(_FULL.name, "NoSpace", after_s=4)),
    },
    "trust-one-clock": {
        "workload": [Registers(clients=1, rate=5), Retention()],
        "setup": [prepare_clocks],
        "timeline": [at(1, wrong_clock("leader", 10 * 86_400), until=19)],
        "duration_s": 22,
        "invariants": safe(NothingDestroyed()),
    },
    "ignore-slow-disk": {
        "setup": [prepare_disks],
        "timeline": [at(1, _SLOW, until=21)],
        "duration_s": 22,
        "invariants": safe(AvoidsSlowDisk(_SLOW.name, after_s=10, read_s=0.4)),
    },
    "outlive-lease": {
        "workload": [Leases(rate=4.0, ttl_s=2, bound_s=LEASE_BOUND_S), Registers(clients=1)],
        "duration_s": 4,
        "node_config": PLUGIN,
        "invariants": safe(LeasesKeepTime(bound_s=LEASE_LATE_S)),
    },
    "lose-lease": {
        "workload": [Leases(rate=4.0, ttl_s=6, bound_s=LEASE_BOUND_S), Registers(clients=1)],
        "duration_s": 22,
        "node_config": PLUGIN,
        "invariants": safe(LeasesKeepTime(bound_s=LEASE_LATE_S)),
    },
    "plaintext-on-disk": {"workload": [Registers(clients=2)], "duration_s": 4},
    "plaintext-on-wire": {"workload": [Registers(clients=2)], "duration_s": 4},
    "recover-late": {
        "workload": [Registers(keys=1, clients=2)],
        "timeline": [at(2, kill("leader"), until=12)],
        "duration_s": 13,
        # A request sent before the election may succeed after it, so also check for a later outage.
        "invariants": safe(ServesThrough(kill("leader").name, within_s=10, pause_s=5)),
    },
    "stall-on-login": {
        "workload": [Registers(clients=2, rate=10.0)],
        "timeline": [at(0, do("password logins are enabled", enable_logins)), at(2, _FLOOD, until=8)],
        "duration_s": 22,
        "node_config": {"seal": {"quorum_loss_grace": "6s", "on_quorum_return": "manual"}},
        "reseal": False,
        "invariants": safe(NoElection(_FLOOD.name), NoSeal(_FLOOD.name)),
    },
    "end-unexpectedly": {
        "workload": [Registers(clients=4, rate=20.0)],
        "duration_s": 14,
        "expected_exit_codes": frozenset({99}),
    },
    "forget-unsent": {
        "workload": [ReplicatedWrites()],
        "timeline": [at(4, part_sites(), until=10), at(7, do("the other cluster is promoted", promote_second_cluster))],
        "duration_s": 12,
        "invariants": [CopiedIsKept(), NoUnexpectedEnd()],
    },
    "decrypt-with-wrong-name": {
        "workload": [ReplicatedWrites()],
        "timeline": [at(4, part_sites(), until=10), at(7, do("the other cluster is promoted", promote_second_cluster))],
        "duration_s": 12,
        "invariants": [DecryptsAfterRotations(), NoUnexpectedEnd()],
    },
    "worker-skips-barrier": {
        "workload": [Registers(keys=4)],
        "timeline": [at(0, _WORKERS_SERVE), at(8, isolate("follower"), until=14)],
        "duration_s": 15,
        "node_config": {"workers": 1},
    },
    "worker-drops-backlog": {
        "workload": [PAUSED_REGISTER, Registers(clients=1)],
        "timeline": [at(1, pause_worker_across("follower", "revocation"))],
        "duration_s": 4,
        "node_config": {"workers": 2},
        "invariants": safe(RevokedStaysRevoked()),
    },
    "hide-shutdown": {
        "workload": [Applications(_BALANCER)],
        "timeline": [at(1, rolling_restart_behind(_BALANCER))],
        "duration_s": 4,
        "needs": frozenset({Capability.HAPROXY, Capability.NETNS}),
        "node_config": {"shutdown_delay": 2 * DETECTION_S},
        "invariants": safe(NoFailedRequest()),
    },
    "ready-without-audit": {
        **_AUDITED,
        "timeline": [at(2, _RECEIVER.hanging("follower"), until=30)],
        "duration_s": 31,
        "needs": frozenset({Capability.PROMTOOL}),
    },
    "stay-unready": {**_AUDITED, "timeline": [at(1, _RECEIVER.failing(), until=7)], "duration_s": 20},
    "count-sealed-voters": {
        "workload": [Registers(clients=2, rate=5.0)],
        "timeline": [at(2, exhaust_tolerance_with_sealed_followers())],
        "duration_s": 4,
        "invariants": safe(ToleranceHolds()),
    },
    "wrong-digest": {"workload": [Registers(clients=2)], "duration_s": 4},
}
"""The scenario settings that expose each bug."""

_ONE_NODE = {"end-unexpectedly": ("node-2",), "wrong-digest": ("node-2",)}
"""The bugs that are injected into only some nodes."""


def _control(bug: str) -> Scenario:
    return Scenario(
        name=CONTROL + bug,
        summary=f"Control run: the faults that expose the bug {bug}, on nodes without it.",
        tags=frozenset({"control"}),
        **{**_SHOWN_BY[bug], "expected_exit_codes": frozenset()},
    )


def _self_check(bug: str) -> Scenario:
    return dataclasses.replace(
        _control(bug),
        name=SELF_CHECK + bug,
        summary=f"Nodes with a bug that must be noticed: {BUGS[bug].breaks}.",
        setup=[*_SHOWN_BY[bug].get("setup", ()), inject_bug(bug, *_ONE_NODE.get(bug, ()))],
        expected_exit_codes=_SHOWN_BY[bug].get("expected_exit_codes", frozenset()),
        caught_by=BUGS[bug].caught_by,
        tags=frozenset({"self-check"} | ({"smoke"} if bug in SMOKE else set())),
    )


SELF_CHECKS: dict[str, Scenario] = {SELF_CHECK + bug: _self_check(bug) for bug in BUGS}
"""The scenario that injects each known bug to verify that the checkers detect it, by scenario name."""

CONTROLS: dict[str, Scenario] = {CONTROL + bug: _control(bug) for bug in BUGS}
"""Each bug-injecting scenario without its bug, by scenario name. These control runs must pass."""
