"""The names of the built-in policies, and the storage prefix of policies."""

from holdfast.core.mounts.scope import Scope

DEFAULT_POLICY = "default"
"""The policy that tokens get unless they opt out. It can be changed but not deleted."""

WRAPPING_POLICY = "response-wrapping"
"""The policy of wrapping tokens. It cannot be changed or deleted."""


POLICY_FOLDER = "policy"
"""The folder of a namespace's policies, below `Scope.shared()`."""


def policy_prefix(scope: Scope) -> str:
    """Return the storage prefix of a namespace's policies."""
    return scope.shared(POLICY_FOLDER)
