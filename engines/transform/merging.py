"""Merges the transformations of two histories, each with its key and its tokens (`core/recovery/merge/DESIGN.md`).

A transformation is disabled by emptying its `allowed_roles`. Decoding depends on its template and alphabet, so those
are never overwritten either.
"""

import hashlib
from collections.abc import AsyncIterator

import msgspec
from msgspec.structs import replace

from holdfast.core.plugin import StorageView
from holdfast.core.plugin.helpers.due_index import DUE, due_at
from holdfast.core.plugin.internal.merging import (
    ChangedObject,
    Histories,
    Merge,
    MergeRule,
    Origin,
    Step,
    group_records,
    split_by_name,
)
from holdfast.core.plugin.names import paced
from holdfast.core.plugin.records import decoded, find, save
from holdfast.engines.transform import history, safeguards, tokens
from holdfast.engines.transform.records import MASKING, TOKENIZATION, Alphabet, Encoding, Template, Transformation
from holdfast.proto.errors import AlreadyExists, FailedPrecondition

_FOLDERS = ("transformation/", "key/", "token/", "history/")
_BULK = ("token/", "value/", f"{DUE}/")
_SETTINGS = ("allowed_roles", "deletion_allowed", "max_ttl")


async def _split(histories: Histories) -> AsyncIterator[ChangedObject]:
    for name, changed in (await group_records(histories.changed, _FOLDERS)).items():
        other = await find(histories.other, f"transformation/{name}", Transformation)
        paths = [f"transformation/{name}", f"history/{name}"] if changed.get(f"key/{name}") else []
        if (
            other
            and other.template
            and (template := await find(histories.other, f"template/{other.template}", Template))
        ):
            paths += [f"template/{other.template}", f"alphabet/{template.alphabet}"]
        needed = {path: record for path in paths if (record := await histories.other.get(path))}
        yield ChangedObject(name=name, path=f"transformation/{name}", records=changed | needed)


async def _merge(merge: Merge) -> None:
    path = f"transformation/{merge.name}"
    serving = await find(merge.serving, path, Transformation)
    other = await find(merge.other, path, Transformation)
    other_key = await merge.other.get(f"key/{merge.name}")
    if other is None:
        if serving is not None:
            await _repeat_deletion(merge, serving)
    elif other_key is None and other.type != MASKING:
        merge.report_deleted_by_serving()
    elif serving is None:
        await _adopt(merge, other, other_key)
    elif other_key == await merge.serving.get(f"key/{merge.name}"):
        await _merge_tokens(merge)
        await _merge_encodings(merge)
        settings = {name: getattr(other, name) for name in _SETTINGS}
        if other.decode_only is True:
            settings["decode_only"] = True
        configured = other if other.type == MASKING == serving.type else replace(serving, **settings)
        if configured != serving and merge.propose(Step.CONFIGURE, "the primary's settings differ, and may be newer"):
            save(merge.serving, path, configured)
        elif serving.allowed_roles and not other.allowed_roles and merge.propose(Step.RETIRE, "it was disabled"):
            save(merge.serving, path, replace(serving, allowed_roles=()))
    else:
        await _merge_namesake(merge, serving, other, other_key)


async def _adopt(merge: Merge, other: Transformation, key: bytes | None) -> None:
    origin = Origin(f"transformation/{merge.name}", other.created)
    if key is not None and merge.needs_recovery(origin):
        if merge.propose(Step.RECOVER, "the primary may have deleted this transformation"):
            await _add(merge, merge.context.new_name, replace(other, allowed_roles=(), created=merge.context.now), key)
    elif other.type == MASKING and not merge.context.after_restore:  # it has nothing to decode
        if merge.propose(Step.CONFIGURE, "the transformation was created"):
            await _add(merge, merge.name, other, key)
    elif merge.propose_addition(origin, detail="the transformation was created"):
        is_limited = merge.context.only_decrypts and other.type != MASKING
        await _add(merge, merge.name, replace(other, decode_only=True) if is_limited else other, key)


async def _merge_encodings(merge: Merge) -> None:
    """Record the other history's encodings of a shared key. They come last, so the serving values still decode."""
    if not merge.changed.get(f"history/{merge.name}"):
        return
    known = await _list_encodings(merge.serving, merge.name)
    added = [encoding for encoding in await _list_encodings(merge.other, merge.name) if encoding not in known]
    if added and merge.propose(Step.ADOPT, "its template was changed: repeat that change to decode the later values"):
        for encoding in (*known, *added):
            await history.remember(merge.serving, merge.name, encoding)


async def _list_encodings(view: StorageView, name: str) -> tuple[Encoding, ...]:
    recorded = await history.load(view, name)
    current = await safeguards.find_encoding(view, name)
    return recorded if current is None else (*recorded, current)


async def _merge_namesake(
    merge: Merge, serving: Transformation, other: Transformation, other_key: bytes | None
) -> None:
    if (
        merge.was_replaced(serving.created, other.created)
        and serving.allowed_roles
        and merge.propose(Step.RETIRE, "the transformation was deleted, and created again")
    ):
        save(merge.serving, f"transformation/{merge.name}", replace(serving, allowed_roles=()))
    if merge.propose(Step.RECOVER, "each history has its own key with this name"):
        disabled = replace(
            other,
            allowed_roles=(),
            created=merge.context.now,
            decode_only=True if serving.decode_only is True else other.decode_only,
            deletion_allowed=serving.deletion_allowed and other.deletion_allowed,
            max_ttl=min(filter(None, (serving.max_ttl, other.max_ttl)), default=0),
        )
        await _add(merge, merge.context.new_name, disabled, other_key)


async def _repeat_deletion(merge: Merge, serving: Transformation) -> None:
    path = f"transformation/{merge.name}"
    if serving.type == MASKING and not merge.context.after_restore:
        if merge.propose(Step.RETIRE, "the transformation was deleted"):
            merge.serving.delete(path)
    elif serving.created is msgspec.UNSET or merge.may_be_revived(serving.created):
        if serving.allowed_roles and merge.propose(Step.RETIRE, "the transformation was deleted, so it is disabled"):
            save(merge.serving, path, replace(serving, allowed_roles=()))
    elif merge.propose_destruction(serving.created):
        merge.serving.delete(path)
        merge.serving.delete(f"key/{merge.name}")
        await history.forget(merge.serving, merge.name)
        if serving.type == TOKENIZATION:
            merge.serving.put(f"gone/{merge.name}", b"")


async def _add(merge: Merge, name: str, transformation: Transformation, key: bytes | None) -> None:
    view = merge.serving
    if await view.get(f"transformation/{name}") is not None:
        raise AlreadyExists("a transformation already has the new name: choose another one")
    if await view.get(f"gone/{name}") is not None:
        raise FailedPrecondition("the tokens of a deleted transformation are still being removed: retry in a minute")
    if template := decoded(Template, merge.changed.get(f"template/{transformation.template}")):
        if alphabet := decoded(Alphabet, merge.changed.get(f"alphabet/{template.alphabet}")):
            template = replace(template, alphabet=await _add_format(view, "alphabet", template.alphabet, alphabet))
        template_name = await _add_format(view, "template", transformation.template, template)
        transformation = replace(transformation, template=template_name)
    save(view, f"transformation/{name}", transformation)
    if key is not None:
        view.put(f"key/{name}", key)
    if encodings := merge.changed.get(f"history/{merge.name}"):
        view.put(f"history/{name}", encodings)
    async for mark, token in _changed_tokens(merge):
        if _is_valid(merge, token):
            assert token is not None
            _add_token(view, name, mark, token)


async def _add_format(view: StorageView, folder: str, name: str, record: Alphabet | Template) -> str:
    """Store a template or an alphabet, with a suffix if another has its name. Return the name."""
    if await find(view, f"{folder}/{name}", type(record)) not in (None, record):
        name = f"{name}-{hashlib.sha256(msgspec.msgpack.encode(record)).hexdigest()[:12]}"
    save(view, f"{folder}/{name}", record)
    return name


async def _changed_tokens(merge: Merge) -> AsyncIterator[tuple[str, tokens.Token | None]]:
    async for path, record in paced(sorted(merge.changed.items())):
        if path.startswith("token/"):
            yield path.rpartition("/")[2], decoded(tokens.Token, record)


def _is_valid(merge: Merge, token: tokens.Token | None) -> bool:
    return token is not None and not 0 < token.expires <= merge.context.now.timestamp()


async def _merge_tokens(merge: Merge) -> None:
    later = {}
    uncertain = {}
    revived = []
    async for mark, token in _changed_tokens(merge):
        path = f"token/{merge.name}/{mark}"
        serving = await find(merge.serving, path, tokens.Token)
        if token is None and _is_valid(merge, serving):
            revived.append(mark)
        elif token is not None and serving is None and _is_valid(merge, token):
            if not merge.is_new(path):
                uncertain[mark] = token
            elif path > merge.context.added_until:
                later[mark] = token
    adopts = later and merge.propose(Step.ADOPT, f"tokens were created ({len(later):,})")
    added = dict(later) if adopts else {}
    if uncertain and merge.propose(Step.CONFIGURE, f"the primary may have deleted tokens ({len(uncertain):,})"):
        added |= uncertain
    async for mark in paced(sorted(added)):
        _add_token(merge.serving, merge.name, mark, added[mark])
    if revived and merge.propose(Step.RETIRE, f"tokens were deleted ({len(revived):,})"):
        async for mark in paced(revived):
            await tokens.remove(merge.serving, merge.name, mark)


def _add_token(view: StorageView, name: str, mark: str, token: tokens.Token) -> None:
    """The token comes last, so that an interrupted merge repeats its index entries."""
    view.put(f"value/{name}/{token.mark}/{mark}", str(token.expires).encode())
    if token.expires:
        view.put(due_at(token.expires, "token", f"{name}/{mark}"), b"1")
    save(view, f"token/{name}/{mark}", token)


async def _is_index(_histories: Histories, path: str) -> bool:
    return path.startswith((*_BULK, "gone/"))


def _format_rule(kind: str) -> MergeRule:
    folder = f"{kind}/"

    async def merge_format(merge: Merge) -> None:
        path = folder + merge.name
        serving = await merge.serving.get(path)
        other = merge.changed[path]
        if other == serving:
            return
        if other is None:
            await safeguards.check_unused(merge.serving, path)
            if merge.propose(Step.RETIRE, "it was deleted, but the primary may have replaced it"):
                merge.serving.delete(path)
        elif serving is not None:
            merge.propose(
                Step.MANUAL, "each history has its own: the other is added only once the serving one is deleted"
            )
        elif merge.propose(Step.ADOPT, "it was created"):
            merge.serving.put(path, other)

    split = split_by_name(folder, folder)
    return MergeRule(kind=kind, owned=(folder,), split=split, merge=merge_format, after_restore=False)


MERGE_RULES = (
    MergeRule(
        kind="key",
        owned=_FOLDERS,
        bulk=_BULK,
        adopts_unforced=True,
        added_in_order=("token/",),
        split=_split,
        merge=_merge,
        protects=_is_index,
    ),
    _format_rule("alphabet"),
    _format_rule("template"),
)
