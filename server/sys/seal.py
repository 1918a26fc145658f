"""The paths `sys/init`, `sys/seal`, `sys/unseal`, `sys/seal-status` and `sys/health`.

Requests and responses contain key shares and the root token. Never log or quote them.
"""

import dataclasses
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any

import msgspec
import structlog

from holdfast.cluster.raft.consensus import Consensus, ConsensusStatus, Outdated
from holdfast.cluster.raft.history_guard import describe_foreign_peers
from holdfast.cluster.raft.lineage_guard import ABANDONED_ADVICE, describe_recovered_apart
from holdfast.cluster.raft.outdated import describe_outdated, describe_outdated_peers
from holdfast.cluster.runtime import Runtime
from holdfast.cluster.seal.providers.contract import Health
from holdfast.cluster.seal.records import SEAL_KEY, decode_config
from holdfast.cluster.seal.seal import SealManager
from holdfast.cluster.seal.state import SealStatus
from holdfast.cluster.snapshot.copies import KEYS_RESTORED
from holdfast.core.imports.state import Phase
from holdfast.core.mounts.router import SystemMount
from holdfast.core.plugin import Boolean, Operation, PathSpec, Response
from holdfast.core.plugin.helpers.times import rfc3339_of
from holdfast.core.plugin.internal.contract import ActionContext, Guard, node_operation
from holdfast.gateways.common.health import HealthReport, HealthState
from holdfast.proto import unseal_keys
from holdfast.proto.errors import InvalidArgument
from holdfast.server.import_status import advise
from holdfast.server.seal.sealing import Sealing
from holdfast.server.service.checks import FailedCheck, describe_failures
from holdfast.server.service.reasons import Reason, explain
from holdfast.server.settings.initial import describe_ignored
from holdfast.server.sys import sys_mount
from holdfast.server.sys.drill import ADVICE as DRILL_ADVICE
from holdfast.server.sys.initialization import INIT_FIELDS, WrapNewKey, initialize_cluster, wait_until_unsealed
from holdfast.server.sys.providers import provider_health
from holdfast.server.sys.token_ceremony import SHARE
from holdfast.storage.transaction import Transaction

OPERATOR_SEALED = "an operator sealed it"
"""The seal reason that `holdfast operator seal` records."""

CONTACT_LOST_S = 1.0
"""Quorum contact counts as lost after this long. It is normally confirmed many times per second."""

_NO_MAJORITY = (
    "This node has no contact with a majority. Start the nodes that are down, sealed or not, and"
    " check their connections with `holdfast operator diagnose -config=FILE` on each host."
    " If a majority has lost its data, see docs/operations/quorum-recovery.md."
)
_NO_LEADER = (
    "This node reaches a majority, but no leader. If that lasts, check the voters' disks and CPU load, and"
    " their connections with `holdfast operator diagnose -config=FILE` on each host."
    " If a majority has lost its data, see docs/operations/quorum-recovery.md."
)

_WORKING = (Health.HEALTHY, Health.UNCHECKED)

_SKIPPED_WARNING = (
    "this replaces self-initialization: the declared requests never run, and initialize.pgp_keys is not used. That is"
    " right before a restore. Otherwise stop the new cluster's nodes, empty their data directories, and fix the cause"
    " that `holdfast status` names when they start again"
)

log = structlog.stdlib.get_logger(__name__)


def next_step(
    status: SealStatus,
    *,
    part: str,
    on_quorum_return: str,
    unhealthy: Sequence[tuple[str, str]] = (),
    join_problem: str = "",
    foreign_peers: Sequence[str] = (),
    initialization: str = "",
    majority_responds: bool = False,
    floor_problem: str = "",
) -> str:
    """Return the most urgent advice for the operator, or an empty string if no action is needed.

    part: the Raft role, "joining" or "removed".
    on_quorum_return: the value of `seal.on_quorum_return`.
    unhealthy: (name, health) of each auto-unseal provider whose last check failed.
    join_problem: why the last attempt of `cluster.retry_join` failed.
    foreign_peers: the peers that have another history.
    initialization: the state of an unfinished self-initialization.
    majority_responds: as in ConsensusStatus.
    floor_problem: why the feature level keeps the node from unsealing.
    """
    if foreign_peers:
        return f"{describe_foreign_peers(foreign_peers)}."
    if part == "removed":
        return (
            "This node was removed from the cluster. Stop it and move its data directory aside; the machine can"
            " join again under a node id that was never used."
        )
    if initialization:
        return initialization
    if part == "joining" and join_problem:
        return f"This node is waiting to join a cluster: {join_problem}."
    if part == "joining":
        return (
            "This node has not joined a cluster yet. At a member, run `holdfast operator raft join"
            f" {status.node_id} CLUSTER_ADDRESS API_ADDRESS`."
        )
    if floor_problem:  # nodes of an old release look like a lost majority
        return f"This node cannot be unsealed yet: {floor_problem}."
    if not status.leader_id or status.quorum_contact_age_s > CONTACT_LOST_S:
        advice = _NO_LEADER if majority_responds else _NO_MAJORITY
        return f"{advice} Unseal it after that." if status.sealed else advice
    if not status.initialized:
        return "Initialize the cluster, once: `holdfast operator init`."
    if status.sealed:
        return _unseal(status, on_quorum_return)
    if unhealthy:
        names = ", ".join(f"{name} ({health})" for name, health in unhealthy)
        return (
            f"Unhealthy auto-unseal providers: {names}. Check `holdfast operator seal-provider list` before"
            " they are needed; key shares still unseal the node."
        )
    return ""


def _advise_on_own_data(consensus: ConsensusStatus) -> str:
    """Return why this node must not serve its data, which replaces all advice on its quorum and its seal."""
    if consensus.outdated is not Outdated.NO:
        return f"{describe_outdated(consensus.outdated, consensus.outdated_by)}."
    return f"{ABANDONED_ADVICE}." if consensus.is_abandoned else ""


def _advise_on_peers(consensus: ConsensusStatus) -> str:
    """Return advice on the peers that may serve other data under this cluster's name."""
    if consensus.recovered_apart:
        return f"{describe_recovered_apart(consensus.recovered_apart)}."
    return f"{describe_outdated_peers(consensus.outdated_peers)}." if consensus.outdated_peers else ""


def advise_on_failures(failures: Sequence[FailedCheck], consensus: ConsensusStatus) -> str:
    """Return advice on the failed checks that no other advice explains.

    A node that must not serve its data gives none on its members: one of them may be the recovered side.
    """
    ignores_members = consensus.outdated is not Outdated.NO or consensus.is_abandoned
    return describe_failures([each for each in failures if not (each.cause or (ignores_members and each.member))])


def _unseal(status: SealStatus, on_quorum_return: str) -> str:
    left = status.threshold - status.progress
    shares = (
        f"{left} more {'shares' if left > 1 else 'share'}" if status.progress else f"{left} of {status.shares} shares"
    )
    by_hand = f"`holdfast operator unseal`, {shares}; with -cluster once for all nodes"
    if status.progress:
        return f"Unsealing is in progress and needs {shares}: `holdfast operator unseal`."
    if status.last_seal_reason == OPERATOR_SEALED:
        return f"An operator sealed this node, so it must be unsealed manually: {by_hand}."
    if status.last_seal_reason.startswith(KEYS_RESTORED):
        return f"Unseal each node with the snapshot's key shares: `holdfast operator unseal`, {shares}."
    if on_quorum_return == "auto":
        return f"The node is trying its auto-unseal providers. If it stays sealed: {by_hand}."
    if on_quorum_return == "peers":
        return f"The node is requesting the key from an unsealed member. If it stays sealed: {by_hand}."
    return f"Unseal the node: {by_hand}."


def _connection_to_leader(report: HealthReport, status: SealStatus) -> dict[str, Any]:
    """Return the health fields that only an unsealed node other than the leader has."""
    if status.sealed or report.leader_id == report.node_id:
        return {}
    return {
        "ha_connection_healthy": bool(report.leader_id) and status.quorum_contact_age_s <= CONTACT_LOST_S,
        "last_request_forwarding_heartbeat_ms": round(status.quorum_contact_age_s * 1000),
    }


def _service_fields(report: HealthReport) -> dict[str, Any]:
    """Return the part of the service summary that needs no token."""
    return {
        "ready": report.ready,
        "reason": report.reason,
        "replication_performance_mode": report.performance_mode,
        "replication_dr_mode": report.dr_mode,
    }


_UNSEAL = {
    "key": dataclasses.replace(SHARE, required=False),
    "reset": Boolean("Discard the key shares submitted so far.", default=False),
    "cluster": Boolean("Unseal all members with these key shares, not only this node.", default=False),
}


@dataclasses.dataclass(frozen=True, kw_only=True)
class Founding:
    """The steps that initialize a cluster."""

    bootstrap: Callable[[Transaction], Awaitable[str]]
    """Writes the first records of a new cluster and returns the root token."""
    found_cluster: Callable[[], Awaitable[None]] | None
    """Called before initializing a node that has no cluster."""
    wrap_new_key: WrapNewKey | None
    """See `initialize_cluster`."""
    warnings: tuple[str, ...]
    """What the operator of a new cluster should know about its configuration."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class Conditions:
    """What the node's other components add to its seal status. An empty field has nothing to report."""

    reminder: str
    """The advice to show when nothing is more urgent."""
    differing_providers: Sequence[str]
    """The seal providers that are not as declared."""
    differing_settings: Sequence[str]
    """The cluster settings in which members differ."""
    ignored_settings: list[str]
    """The changed settings that apply only to a new cluster."""
    import_state: str
    """Empty while it cannot be read."""
    in_drill: bool
    initialization_advice: str
    """The state of an unfinished self-initialization."""
    join_problem: str
    """Why the node has not joined a cluster automatically."""
    seconds_until_seal: float | None
    """How long the node stays unsealed without further quorum contact; None for no limit."""
    is_waking: bool
    """Whether the node was paused, and must not serve yet."""
    failed_checks: Sequence[FailedCheck]


class SealPaths:
    """Serves the initialization, seal and health paths.

    on_quorum_return: the value of `seal.on_quorum_return`.
    read_health: waits briefly until the health of a node that was just unsealed is known, and returns it.
    """

    def __init__(
        self,
        *,
        version: str,
        consensus: Consensus,
        seal: SealManager,
        sealing: Sealing,
        on_quorum_return: str,
        founding: Founding,
        read_health: Callable[[], Awaitable[HealthReport]],
        read_conditions: Callable[[], Conditions],
        runtime: Runtime,
    ) -> None:
        self._version = version
        self._consensus = consensus
        self._seal = seal
        self._sealing = sealing
        self._on_quorum_return = on_quorum_return
        self._founding = founding
        self._read_report = read_health
        self._read_conditions = read_conditions
        self._runtime = runtime

    def mounts(self) -> Sequence[SystemMount]:
        """Return the system mounts for initialization, sealing, unsealing and health."""
        read, update, public = Operation.READ, Operation.UPDATE, Guard.NOTHING
        init = {
            read: node_operation(
                self._initialized, "Read whether the cluster is initialized.", guard=public, on_leader=False
            ),
            update: node_operation(
                self._initialize,
                "Initialize the cluster and return the key shares and the root token.",
                INIT_FIELDS,
                guard=public,
                without_cluster=self._founding.found_cluster,
                after_forwarding=partial(wait_until_unsealed, self._seal) if self._founding.wrap_new_key else None,
            ),
        }
        keys = node_operation(self._read_keys, "Read the encrypted unseal keys.", guard=public, on_leader=False)
        status = node_operation(self._status, "Read this node's seal status.", guard=public, on_leader=False)
        unseal = node_operation(self._unseal, "Submit an unseal key share.", _UNSEAL, guard=public, on_leader=False)
        seal = node_operation(
            self._do_seal, "Seal this node, which drops its keys from memory.", on_leader=False, alone=True
        )
        health = node_operation(self._read_health, "Read this node's health.", guard=public, on_leader=False)
        backends = node_operation(
            self._backends, "Read the health of the seal providers.", guard=public, on_leader=False
        )
        return [
            sys_mount(
                "seal-backend-status",
                "The health of this node's seal.",
                PathSpec("", {read: backends}, "The key shares and auto-unseal providers that can unseal this node."),
            ),
            sys_mount(
                "init",
                "Initializes a new cluster.",
                PathSpec("", init, "The cluster's initialization."),
                PathSpec(
                    "keys", {read: keys}, "The unseal keys of a self-initialized cluster, encrypted to their holders."
                ),
            ),
            sys_mount(
                "seal-status",
                "This node's seal status.",
                PathSpec("", {read: status}, "Whether this node is sealed, and its unseal progress."),
            ),
            sys_mount(
                "unseal",
                "Unseals this node with key shares.",
                PathSpec("", {update: unseal}, "Unseals this node once enough key shares are submitted."),
            ),
            sys_mount(
                "seal",
                "Seals this node.",
                PathSpec("", {update: seal}, "Seals this node until it is unsealed again.", sudo=True),
            ),
            sys_mount("health", "The health check.", PathSpec("", {read: health}, "This node's health.")),
        ]

    async def _initialized(self, ctx: ActionContext) -> Response:
        return Response(data={"initialized": self._seal.initialized})

    async def _initialize(self, ctx: ActionContext) -> Response:
        is_self_initializing = bool(self._read_conditions().initialization_advice)
        response = await initialize_cluster(self._seal, self._founding.bootstrap, self._founding.wrap_new_key, ctx)
        response = msgspec.structs.replace(response, warnings=(*response.warnings, *self._founding.warnings))
        if not is_self_initializing:
            return response
        log.warning("self_initialization_skipped", message=_SKIPPED_WARNING)
        return msgspec.structs.replace(response, warnings=(*response.warnings, _SKIPPED_WARNING))

    async def _read_keys(self, ctx: ActionContext) -> Response:
        seal, record = await self._consensus.values([SEAL_KEY, unseal_keys.RECORD_KEY])
        keys = unseal_keys.decode(record, "" if seal is None else decode_config(seal).set_id.hex())
        return Response(data=msgspec.json.decode(unseal_keys.encode(keys)))

    async def _status(self, ctx: ActionContext) -> Response:
        return Response(data=await self._status_fields())

    async def _backends(self, ctx: ActionContext) -> Response:
        providers = self._sealing.providers.statuses
        health = [("shamir", True), *((one.name, one.health in _WORKING) for one in providers)]
        return Response(
            data={
                "healthy": all(healthy for _, healthy in health),
                "backends": [{"name": name, "healthy": healthy} for name, healthy in health],
                "fully_wrapped": True,  # providers wrap only the root key, when they are added
            }
        )

    async def _unseal(self, ctx: ActionContext) -> Response:
        share, members = ctx.data["key"], None
        if ctx.data["reset"]:
            self._seal.reset_unseal()
        elif not share:
            raise InvalidArgument("key must be one of the key shares that init or rekey printed", field="key")
        elif not ctx.data["cluster"]:
            await self._seal.unseal(share)
        elif await self._seal.unseal_for_cluster(share):
            members = [
                {"node_id": peer.node_id, "unsealed": peer.unsealed, "already": peer.already, "reason": peer.reason}
                for peer in await self._sealing.unseal_members()
            ]
        fields = await self._status_fields()
        return Response(data={**fields, "members": members or [], "cluster_done": members is not None})

    async def _do_seal(self, ctx: ActionContext) -> Response:
        self._seal.seal(OPERATOR_SEALED)
        return Response()

    async def _read_health(self, ctx: ActionContext) -> Response:
        report = await self._read_report()
        status = self._seal.status()
        now_s = self._runtime.wall_clock()
        return Response(
            data={
                "initialized": status.initialized,
                "sealed": status.sealed,
                "standby": report.state is not HealthState.ACTIVE,
                "performance_standby": False,
                **_service_fields(report),
                "server_time_utc": int(now_s),
                "version": report.version,
                "cluster_name": status.cluster_name,
                "cluster_id": status.cluster_id,
                "state": report.state.value,
                "node_id": report.node_id,
                "server_time": rfc3339_of(now_s),
                "echo_duration_ms": report.round_trip_ms,
                "removed_from_cluster": self._part() == "removed",
                **_connection_to_leader(report, status),
                **({} if report.primary is None else {"primary": msgspec.structs.asdict(report.primary)}),
                **({"drill": True} if report.drill else {}),
                **({} if report.clock_skew_ms is None else {"clock_skew_ms": report.clock_skew_ms}),
            }
        )

    async def _status_fields(self) -> dict[str, Any]:
        report = await self._read_report()
        status = self._seal.status()
        part = self._part()
        conditions = self._read_conditions()
        state = conditions.import_state or Phase.NONE
        providers = self._sealing.providers.statuses
        unhealthy = [
            (provider_status.name, provider_status.health.value)
            for provider_status in providers
            if provider_status.health not in _WORKING
        ]
        consensus = self._consensus.status()
        foreign_peers = consensus.foreign_peers
        initialization = conditions.initialization_advice
        step = next_step(
            status,
            part=part,
            on_quorum_return=self._on_quorum_return,
            unhealthy=unhealthy,
            join_problem=conditions.join_problem,
            foreign_peers=foreign_peers,
            majority_responds=consensus.majority_responds,
            initialization=initialization,
            floor_problem=self._seal.explain_floor(),
        )
        step = f"{_advise_on_own_data(consensus) or step} {_advise_on_peers(consensus)}".strip()
        remaining_s = conditions.seconds_until_seal
        drill = conditions.in_drill
        step = step or f"{DRILL_ADVICE if drill else advise(state)} {conditions.reminder}".strip()
        if report.reason != Reason.DR_SECONDARY:  # a role needs no action
            step = f"{explain(report.reason)} {step}".strip()
        if conditions.is_waking:
            step = (
                f"This node was paused, and serves again once it has reached a majority and caught up. {step}".strip()
            )
        if consensus.slow_disk:
            advice = f"This node's disk takes {consensus.sync_s * 1000:.0f} ms to sync: check its load and I/O limits."
            step = f"{step} {advice}".strip()
        if differing_providers := conditions.differing_providers:
            advice = (
                f"These seal providers are not as declared: {', '.join(differing_providers)}. Keep the old key"
                " enabled: `holdfast operator seal-provider list` and this node's log show the next step."
            )
            step = f"{step} {advice}".strip()
        if report.reason != Reason.INITIALIZING:
            step = f"{step} {describe_ignored(conditions.ignored_settings)}".strip()
        failures = conditions.failed_checks
        is_outdated = consensus.outdated is not Outdated.NO
        step = f"{step} {advise_on_failures(failures, consensus)}".strip()
        return {
            "type": status.type,
            "initialized": status.initialized,
            "sealed": status.sealed,
            "t": status.threshold,
            "n": status.shares,
            "progress": status.progress,
            "nonce": status.nonce,
            "version": self._version,
            "migration": False,
            "recovery_seal": False,
            "storage_type": "raft",
            "removed_from_cluster": part == "removed",
            "cluster_name": status.cluster_name,
            "cluster_id": status.cluster_id,
            "node_id": status.node_id,
            "last_seal_reason": status.last_seal_reason,
            "last_seal_time": rfc3339_of(status.last_seal_time_s),
            "role": part,
            "leader_id": status.leader_id,
            "quorum_contact_age_ms": round(status.quorum_contact_age_s * 1000),
            "seal_in_ms": None if remaining_s is None else round(remaining_s * 1000),
            "peers": [  # no addresses, because this path needs no token
                {"node_id": peer.member.node_id, "voter": peer.member.voter, "connected": peer.connected}
                for peer in self._consensus.status().peers
            ],
            "seal_providers": [provider_health(provider, message=False) for provider in providers],
            "next_step": step,
            **_service_fields(report),
            **({"self_initializing": True} if initialization else {}),
            **({"drill": True} if drill else {}),
            **({} if state == Phase.NONE else {"import_state": state}),
            **({"slow_disk": True} if consensus.slow_disk else {}),
            **({"foreign_peers": list(foreign_peers)} if foreign_peers else {}),
            **({"outdated": consensus.outdated.value} if is_outdated else {}),
            **({"outdated_peers": list(consensus.outdated_peers)} if consensus.outdated_peers else {}),
            **({"abandoned": True} if consensus.is_abandoned else {}),
            **({"recovered_apart": list(consensus.recovered_apart)} if consensus.recovered_apart else {}),
            **({"differing_settings": differing} if (differing := conditions.differing_settings) else {}),
            **({"differing_seal_providers": differing_providers} if differing_providers else {}),
            **({"failed_checks": msgspec.to_builtins(list(failures))} if failures else {}),
        }

    def _part(self) -> str:
        """Return the node's Raft role, or "joining" or "removed" if it is not a member."""
        status = self._consensus.status()
        members = [peer.member.node_id for peer in status.peers]
        if not members:
            return "joining"
        return status.role.value if status.node_id in members else "removed"
