"""Merges the network rules of a former primary one by one, although they share a record.

See `core/recovery/merge/DESIGN.md`.
"""

from collections.abc import AsyncIterator

from msgspec import UNSET
from msgspec.structs import replace

from holdfast.core.network.guard import RULES_NAME
from holdfast.core.network.rules import NetworkRules, check_fits
from holdfast.core.plugin.internal.merging import ChangedObject, Histories, Merge, MergeRule, Step

_BREAK_GLASS = ""
"""The name of the object that is not a rule."""


async def _split(histories: Histories) -> AsyncIterator[ChangedObject]:
    record = histories.changed[RULES_NAME]
    if record is None:  # it is deleted only with its namespace
        return
    serving = NetworkRules.decode(await histories.serving.get(RULES_NAME)).rules
    other = NetworkRules.decode(record).rules
    for name, rule in (serving | other).items():
        # Only this rule identifies the change, so that the others do not affect its marker.
        records = {RULES_NAME: NetworkRules(rules={name: rule} if name in other else {}).encode()}
        yield ChangedObject(name=name, path=f"rule/{name}", records=records, is_deletion=name not in other)
    yield ChangedObject(name=_BREAK_GLASS, path="break-glass", records={RULES_NAME: record}, is_deletion=True)


async def _merge(merge: Merge) -> None:
    stored = NetworkRules.decode(await merge.serving.get(RULES_NAME))
    unsent = NetworkRules.decode(merge.changed[RULES_NAME])
    if merge.name == _BREAK_GLASS:
        _end_break_glass(merge, stored, unsent)
        return
    serving = stored.rules.get(merge.name)
    other = unsent.rules.get(merge.name)
    rules = dict(stored.rules)
    if other is None:
        if serving is None or merge.is_new(RULES_NAME) or (serving.created and serving.created >= merge.context.forked):
            return
        if serving.created is UNSET:
            merge.propose(Step.MANUAL, "it was deleted, or the primary has added it: if the former, delete it there")
            return
        is_permitted = merge.propose(Step.RETIRE, "it was deleted")
        del rules[merge.name]
    elif serving is not None and replace(other, created=serving.created) == serving:
        return
    else:
        check_fits(stored, merge.name, other.path)
        if serving is None:
            is_permitted = merge.propose(Step.ADOPT, "it was created")
        else:
            is_permitted = merge.propose(Step.CONFIGURE, "the primary has another version, which may be newer")
        rules[merge.name] = other
    if is_permitted:
        merge.serving.put(RULES_NAME, replace(stored, rules=rules).encode())


def _end_break_glass(merge: Merge, stored: NetworkRules, unsent: NetworkRules) -> None:
    """Repeat the end of a suspension. Its beginning is never repeated, because it needs the key holders."""
    suspension = stored.break_glass
    if suspension is None or unsent.break_glass is not None or suspension.until <= merge.context.now.timestamp():
        return
    if suspension.opened < merge.context.forked.timestamp() and merge.propose(Step.RETIRE, "the suspension was ended"):
        merge.serving.put(RULES_NAME, replace(stored, break_glass=None).encode())


NETWORK_RULES = MergeRule(kind="system", owned=(RULES_NAME,), split=_split, merge=_merge, after_restore=False)
