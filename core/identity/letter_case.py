"""Warns of an entity or a group that a request missed only by the letter case of its name.

Vault's API matches names in any case in Vault mode. gRPC matches them exactly, and a deletion or a lookup that finds
nothing succeeds, so the caller would otherwise believe that the object does not exist.
"""

from collections.abc import Sequence

from holdfast.core.identity.records import Entity, Group
from holdfast.core.plugin import HandlerContext, Response
from holdfast.core.plugin.effects import Effect


async def warn_of_other_case(
    ctx: HandlerContext, other: Entity | Group | None, effects: Sequence[Effect], outcome: str
) -> Response:
    """Return the response to a request that found nothing.

    other: the object that has the name in another letter case. Its name is shown unless a rule restricts `effects`.
    outcome: completes the sentence "the group NAME ...".
    """
    if other is None or ctx.vault_api:  # Vault's clients expect 204, and a warning makes it 200
        return Response()
    kind = "entity" if isinstance(other, Entity) else "group"
    names = {"id": other.id, "name": other.name}
    is_shown = all([await ctx.permits(effect, names) for effect in effects])
    subject = f'the {kind} "{other.name}"' if is_shown else f"another {kind}"
    return Response(warnings=(f"{subject} {outcome}, because its name differs in letter case: use its exact name",))
