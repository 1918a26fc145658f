"""Stops a merge without `-force` from adding what the serving history may have removed (`DESIGN.md`, "The gate")."""

from holdfast.core.plugin import obligations
from holdfast.core.plugin.internal.merging import Merge, MergeRule, Step
from holdfast.core.plugin.names import paced
from holdfast.core.recovery.merge.draft import Draft

_OPERATOR_DECIDES = (Step.CONFIGURE, Step.RECOVER)


async def passes(rule: MergeRule, merge: Merge, draft: Draft) -> bool:
    """Return whether the writes of a rule may be committed. They are judged, whatever step the rule has called them."""
    context = merge.context
    if context.after_restore or any(step in context.permitted for step in _OPERATOR_DECIDES):
        return True
    is_revocation = all(step is Step.RETIRE for step, _ in merge.proposed if step in context.permitted)
    if is_revocation or (merge.adopted and merge.are_new(*merge.adopted)):
        return True
    exempt = (*rule.attached, f"{obligations.FOLDER}/")
    async for path, record in paced(draft.records.items()):
        is_added = record is not None and await draft.get_stored(path) is None
        if is_added and not path.startswith(exempt) and not merge.is_new(path):
            return False
    return True
