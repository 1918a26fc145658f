"""The one exception to "a deactivated cluster changes no external system": revoking its leases after a rollback.

A permit covers only the task that holds it, and the plugin processes that this task starts, which end with it.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import Context, ContextVar
from dataclasses import dataclass


@dataclass(eq=False)
class Permit:
    """The permission of one request to revoke leases."""

    is_valid: bool = True


_CURRENT = ContextVar[Permit | None]("revocation_permit", default=None)


@contextmanager
def permitting_revocations() -> Iterator[None]:
    """Hold a permit for the duration of the block."""
    permit = Permit()
    token = _CURRENT.set(permit)
    try:
        yield
    finally:
        permit.is_valid = False
        _CURRENT.reset(token)


def current_permit() -> Permit | None:
    """Return the valid permit of this context, if any."""
    permit = _CURRENT.get()
    return permit if permit is not None and permit.is_valid else None


def context_with(permit: Permit | None) -> Context:
    """Return a context that has nothing but a permit."""
    context = Context()
    context.run(_CURRENT.set, permit)
    return context
