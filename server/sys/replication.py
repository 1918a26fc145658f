"""`sys/replication`: this cluster's part in the replication between clusters, shown and changed."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import Any

import msgspec

from holdfast.cluster.raft.consensus import Consensus
from holdfast.cluster.raft.node import RaftNode
from holdfast.cluster.replication import unsent
from holdfast.cluster.replication.records import Mode, ReplicationState
from holdfast.cluster.replication.replication import Replication
from holdfast.cluster.runtime import Runtime
from holdfast.cluster.seal.generate_root import GenerateRoot
from holdfast.cluster.seal.seal import SealManager
from holdfast.core.mounts.router import SystemMount
from holdfast.core.plugin import (
    Boolean,
    Duration,
    HandlerContext,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
    Texts,
)
from holdfast.core.plugin.contract import ActionContext, Guard, act
from holdfast.core.plugin.times import rfc3339_of
from holdfast.core.tokens import TOKEN_CHARS
from holdfast.proto.errors import FailedPrecondition, InvalidArgument
from holdfast.server.replication import secondary_token
from holdfast.server.replication.enrolment import Enrolment
from holdfast.server.replication.filters import PathFilters
from holdfast.server.replication.gaps import find_gaps
from holdfast.server.replication.operation_token import CEREMONY_PATH, OperationTokens
from holdfast.server.replication.promotion import Promoter
from holdfast.server.replication.readiness import Readiness
from holdfast.server.replication.revocation import revoke_secondary
from holdfast.server.replication.secondary_token import SecondaryToken
from holdfast.server.replication.status import status_of
from holdfast.server.replication.unsent.service import UnsentChanges
from holdfast.server.sys import sys_mount
from holdfast.server.sys.join import Attempts
from holdfast.server.sys.token_ceremony import TokenCeremony
from holdfast.server.sys.unsent import UnsentPaths
from holdfast.storage.transaction import Transaction

TTL_S_DEFAULT, TTL_S_MAX = 1800, 86_400
"""How long a secondary token can be used, in seconds."""

_ID = Text(
    "How the primary calls the secondary.",
    required=True,
    bytes_max=64,
    pattern=r"[A-Za-z0-9][A-Za-z0-9._-]*",
    rule="letters, digits, dots, - and _, beginning with a letter or digit",
)
_TOKEN = {
    "id": _ID,
    "ttl": Duration("How long it can be used; half an hour when not given."),
    "secondary_public_key": Text("Of generate-public-key, at the cluster that alone may use it.", default=""),
}
_PRIMARY = {"primary_api_addr": Text("Where its API is, if not where the token says.", default="")}
_UPDATE = _PRIMARY | {
    "token": Text(
        "The line that the primary printed. Empty: follow nobody.", default=None, secret=True, bytes_max=32_768
    )
}
_ENABLE = _PRIMARY | {
    "token": Text("The line that the primary printed.", required=True, secret=True, bytes_max=32_768),
    "confirm": Text("The name of this cluster, where it holds secrets: they are replaced.", default=""),
}
_OPERATION = Text("The token that the holders of this cluster's shares made.", required=True, secret=True)
_OPERATION_ONLY = {"dr_operation_token": _OPERATION}
_PROMOTE = {
    "force": Boolean("Promote even if the data is from an earlier primary or failed the check.", default=False),
    "dry_run": Boolean("Change nothing, and respond as promote-dry-run does.", default=False),
}
_FILTER = {
    "mode": Text("deny, for paths that are not sent; or allow, where no other mount or namespace is.", required=True),
    "paths": Texts("Mounts and namespaces, such as secret/ or team-1/."),
}
STOP_WRITES_S_MIN = 10

_CONFIG = {"stop_writes_after": Duration("After how long without a secondary no writes are taken; 0 for never.")}


class ReplicationPaths:
    """api_authority: the CA of the nodes' API ports, PEM. event: takes the name and the members of an audit event."""

    def __init__(
        self,
        replication: Replication,
        *,
        readiness: Readiness,
        raft: RaftNode,
        consensus: Consensus,
        seal: SealManager,
        api_authority: str,
        event: Callable[..., None],
        check_members: Callable[[], Awaitable[int]],
        runtime: Runtime,
    ) -> None:
        self._replication = replication
        self._readiness = readiness
        self._promoter = Promoter(replication, readiness, raft, lambda: seal.barrier)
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
            runtime=runtime,
        )
        self._runtime = runtime
        self._attempts = Attempts(runtime.monotonic)
        self._filters = PathFilters(replication, consensus, lambda: seal.barrier)
        changes = UnsentChanges(
            parts=lambda: unsent.kept(raft.state),
            open_keyring=seal.open_keyring,
            begin=lambda: Transaction(consensus, seal.barrier),
            commit=replication.reapplier.commit,
            now=runtime.now,
        )
        self._unsent = UnsentPaths(replication, changes, event)
        replication.transitions.find_gaps = self._gap_prefixes
        self._tokens = OperationTokens(consensus, lambda: seal.barrier, runtime)
        ceremony = GenerateRoot(
            consensus,
            seal,
            make_token=self._tokens.make,
            token_chars=TOKEN_CHARS,
            runtime=runtime,
            path=CEREMONY_PATH,
            what="generation of an operation token",
            begin="holdfast operator generate-root -dr-token -init",
        )
        self._ceremony = TokenCeremony(ceremony, lambda: event("operation_token_generated"))

    def mounts(self) -> Sequence[SystemMount]:
        """What the core mounts beside `sys/`."""
        read, update, delete = Operation.READ, Operation.UPDATE, Operation.DELETE
        shares, nothing = Guard.SHARES, Guard.NOTHING
        status = {read: act(self._status, "Read it.", guard=nothing, on_leader=True)}

        def change(run: Any, help: str, fields: Any = None, **how: Any) -> dict[Operation, Any]:  # noqa: A002
            return {update: act(run, help, fields, **how)}

        def of_both(mode: str) -> list[PathSpec]:
            """What is the same for both kinds of secondaries."""
            return [
                PathSpec(f"{mode}/status", status, f"What it is to others, for {mode}."),
                PathSpec(f"{mode}/primary/enable", change(self._enable, "Be a primary."), "A primary.", sudo=True),
                PathSpec(f"{mode}/primary/demote", change(self._demote, "Be a secondary."), "A primary.", sudo=True),
                PathSpec(
                    f"{mode}/primary/disable", change(self._disable, "Replicate no more."), "A primary.", sudo=True
                ),
                PathSpec(
                    f"{mode}/primary/secondary-token",
                    change(self._invite, "Make a token that lets a secondary in, once.", _TOKEN),
                    "A new secondary.",
                    sudo=True,
                ),
                PathSpec(
                    f"{mode}/primary/revoke-secondary",
                    change(self._revoke, "Send it nothing more.", {"id": _ID}),
                    "A secondary.",
                    sudo=True,
                ),
                PathSpec(
                    f"{mode}/secondary/generate-public-key",
                    change(self._public_key, "Make a key that a token can be made for."),
                    "A cluster that is to be a secondary.",
                    sudo=True,
                ),
                PathSpec(
                    f"{mode}/secondary/enable",
                    change(self._follow, "Be a secondary.", _ENABLE),
                    "A secondary. Its data is replaced by its primary's.",
                    sudo=True,
                ),
            ]

        by_shares = {"dr": (shares, _OPERATION_ONLY, False), "performance": (Guard.TOKEN, {}, True)}

        def of_secondary(mode: str) -> list[PathSpec]:
            """What the holders of shares decide about where there are no tokens, and tokens elsewhere."""
            guard, given, sudo = by_shares[mode]
            return [
                PathSpec(
                    f"{mode}/secondary/promote",
                    change(self._promote, "Be the primary.", given | _PROMOTE, guard=guard),
                    "A secondary.",
                    sudo=sudo,
                ),
                # A separate path, because 0.2.0 would ignore an unknown `dry_run` parameter and promote.
                PathSpec(
                    f"{mode}/secondary/promote-dry-run",
                    change(self._dry_run, "Check whether a promotion would work.", given, guard=guard),
                    "Decrypts every record, loads the mount tables and reports what a promotion would leave behind.",
                    sudo=sudo,
                ),
                PathSpec(
                    f"{mode}/secondary/update-primary",
                    change(self._update, "Follow another primary.", given | _UPDATE, guard=guard),
                    "A secondary.",
                    sudo=sudo,
                ),
                PathSpec(
                    f"{mode}/secondary/disable",
                    change(self._leave, "Be on its own, with the data that it has.", given, guard=guard),
                    "A secondary.",
                    sudo=sudo,
                ),
            ]

        paths_filter = {
            read: act(self._filter, "Read it."),
            update: act(self._set_filter, "Change it.", _FILTER),
            delete: act(self._no_filter, "Send everything."),
        }
        return [
            sys_mount(
                "replication",
                "Copies of this cluster in others.",
                PathSpec("status", status, "What this cluster is to others."),
                PathSpec(
                    "recipients/{path...}",
                    {read: OperationSpec(self._recipients, "Read their ids.")},
                    "The secondaries that get what is in a mount, whatever the filters say of others.",
                    captures={"path": "The path of the mount, with those of its namespaces."},
                    every_token=True,
                ),
                *of_both("dr"),
                *of_both("performance"),
                *of_secondary("dr"),
                *of_secondary("performance"),
                PathSpec(
                    "performance/primary/paths-filter/{id}",
                    paths_filter,
                    "What a secondary does not get.",
                    captures={"id": "The id of the secondary."},
                    sudo=True,
                ),
                PathSpec(
                    "dr/primary/config",
                    change(self._configure, "Change what it does without secondaries.", _CONFIG),
                    "A primary.",
                    sudo=True,
                ),
                PathSpec(
                    "dr/primary/activate",
                    change(
                        self._activate,
                        "Use a secondary token.",
                        {"request": Text("What a node sends.", required=True, secret=True, bytes_max=65_536)},
                        guard=nothing,
                    ),
                    "What a new secondary calls by itself.",
                ),
                *self._unsent.paths(),
                *self._ceremony.paths(
                    "A token by which shares decide about a secondary.", "dr/secondary/generate-operation-token/"
                ),
            )
        ]

    async def _status(self, ctx: ActionContext) -> Response:
        both = {mode.value: self._status_of(mode) for mode in Mode}
        asked = ctx.request.path.removesuffix("/status").rpartition("/")[2]
        return Response(data=both.get(asked, both))

    async def _recipients(self, ctx: HandlerContext, view: StorageView) -> Response:
        return Response(data={"keys": await self._filters.recipients(ctx.fields["path"].strip("/") + "/")})

    # A primary

    async def _enable(self, ctx: ActionContext) -> Response:
        return self._changed("enabled", await self._replication.transitions.enable_primary(_mode(ctx)), _mode(ctx))

    async def _demote(self, ctx: ActionContext) -> Response:
        return self._changed("demoted", await self._replication.transitions.demote(_mode(ctx)), _mode(ctx))

    async def _disable(self, ctx: ActionContext) -> Response:
        mode, following = _mode(ctx), self._replication.standings.following
        if following is not None and following.mode is mode:
            raise FailedPrecondition(f"this cluster is a secondary: use {mode.value}/secondary/disable")
        await self._replication.transitions.disable(mode)
        self._event("replication_disabled")
        return Response()

    async def _configure(self, ctx: ActionContext) -> Response:
        after_s = ctx.data["stop_writes_after"]
        if after_s is not None:
            if 0 < after_s < STOP_WRITES_S_MIN:
                raise InvalidArgument(
                    f"stop_writes_after is 0, or {STOP_WRITES_S_MIN}s at least: secondaries report by the second",
                    field="stop_writes_after",
                )
            await self._replication.transitions.stop_writes_after(after_s)
        return Response(data=self._status_of(Mode.DR))

    async def _invite(self, ctx: ActionContext) -> Response:
        ttl_s = min(ctx.data["ttl"] or TTL_S_DEFAULT, TTL_S_MAX)
        token = await self._enrolment.invite(
            ctx.data["id"], ttl_s=ttl_s, mode=_mode(ctx), public_key=ctx.data["secondary_public_key"]
        )
        self._event("secondary_token_made", secondary=ctx.data["id"])
        expires = rfc3339_of(self._runtime.wall_clock() + ttl_s)
        return Response(data={"token": token, "id": ctx.data["id"], "expires": expires})

    async def _filter(self, ctx: ActionContext) -> Response:
        return Response(data=await self._filters.shown(ctx.fields["id"]))

    async def _set_filter(self, ctx: ActionContext) -> Response:
        if ctx.data["mode"] not in ("allow", "deny"):
            raise InvalidArgument("mode must be allow or deny", field="mode")
        await self._filters.set(ctx.fields["id"], ctx.data["paths"], allow=ctx.data["mode"] == "allow")
        return Response(data=await self._filters.shown(ctx.fields["id"]))

    async def _no_filter(self, ctx: ActionContext) -> Response:
        await self._filters.set(ctx.fields["id"], ())
        return Response()

    async def _revoke(self, ctx: ActionContext) -> Response:
        warnings = await revoke_secondary(ctx.data["id"], self._replication, self._raft, self._seal, self._runtime)
        self._event("secondary_revoked", secondary=ctx.data["id"])
        return Response(warnings=warnings)

    async def _activate(self, ctx: ActionContext) -> Response:
        """A new secondary comes with its token."""
        host = ctx.request.remote_address.rpartition(":")[0]
        self._attempts.begin(host)
        failed = True
        try:
            secondary, answer = await self._enrolment.admit(ctx.data["request"])
            failed = False
        finally:
            self._attempts.end(host, failed=failed)
        self._event("secondary_activated", secondary=secondary.id, cluster_id=secondary.site.cluster_id)
        return Response(data={"answer": answer})

    # A secondary

    async def _follow(self, ctx: ActionContext) -> Response:
        token = secondary_token.decode(ctx.data["token"])
        site = self._replication.site()
        if site.cluster_id == token.cluster_id:
            raise FailedPrecondition("this is the primary itself: give the token to the cluster that is to follow it")
        if self._replication.standings.current is not None:
            raise FailedPrecondition(
                "this cluster is a primary or a secondary already: disable that first, or use update-primary"
            )
        if ctx.data["confirm"] != site.name and await self._holds_secrets():
            raise FailedPrecondition(
                "this cluster holds secrets, and all of them are replaced by the primary's: save a snapshot first"
                f" (`holdfast operator raft snapshot save`), then confirm with the name of this cluster, {site.name!r}"
            )
        return await self._take(ctx, token, _mode(ctx))

    async def _holds_secrets(self) -> bool:
        for mounts in ("shared/mount", "local/mount"):
            if await self._consensus.children(self._seal.barrier.physical(mounts), b"", 1):
                return True
        return False

    async def _take(self, ctx: ActionContext, token: SecondaryToken, mode: Mode) -> Response:
        standing = await self._enrolment.follow(token, mode, ctx.data["primary_api_addr"])
        return self._changed("following", standing, mode)

    async def _public_key(self, ctx: ActionContext) -> Response:
        return Response(data={"secondary_public_key": await self._enrolment.public_key()})

    async def _check_operation(self, ctx: ActionContext) -> Mode:
        """Check the operation token, on the paths that take one, and return the kind of secondary to operate on.

        A performance secondary cannot check its tokens during a copy, so it accepts an operation token then."""
        mode, standings = _mode(ctx), self._replication.standings
        actual = mode if standings.following is None else standings.following.mode
        if actual is not mode and (mode is not Mode.DR or standings.whole):
            raise FailedPrecondition(f"this is a secondary for {actual.value}: use the paths of that")
        if mode is Mode.DR:
            await self._tokens.check(ctx.data["dr_operation_token"])
        return actual

    async def _promote(self, ctx: ActionContext) -> Response:
        if ctx.data["dry_run"]:
            return await self._dry_run(ctx)
        mode = await self._check_operation(ctx)
        standing, warnings = await self._promoter.promote(mode, force=ctx.data["force"])
        return msgspec.structs.replace(self._changed("promoted", standing, mode), warnings=warnings)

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
        if not self._replication.standings.secondary:
            raise FailedPrecondition("this cluster is no secondary: enable that first")
        if ctx.data["token"] is None:
            raise InvalidArgument(
                "token is missing: send a secondary token, or an empty one to follow nobody", field="token"
            )
        if not ctx.data["token"].strip():
            return self._changed("alone", await self._replication.transitions.forget_primary(mode), mode)
        return await self._take(ctx, secondary_token.decode(ctx.data["token"]), mode)

    async def _leave(self, ctx: ActionContext) -> Response:
        mode = await self._check_operation(ctx)
        if not self._replication.standings.secondary:
            raise FailedPrecondition("this cluster is no secondary")
        await self._replication.transitions.disable(mode)
        self._event("replication_disabled")
        return Response()

    def _status_of(self, mode: Mode) -> dict[str, Any]:
        return status_of(self._replication, self._readiness, self._raft.status(), self._runtime, mode)

    def _changed(self, event: str, standing: ReplicationState, mode: Mode = Mode.DR) -> Response:
        self._event(f"replication_{event}", epoch=standing.epoch.number)
        return Response(data=self._status_of(mode))


def _mode(ctx: ActionContext) -> Mode:
    """Which kind of secondary a path is about."""
    return Mode.PERFORMANCE if ctx.request.path.startswith("sys/replication/performance/") else Mode.DR
