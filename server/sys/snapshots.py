"""`sys/storage/raft/snapshot*`: restores an uploaded snapshot, and reports on scheduled snapshots.

The snapshot file itself is streamed by `gateways/common/snapshots.py`, outside of any core request.
"""

from collections.abc import Sequence

import msgspec

from holdfast.cluster.snapshot.restore import Restorer
from holdfast.core.mounts.router import SystemMount
from holdfast.core.plugin import Boolean, Operation, PathSpec, Response, Text
from holdfast.core.plugin.helpers.times import rfc3339_of
from holdfast.core.plugin.internal.contract import ActionContext, node_operation
from holdfast.core.plugin.presentation import NO_FORM
from holdfast.proto.errors import FailedPrecondition, NotFound, Unimplemented
from holdfast.server.snapshots.schedule import SnapshotSchedule
from holdfast.server.sys import sys_mount
from holdfast.server.sys.safety_copies import SKIP

SNAPSHOT_PATH = "sys/storage/raft/snapshot"

SCHEDULE = "default"
"""The name of the only schedule, which is configured in node.yaml."""

_RESTORE = {
    "sha256": Text(
        "The SHA-256 of the snapshot file, in hexadecimal.",
        required=True,
        pattern="[0-9a-f]{64}",
        rule="64 hexadecimal digits",
    ),
    "holder": Text("The id of the node that received the snapshot file.", required=True),
    "drill": Boolean("Put the cluster into a drill, in which it does not act as production.", default=False),
    "revive": Boolean("Also undo the removals of people and the revocations since the snapshot.", default=False),
    **SKIP,
}
_PREVIEW = {
    "snapshot": Text(
        "The snapshot_id from sys/storage/raft/snapshot-load.",
        required=True,
        pattern="[0-9a-f]{64}",
        rule="64 hexadecimal digits",
    )
}
_PREVIEWED_MAX = 1000


class SnapshotPaths:
    """Serves the snapshot restore and schedule paths on the leader."""

    def __init__(self, restorer: Restorer, schedule: SnapshotSchedule | None) -> None:
        self._restorer = restorer
        self._schedule = schedule

    def mounts(self) -> Sequence[SystemMount]:
        """Return the system mounts for restoring snapshots and reporting on scheduled ones."""
        read, update = Operation.READ, Operation.UPDATE
        name = {"name": f'The schedule\'s name, which is always "{SCHEDULE}".'}
        may_save = read, SNAPSHOT_PATH
        status = node_operation(self._status, "Read the status of the scheduled snapshots.", allowed_as=may_save)
        return [
            sys_mount(
                "storage/raft/snapshot",
                "Snapshots of the cluster's state.",
                PathSpec(
                    "",
                    {
                        read: node_operation(
                            self._save, "Download a snapshot as a stream.", on_leader=False, presentation=NO_FORM
                        ),
                        update: node_operation(self._restore, "Restore a snapshot.", _RESTORE, presentation=NO_FORM),
                    },
                    "Downloads a snapshot of the cluster's state, or restores an uploaded one.",
                    sudo=True,
                ),
            ),
            sys_mount(
                "storage/raft/snapshot-force",
                "Restores a snapshot of another cluster, or one with other keys.",
                PathSpec(
                    "",
                    {
                        update: node_operation(
                            self._force, "Force the restore of a snapshot.", _RESTORE, presentation=NO_FORM
                        )
                    },
                    "Restores an uploaded snapshot even if it is from another cluster or has other keys.",
                    sudo=True,
                ),
            ),
            sys_mount(
                "storage/raft/snapshot-load",
                "Uploads a snapshot for sys/kv/restore, or for a preview.",
                PathSpec(
                    "",
                    {
                        update: node_operation(
                            self._load, "Upload a snapshot as a stream.", on_leader=False, presentation=NO_FORM
                        )
                    },
                    "Stores a snapshot for an hour, without restoring it. sys/kv/restore can read secrets from it.",
                    sudo=True,
                ),
            ),
            sys_mount(
                "storage/raft/snapshot-preview",
                "Previews a restore.",
                PathSpec(
                    "",
                    {update: node_operation(self._preview, "Preview a restore.", _PREVIEW, presentation=NO_FORM)},
                    "Lists the first 1,000 removals and revocations that the restore of an uploaded snapshot would"
                    " keep. Changes nothing.",
                    sudo=True,
                ),
            ),
            sys_mount(
                "storage/raft/snapshot-auto",
                "Scheduled snapshots, which the leader saves.",
                PathSpec(
                    "config",
                    {Operation.LIST: node_operation(self._schedules, "List the snapshot schedules.")},
                    "The snapshot schedules.",
                    sudo=True,
                ),
                PathSpec(
                    "config/{name}",
                    {read: node_operation(self._config, "Read the snapshot schedule.")},
                    "A snapshot schedule, as configured in the leader's node.yaml.",
                    captures=name,
                    sudo=True,
                ),
                PathSpec(
                    "status/{name}", {read: status}, "The status of a snapshot schedule.", captures=name, sudo=True
                ),
            ),
        ]

    async def _save(self, ctx: ActionContext) -> Response:
        del ctx
        raise Unimplemented("a snapshot is a stream: save it with `holdfast operator raft snapshot save FILE`")

    async def _load(self, ctx: ActionContext) -> Response:
        del ctx
        raise Unimplemented("a snapshot is a stream: upload it with `holdfast kv restore -snapshot=FILE`")

    async def _restore(self, ctx: ActionContext, *, force: bool = False) -> Response:
        sha256 = bytes.fromhex(ctx.data["sha256"])
        done = await self._restorer.restore(
            sha256,
            holder=ctx.data["holder"],
            force=force,
            drill=ctx.data["drill"],
            skip_safety_copy=ctx.data["skip_safety_copy"],
            revive=ctx.data["revive"],
        )
        return Response(data=msgspec.to_builtins(done), warnings=done.warnings)

    async def _preview(self, ctx: ActionContext) -> Response:
        amendments, warnings = await self._restorer.preview(bytes.fromhex(ctx.data["snapshot"]))
        kept = sorted(amendments.kept, key=lambda one: (one.kind != "person", one.kind, one.path))
        rows = [one._asdict() for one in kept[:_PREVIEWED_MAX]]
        data = {"kept": rows, "kept_count": len(kept), "is_complete": amendments.is_complete}
        return Response(data=data, warnings=warnings)

    async def _force(self, ctx: ActionContext) -> Response:
        return await self._restore(ctx, force=True)

    async def _schedules(self, ctx: ActionContext) -> Response:
        return Response(data={"keys": [] if self._schedule is None else [SCHEDULE]})

    async def _config(self, ctx: ActionContext) -> Response:
        settings = self._found(ctx).settings
        return Response(
            data={
                "interval": int(settings.interval_s),
                "retain": settings.keep,
                "path_prefix": settings.target,
                "storage_type": "local" if settings.bucket is None else "aws-s3",
            }
        )

    async def _status(self, ctx: ActionContext) -> Response:
        schedule = self._found(ctx)
        stored = await schedule.stored()
        newest = (
            {"last_snapshot_end": rfc3339_of(stored[0].created_s), "last_snapshot_url": stored[0].name}
            if stored
            else {}
        )
        snapshots = [
            {"name": item.name, "size": item.size, "created": int(item.created_s), "index": item.index}
            for item in stored
        ]
        return Response(data={"target": schedule.label, "snapshots": snapshots, **newest})

    def _found(self, ctx: ActionContext) -> SnapshotSchedule:
        if self._schedule is None:
            raise FailedPrecondition("the leader has no snapshot schedule: set `snapshots` in its node.yaml")
        if ctx.fields["name"] != SCHEDULE:
            raise NotFound(f"no snapshot schedule has this name: the only schedule is {SCHEDULE}")
        return self._schedule
