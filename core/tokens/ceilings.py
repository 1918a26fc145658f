"""Keeps a token from exceeding the access of its creator.

A subset of a token's policies can allow more than all of them, because it can omit a denial, a condition or a narrower
rule. An orphan also loses the policies of its creator's entity. So a token records a `Ceiling` for each creator that
had more, and a request must be allowed for those creators too. A ceiling names policies, and so follows their changes.

One ceiling for the first creator would not do: a creator in between may lack a narrow grant inside a denial.
"""

from collections.abc import Collection
from typing import Protocol

import msgspec

from holdfast.core.mounts.scope import Scope
from holdfast.core.plugin import HandlerContext
from holdfast.core.token_origins import Ceiling
from holdfast.core.tokens.entries import TokenEntry
from holdfast.core.tokens.store import DEPTH_MAX
from holdfast.proto.errors import FailedPrecondition
from holdfast.storage.feature_level import FeatureLevel
from holdfast.storage.transaction import Transaction


class FindRestricting(Protocol):
    """Returns one of the `added` policies that could restrict a token with the `held` ones (`policy/narrowing.py`)."""

    async def __call__(
        self, txn: Transaction, scope: Scope, *, held: Collection[str], added: Collection[str]
    ) -> str | None: ...


async def inherit_ceilings(
    ctx: HandlerContext, tree: Transaction, entry: TokenEntry, find_restricting: FindRestricting
) -> TokenEntry:
    """Return a new token's entry, bound by the caller's access.

    Raises FailedPrecondition if the token would escape a restriction because the feature level cannot store ceilings.
    """
    ceilings = _ceilings_with_entity(ctx, entry) if entry.entity_id else _ceilings_without_entity(ctx, entry)
    if not ceilings:
        return entry
    if len(ceilings) > DEPTH_MAX:
        raise FailedPrecondition(
            f"the token would be restricted by more than {DEPTH_MAX} creators: create it with an earlier token, or from"
            " a token role"
        )
    level = await tree.feature_level()
    if level >= FeatureLevel.V0_10:
        return msgspec.structs.replace(entry, ceilings=ceilings)
    omitted = {name for ceiling in ceilings for name in ceiling.policies}.difference(entry.policies)
    if name := await find_restricting(tree, ctx.scope, held=entry.policies, added=omitted):
        level.require(FeatureLevel.V0_10, f"a token without the policy {name!r}, which restricts its creator,")
    return entry


def _ceilings_with_entity(ctx: HandlerContext, entry: TokenEntry) -> tuple[Ceiling, ...]:
    """Return the ceilings of a token that has its creator's entity, and so the entity's policies at all times."""
    creator: TokenEntry = ctx.caller.token
    inherited = creator.ceilings or ()
    return inherited if set(creator.policies) <= set(entry.policies) else (*inherited, Ceiling(creator.policies))


def _ceilings_without_entity(ctx: HandlerContext, entry: TokenEntry) -> tuple[Ceiling, ...]:
    """Return the ceilings of a token that has no entity. They include the policies of the creator's."""
    caller = ctx.caller
    creator: TokenEntry = caller.token
    if not caller.entity_id:
        return _ceilings_with_entity(ctx, entry)
    policy_sets = dict.fromkeys((*(stand_in.policies for stand_in in caller.ceilings), caller.policies))
    return tuple(Ceiling(names, caller.entity_id, creator.inherited_login_alias or None) for names in policy_sets)
