"""Names of policies that every part of the core knows."""

from __future__ import annotations

from holdfast.core.mounts.scope import Scope

DEFAULT_POLICY = "default"
"""The policy that every token has unless it is made without. It can be changed and not deleted."""

WRAPPING_POLICY = "response-wrapping"
"""The policy of wrapping tokens. It can neither be changed nor deleted."""


def policy_prefix(scope: Scope) -> str:
    """Where the policies of a namespace are."""
    return scope.shared("policy")
