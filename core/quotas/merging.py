"""Merges the quotas of a former primary one by one, although they share a record (`core/recovery/merge/DESIGN.md`)."""

from msgspec.structs import replace

from holdfast.core.plugin.helpers.named_entries import entries_rule
from holdfast.core.quotas.engine import with_quota
from holdfast.core.quotas.limiter import RULES_NAME
from holdfast.core.quotas.rules import Config, Quotas


def _list_entries(quotas: Quotas) -> dict[str, object]:
    return {
        **{f"rate-limit/{name}": quota for name, quota in quotas.rate_limits.items()},
        **{f"lease-count/{name}": quota for name, quota in quotas.lease_counts.items()},
        **({} if quotas.config == Config() else {"config": quotas.config}),
    }


def _add(serving: Quotas, other: Quotas, path: str) -> bytes:
    folder, _, name = path.partition("/")
    if folder == "rate-limit":
        return replace(serving, rate_limits=with_quota(serving.rate_limits, name, other.rate_limits[name])).encode()
    if folder == "lease-count":
        return replace(serving, lease_counts=with_quota(serving.lease_counts, name, other.lease_counts[name])).encode()
    return replace(serving, config=other.config).encode()


QUOTAS = entries_rule(RULES_NAME, kind="system", decode=Quotas.decode, list_entries=_list_entries, add=_add)
