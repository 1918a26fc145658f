"""Lets a fenced primary revoke tokens: it still serves reads, so a leaked token must be stoppable there."""

from collections.abc import Callable

from msgspec.structs import replace

from holdfast.core.pipeline.call import Evaluated
from holdfast.proto.errors import Unavailable

TOKEN_REVOCATIONS = frozenset(
    ("auth/token", pattern) for pattern in ("revoke", "revoke-self", "revoke-accessor", "revoke-orphan")
)
"""Listed here, and not declared by the routes, so that no plugin can exempt itself from the fence."""

_WARNING = (
    "This primary is fenced, so the other site does not have this revocation yet, and the token's leases remain. If"
    " that site was or will be promoted, revoke the token there too."
)


def pass_fence(revocation: Evaluated, check_fence: Callable[[], None]) -> Evaluated:
    """On a fenced primary, exempt a token revocation from the fence, and add a warning."""
    response = revocation.response
    if response.wrap_info is not None:  # it awaits approval, and would create a token instead
        return revocation
    try:
        check_fence()
    except Unavailable:
        warned = replace(response, warnings=(*response.warnings, _WARNING))
        return revocation._replace(response=warned, passes_fence=True)
    return revocation
