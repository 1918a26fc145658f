"""A merge rule for ordinary records, such as roles, that contain a generated secret.

See `core/recovery/merge/DESIGN.md`.
"""

from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass

from holdfast.core.plugin.bad_records import BadRecord
from holdfast.core.plugin.internal.merging import ChangedObject, Histories, Merge, MergeRule, Step
from holdfast.core.plugin.names import paced


@dataclass(frozen=True, kw_only=True)
class EmbeddedSecrets[R]:
    """Records that `unsent apply` copies unless that would replace a secret. It lists the others."""

    folder: str
    api_folder: str
    decode: Callable[[bytes], R | None]
    differ: Callable[[R, R], bool]
    """Takes the serving and the other record, and returns whether the first has a secret that must stay."""
    id_path: Callable[[R], str] | None = None
    """Returns the path whose deletion shows that this object was deleted, and not another with its name."""
    indexes: tuple[str, ...] = ()
    """The folders whose records have an object's name as their value."""

    def to_rule(self) -> MergeRule:
        """Return the rule for `merge_rules`."""
        return MergeRule(
            kind="key",
            owned=(self.folder, *self.indexes),
            split=self._split,
            merge=_report,
            protects=self._protects,
            copies_unprotected=True,
            after_restore=False,
        )

    async def _split(self, histories: Histories) -> AsyncIterator[ChangedObject]:
        async for path in paced(histories.changed):
            if path.startswith(self.folder) and await self._collides(histories, path):
                yield ChangedObject(name=path, path=self.api_folder + path.removeprefix(self.folder), records={})

    async def _protects(self, histories: Histories, path: str) -> bool:
        if not path.startswith(self.indexes):
            return path.startswith(self.folder) and await self._collides(histories, path)
        for name in filter(None, (histories.changed[path], await histories.serving.get(path))):
            if await self._collides(histories, self.folder + name.decode(errors="replace")):
                return True
        return False

    async def _collides(self, histories: Histories, path: str) -> bool:
        if path not in histories.changed:
            return False
        stored = await histories.serving.get(path)
        record = histories.changed[path]
        try:
            serving = self.decode(stored) if stored else None
            other = self.decode(record) if record else None
        except BadRecord:
            return True
        if serving is None or (self.id_path is not None and histories.is_deleted(self.id_path(serving))):
            return False
        return self.id_path is not None if other is None else self.differ(serving, other)


async def _report(merge: Merge) -> None:
    merge.propose(Step.MANUAL, "the primary has its own secret under this name, which stays: repeat the change there")
