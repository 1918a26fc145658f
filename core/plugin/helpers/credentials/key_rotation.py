"""Root rotation for an auth method whose provider generates the key, and allows two keys at a time.

The new key is created and stored first. The periodic task later deletes the previous key, using the new one, so the
previous key remains until the new one is known to work. A rotation that is interrupted before the new key is stored
changes nothing here, and leaves a key at the provider whose secret nobody has.

retired-key/root   the previous key, until it is deleted (`_Retired`)
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any, Generic, TypeVar

import msgspec
import structlog

from holdfast.common.clock import is_ahead
from holdfast.core.plugin.attention import AttentionContext, Item, Kind, RecordCheck, Subject, check_records
from holdfast.core.plugin.contract import HandlerContext, OperationSpec, PathSpec, StorageView
from holdfast.core.plugin.error_kinds import MISSING_PREREQUISITE
from holdfast.core.plugin.external_state import ExternalState, RotatedRecords, adopt_fields
from holdfast.core.plugin.pending_deletions import DeletionContext, PendingDeletions, using_root_key
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.core.plugin.records import Record, find, save
from holdfast.core.plugin.side_effects import (
    SIDE_EFFECT_S,
    Deadline,
    NothingDone,
    SideEffect,
    SideEffectContext,
    Threads,
)
from holdfast.core.request import Operation, Response
from holdfast.proto.errors import Conflict, FailedPrecondition, Fatal, HoldfastError
from holdfast.storage.feature_level import FeatureLevel

log = structlog.stdlib.get_logger(__name__)

C = TypeVar("C", bound=Record)

RETIRED_KEY = "retired-key"
"""The storage folder in which the periodic task has work."""

PROPAGATION_S = 60
"""The time that a provider is given to propagate a new key, in seconds."""

_PATH = f"{RETIRED_KEY}/root"


class _Retired(msgspec.Struct, frozen=True, kw_only=True):
    """successor: the ID of the key that replaced it. due: the Unix time from which it is deleted."""

    format: int = 1
    key_id: str
    successor: str
    due: float
    problem: str = ""
    """The last error. It is only displayed, so older releases may ignore it."""


@dataclass(frozen=True)
class KeyRotation(Generic[C]):
    """Rotates the key in the configuration record at `path`.

    key_id: returns the ID of a configuration's key, or "" if it has none.
    create: creates a key and returns the configuration that has it. Blocks.
    delete: deletes the key with an ID if it exists, authenticated by the configuration. Blocks.
    response_field: the name under which the response has the new key's ID, if it has.
    """

    path: str
    kind: type[C]
    key_id: Callable[[C], str]
    create: Callable[[C, datetime, Deadline], C]
    delete: Callable[[C, str, datetime, Deadline], None]
    response_field: str = ""
    _threads: Threads = field(default_factory=Threads, init=False)

    def spec(self, pattern: str) -> PathSpec:
        """Return the API path."""
        operation = OperationSpec(self._rotate, "Replace the auth method's own key. The new one is never returned.")
        return PathSpec(pattern, {Operation.UPDATE: operation}, "Rotate the auth method's own key.")

    def attention(self) -> RecordCheck:
        """Return the check for a previous key that should have been deleted."""

        def inspect(context: AttentionContext, _name: str, retired: _Retired) -> list[Item]:
            subject = Subject.singleton(Kind.ROOT_CREDENTIAL, self.path)
            return context.check_rotation(subject, datetime.fromtimestamp(retired.due, UTC), retired.problem)

        return check_records(_PATH, _Retired, inspect)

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

    def pending_deletions(self) -> PendingDeletions:
        """Return the hook that deletes the previous key before the auth method is disabled."""

        async def find_retired(view: StorageView) -> Mapping[str, str]:
            return {} if await view.get(_PATH) is None else {_PATH: "the key that rotate-root has replaced"}

        async def finish(context: DeletionContext, view: StorageView, _name: str) -> None:
            if (retired := await find(view, _PATH, _Retired)) is not None:
                with using_root_key(is_new=context.now.timestamp() < retired.due):
                    await self._delete_now(view, retired, context.now)

        return PendingDeletions(find=find_retired, finish=finish)

    async def _rotate(self, ctx: HandlerContext, view: StorageView) -> Response:
        config, retired = await find(view, self.path, self.kind), await find(view, _PATH, _Retired)
        if config is None or not self.key_id(config):
            raise FailedPrecondition(
                f"the auth method has no key to rotate: write its credentials to {self.path}",
                details=MISSING_PREREQUISITE,
            )
        if retired is not None and retired.successor == self.key_id(config):
            raise FailedPrecondition(
                "the previous key has not been deleted yet: retry in two minutes, or look for root_rotation_failed in"
                " the leader's log"
            )
        (await view.feature_level()).require(FeatureLevel.V0_4, "rotating an auth method's key")
        created: list[C] = []

        async def do(context: SideEffectContext) -> Mapping[str, Any] | None:
            created.append(await self._threads(self.create, config, ctx.now, context.until))
            return {self.response_field: self.key_id(created[-1])} if self.response_field else None

        async def record(view: StorageView) -> None:
            if await find(view, self.path, self.kind) != config:
                raise Conflict("the configuration was changed during the rotation, and that change was kept")
            due = ctx.now.timestamp() + PROPAGATION_S
            save(view, self.path, created[-1])
            save(view, _PATH, _Retired(key_id=self.key_id(config), successor=self.key_id(created[-1]), due=due))

        return Response(data={} if self.response_field else None, act=SideEffect(do=do, record=record))

    async def delete_retired(self, context: PeriodicContext, view: StorageView) -> None:
        """Delete the previous key if that is due, unless an operator has since written other credentials."""
        await context.attempt(_PATH, self._delete_retired, context, view)

    async def _delete_retired(self, context: PeriodicContext, view: StorageView) -> None:
        retired = await find(view, _PATH, _Retired)
        latest = context.now.timestamp() + PROPAGATION_S
        if retired is not None and is_ahead(retired.due, latest):
            save(view, _PATH, msgspec.structs.replace(retired, due=latest))
        if retired is None or context.now.timestamp() < retired.due:
            return
        try:
            await self._delete_now(view, retired, context.now)
        except Fatal:
            raise
        except (HoldfastError, NothingDone) as error:
            problem = str(error.error if isinstance(error, NothingDone) else error)
            log.warning("root_rotation_failed", problem=problem)
            if problem != retired.problem:
                save(view, _PATH, msgspec.structs.replace(retired, problem=problem))

    async def _delete_now(self, view: StorageView, retired: _Retired, now: datetime) -> None:
        config = await find(view, self.path, self.kind)
        if config is not None and self.key_id(config) == retired.successor:
            await self._threads(self.delete, config, retired.key_id, now, Deadline(SIDE_EFFECT_S / 2))
        view.delete(_PATH)
