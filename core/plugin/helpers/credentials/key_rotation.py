"""Root rotation for an auth method whose provider generates the key, and allows two keys at a time.

The new key is created and stored first. An obligation deletes the previous key, using the new one, so the previous
key remains until the new one is known to work. A rotation that is interrupted before the new key is stored may leave a
key whose secret nobody has. Nothing tells it from another client's key, so it is listed as left in place.

retired-key/root   the previous key, in data from below feature level 6 (`_Retired`)
"""

from collections.abc import AsyncIterator, Callable, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from functools import cached_property, partial
from typing import Any

import msgspec

from holdfast.common.clock import is_ahead
from holdfast.core.plugin.attention import Kind, Subject
from holdfast.core.plugin.external_state import ExternalState, RotatedRecords, adopt_fields
from holdfast.core.plugin.helpers.due_index import DUE, do_first_due, review_due
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.plugin.internal.contract import HandlerContext, OperationSpec, PathSpec, StorageView
from holdfast.core.plugin.internal.error_kinds import MISSING_PREREQUISITE
from holdfast.core.plugin.obligations import FOLDER, Obligation, ObligationStore
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.core.plugin.records import Record, find, save
from holdfast.core.plugin.removals import Removal, Removals, using_root_key
from holdfast.core.plugin.side_effects import (
    LATE_S,
    SIDE_EFFECT_S,
    Deadline,
    SideEffect,
    SideEffectContext,
    Threads,
)
from holdfast.core.request import Operation, Response
from holdfast.proto.errors import Conflict, FailedPrecondition

WORK_FOLDERS = ("retired-key", DUE)
"""The storage folders in which the periodic task has work."""

PROPAGATION_S = 60
"""The time that a provider is given to propagate a new key, in seconds."""

_LEGACY_NAME = "root"
_PATH = f"retired-key/{_LEGACY_NAME}"

_HINT_LENGTH = 3
"""An ID of this length is the beginning of an Azure secret, and is not shown."""


class _Retired(msgspec.Struct, frozen=True, kw_only=True):
    """successor: the ID of the key that replaced it. due: the Unix time from which it is deleted."""

    format: int = 1
    key_id: str
    successor: str
    due: float
    problem: str = ""
    """The last error."""


def _describe_key(key_id: str) -> str:
    return f"the key {key_id}" if len(key_id) > _HINT_LENGTH else "the key"


def _retirement(key_id: str, successor: str, due: float, problem: str = "") -> Obligation:
    return Obligation(
        description=f"{_describe_key(key_id)} that rotate-root has replaced",
        target={"key_id": key_id, "successor": successor},
        due=due,
        problem=problem,
    )


class _LegacyQueue:
    """Implements `LegacyQueue`, for at most one key."""

    async def names(self, view: StorageView) -> list[str]:
        return [] if await view.get(_PATH) is None else [_LEGACY_NAME]

    async def load(self, view: StorageView, name: str) -> Obligation | None:
        retired = await find(view, _PATH, _Retired) if name == _LEGACY_NAME else None
        return None if retired is None else _retirement(retired.key_id, retired.successor, retired.due, retired.problem)

    async def delete(self, view: StorageView, name: str) -> None:
        if name == _LEGACY_NAME:
            view.delete(_PATH)


@dataclass(frozen=True)
class KeyRotation[C: Record]:
    """Rotates the key in the configuration record at `path`.

    key_id: returns the ID of a configuration's key, or "" if it has none.
    create: creates a key and returns the configuration that has it. Blocks.
    delete: deletes the key with an ID if it exists, authenticated by the configuration. Blocks.
    response_field: the name under which the response has the new key's ID, if it has.
    method: the auth method's type.
    """

    path: str
    kind: type[C]
    key_id: Callable[[C], str]
    create: Callable[[C, datetime, Deadline], C]
    delete: Callable[[C, str, datetime, Deadline], None]
    response_field: str = ""
    method: str = field(kw_only=True)
    _threads: Threads = field(default_factory=Threads, init=False)

    def spec(self, pattern: str) -> PathSpec:
        """Return the API path."""
        operation = OperationSpec(self._rotate, "Replace the auth method's own key. The new one is never returned.")
        return PathSpec(pattern, {Operation.UPDATE: operation}, "Rotate the auth method's own key.")

    def external_state(self, *fields: str, account: Callable[[C], str] = lambda _config: "") -> ExternalState:
        """Describe the key for a restore. fields: those that a rotation changes."""
        key = RotatedRecords(
            path=self.path,
            record_type=self.kind,
            subject=lambda _name, _config: Subject.singleton(Kind.ROOT_CREDENTIAL, self.path),
            password=self.key_id,
            account=account,
            adopt=adopt_fields(self.path, *fields),
        )
        return ExternalState(rotated=(key,))

    @cached_property
    def removals(self) -> Removals:
        """The auth method's hook."""
        return Removals(
            store=ObligationStore(f"auth/{self.method}", _LegacyQueue()),
            config_path=self.path,
            remove=self._remove,
            is_in_use=self._is_in_use,
            describe_in_use=self._describe_in_use,
        )

    async def _rotate(self, ctx: HandlerContext, view: StorageView) -> Response:
        store = self.removals.store
        config = await find(view, self.path, self.kind)
        if config is None or not self.key_id(config):
            raise FailedPrecondition(
                f"the auth method has no key to rotate: write its credentials to {self.path}",
                details=MISSING_PREREQUISITE,
            )
        if self.key_id(config) in [pending.target.get("successor") async for _, pending in store.load_all(view)]:
            raise FailedPrecondition(
                "the previous key has not been deleted yet: retry in two minutes, or look for root_rotation_failed in"
                " the leader's log"
            )
        created: list[C] = []
        name = ctx.random_bytes(12).hex()
        ends_at = ctx.now.timestamp() + LATE_S
        description = f"the key that an unfinished rotate-root may have created at {rfc3339(ctx.now)}"
        await store.save(view, name, Obligation(description=description, target={}, due=ends_at, writing_until=ends_at))

        async def do(context: SideEffectContext) -> Mapping[str, Any] | None:
            created.append(await self._threads(self.create, config, ctx.now, context.until))
            return {self.response_field: self.key_id(created[-1])} if self.response_field else None

        async def record(view: StorageView) -> None:
            if await find(view, self.path, self.kind) != config:
                raise Conflict("the configuration was changed during the rotation, and that change was kept")
            due = ctx.now.timestamp() + PROPAGATION_S
            save(view, self.path, created[-1])
            await store.save(view, name, _retirement(self.key_id(config), self.key_id(created[-1]), due))

        side_effect = SideEffect(do=do, record=record, forget=partial(store.cancel, name=name))
        return Response(data={} if self.response_field else None, act=side_effect)

    async def delete_retired(self, context: PeriodicContext, view: StorageView) -> bool:
        """Attempt the next due obligation, and return whether more work may be ready."""
        if await do_first_due(context, view, {FOLDER: self.removals.run_step}):
            return True
        await context.attempt(_PATH, self._run_legacy_step, context, view)
        return await review_due(context, view, {FOLDER: _latest_attempt})

    async def _run_legacy_step(self, context: PeriodicContext, view: StorageView) -> None:
        retired = await find(view, _PATH, _Retired)
        now = context.now.timestamp()
        if retired is not None and is_ahead(retired.due, now + PROPAGATION_S):
            save(view, _PATH, msgspec.structs.replace(retired, due=now + PROPAGATION_S))
        elif retired is not None and retired.due <= now:
            await self.removals.run_step(context, view, _LEGACY_NAME)

    async def _remove(self, removal: Removal, view: StorageView) -> None:
        """Delete the previous key, unless an operator has since written other credentials."""
        obligation = removal.obligation
        config = await find(view, self.path, self.kind)
        if config is not None and self.key_id(config) == obligation.target.get("successor"):
            until = Deadline(SIDE_EFFECT_S / 2)
            with using_root_key(is_new=removal.now.timestamp() < obligation.due):
                await self._threads(self.delete, config, obligation.target["key_id"], removal.now, until)
        elif not await self._is_in_use(obligation, view):
            removal.left_in_place = obligation.description

    async def _is_in_use(self, obligation: Obligation, view: StorageView) -> bool:
        config = await find(view, self.path, self.kind)
        return config is not None and self.key_id(config) == obligation.target.get("key_id")

    async def _describe_in_use(self, view: StorageView) -> AsyncIterator[str]:
        config = await find(view, self.path, self.kind)
        if config is not None and self.key_id(config):
            yield f"{_describe_key(self.key_id(config))} in {self.path}"


async def _latest_attempt(_view: StorageView, _name: str, now: float) -> float:
    return now + PROPAGATION_S
