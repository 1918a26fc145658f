"""`sys/quotas`: a namespace's rate limit and lease count quotas, with Vault's paths and parameters."""

import math
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, ClassVar

import msgspec

from holdfast.core.mounts.built_in import BUILT_IN
from holdfast.core.mounts.router import SystemMount
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import AUTH_PREFIX, mount_table
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import HandlerContext, IfEmpty, Operation, OperationSpec, PathSpec, Response, StorageView
from holdfast.core.plugin.declared import no_effect
from holdfast.core.plugin.fields import Boolean, Duration, Field, FormHints, Integer, Text
from holdfast.core.plugin.forms import PathPattern, PathPatterns
from holdfast.core.plugin.presentation import EnginePresentation, unmasked
from holdfast.core.quotas.leases import LeaseQuotas
from holdfast.core.quotas.limiter import QUOTAS_NAME, rules_path
from holdfast.core.quotas.rules import RULES_MAX, Config, LeaseCount, Quotas, RateLimit, Rule
from holdfast.proto.errors import AlreadyExists, FailedPrecondition, InvalidArgument, NotFound
from holdfast.storage.transaction import Transaction

RATE_MAX = 1_000_000_000.0

SEGMENTS_MAX = 64
"""The maximum number of segments in a lease quota's path. More would not fit in a lease's key."""


@dataclass(frozen=True, kw_only=True)
class Rate(Field):
    """A positive number, or a string that contains one."""

    kind: ClassVar[str] = "number"

    def read(self, value: Any, name: str) -> Any:
        try:
            rate = float(value) if isinstance(value, str | int | float) and not isinstance(value, bool) else math.nan
        except ValueError, OverflowError:
            rate = math.nan
        if not 0.0 < rate <= RATE_MAX:
            raise InvalidArgument(f"{name} must be a number greater than 0 and at most {RATE_MAX:.0f}", field=name)
        return rate

    def schema(self) -> dict[str, Any]:
        return {"type": ["number", "string"], "exclusiveMinimum": 0, "maximum": RATE_MAX}


_NAME = {"name": "Name of the quota."}

_IGNORED = FormHints(initial=None, required_to_create=False, has_effect=False)

_TARGET: Mapping[str, Field] = {
    "path": PathPattern(
        'Mount, namespace or path that the quota applies to, optionally ending in "*". Empty for everything.'
        " Unchanged if omitted.",
        default=None,
    ),
    "role": Text("Apply the quota only to logins with this role, on the auth method at `path`."),
    "name": Text("Name of the quota. Accepted for compatibility; the name in the path is used.", hints=_IGNORED),
    "type": Text("Type of the quota. Accepted for compatibility; the type in the path is used.", hints=_IGNORED),
}

_RATE: Mapping[str, Field] = {
    **_TARGET,
    "rate": Rate("Maximum number of requests per interval.", required=True),
    "interval": Duration("Interval over which the rate is enforced.", default=1),
    "block_interval": Duration(
        "How long a client is blocked after it exceeds the limit; 0 to disable blocking.", default=0
    ),
    "group_by": Text(
        '"ip" for a separate limit per client address, or "none" for one limit shared by all clients.',
        default="ip",
        choices=("ip", "none"),
    ),
    "inheritable": Boolean(no_effect("a namespace's quota always applies to its descendants"), default=None),
}

_COUNT: Mapping[str, Field] = {
    "path": PathPattern(
        "Mount, namespace or path that the quota applies to. Empty for everything. Unchanged if omitted.", default=None
    ),
    "max_leases": Integer("Maximum number of concurrent leases.", minimum=1, required=True),
    "name": _TARGET["name"],
    "type": _TARGET["type"],
}

_CONFIG: Mapping[str, Field] = {
    "rate_limit_exempt_paths": PathPatterns(
        "Paths that are exempt from rate limits.", default=None, if_empty=IfEmpty.NOTHING
    ),
    "enable_rate_limit_audit_logging": Boolean("Record rate-limited requests in the audit log."),
    "enable_rate_limit_response_headers": Boolean(
        "Include the limit and its reset time in the headers of rate-limited responses."
    ),
    "absolute_rate_limit_exempt_paths": PathPatterns(
        "Paths, with their namespace, that are exempt from the rate limits of all namespaces.",
        default=None,
        if_empty=IfEmpty.NOTHING,
    ),
}

_VAULT_EXEMPT_PATHS = (
    "sys/generate-recovery-token/attempt",
    "sys/generate-recovery-token/update",
    "sys/generate-root/attempt",
    "sys/generate-root/update",
    "sys/health",
    "sys/seal-status",
    "sys/unseal",
)
"""Vault's default. Quotas never apply to such node operations in Holdfast."""


def quota_mounts(lease_quotas: LeaseQuotas) -> Sequence[SystemMount]:
    """Return the system mounts for `sys/quotas`, which every namespace has."""
    return [SystemMount("sys/quotas/", QuotasEngine(lease_quotas.count_active), _prefix)]


def _prefix(scope: Scope) -> str:
    return scope.shared(QUOTAS_NAME)


class QuotasEngine:
    """Serves `sys/quotas`. living: returns the number of leases under a lease quota, given its namespace and name."""

    type = "quotas"
    help = "Rate limit quotas and lease count quotas."
    presentation = EnginePresentation(
        response_fields=(*unmasked("name type secondary_rate"), *unmasked("counter", label="Current leases"))
    )
    sole_routes = ("config", "lease-count", "lease-count/{name}", "rate-limit", "rate-limit/{name}")

    def __init__(self, count_active: Callable[[Scope, str], Awaitable[int]]) -> None:
        self._count_active = count_active

    def paths(self) -> Sequence[PathSpec]:
        specs = (
            PathSpec(
                "config",
                {
                    Operation.READ: OperationSpec(_read_config, "Read the rate limit configuration."),
                    Operation.UPDATE: OperationSpec(_write_config, "Update the rate limit configuration.", _CONFIG),
                },
                "The settings shared by all rate limit quotas of the namespace.",
                null_clears=True,
            ),
            *_paths("rate-limit", "rate limit", _RATE, _write_rate, "rate_limits", _rate_to_response),
            *_paths("lease-count", "lease count", _COUNT, _write_count, "lease_counts", self._count_to_response),
        )
        return [replace(spec, tree=True) for spec in specs]  # a rate limit's path is looked up in the mount table

    async def _count_to_response(self, ctx: HandlerContext, quota: LeaseCount) -> dict[str, Any]:
        count_active = await self._count_active(ctx.scope, ctx.fields["name"])
        return {"path": quota.path, "max_leases": quota.max_leases, "counter": count_active}


def _paths(
    kind: str, what: str, parameters: Mapping[str, Field], write: Any, table: str, to_response: Any
) -> Sequence[PathSpec]:
    async def read(ctx: HandlerContext, view: StorageView) -> Response:
        found = getattr(await _quotas(ctx, view), table).get(ctx.fields["name"])
        if found is None:
            raise _not_found()
        return Response(data={"name": ctx.fields["name"], "type": kind, **await to_response(ctx, found)})

    async def exists(ctx: HandlerContext, view: StorageView) -> bool:
        return ctx.fields["name"] in getattr(await _quotas(ctx, view), table)

    async def list_(ctx: HandlerContext, view: StorageView) -> Response:
        names = sorted(getattr(await _quotas(ctx, view), table))
        if not names:
            raise NotFound(f"no {what} quota is set")
        return Response(data={"keys": names})

    async def delete(ctx: HandlerContext, view: StorageView) -> Response:
        quotas = await _quotas(ctx, view)
        remaining = {name: quota for name, quota in getattr(quotas, table).items() if name != ctx.fields["name"]}
        view.put(rules_path(ctx.scope), msgspec.structs.replace(quotas, **{table: remaining}).encode())
        return Response()

    return (
        PathSpec(kind, {Operation.LIST: OperationSpec(list_, f"List the {what} quotas.")}, f"The {what} quotas."),
        PathSpec(
            f"{kind}/{{name}}",
            {
                Operation.READ: OperationSpec(read, f"Read a {what} quota."),
                Operation.UPDATE: OperationSpec(write, f"Create or replace a {what} quota.", parameters),
                Operation.DELETE: OperationSpec(delete, f"Delete a {what} quota."),
            },
            f"A {what} quota.",
            captures=_NAME,
            exists=exists,
            null_clears=True,
        ),
    )


async def _write_rate(ctx: HandlerContext, view: StorageView) -> Response:
    quotas = await _quotas(ctx, view)
    before = quotas.rate_limits.get(ctx.fields["name"])
    path, role = _path_of(ctx, before), ctx.data["role"]
    if before is not None and (ctx.vault_api or ctx.data["path"] is None):
        is_same_path = before.path.removesuffix("/") == path.removesuffix("/")
        role = role or (before.role if is_same_path else "")
    limit = RateLimit(
        path=await _spell_as_vault(ctx, view, path) if ctx.vault_api and path else path,
        role=role,
        rate=ctx.data["rate"],
        interval_s=ctx.data["interval"] or 1,
        block_interval_s=ctx.data["block_interval"],
        group_by=ctx.data["group_by"] or "ip",
        inheritable=ctx.data["inheritable"],
    )
    quotas = msgspec.structs.replace(quotas, rate_limits=with_quota(quotas.rate_limits, ctx.fields["name"], limit))
    view.put(rules_path(ctx.scope), quotas.encode())
    return Response()


def _path_of(ctx: HandlerContext, before: Rule | None) -> str:
    """Return the path of a written quota. An omitted one is kept, so that changing a limit makes no quota global."""
    path: str | None = ctx.data["path"]
    if path is None:
        return "" if before is None else before.path
    return path


async def _spell_as_vault(ctx: HandlerContext, view: StorageView, path: str) -> str:
    """Return a path with a final slash if it is a mount or a namespace, and without one if it is below a mount."""
    assert isinstance(view, Transaction)
    folder = path.removesuffix("/") + "/"
    namespaces = await stored_namespaces(view)
    if namespaces.scope(ctx.scope.path + folder) is not None:
        return folder
    place = namespaces.locate(ctx.scope.path, folder[:-1])
    mount_path = f"{place.path}/"
    is_mount = mount_path in BUILT_IN or mount_path in (await mount_table(view, place.scope)).mounts
    return folder if is_mount else folder[:-1]


async def _write_count(ctx: HandlerContext, view: StorageView) -> Response:
    quotas = await _quotas(ctx, view)
    path, max_leases = _path_of(ctx, quotas.lease_counts.get(ctx.fields["name"])), ctx.data["max_leases"]
    if path.endswith("*") or path.count("/") > SEGMENTS_MAX:
        raise InvalidArgument(
            f'the path of a lease count quota must have at most {SEGMENTS_MAX} whole segments and no "*"', field="path"
        )
    if f"{path}/".startswith(AUTH_PREFIX):
        raise InvalidArgument(
            "tokens have no leases: limit the rate of logins with sys/quotas/rate-limit instead", field="path"
        )
    counts = with_quota(quotas.lease_counts, ctx.fields["name"], LeaseCount(path=path, max_leases=max_leases))
    view.put(rules_path(ctx.scope), msgspec.structs.replace(quotas, lease_counts=counts).encode())
    return Response()


def with_quota[R: Rule](quotas: Mapping[str, R], name: str, quota: R) -> dict[str, R]:
    """Return the quotas with one added or replaced. Raises AlreadyExists, FailedPrecondition or InvalidArgument."""
    same = (quota.path.removesuffix("/"), quota.role.lower())
    if any((q.path.removesuffix("/"), q.role.lower()) == same for other, q in quotas.items() if other != name):
        raise AlreadyExists("another quota of this type has the same path and role: update or delete that quota")
    if name not in quotas and len(quotas) >= RULES_MAX:
        raise FailedPrecondition(f"the limit of {RULES_MAX} quotas is reached: delete one first")
    if len(name.encode()) > 128 or not name.isprintable():
        raise InvalidArgument("a quota name must be at most 128 bytes of printable characters", field="name")
    return {**quotas, name: quota}


async def _read_config(ctx: HandlerContext, view: StorageView) -> Response:
    config = (await _quotas(ctx, view)).config
    exempt_paths = _VAULT_EXEMPT_PATHS if ctx.vault_api and config == Config() else config.exempt_paths
    return Response(
        data={
            "rate_limit_exempt_paths": list(exempt_paths),
            "absolute_rate_limit_exempt_paths": list(config.absolute_exempt_paths),
            "enable_rate_limit_audit_logging": config.audit,
            "enable_rate_limit_response_headers": config.headers,
        }
    )


async def _write_config(ctx: HandlerContext, view: StorageView) -> Response:
    if ctx.data["absolute_rate_limit_exempt_paths"] and not ctx.scope.is_root:
        raise InvalidArgument(
            "absolute_rate_limit_exempt_paths can be set only in the root namespace: use rate_limit_exempt_paths",
            field="absolute_rate_limit_exempt_paths",
        )
    quotas = await _quotas(ctx, view)
    attributes = zip(("exempt_paths", "audit", "headers", "absolute_exempt_paths"), _CONFIG, strict=True)
    changes = {attribute: ctx.data[name] for attribute, name in attributes if ctx.data[name] is not None}
    config = msgspec.structs.replace(quotas.config, written=True, **changes)
    view.put(rules_path(ctx.scope), msgspec.structs.replace(quotas, config=config).encode())
    return Response()


async def _quotas(ctx: HandlerContext, view: StorageView) -> Quotas:
    return Quotas.decode(await view.get(rules_path(ctx.scope)))


async def _rate_to_response(ctx: HandlerContext, limit: RateLimit) -> dict[str, Any]:  # noqa: ARG001
    return {
        "path": limit.path,
        "role": limit.role,
        "rate": int(limit.rate) if limit.rate.is_integer() else limit.rate,
        "interval": limit.interval_s,
        "block_interval": limit.block_interval_s,
        "group_by": limit.group_by,
        "inheritable": not limit.path if limit.inheritable is None else limit.inheritable,
        "secondary_rate": 0,
    }


def _not_found() -> NotFound:
    return NotFound("no such quota: list the quotas to see their names")
