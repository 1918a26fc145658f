"""`sys/replication`: the status and configuration of replication between clusters."""

from collections.abc import Awaitable, Callable, Sequence
from typing import Any

import msgspec

from holdfast.cluster.raft.consensus import Consensus
from holdfast.cluster.raft.node import RaftNode
from holdfast.cluster.replication import unsent
from holdfast.cluster.replication.records import Mode, ReplicationState, Role
from holdfast.cluster.replication.replication import Replication
from holdfast.cluster.replication.state_writer import reevaluate
from holdfast.cluster.runtime import Runtime
from holdfast.cluster.seal.seal import SealManager
from holdfast.cluster.snapshot.safety_copies import SafetyCopies
from holdfast.core.mounts.router import SystemMount
from holdfast.core.plugin import (
    Boolean,
    Duration,
    HandlerContext,
    IfEmpty,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
    Texts,
)
from holdfast.core.plugin.helpers.times import rfc3339_of
from holdfast.core.plugin.internal.contract import ActionContext, Guard, node_operation
from holdfast.core.plugin.internal.node_actions import OPERATION_TOKEN
from holdfast.core.recovery.restore.records import Declarations
from holdfast.core.recovery.unsent.service import UnsentChanges
from holdfast.proto.errors import FailedPrecondition, InvalidArgument
from holdfast.server.replication import secondary_token
from holdfast.server.replication.drill_promotion import DrillPromotion
from holdfast.server.replication.enrolment import Enrolment, host_and_port
from holdfast.server.replication.filters import UNREPLICATED_WARNING, PathFilters
from holdfast.server.replication.following import Follower
from holdfast.server.replication.gaps import find_gaps
from holdfast.server.replication.inheritance import Inheritance
from holdfast.server.replication.operation_token import OperationTokens
from holdfast.server.replication.promotion import Promoter
from holdfast.server.replication.readiness import Readiness
from holdfast.server.replication.revocation import revoke_secondary
from holdfast.server.replication.secondary_token import SecondaryToken
from holdfast.server.replication.status import status_of
from holdfast.server.sys import sys_mount
from holdfast.server.sys.join import Attempts
from holdfast.server.sys.safety_copies import SKIP
from holdfast.server.sys.unsent import UnsentPaths
from holdfast.storage.transaction import Transaction

TTL_S_DEFAULT, TTL_S_MAX = 1800, 86_400
"""The default and maximum TTL of a secondary token, in seconds."""

_ID = Text(
    "The ID that identifies the secondary at the primary.",
    required=True,
    bytes_max=64,
    pattern=r"[A-Za-z0-9][A-Za-z0-9._-]*",
    rule="letters, digits, dots, - and _, beginning with a letter or digit",
)
_TOKEN = {
    "id": _ID,
    "ttl": Duration("TTL of the secondary token. Default: 30 minutes; maximum: 24 hours."),
    "secondary_public_key": Text(
        "Restrict the token to the cluster whose generate-public-key returned this key.", default=""
    ),
}
_PRIMARY = {"primary_api_addr": Text("The primary's API address. Overrides the addresses in the token.", default="")}
_UPDATE = _PRIMARY | {
    "token": Text(
        "A secondary token from the new primary. An empty string detaches the secondary from its primary.",
        default=None,
        secret=True,
        bytes_max=32_768,
    ),
    "update_primary_addrs": Texts(
        "New cluster addresses of the same primary, instead of a token. Replication continues without a copy.",
        count_max=16,
        if_empty=IfEmpty.NOTHING,
    ),
    "confirm": Text(
        "This cluster's name, to confirm that its secrets will be replaced. Required if the new primary is unrelated.",
        default="",
    ),
    **SKIP,
}
_ENABLE = _PRIMARY | {
    "token": Text("A secondary token from the primary.", required=True, secret=True, bytes_max=32_768),
    "confirm": Text(
        "This cluster's name, to confirm that its secrets will be replaced. Required if it has secrets.", default=""
    ),
    **SKIP,
}
_ENABLE_PERFORMANCE = _ENABLE | {
    "skip_audit_devices": Boolean("Do not inherit the primary's audit devices.", default=False)
}
_CONFIRM = {
    "no_secondary_promoted": Boolean(
        "Confirms that no secondary was or will be promoted. Required with an operation token while"
        " stop_writes_after is set.",
        default=False,
    )
}
_PROMOTE = {
    "force": Boolean(
        "Promote even if the data is from an earlier primary or failed the readiness check.", default=False
    ),
    "dry_run": Boolean("Change nothing, and return the report of promote-dry-run.", default=False),
    "drill": Boolean("Whether the promotion begins a drill. Default: if this secondary knows that it was revoked."),
    "async": Boolean("Succeed as soon as a long wait for fencing has begun. Poll the status then.", default=False),
}
_PROMOTE_DRILL = {
    "force": Boolean("As in promote. Also confirms a revocation that the primary could not report.", default=False)
}
_FILTER = {
    "mode": Text("deny excludes the listed paths; allow excludes all other mounts and namespaces.", required=True),
    "paths": Texts(
        "The mounts and namespaces to allow or deny, such as secret/ or team-1/.", if_empty=IfEmpty.EVERYTHING
    ),
}
STOP_WRITES_S_MIN = 10

_CONFIG = {
    "stop_writes_after": Duration("Reject writes when a secondary is unreachable for this long. 0 disables fencing.")
}


class ReplicationPaths:
    """The replication endpoints.

    api_authority: returns the PEM CA certificate of the nodes' API ports.
    event: takes the name and the fields of an audit event.
    """

    def __init__(
        self,
        replication: Replication,
        *,
        readiness: Readiness,
        tokens: OperationTokens,
        raft: RaftNode,
        consensus: Consensus,
        seal: SealManager,
        safety_copies: SafetyCopies,
        api_authority: Callable[[], str],
        event: Callable[..., None],
        check_members: Callable[[], Awaitable[int]],
        inheritance: Inheritance,
        plugins: Declarations,
        runtime: Runtime,
    ) -> None:
        self._replication = replication
        self._readiness = readiness
        self._promoter = Promoter(replication, readiness, raft, lambda: seal.barrier)
        self._drill = DrillPromotion(replication, raft)
        self._raft = raft
        self._consensus = consensus
        self._seal = seal
        self._event = event
        self._enrolment = Enrolment(
            replication,
            raft=raft,
            consensus=consensus,
            seal=seal,
            api_authority=api_authority,
            check_members=check_members,
            inheritance=inheritance,
            runtime=runtime,
        )
        self._follower = Follower(replication, self._enrolment, safety_copies, lambda: seal.barrier)
        self._runtime = runtime
        self._attempts = Attempts(runtime.monotonic)
        self._filters = PathFilters(replication, consensus, lambda: seal.barrier)
        changes = UnsentChanges(
            parts=lambda: unsent.kept(raft.state),
            open_keyring=seal.open_keyring,
            begin=lambda: Transaction(consensus, seal.barrier),
            commit=replication.reapplier.commit,
            now=runtime.now,
            random_bytes=runtime.random_bytes,
            plugins=plugins,
        )
        self._unsent = UnsentPaths(replication, changes, event)
        replication.transitions.find_gaps = self._gap_prefixes
        self._tokens = tokens

    def mounts(self) -> Sequence[SystemMount]:
        """Return the `sys/replication` mount."""
        read, update, delete = Operation.READ, Operation.UPDATE, Operation.DELETE
        nothing = Guard.NOTHING
        status = {read: node_operation(self._status, "Read the replication status.", guard=nothing, on_leader=True)}

        def change(run: Any, help: str, fields: Any = None, **how: Any) -> dict[Operation, Any]:  # noqa: A002
            return {update: node_operation(run, help, fields, **how)}

        def recovery(run: Any, help: str, fields: Any = None, guard: Guard = Guard.TOKEN) -> dict[Operation, Any]:  # noqa: A002
            return {update: self._tokens.node_operation(run, help, fields, guard=guard)}

        def of_both(mode: str) -> list[PathSpec]:
            """Return the paths that DR and performance replication have in common."""
            return [
                PathSpec(f"{mode}/status", status, f"The {mode} replication status."),
                PathSpec(
                    f"{mode}/primary/enable",
                    change(self._enable, "Enable replication as a primary."),
                    "Makes this cluster a primary, to which secondaries can then be added.",
                    sudo=True,
                ),
                PathSpec(
                    f"{mode}/primary/demote",
                    recovery(self._demote, "Demote this primary to a secondary."),
                    "Turns this primary into a secondary, as in a planned failover.",
                    sudo=True,
                ),
                PathSpec(
                    f"{mode}/primary/disable",
                    change(self._disable, "Disable replication on the primary."),
                    "Stops this primary from replicating to its secondaries.",
                    sudo=True,
                ),
                PathSpec(
                    f"{mode}/primary/secondary-token",
                    change(self._invite, "Generate a single-use token that activates a secondary.", _TOKEN),
                    "Activation tokens for secondaries.",
                    sudo=True,
                ),
                PathSpec(
                    f"{mode}/primary/revoke-secondary",
                    recovery(self._revoke, "Revoke a secondary or its unused token.", {"id": _ID} | _CONFIRM),
                    "Revokes a secondary's access to this primary.",
                    sudo=True,
                ),
                PathSpec(
                    f"{mode}/secondary/generate-public-key",
                    change(self._public_key, "Generate a public key that binds a secondary token to this cluster."),
                    "The activation key of a future secondary.",
                    sudo=True,
                ),
                PathSpec(
                    f"{mode}/secondary/enable",
                    change(
                        self._follow,
                        "Enable replication as a secondary.",
                        _ENABLE if mode == "dr" else _ENABLE_PERFORMANCE,
                    ),
                    "Activates this cluster as a secondary. The primary's data replaces its own.",
                    sudo=True,
                ),
            ]

        def of_secondary(mode: str) -> list[PathSpec]:
            """Return the secondary's paths. All take an operation token; performance paths also take a sudo token."""
            sudo = mode == "performance"
            guard = Guard.TOKEN if sudo else Guard.RECOVERY
            return [
                PathSpec(
                    f"{mode}/secondary/promote",
                    recovery(self._promote, "Promote this secondary to primary.", _PROMOTE, guard),
                    "Fails over to this secondary by making it a primary.",
                    sudo=sudo,
                ),
                PathSpec(
                    f"{mode}/secondary/promote-drill",
                    recovery(self._promote_drill, "Promote a revoked secondary into a drill.", _PROMOTE_DRILL, guard),
                    "Makes a revoked secondary a primary that does not act as production.",
                    sudo=sudo,
                ),
                PathSpec(
                    f"{mode}/secondary/promote-dry-run",
                    recovery(self._dry_run, "Check whether a promotion would work.", guard=guard),
                    "Decrypts every record, loads the mount tables and reports the warnings of a promotion.",
                    sudo=sudo,
                ),
                PathSpec(
                    f"{mode}/secondary/cancel-promotion",
                    recovery(self._cancel_promotion, "Cancel a promotion that waits for fencing.", guard=guard),
                    "Cancels a promotion in progress, so that the primary accepts writes again.",
                    sudo=sudo,
                ),
                PathSpec(
                    f"{mode}/secondary/update-primary",
                    {
                        update: self._tokens.node_operation(
                            self._update,
                            "Replicate from a different primary.",
                            _UPDATE,
                            guard=guard,
                        )
                    },
                    "Points this secondary at a new primary, such as after a failover.",
                    sudo=sudo,
                ),
                PathSpec(
                    f"{mode}/secondary/disable",
                    recovery(self._leave, "Disable replication on this secondary, and keep its data.", guard=guard),
                    "Stops this secondary from replicating from its primary. Its data is retained.",
                    sudo=sudo,
                ),
            ]

        paths_filter = {
            read: node_operation(self._filter, "Read the filter that selects the mounts replicated to a secondary."),
            update: node_operation(
                self._set_filter, "Set the filter that selects the mounts replicated to a secondary.", _FILTER
            ),
            delete: node_operation(
                self._no_filter, "Delete a secondary's paths filter, so that all mounts are replicated to it."
            ),
        }
        return [
            sys_mount(
                "replication",
                "Disaster recovery (DR) and performance replication between clusters.",
                PathSpec("status", status, "The DR and performance replication status."),
                PathSpec(
                    "recipients/{path...}",
                    {read: OperationSpec(self._recipients, "List the IDs of the secondaries.")},
                    "The secondaries that a mount is replicated to.",
                    captures={"path": "The path of the mount, including its namespace."},
                    every_token=True,
                ),
                *of_both("dr"),
                *of_both("performance"),
                *of_secondary("dr"),
                *of_secondary("performance"),
                PathSpec(
                    "performance/primary/paths-filter/{id}",
                    paths_filter,
                    "The filter that selects the mounts and namespaces of a performance secondary.",
                    captures={"id": "The ID of the secondary."},
                    sudo=True,
                    null_clears=True,
                ),
                PathSpec(
                    "dr/primary/config",
                    recovery(
                        self._configure,
                        "Configure how long a primary accepts writes without contact with its secondaries.",
                        _CONFIG | _CONFIRM,
                    ),
                    "The DR primary's fencing setting, which stops writes while secondaries are unreachable.",
                    sudo=True,
                ),
                PathSpec(
                    "dr/primary/activate",
                    change(
                        self._activate,
                        "Redeem a secondary token.",
                        {
                            "request": Text(
                                "The encoded activation request.", required=True, secret=True, bytes_max=65_536
                            )
                        },
                        guard=nothing,
                    ),
                    "Internal: a new secondary calls this path during activation.",
                ),
                *self._unsent.paths(),
                *self._tokens.ceremony_paths("dr/secondary/generate-operation-token/"),
            )
        ]

    async def _status(self, ctx: ActionContext) -> Response:
        statuses = {mode.value: self._status_of(mode) for mode in Mode}
        mode_name = ctx.request.path.removesuffix("/status").rpartition("/")[2]
        return Response(data=statuses.get(mode_name, statuses))

    async def _recipients(self, ctx: HandlerContext, view: StorageView) -> Response:
        return Response(data={"keys": await self._filters.recipients(ctx.fields["path"].strip("/") + "/")})

    # Primary

    async def _enable(self, ctx: ActionContext) -> Response:
        return self._changed("enabled", await self._replication.transitions.enable_primary(_mode(ctx)), _mode(ctx))

    async def _demote(self, ctx: ActionContext) -> Response:
        return self._changed("demoted", await self._replication.transitions.demote(_mode(ctx)), _mode(ctx))

    async def _disable(self, ctx: ActionContext) -> Response:
        mode, state_tracker = _mode(ctx), self._replication.state_tracker

        async def disable() -> None:
            if (following := state_tracker.following) is not None and following.mode is mode:
                raise FailedPrecondition(f"this cluster is a secondary: use {mode.value}/secondary/disable")
            await self._replication.transitions.disable(mode)

        await reevaluate(state_tracker, disable)
        self._event("replication_disabled")
        return Response()

    async def _configure(self, ctx: ActionContext) -> Response:
        after_s = ctx.data["stop_writes_after"]
        if after_s is not None:
            if 0 < after_s < STOP_WRITES_S_MIN:
                raise InvalidArgument(
                    f"stop_writes_after must be 0 or at least {STOP_WRITES_S_MIN}s, because secondaries report"
                    " once per second",
                    field="stop_writes_after",
                )
            self._check_confirmed(ctx)
            await self._replication.transitions.stop_writes_after(after_s)
        return Response(data=self._status_of(Mode.DR))

    def _check_confirmed(self, ctx: ActionContext) -> None:
        """Raise FailedPrecondition if an operation token would lift a fence without the operator's confirmation."""
        current = self._replication.state_tracker.current
        fences = current is not None and current.role is Role.PRIMARY and current.stop_writes_after_s
        if fences and ctx.data[OPERATION_TOKEN] and not ctx.data["no_secondary_promoted"]:
            raise FailedPrecondition(
                "this lifts the fence, so there would be two primaries if a secondary was promoted: make sure that"
                " none was or will be, then add no_secondary_promoted=true (-no-secondary-promoted)"
            )

    async def _invite(self, ctx: ActionContext) -> Response:
        ttl_s = min(ctx.data["ttl"] or TTL_S_DEFAULT, TTL_S_MAX)
        token = await self._enrolment.invite(
            ctx.data["id"], ttl_s=ttl_s, mode=_mode(ctx), public_key=ctx.data["secondary_public_key"]
        )
        self._event("secondary_token_made", secondary=ctx.data["id"])
        expires = rfc3339_of(self._runtime.wall_clock() + ttl_s)
        return Response(data={"token": token, "id": ctx.data["id"], "expires": expires})

    async def _filter(self, ctx: ActionContext) -> Response:
        return Response(data=await self._filters.describe(ctx.fields["id"]))

    async def _set_filter(self, ctx: ActionContext) -> Response:
        if ctx.data["mode"] not in ("allow", "deny"):
            raise InvalidArgument("mode must be allow or deny", field="mode")
        paths = ctx.data["paths"]
        if ctx.data["mode"] == "deny" and not paths:
            raise InvalidArgument(
                "a deny filter without paths would replicate every mount to the secondary: name the paths, or delete"
                " the filter",
                field="paths",
            )
        await self._filters.set(ctx.fields["id"], paths, allow=ctx.data["mode"] == "allow")
        fence = self._replication.fence
        warnings = (UNREPLICATED_WARNING,) if fence.rejects_writes() or fence.may_be_replaced() else ()
        return Response(data=await self._filters.describe(ctx.fields["id"]), warnings=warnings)

    async def _no_filter(self, ctx: ActionContext) -> Response:
        await self._filters.set(ctx.fields["id"], ())
        return Response()

    async def _revoke(self, ctx: ActionContext) -> Response:
        self._check_confirmed(ctx)
        warnings = await revoke_secondary(ctx.data["id"], self._replication, self._raft, self._seal, self._runtime)
        self._event("secondary_revoked", secondary=ctx.data["id"])
        return Response(warnings=warnings)

    async def _activate(self, ctx: ActionContext) -> Response:
        """Redeem the token of a new secondary."""
        host = ctx.request.remote_address.rpartition(":")[0]
        self._attempts.begin(host)
        failed = True
        try:
            secondary, response = await self._enrolment.admit(ctx.data["request"])
            failed = False
        finally:
            self._attempts.end(host, failed=failed)
        if secondary is not None:
            self._event("secondary_activated", secondary=secondary.id, cluster_id=secondary.site.cluster_id)
        return Response(data={"answer": response})

    # Secondary

    async def _follow(self, ctx: ActionContext) -> Response:
        token = secondary_token.decode(ctx.data["token"])
        site = self._replication.site()
        if site.cluster_id == token.cluster_id:
            raise FailedPrecondition(
                "this cluster issued the secondary token: use the token on the cluster that will be the secondary"
            )
        if self._replication.state_tracker.current is not None:
            raise FailedPrecondition(
                "replication is already enabled on this cluster: disable it first, or use update-primary"
            )
        mode = _mode(ctx)
        inherits_devices = mode is Mode.PERFORMANCE and not ctx.data["skip_audit_devices"]
        return await self._take(ctx, token, mode, inherits_devices=inherits_devices)

    async def _take(
        self, ctx: ActionContext, token: SecondaryToken, mode: Mode, *, inherits_devices: bool = False
    ) -> Response:
        replication_state, warnings = await self._follower.follow(
            token,
            mode,
            address=ctx.data["primary_api_addr"],
            confirm=ctx.data["confirm"],
            skip_safety_copy=ctx.data["skip_safety_copy"],
            inherits_devices=inherits_devices,
        )
        await self._replication.reachability.check()
        warnings += tuple(self._replication.reachability.list_warnings())
        return msgspec.structs.replace(self._changed("following", replication_state, mode), warnings=warnings)

    async def _public_key(self, ctx: ActionContext) -> Response:
        return Response(data={"secondary_public_key": await self._enrolment.public_key()})

    async def _check_operation(self, ctx: ActionContext) -> Mode:
        """Return the kind of secondary to operate on.

        A performance secondary also serves the DR paths during a full copy from its primary.
        """
        mode, state_tracker = _mode(ctx), self._replication.state_tracker
        actual = mode if state_tracker.following is None else state_tracker.following.mode
        if actual is not mode and (mode is not Mode.DR or state_tracker.whole):
            raise FailedPrecondition(
                f"this cluster is a {actual.value} secondary: use the paths under sys/replication/{actual.value}/"
            )
        return actual

    async def _promote(self, ctx: ActionContext) -> Response:
        if ctx.data["dry_run"]:
            return await self._dry_run(ctx)
        return await self._promote_as(ctx, drill=ctx.data["drill"], is_async=ctx.data["async"])

    async def _promote_drill(self, ctx: ActionContext) -> Response:
        return await self._promote_as(ctx, drill=True, is_async=True)

    async def _promote_as(self, ctx: ActionContext, *, drill: bool | None, is_async: bool) -> Response:
        mode = await self._check_operation(ctx)
        force = ctx.data["force"]
        is_drill = self._drill.decide(requested=drill, force=force)

        async def promote() -> Response:
            replication_state, warnings = await self._promoter.promote(mode, force=force, drill=is_drill)
            return msgspec.structs.replace(self._changed("promoted", replication_state, mode), warnings=warnings)

        if (response := await self._promoter.serve(mode, (mode, force, is_drill), promote)) is not None:
            return response
        warnings = await self._promoter.progress_warnings(mode, drill=is_drill)
        if not is_async:
            raise self._promoter.unfinished(warnings, vault_api=ctx.request.vault_api)
        return Response(data=self._status_of(mode), warnings=warnings)

    async def _cancel_promotion(self, ctx: ActionContext) -> Response:
        mode = await self._check_operation(ctx)
        self._promoter.cancel()
        self._event("replication_promotion_cancelled")
        return Response(data=self._status_of(mode))

    async def _dry_run(self, ctx: ActionContext) -> Response:
        mode = await self._check_operation(ctx)
        report, warnings = await self._promoter.dry_run(mode)
        status = self._status_of(mode)
        lag = {name: status[name] for name in ("lag_entries", "lag_ms", "last_contact")}
        return Response(data=report | lag, warnings=warnings)

    async def _gap_prefixes(self) -> tuple[bytes, ...]:
        return (await find_gaps(self._consensus, self._seal.barrier)).prefixes

    async def _update(self, ctx: ActionContext) -> Response:
        mode = await self._check_operation(ctx)
        if not self._replication.state_tracker.secondary:
            raise FailedPrecondition("this cluster is not a secondary: use secondary/enable")
        addresses = ctx.data["update_primary_addrs"]
        if _moves_primary(ctx):
            parsed = [host_and_port(address, "update_primary_addrs") for address in addresses]
            return self._changed("primary_moved", await self._replication.reachability.move_primary(mode, parsed), mode)
        if ctx.data["token"] is None:
            raise InvalidArgument(
                "token is missing: send a secondary token, or an empty string to detach from the primary", field="token"
            )
        if not ctx.data["token"].strip():
            return self._changed("alone", await self._replication.transitions.detach_from_primary(mode), mode)
        response = await self._take(ctx, secondary_token.decode(ctx.data["token"]), mode)
        if addresses:  # releases up to 0.8.0 ignored the parameter, so it is no error
            ignored = "update_primary_addrs was ignored, because the token has the primary's addresses."
            return msgspec.structs.replace(response, warnings=(*response.warnings, ignored))
        return response

    async def _leave(self, ctx: ActionContext) -> Response:
        mode = await self._check_operation(ctx)

        async def disable() -> None:
            if not self._replication.state_tracker.secondary:
                raise FailedPrecondition("this cluster is not a secondary")
            await self._replication.transitions.disable(mode)

        await reevaluate(self._replication.state_tracker, disable)
        self._event("replication_disabled")
        return Response()

    def _status_of(self, mode: Mode) -> dict[str, Any]:
        return status_of(self._replication, self._readiness, self._raft.status(), self._runtime, mode)

    def _changed(self, event: str, replication_state: ReplicationState, mode: Mode = Mode.DR) -> Response:
        self._event(f"replication_{event}", epoch=replication_state.epoch.number)
        return Response(data=self._status_of(mode))


def _moves_primary(ctx: ActionContext) -> bool:
    return bool(ctx.data["update_primary_addrs"]) and not (ctx.data["token"] or "").strip()


def _mode(ctx: ActionContext) -> Mode:
    """Return the replication mode in the request path."""
    return Mode.PERFORMANCE if ctx.request.path.startswith("sys/replication/performance/") else Mode.DR
