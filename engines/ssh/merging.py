"""Merges the CA keys of two histories. Another key becomes a further issuer, which signs only once it is chosen."""

from collections.abc import AsyncIterator

import msgspec

from holdfast.core.plugin.internal.merging import COMPARED, ChangedObject, Histories, Merge, MergeRule, Origin, Step
from holdfast.core.plugin.records import decoded
from holdfast.engines.ssh import authorities
from holdfast.engines.ssh.authorities import Authority


async def _split(histories: Histories) -> AsyncIterator[ChangedObject]:
    """Yield one object, because a change of the default moves keys between records."""
    if histories.changed:
        records = {**histories.changed, COMPARED: await histories.serving.get("ca")}
        yield ChangedObject(name="ca", path="config/ca", records=records)


async def _merge(merge: Merge) -> None:
    written = {path: other for path, record in merge.changed.items() if (other := decoded(Authority, record))}
    compared = written.pop(COMPARED, None)
    others = {other.id: other for other in written.values()}
    serving = await authorities.load_all(merge.serving)
    for path, other in written.items():
        if all(other.id != authority.id for authority in serving):
            if path == "ca":
                merge.consequences[Step.ADOPT] = (
                    f"the later default issuer is adopted disabled. To sign with it, run {_describe_switch(other.id)}"
                )
            await _adopt(merge, other, as_default=path == "ca" and not serving)
    for authority in serving:
        if authority.id in others:
            if others[authority.id].enabled is False:
                await _disable(merge, authority)
        elif merge.is_deleted(f"issuers/{authority.id}"):
            await _repeat_deletion(merge, authority)
        elif "ca" in merge.changed and compared is not None and compared.id == authority.id:
            await _retire_default(merge, authority, written.get("ca"))
    default = await authorities.find_default(merge.serving)
    if default and "ca" in written and written["ca"].id != default.id and not merge.context.after_restore:
        merge.propose(
            Step.MANUAL,
            f"its default issuer was {written['ca'].id}: choose one at config/issuers, and delete retired issuers",
        )


async def _disable(merge: Merge, authority: Authority) -> None:
    detail = f"issuer {authority.id} was retired, so it is disabled"
    merge.consequences[Step.RETIRE] = (
        "the roles that use a retired issuer sign nothing. Choose its successor from `holdfast list {mount}issuers`,"
        f" and run {_describe_switch('ID')}"
    )
    if authority.enabled is not False and merge.propose(Step.RETIRE, detail):
        await authorities.store(merge.serving, msgspec.structs.replace(authority, enabled=False))


def _describe_switch(issuer_id: str) -> str:
    return (
        f"`holdfast write {{mount}}issuer/{issuer_id} enabled=true` and"
        f" `holdfast write {{mount}}config/issuers default={issuer_id}`"
    )


async def _repeat_deletion(merge: Merge, authority: Authority) -> None:
    if merge.context.after_restore:
        await _disable(merge, authority)
    elif merge.propose(Step.RETIRE, f"issuer {authority.id} was deleted"):
        await authorities.delete(merge.serving, authority)


async def _retire_default(merge: Merge, default: Authority, successor: Authority | None) -> None:
    """Repeat the deletion or replacement of the record `ca`, which does not say which key it had."""
    if merge.context.after_restore or merge.disables_deleted(default.default_since):
        await _disable(merge, default)
        return
    if successor is not None and not merge.is_from_before_fork(default.default_since):
        return
    if merge.propose_destruction(default.default_since):
        await authorities.delete(merge.serving, default)
        if successor and (adopted := decoded(Authority, await merge.serving.get(f"issuers/{successor.id}"))):
            await authorities.store_as_default(merge.serving, adopted, merge.context.now)


def _propose_issuer(merge: Merge, other: Authority) -> bool:
    """Every record that may have held the key must be new, because a change of the default moves it."""
    origins = [Origin(path) for path in ("ca", f"issuers/{other.id}") if path in merge.changed]
    doubt = f"the primary may have deleted issuer {other.id} on purpose"
    return merge.propose_addition(*origins, detail=f"issuer {other.id} was created", doubt=doubt)


async def _adopt(merge: Merge, other: Authority, *, as_default: bool) -> None:
    if _propose_issuer(merge, other):
        if other.name and await authorities.find_issuer(merge.serving, other.name):
            other = msgspec.structs.replace(other, name=msgspec.UNSET)
        if merge.context.after_restore:
            other = msgspec.structs.replace(other, enabled=False)
        if as_default:
            await authorities.store_as_default(merge.serving, other, merge.context.now)
        else:
            await authorities.store(merge.serving, other)


MERGE_RULES = (MergeRule(kind="key", owned=("ca", "issuers/"), split=_split, merge=_merge, has_several_keys=True),)
