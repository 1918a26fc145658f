"""Reports an entity or a group that a request missed only by the letter case of its name.

Vault's API matches names in any case in Vault mode. gRPC matches them exactly, and a deletion or a lookup that finds
nothing succeeds, so the caller would otherwise believe that the object does not exist.
"""

from collections.abc import Sequence

from holdfast.core.identity.records import Entity, Group
from holdfast.core.plugin import HandlerContext, Response
from holdfast.core.plugin.effects import Effect
from holdfast.proto.errors import InvalidArgument


async def warn_of_other_case(ctx: HandlerContext, other: Entity | Group | None, effects: Sequence[Effect]) -> Response:
    """Return the response to a lookup that found nothing. other: the object with the name in another letter case."""
    if other is None or ctx.vault_api:  # Vault's clients expect 204, and a warning makes it 200
        return Response()
    return Response(warnings=(await _explain(ctx, other, effects, "was not returned"),))


async def reject_other_case(ctx: HandlerContext, other: Entity | Group | None, effects: Sequence[Effect]) -> Response:
    """Return the response to a deletion that found nothing. Raises InvalidArgument if `other` would remain."""
    if other is None:
        return Response()
    raise InvalidArgument(await _explain(ctx, other, effects, "was not deleted"), field="name")


async def _explain(ctx: HandlerContext, other: Entity | Group, effects: Sequence[Effect], outcome: str) -> str:
    """Return the cause, with the object's name unless a rule restricts `effects`."""
    kind = "entity" if isinstance(other, Entity) else "group"
    names = {"id": other.id, "name": other.name}
    is_shown = all([await ctx.permits(effect, names) for effect in effects])
    subject = f'the {kind} "{other.name}"' if is_shown else f"another {kind}"
    return f"{subject} {outcome}, because its name differs in letter case: use its exact name"
