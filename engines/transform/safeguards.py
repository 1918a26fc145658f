"""Rejects the changes that would make FPE values decode wrongly, and reports transformations that already may."""

from __future__ import annotations

from collections.abc import AsyncIterator

from holdfast.core.plugin import HandlerContext, StorageView
from holdfast.core.plugin.attention import AttentionContext, Item, Kind, Reason, RecordCheck, Subject
from holdfast.core.plugin.names import scan
from holdfast.core.plugin.records import find
from holdfast.engines.transform.records import FPE, Template, Transformation, alphabet_of, find_alphabet, find_template
from holdfast.engines.transform.reversibility import decodes_alike, find_format_problem, keeps_groups
from holdfast.proto.errors import FailedPrecondition, InvalidArgument


async def find_user(view: StorageView, path: str) -> str:
    """Return the name of an FPE transformation that depends on the template or alphabet at a path, or ""."""
    async for name in scan(view, "transformation"):
        transformation = await find(view, f"transformation/{name}", Transformation)
        if transformation is None or transformation.type != FPE:
            continue
        if path == f"template/{transformation.template}":
            return name
        template = await find_template(view, transformation.template) if path.startswith("alphabet/") else None
        if template is not None and path == f"alphabet/{template.alphabet}":
            return name
    return ""


async def check_unused(view: StorageView, path: str) -> None:
    """Raise FailedPrecondition if a template or alphabet must not be deleted, since another could take its name."""
    if await view.get(path) is not None and (user := await find_user(view, path)):
        raise FailedPrecondition(
            f"the transformation {user} needs {path} to decode its values: delete the transformation first"
        )


def check_format(template: Template) -> None:
    """Raise InvalidArgument if an encode_format rearranges the groups. Other losses depend on the encoded value."""
    if template.encode_format and not keeps_groups(template.pattern, template.encode_format):
        raise InvalidArgument(
            "encode_format does not have each capture group once, in the pattern's order, so values would not decode to"
            " their originals: correct or clear it",
            field="encode_format",
        )


async def check_change(
    ctx: HandlerContext, view: StorageView, user: str, before: Template | None, after: Template
) -> None:
    """Raise FailedPrecondition if the values of the transformation `user` could decode differently with `after`.

    What was deleted cannot be compared, and is accepted so that the transformation can be repaired.
    """
    if before is None:
        return
    alphabet = await alphabet_of(view, after.alphabet)
    is_same_alphabet = await find_alphabet(view, before.alphabet) in (None, alphabet)
    if not (is_same_alphabet and await ctx.compute(decodes_alike, before.pattern, after.pattern, alphabet)):
        raise FailedPrecondition(
            f"with this {'pattern' if is_same_alphabet else 'alphabet'}, the existing values of the transformation"
            f" {user} could decode to other values: create another template and transformation, or set force=true if"
            " no value depends on the difference (this needs feature level 6)"
        )


async def _inspect(_: AttentionContext, view: StorageView, name: str) -> AsyncIterator[Item]:
    path = f"transformation/{name}"
    transformation = await find(view, path, Transformation)
    if transformation is None or transformation.type != FPE:
        return
    if problem := await _find_problem(view, transformation):
        yield Item(Subject.listed(Kind.KEY, path), Reason.IRREVERSIBLE, detail=problem)


async def _find_problem(view: StorageView, transformation: Transformation) -> str:
    template = await find_template(view, transformation.template)
    if template is None:
        return "its template was deleted: write it again exactly as it was"
    alphabet = await find_alphabet(view, template.alphabet)
    if alphabet is None:
        return "its alphabet was deleted: write it again exactly as it was"
    return find_format_problem(template.pattern, template.encode_format, alphabet)


CHECKS = (RecordCheck("transformation/", _inspect),)
