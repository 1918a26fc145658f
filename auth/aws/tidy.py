"""`config/tidy/` and `tidy/`: when expired entries of the identity access list are removed.

Entries of the role tag deny list never expire, so its paths exist only for Vault's clients.
"""

from collections.abc import Sequence
from typing import Annotated

import msgspec

from holdfast.auth.aws import instances
from holdfast.auth.common.settings import Settings
from holdfast.core.plugin import (
    Boolean,
    Duration,
    HandlerContext,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
)
from holdfast.core.plugin.declared import no_effect, parameters, response, updated
from holdfast.core.plugin.periodic import PeriodicContext

_PAGES_MAX = 10
"""How many pages of the access list one request examines."""

_NEVER_EXPIRES = "a denied role tag never expires"


class AccessListTidy(msgspec.Struct, frozen=True, kw_only=True):
    """The record at config/tidy/identity-accesslist. Without it, entries are removed as soon as they have expired."""

    format: int = 1
    safety_buffer: Annotated[int, Duration("How long an entry is kept after it has expired.")] = 72 * 3600
    disable_periodic_tidy: Annotated[bool, Boolean("Remove expired entries only on request.")] = False


class DenyListTidy(msgspec.Struct, frozen=True, kw_only=True):
    """The record at config/tidy/roletag-denylist."""

    format: int = 1
    safety_buffer: Annotated[int, Duration(no_effect(_NEVER_EXPIRES))] = 180 * 86_400
    disable_periodic_tidy: Annotated[bool, Boolean(no_effect(_NEVER_EXPIRES))] = False


def _settings[T: (AccessListTidy, DenyListTidy)](kind: type[T], name: str) -> Settings[T]:
    async def make(ctx: HandlerContext, view: StorageView, before: T | None) -> T:  # noqa: ARG001
        return updated(before or kind, ctx.data)

    help_ = "Configure the periodic removal of the list's expired entries."
    return Settings(
        kind, parameters(kind), make, response, help=help_, path=f"config/tidy/{name}", deletes=True, merges=True
    )


_ACCESS_LIST = _settings(AccessListTidy, "identity-accesslist")
_DENY_LIST = _settings(DenyListTidy, "roletag-denylist")


def paths() -> Sequence[PathSpec]:
    """Return the paths of both lists."""
    buffer = Duration("Keep the entries that expired less than this long ago.", default=AccessListTidy().safety_buffer)
    operations = {
        "identity-accesslist": OperationSpec(_tidy, "Remove the expired entries.", {"safety_buffer": buffer}),
        "roletag-denylist": OperationSpec(
            _tidy_deny_list, f"Has no effect: {_NEVER_EXPIRES}.", {"safety_buffer": Duration("Has no effect.")}
        ),
    }
    return (
        _ACCESS_LIST.spec(),
        _DENY_LIST.spec(),
        *(PathSpec(f"tidy/{name}", {Operation.UPDATE: spec}, "Tidy the list.") for name, spec in operations.items()),
    )


async def sweep(context: PeriodicContext, view: StorageView, after: str) -> str:
    """Tidy one page of the access list, as configured. Returns the cursor of the next page, or "" at the end."""
    config = await _ACCESS_LIST.find(view) or AccessListTidy(safety_buffer=0)
    purge_time = context.purge_time
    if config.disable_periodic_tidy or purge_time is None:
        return ""
    return await instances.sweep(view, after, purge_time.timestamp() - config.safety_buffer, context.attempt)


async def _tidy(ctx: HandlerContext, view: StorageView) -> Response:
    after = ""
    for _ in range(_PAGES_MAX):
        if not (after := await instances.sweep(view, after, ctx.now.timestamp() - ctx.data["safety_buffer"])):
            return Response(status=202)
    count = _PAGES_MAX * instances.SWEPT_AT_ONCE
    return Response(status=202, warnings=(f"only {count:,} entries were examined: the periodic task examines all",))


async def _tidy_deny_list(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001
    return Response(status=202, warnings=(f"nothing was removed, because {_NEVER_EXPIRES}",))
