"""Merges a mount's own password or cloud key, of which the external system accepts only one cluster's.

No record shows which, and a rotated credential has no other copy. So the operator chooses, and can undo that.
"""

import hashlib
from collections.abc import AsyncIterator
from typing import Any

from holdfast.core.plugin.bad_records import BadRecord
from holdfast.core.plugin.external_state import RotatedRecords
from holdfast.core.plugin.internal.merging import ChangedObject, Histories, Merge, MergeRule, Step
from holdfast.core.plugin.names import paced
from holdfast.core.plugin.records import decoded

_USE_UNSENT = "use-unsent"
_USE_PRIMARY = "use-primary"
_CHOICE = (
    "each cluster has its own credential, and the primary's stays: if that does not work, run"
    f" `unsent apply -force PATH/{_USE_UNSENT}`, which PATH/{_USE_PRIMARY} undoes"
)


class RootCredentials:
    """The records that `unsent apply` copies only if that keeps the primary's credential."""

    def __init__(self, declared: RotatedRecords[Any]) -> None:
        self._declared = declared
        self.rule = MergeRule(
            kind="credential",
            owned=(declared.path,),
            split=self._split,
            merge=self._merge,
            protects=self._protects,
            copies_unprotected=True,
            after_restore=False,
        )

    async def _split(self, histories: Histories) -> AsyncIterator[ChangedObject]:
        async for path, record in paced(histories.changed.items()):
            other = decoded(self._declared.record_type, record)
            if other is None:
                continue
            api_path = self._declared.subject(path.removeprefix(self._declared.path), other).path
            yield ChangedObject(name="", path=api_path, records={path: record})
            for choice in (_USE_UNSENT, _USE_PRIMARY):
                yield ChangedObject(name=choice, path=f"{api_path}/{choice}", records={path: record}, is_choice=True)

    async def _protects(self, histories: Histories, path: str) -> bool:
        return self.rule.owns(path) and self._would_lose(await histories.serving.get(path), histories.changed[path])

    def _would_lose(self, stored: bytes | None, unsent: bytes | None) -> bool:
        """Return whether the stored record has a credential that the unsent one lacks. A deletion is intended."""
        declared = self._declared
        if stored is None or unsent is None:
            return False
        try:
            serving = decoded(declared.record_type, stored)
            other = decoded(declared.record_type, unsent)
        except BadRecord:
            return True
        return any(read(serving) not in ("", read(other)) for read in (declared.password, declared.pending))

    async def _merge(self, merge: Merge) -> None:
        [(path, unsent)] = merge.changed.items()
        assert unsent is not None
        replaced_path = f"merged/{hashlib.sha256(path.encode() + unsent).hexdigest()[:32]}-replaced"
        replaced = await merge.serving.get(replaced_path)
        stored = await merge.serving.get(path)
        if stored is None:
            return
        differs = self._would_lose(stored, unsent)
        merge.effects[Step.CONFIGURE] = "replaces the credential and its settings"
        if merge.name == _USE_PRIMARY and replaced is not None:
            if differs:
                merge.propose(Step.MANUAL, "the credential has changed since the choice, so the newest one stays")
            elif merge.propose(Step.CONFIGURE, "this returns to the primary's credential and settings"):
                merge.serving.put(path, replaced)
                merge.serving.delete(replaced_path)
        elif differs and replaced is None and merge.name != _USE_PRIMARY:
            if merge.name != _USE_UNSENT:
                merge.propose(Step.MANUAL, _CHOICE)
            elif merge.propose(Step.CONFIGURE, "the primary's credential may be newer"):
                merge.serving.put(replaced_path, stored)
                merge.serving.put(path, unsent)
