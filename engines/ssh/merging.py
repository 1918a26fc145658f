"""Merges the CA keys of two histories. Another key becomes a further issuer, which signs only once it is chosen."""

from __future__ import annotations

from collections.abc import AsyncIterator

import msgspec

from holdfast.core.plugin import FeatureLevel
from holdfast.core.plugin.merging import ChangedObject, Histories, Merge, MergeRule, Step
from holdfast.core.plugin.records import decoded
from holdfast.engines.ssh import authorities
from holdfast.engines.ssh.authorities import Authority


async def _split(histories: Histories) -> AsyncIterator[ChangedObject]:
    """Yield one object, because a change of the default moves keys between records."""
    if histories.changed:
        yield ChangedObject(name="ca", path="config/ca", records=histories.changed)


async def _merge(merge: Merge) -> None:
    written = {path: other for path, record in merge.changed.items() if (other := decoded(Authority, record))}
    serving = await authorities.load_all(merge.serving)
    for authority in serving:
        if all(other.id != authority.id for other in written.values()):
            await _retire(merge, authority)
    for path, other in written.items():
        if all(other.id != authority.id for authority in serving):
            await _adopt(merge, other, as_default=path == "ca" and not serving)
    default = await authorities.find_default(merge.serving)
    if default and "ca" in written and written["ca"].id != default.id:
        merge.propose(
            Step.MANUAL,
            f"its default issuer was {written['ca'].id}: choose one at config/issuers, and delete retired issuers",
        )


async def _retire(merge: Merge, authority: Authority) -> None:
    """Repeat the deletion of an issuer. That of the record `ca` does not say which key it had."""
    was_deleted = merge.is_deleted(f"issuers/{authority.id}")
    if not (was_deleted or (merge.is_deleted("ca") and await authorities.is_default(merge.serving, authority))):
        return
    if merge.context.after_restore:
        merge.propose(Step.MANUAL, f"issuer {authority.id} was deleted: delete it again if it must not be used")
    elif not was_deleted:
        merge.propose(
            Step.MANUAL, "the default issuer was deleted: delete it again, unless the primary has replaced it"
        )
    elif merge.propose(Step.RETIRE, f"issuer {authority.id} was deleted"):
        await authorities.delete(merge.serving, authority)


async def _adopt(merge: Merge, other: Authority, *, as_default: bool) -> None:
    if not as_default and await merge.serving.feature_level() < FeatureLevel.V0_7:
        merge.propose(Step.MANUAL, "each history has its own key, and a second issuer needs feature level 6")
    elif merge.propose(Step.ADOPT, f"issuer {other.id} was created"):
        if other.name and await authorities.find_issuer(merge.serving, other.name):
            other = msgspec.structs.replace(other, name=msgspec.UNSET)
        await (authorities.store_as_default if as_default else authorities.store)(merge.serving, other)


MERGE_RULES = (MergeRule(kind="key", owned=("ca", "issuers/"), split=_split, merge=_merge),)
