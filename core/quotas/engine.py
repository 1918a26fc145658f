"""`sys/quotas`: the quotas of a namespace. The paths and members are Vault's."""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, ClassVar

import msgspec

from holdfast.core.mounts.router import SystemMount
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import AUTH_PREFIX
from holdfast.core.plugin import HandlerContext, Operation, OperationSpec, PathSpec, Response, StorageView
from holdfast.core.plugin.fields import Boolean, Duration, Field, Integer, Text
from holdfast.core.plugin.forms import PathPattern, PathPatterns
from holdfast.core.quotas.leases import LeaseQuotas
from holdfast.core.quotas.limiter import QUOTAS_NAME, RULES_NAME
from holdfast.core.quotas.rules import RULES_MAX, Config, LeaseCount, Quotas, R, RateLimit
from holdfast.proto.errors import AlreadyExists, FailedPrecondition, InvalidArgument, NotFound

RATE_MAX = 1_000_000_000.0

SEGMENTS_MAX = 64
"""How many names the path of a lease quota may have: more would not fit into the key of a lease."""


@dataclass(frozen=True, kw_only=True)
class Rate(Field):
    """A number over 0, or one in a string."""

    kind: ClassVar[str] = "number"

    def read(self, value: Any, name: str) -> Any:
        """See Field: a float."""
        try:
            rate = float(value) if isinstance(value, str | int | float) and not isinstance(value, bool) else math.nan
        except (ValueError, OverflowError):
            rate = math.nan
        if not 0.0 < rate <= RATE_MAX:
            raise InvalidArgument(f"{name} must be a number over 0 and at most {RATE_MAX:.0f}", field=name)
        return rate

    def schema(self) -> dict[str, Any]:
        return {"type": ["number", "string"], "exclusiveMinimum": 0, "maximum": RATE_MAX}


_NAME = {"name": "The quota's name."}

_WHERE: Mapping[str, Field] = {
    "path": PathPattern('What it is of: "" for everything, a mount, a namespace or a path, also with "*" at its end.'),
    "role": Text("Only logins under this role, of an auth method at `path`."),
    "name": Text("The quota's name, as in the path."),
    "type": Text("The kind, as in the path."),
}

_RATE: Mapping[str, Field] = {
    **_WHERE,
    "rate": Rate("How many requests in an interval.", required=True),
    "interval": Duration("The interval.", default=1),
    "block_interval": Duration("How long a client that was refused stays refused; 0 for not.", default=0),
    "group_by": Text(
        '"ip" to count each client address by itself, "none" to count all together.',
        default="ip",
        choices=("ip", "none"),
    ),
}

_COUNT: Mapping[str, Field] = {
    "path": PathPattern('What it is of: "" for everything, a mount, a namespace, or a path below one.'),
    "max_leases": Integer("How many leases may live at once.", minimum=1, required=True),
    "name": _WHERE["name"],
    "type": _WHERE["type"],
}

_CONFIG: Mapping[str, Field] = {
    "rate_limit_exempt_paths": PathPatterns("Paths on which no rate is limited.", default=None),
    "enable_rate_limit_audit_logging": Boolean("Whether refusals are audited."),
    "enable_rate_limit_response_headers": Boolean("Whether a refusal states the limit and when it resets."),
}


def quota_mounts(lease_quotas: LeaseQuotas) -> Sequence[SystemMount]:
    """What the core mounts beside `sys/`, in every namespace."""
    return [SystemMount("sys/quotas/", QuotasEngine(lease_quotas.living), lambda scope: scope.shared(QUOTAS_NAME))]


class QuotasEngine:
    """See the module. living: how many leases live under a lease quota, by its namespace and name."""

    type = "quotas"
    help = "How many requests may come, and how many leases may live, by path."

    def __init__(self, living: Callable[[Scope, str], Awaitable[int]]) -> None:
        self._living = living

    def paths(self) -> Sequence[PathSpec]:
        """See Engine."""
        return (
            PathSpec(
                "config",
                {
                    Operation.READ: OperationSpec(_read_config, "Read what holds for all rate limits."),
                    Operation.UPDATE: OperationSpec(_write_config, "Change it.", _CONFIG),
                },
                "What holds for all rate limits of the namespace.",
            ),
            *_paths("rate-limit", "rate limit", _RATE, _write_rate, "rate_limits", _shown_rate),
            *_paths("lease-count", "lease count", _COUNT, _write_count, "lease_counts", self._shown_count),
        )

    async def _shown_count(self, ctx: HandlerContext, quota: LeaseCount) -> dict[str, Any]:
        living = await self._living(ctx.scope, ctx.fields["name"])
        return {"path": quota.path, "max_leases": quota.max_leases, "counter": living}


def _paths(
    kind: str, what: str, members: Mapping[str, Field], write: Any, table: str, shown: Any
) -> Sequence[PathSpec]:
    async def read(ctx: HandlerContext, view: StorageView) -> Response:
        found = getattr(await _quotas(view), table).get(ctx.fields["name"])
        if found is None:
            raise _not_found()
        return Response(data={"name": ctx.fields["name"], "type": kind, **await shown(ctx, found)})

    async def exists(ctx: HandlerContext, view: StorageView) -> bool:
        return ctx.fields["name"] in getattr(await _quotas(view), table)

    async def list_(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001
        names = sorted(getattr(await _quotas(view), table))
        if not names:
            raise NotFound(f"no {what} is set")
        return Response(data={"keys": names})

    async def delete(ctx: HandlerContext, view: StorageView) -> Response:
        quotas = await _quotas(view)
        kept = {name: quota for name, quota in getattr(quotas, table).items() if name != ctx.fields["name"]}
        view.put(RULES_NAME, msgspec.structs.replace(quotas, **{table: kept}).encode())
        return Response()

    return (
        PathSpec(kind, {Operation.LIST: OperationSpec(list_, f"List the {what} quotas.")}, f"The {what} quotas."),
        PathSpec(
            f"{kind}/{{name}}",
            {
                Operation.READ: OperationSpec(read, f"Read a {what} quota."),
                Operation.UPDATE: OperationSpec(write, f"Make or replace a {what} quota.", members),
                Operation.DELETE: OperationSpec(delete, f"Remove a {what} quota."),
            },
            f"A {what} quota.",
            captures=_NAME,
            exists=exists,
        ),
    )


async def _write_rate(ctx: HandlerContext, view: StorageView) -> Response:
    interval_s = ctx.data["interval"] or 1
    limit = RateLimit(
        path=ctx.data["path"],
        role=ctx.data["role"],
        rate=ctx.data["rate"],
        interval_s=interval_s,
        block_interval_s=ctx.data["block_interval"],
        group_by=ctx.data["group_by"] or "ip",
    )
    quotas = await _quotas(view)
    quotas = msgspec.structs.replace(quotas, rate_limits=_with(quotas.rate_limits, ctx.fields["name"], limit))
    view.put(RULES_NAME, quotas.encode())
    return Response()


async def _write_count(ctx: HandlerContext, view: StorageView) -> Response:
    path, most = ctx.data["path"], ctx.data["max_leases"]
    if path.endswith("*") or path.count("/") > SEGMENTS_MAX:
        raise InvalidArgument(
            f'a lease quota is of whole names, at most {SEGMENTS_MAX} of them: leave out the "*"', field="path"
        )
    if f"{path}/".startswith(AUTH_PREFIX):
        raise InvalidArgument("tokens have no leases: limit the rate of logins, by sys/quotas/rate-limit", field="path")
    quotas = await _quotas(view)
    counts = _with(quotas.lease_counts, ctx.fields["name"], LeaseCount(path=path, max_leases=most))
    view.put(RULES_NAME, msgspec.structs.replace(quotas, lease_counts=counts).encode())
    return Response()


def _with(quotas: Mapping[str, R], name: str, quota: R) -> dict[str, R]:
    """The quotas with one made or replaced. Raises AlreadyExists, FailedPrecondition."""
    same = (quota.path.removesuffix("/"), quota.role.lower())
    if any((q.path.removesuffix("/"), q.role.lower()) == same for other, q in quotas.items() if other != name):
        raise AlreadyExists("another quota of this kind is of the same path and role: change that one, or remove it")
    if name not in quotas and len(quotas) >= RULES_MAX:
        raise FailedPrecondition(f"{RULES_MAX} quotas are set, the most allowed: remove one first")
    if len(name.encode()) > 128 or not name.isprintable():
        raise InvalidArgument("a quota's name is at most 128 bytes of printable characters", field="name")
    return {**quotas, name: quota}


async def _read_config(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001
    config = (await _quotas(view)).config
    return Response(
        data={
            "rate_limit_exempt_paths": list(config.exempt_paths),
            "enable_rate_limit_audit_logging": config.audit,
            "enable_rate_limit_response_headers": config.headers,
        }
    )


async def _write_config(ctx: HandlerContext, view: StorageView) -> Response:
    quotas = await _quotas(view)
    paths, audit, headers = (ctx.data[name] for name in _CONFIG)
    config = Config(
        exempt_paths=quotas.config.exempt_paths if paths is None else paths,
        audit=quotas.config.audit if audit is None else audit,
        headers=quotas.config.headers if headers is None else headers,
    )
    view.put(RULES_NAME, msgspec.structs.replace(quotas, config=config).encode())
    return Response()


async def _quotas(view: StorageView) -> Quotas:
    return Quotas.decode(await view.get(RULES_NAME))


async def _shown_rate(ctx: HandlerContext, limit: RateLimit) -> dict[str, Any]:  # noqa: ARG001
    return {
        "path": limit.path,
        "role": limit.role,
        "rate": int(limit.rate) if limit.rate.is_integer() else limit.rate,
        "interval": limit.interval_s,
        "block_interval": limit.block_interval_s,
        "group_by": limit.group_by,
    }


def _not_found() -> NotFound:
    return NotFound("there is no quota of this name: list them")
