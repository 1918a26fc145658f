"""Root credential rotation: replaces the engine's own access key. The new secret key is never returned.

The new key is created and stored first. IAM takes several seconds to propagate a key, so the engine uses the previous
key for a short time and then deletes it using the new key. If a rotation is interrupted, the orphaned key is deleted.
"""

from collections.abc import Mapping
from datetime import datetime
from typing import Any

import msgspec

from holdfast.core.plugin import HandlerContext, Response, SideEffect, StorageView
from holdfast.core.plugin.records import find, save
from holdfast.core.plugin.removals import Removal, using_root_key
from holdfast.core.plugin.side_effects import LATE_S, SIDE_EFFECT_S, Deadline, SideEffectContext, Threads
from holdfast.engines.aws.client import AccessKey, AwsClient
from holdfast.engines.aws.obligations import (
    OBLIGATIONS,
    is_in_use,
    rotation_name,
    rotation_obligation,
)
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
        name = rotation_name(root)
        rotating = msgspec.structs.replace(root, changing=now)
        save(view, _PATH, rotating)
        await OBLIGATIONS.save(view, name, rotation_obligation(rotating, now + LATE_S))
        new_keys: list[AccessKey] = []

        async def do(context: SideEffectContext) -> Mapping[str, Any]:
            new_keys.append(await self._threads(self._cloud.change_key, root, "", root.access_key, context.until))
            return {"access_key": new_keys[-1].key_id}

        async def ended(view: StorageView, **changes: Any) -> None:
            stored = await find(view, _PATH, RootConfig)
            if stored is None or stored.changing != now:
                raise FailedPrecondition("the configuration was changed during the rotation, and that change was kept")
            stored = msgspec.structs.replace(stored, changing=0, **changes)
            save(view, _PATH, stored)
            if stored.retired:
                await OBLIGATIONS.save(view, name, rotation_obligation(stored, now + _PROPAGATION_S))
            else:
                await OBLIGATIONS.cancel(view, name)

        async def record(view: StorageView) -> None:
            await ended(
                view,
                access_key=new_keys[-1].key_id,
                secret_key=new_keys[-1].secret,
                retired=root.access_key,
                retired_secret=root.secret_key,
            )

        return Response(data={}, act=SideEffect(do=do, record=record, forget=ended))

    async def remove(self, removal: Removal, view: StorageView) -> None:
        """Delete the previous access key, or any key orphaned by an interrupted rotation."""
        target = removal.obligation.target
        stored = await find(view, _PATH, RootConfig)
        if stored is None or stored.access_key != target["current"]:  # this key may belong to another user
            if not await is_in_use(removal.obligation, view):
                removal.left_in_place = removal.obligation.description
            return
        root = msgspec.structs.replace(stored, retired_secret="")
        if not removal.removed_mount:  # the propagation delay has passed
            save(view, _PATH, root)
        with using_root_key(is_new=bool(removal.removed_mount and stored.retired_secret)):
            await self._threads(self._clean, root, target, removal.now, Deadline(SIDE_EFFECT_S / 2))
        if (root.changing, root.retired) == (target["since"], target["retired"]):
            save(view, _PATH, msgspec.structs.replace(root, changing=0, retired=""))

    def _clean(self, root: RootConfig, target: Mapping[str, Any], now: datetime, until: Deadline) -> None:
        if target["since"]:
            self._cloud.delete_unknown_keys(root, "", (root.access_key,), target["since"], now, until)
        if target["retired"]:
            self._cloud.remove_key(root, "", target["retired"], until)
