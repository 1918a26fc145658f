"""Renders identity templates such as `{{identity.entity.name}}`, as in policy paths."""

from __future__ import annotations

from holdfast.core.plugin.contract import Caller
from holdfast.core.policy import templates


def filled(text: str, caller: Caller) -> str | None:
    """Render a template for a caller, or return None if an attribute is missing or unsafe (see `policy/templates.py`).

    Raises ValueError for an invalid template.
    """
    template = templates.parse(text)
    return text if template is None else template.fill(caller.facts)
