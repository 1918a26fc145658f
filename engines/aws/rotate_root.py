"""Root credential rotation: replaces the engine's own access key. The new secret key is never returned.

The new key is created and stored first. IAM takes several seconds to propagate a key, so the engine uses the previous
key for a short time and then deletes it using the new key. If a rotation is interrupted, the orphaned key is deleted.
"""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime
from typing import Any

import msgspec

from holdfast.core.plugin import HandlerContext, Response, SideEffect, StorageView
from holdfast.core.plugin.helpers.due_index import due_at, succeeds
from holdfast.core.plugin.pending_deletions import DeletionContext, using_root_key
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.core.plugin.records import find, save
from holdfast.core.plugin.side_effects import LATE_S, SIDE_EFFECT_S, Deadline, SideEffectContext, Threads
from holdfast.engines.aws.client import AccessKey, AwsClient
from holdfast.engines.aws.records import CONFIG, ROOT, RootConfig
from holdfast.proto.errors import FailedPrecondition

_PROPAGATION_S = 20
"""The delay between a rotation and the deletion of the previous key."""

_PATH = f"{CONFIG}/{ROOT}"


class RootKey:
    """Handles `config/rotate-root` and the cleanup after a rotation."""

    def __init__(self, cloud: AwsClient, threads: Threads) -> None:
        self._cloud = cloud
        self._threads = threads

    async def rotate(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Rotate the engine's access key."""
        root, now = await find(view, _PATH, RootConfig), ctx.now.timestamp()
        if root is None or not root.access_key:
            raise FailedPrecondition(
                "the engine has no access key to rotate: write access_key and secret_key to config/root"
            )
        if root.changing or root.retired:
            raise FailedPrecondition("a rotation of this key is in progress: retry in two minutes")
        due = due_at(now + LATE_S, CONFIG, ROOT)
        save(view, _PATH, msgspec.structs.replace(root, changing=now))
        view.put(due, b"")
        caller, new_keys = root.for_calls(vault_mode=ctx.vault_mode), list[AccessKey]()

        async def do(context: SideEffectContext) -> Mapping[str, Any]:
            new_keys.append(await self._threads(self._cloud.change_key, caller, "", root.access_key, context.until))
            return {"access_key": new_keys[-1].key_id}

        async def ended(view: StorageView, **changes: Any) -> None:
            stored = await find(view, _PATH, RootConfig)
            if stored is None or stored.changing != now:
                raise FailedPrecondition("the configuration was changed during the rotation, and that change was kept")
            save(view, _PATH, msgspec.structs.replace(stored, changing=0, **changes))
            view.delete(due)

        async def record(view: StorageView) -> None:
            await ended(
                view,
                access_key=new_keys[-1].key_id,
                secret_key=new_keys[-1].secret,
                retired=root.access_key,
                retired_secret=root.secret_key,
            )
            view.put(due_at(ctx.now.timestamp() + _PROPAGATION_S, CONFIG, ROOT), b"")

        return Response(data={}, act=SideEffect(do=do, record=record, forget=ended))

    async def run_step(self, context: PeriodicContext, view: StorageView, name: str) -> None:  # noqa: ARG002
        """Delete the previous access key, and any key orphaned by an interrupted rotation."""
        root = await find(view, _PATH, RootConfig)
        if root is None or not (root.changing or root.retired):
            return
        root = msgspec.structs.replace(root, retired_secret="")
        save(view, _PATH, root)
        caller = root.for_calls(vault_mode=context.vault_mode)
        step = self._threads(self._clean, caller, context.now, Deadline(SIDE_EFFECT_S / 2))
        if await succeeds(step, context, view, CONFIG, ROOT, failure="root_rotation_failed"):
            save(view, _PATH, msgspec.structs.replace(root, changing=0, retired=""))

    async def finish(self, context: DeletionContext, view: StorageView) -> None:
        """Like `run_step`, but before it is due. Raises if another key may remain."""
        root = await find(view, _PATH, RootConfig)
        if root is None or not (root.changing or root.retired):
            return
        context.check_write_ended(root.changing + LATE_S)
        is_new = bool(root.retired_secret)
        root = msgspec.structs.replace(root, retired_secret="")
        caller = root.for_calls(vault_mode=context.vault_mode)
        with using_root_key(is_new=is_new):
            await self._threads(self._clean, caller, context.now, Deadline(SIDE_EFFECT_S / 2))
        save(view, _PATH, msgspec.structs.replace(root, changing=0, retired=""))

    def _clean(self, root: RootConfig, now: datetime, until: Deadline) -> None:
        if root.changing:
            self._cloud.delete_unknown_keys(root, "", (root.access_key,), root.changing, now, until)
        if root.retired:
            self._cloud.remove_key(root, "", root.retired, until)
