"""Rejects the changes that would make FPE values decode wrongly, and reports transformations that already may."""

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager

from holdfast.core.plugin import HandlerContext, StorageView
from holdfast.core.plugin.attention import AttentionContext, Item, Kind, Reason, RecordCheck, Subject
from holdfast.core.plugin.names import scan
from holdfast.core.plugin.records import find
from holdfast.engines.transform import history
from holdfast.engines.transform.records import (
    FPE,
    Encoding,
    Template,
    Transformation,
    alphabet_of,
    find_alphabet,
    find_template,
)
from holdfast.engines.transform.reversibility import (
    find_format_problem,
    has_ambiguous_example,
    has_rearranged_example,
    keeps_groups,
)
from holdfast.proto.errors import FailedPrecondition, InvalidArgument


async def find_users(view: StorageView, path: str) -> list[str]:
    """Return the names of the FPE transformations that depend on the template or alphabet at a path."""
    users = []
    async for name in scan(view, "transformation"):
        transformation = await find(view, f"transformation/{name}", Transformation)
        if transformation is None or transformation.type != FPE:
            continue
        template = await find_template(view, transformation.template) if path.startswith("alphabet/") else None
        if path == (f"template/{transformation.template}" if template is None else f"alphabet/{template.alphabet}"):
            users.append(name)
    return users


async def check_unused(view: StorageView, path: str) -> None:
    """Raise FailedPrecondition if an FPE transformation depends on a template or alphabet."""
    if users := await find_users(view, path):
        raise FailedPrecondition(
            f"the transformation {users[0]} needs {path} to decode its values: delete the transformation first"
        )


async def check_format(ctx: HandlerContext, view: StorageView, template: Template) -> None:
    """Raise InvalidArgument if an encode_format rearranges values. Other losses depend on the encoded value."""
    if not template.encode_format or keeps_groups(template.pattern, template.encode_format):
        return
    encoding = Encoding(template.pattern, await alphabet_of(view, template.alphabet))
    if await ctx.compute(has_rearranged_example, encoding, template.encode_format):
        raise InvalidArgument(
            "encode_format does not have each capture group once, in the pattern's order, so values would not decode to"
            " their originals: correct or clear it",
            field="encode_format",
        )


@asynccontextmanager
async def guard_encodings(
    ctx: HandlerContext, view: StorageView, users: Sequence[str], *, is_forced: bool = False
) -> AsyncIterator[None]:
    """Record the encodings of the transformations `users` that the block replaces or deletes.

    Raises FailedPrecondition if a value is found to decode differently. `encode` and `decode` find the rarer ones.
    """
    encodings = {name: await find_encoding(view, name) for name in users}
    yield
    for name, before in encodings.items():
        if is_forced:
            await history.forget(view, name)
            continue
        after = await find_encoding(view, name)
        if after == before:
            continue
        if before is not None:
            await history.remember(view, name, before)
        if after is not None:
            await _check_encoding(ctx, view, name, after)


async def _check_encoding(ctx: HandlerContext, view: StorageView, name: str, encoding: Encoding) -> None:
    earlier = await history.load_earlier(view, name, encoding)
    if not earlier:
        return
    if await ctx.compute(has_ambiguous_example, encoding, earlier):
        changed = "pattern" if earlier[-1].alphabet == encoding.alphabet else "alphabet"
        raise FailedPrecondition(
            f"with this {changed}, existing values of the transformation {name} would decode to other values: create"
            " another template and transformation, or delete this transformation first if it has no values"
        )


async def find_encoding(view: StorageView, name: str) -> Encoding | None:
    """Return a transformation's current encoding, or None if a part of it is missing."""
    transformation = await find(view, f"transformation/{name}", Transformation)
    template = None if transformation is None else await find_template(view, transformation.template)
    if template is None:
        return None
    alphabet = await find_alphabet(view, template.alphabet)
    return None if alphabet is None else Encoding(template.pattern, alphabet)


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
