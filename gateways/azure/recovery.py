"""The attributes with which Azure's API says whether a deletion can be undone."""

from collections.abc import Mapping
from typing import Any


def recovery_attributes(rules: Mapping[str, Any]) -> dict[str, Any]:
    """Translate an engine's recovery settings. An object that any API's delete removes at once is only `Purgeable`."""
    if not rules.get("soft_delete", True):  # a certificate's key has no such setting
        return {"recoveryLevel": "Purgeable", "recoverableDays": 0}
    level = "Recoverable" if rules["purge_protection"] else "Recoverable+Purgeable"
    return {"recoveryLevel": level, "recoverableDays": rules["recovery_days"]}
