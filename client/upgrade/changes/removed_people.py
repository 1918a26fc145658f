"""The removals that get a record of their own, which writing `disabled=false` does not undo."""

from holdfast.client.upgrade.check import Check, Findings
from holdfast.client.upgrade.survey import Survey


def _find_removed(survey: Survey) -> Findings:
    for namespace in survey.namespaces():
        folder = f"{namespace}identity/entity/id"
        for entity_id in survey.scan(folder):
            entity = survey.read(f"{folder}/{entity_id}")
            if entity.get("disabled") and survey.read(f"{namespace}sys/person-removal/status/{entity_id}"):
                yield f"{namespace}identity/entity/name/{entity['name']}"


CHECKS = (
    Check(
        "removed people",
        _find_removed,
        "from feature level 9, only `holdfast person restore` lets these return. If you have disabled one merely for a"
        " while, enable it before you raise the level",
    ),
)
