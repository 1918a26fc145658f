"""Texts that name facts of who asks, such as `{{identity.entity.name}}`, as in the paths of policies."""

from __future__ import annotations

from holdfast.core.plugin.contract import Caller
from holdfast.core.policy import templates


def filled(text: str, caller: Caller) -> str | None:
    """The text for a caller; None when a fact is missing or would be more than a word of it (see
    `core/policy/templates.py`). Raises ValueError for what is no template."""
    template = templates.parse(text)
    return text if template is None else template.fill(caller.facts)
