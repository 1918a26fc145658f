"""Says what storing a merged secret does, and so whether a plain `unsent apply` may do it."""

from datetime import datetime

from msgspec.structs import replace

from holdfast.common.number_ranges import format_ranges
from holdfast.core.plugin.internal.merging import Step
from holdfast.engines.kv.merging.combination import NOT_SETTINGS, Outcome
from holdfast.engines.kv.merging.histories import SecretHistories
from holdfast.engines.kv.rotation.state import Rotation
from holdfast.engines.kv.secret import Secret
from holdfast.engines.kv.versions import Version


def classify(histories: SecretHistories, outcome: Outcome) -> tuple[Step, str]:
    """Return the step and its effect. It is `Step.ADOPT` only if the outcome adds versions and does nothing else."""
    before = histories.serving
    after = outcome.secret
    removals = [] if before is None else _list_removals(before, after, histories.merge.context.now)
    changes = _list_changes(histories, outcome)
    added = [number for number in after.stored_versions() if before is None or number > before.newest]
    additions = [f"adds version {format_ranges(added)}"] if added else []
    if not (removals or changes or additions):
        changes = ["changes its metadata"]
    step = Step.RETIRE if removals else Step.CONFIGURE if changes else Step.ADOPT
    return step, "; ".join([*removals, *changes, *additions])


def _list_removals(before: Secret, after: Secret, now: datetime) -> list[str]:
    """Versions that `max_versions` prunes do not count, because any write does that."""
    if before.id not in ("", after.id):
        return ["replaces it with all its versions"]
    common = [
        (number, old, after.versions[number]) for number, old in before.versions.items() if number in after.versions
    ]
    numbers = {
        "destroys": [number for number, old, new in common if new.destroyed and not old.destroyed],
        "deletes": [number for number, old, new in common if new.deleted(now) and not old.deleted(now)],
        "disables": [number for number, old, new in common if new.attributes.disabled and not old.attributes.disabled],
    }
    removals = [f"{verb} version {format_ranges(sorted(found))}" for verb, found in numbers.items() if found]
    return ["deletes it"] if after.deleted and not before.deleted else removals


def _list_changes(histories: SecretHistories, outcome: Outcome) -> list[str]:
    before = histories.serving
    after = outcome.secret
    changed = {
        "resource policy": outcome.policy is not None or after.guarded != (before is not None and before.guarded),
        "rotation": _without_progress(outcome.rotation) != _without_progress(histories.serving_rotation),
        "settings": before is not None and _differ_in_settings(before, after),
    }
    return [f"changes its {name}" for name, is_changed in changed.items() if is_changed]


def _differ_in_settings(before: Secret, after: Secret) -> bool:
    settings = replace(after, **{name: getattr(before, name) for name in NOT_SETTINGS})
    common = before.versions.keys() & after.versions.keys()
    differ = any(_select_settings(before.versions[n]) != _select_settings(after.versions[n]) for n in common)
    is_undeleted = any(before.versions[n].deletion and not after.versions[n].deletion for n in common)
    return differ or is_undeleted or settings != before or after.key != before.key


def _select_settings(version: Version) -> object:
    """A write may move the secret's tags to the previous version."""
    return version.key, replace(version.attributes, tags=None)


def _without_progress(rotation: Rotation | None) -> Rotation | None:
    return rotation and replace(rotation, rotated=0, due=0, version_id="", step=0, tries=0, problem="")
