"""Declares which lease paths do the same thing, so that a policy restriction on one also covers the others.

This includes `sys/leases` and Vault's legacy paths such as `sys/revoke`.
"""

from collections.abc import Sequence

from holdfast.core.plugin.effects import Check, Effect, Via, vault_routes

_AS_PARAMETER = {"lease": "lease_id"}


def _by_id(verb: str) -> Effect:
    """Declare, for policy checks, the operation on a lease whose ID is in the path.

    On the path without an ID, the handler makes the check.
    """
    return Effect(f"lease.{verb}", f"update {verb}/{{lease...}}", (Via(f"update {verb}", in_handler=True),))


def _legacy_by_id(verb: str) -> Effect:
    routes = (Via("update {lease...}"), Via("update ", in_handler=True))
    return Effect(f"lease.{verb}", f"update /sys/leases/{verb}/{{lease...}}", routes)


_BY_ID = {verb: _by_id(verb) for verb in ("renew", "revoke")}

EFFECTS = (
    *_BY_ID.values(),
    *(
        Effect(
            f"lease.{verb}",
            f"update {verb}",
            (Via(f"update {verb}/{{lease...}}", Check.NOT_EXCLUDED, renamed=_AS_PARAMETER),),
        )
        for verb in _BY_ID
    ),
    Effect("lease.revoke_prefix", "update revoke-prefix/{prefix...}", vault_routes("update revoke-force/{prefix...}")),
)


def legacy_effects(verb: str) -> Sequence[Effect]:
    """Map `sys/renew` or `sys/revoke` to the equivalent `sys/leases` paths, whose policy restrictions also apply."""
    routes = (Via("update "), Via("update {lease...}", Check.NOT_EXCLUDED, renamed=_AS_PARAMETER))
    return _legacy_by_id(verb), Effect(f"lease.{verb}", f"update /sys/leases/{verb}", routes)


def legacy_prefix_effects(name: str) -> Sequence[Effect]:
    """Map `sys/revoke-prefix` or `sys/revoke-force` to the `sys/leases` equivalent, whose restrictions also apply."""
    checks = {"revoke-prefix": Check.NOT_EXCLUDED, name: Check.UNRESTRICTED}
    return [
        Effect(
            f"lease.{canonical.replace('-', '_')}",
            f"update /sys/leases/{canonical}/{{prefix...}}",
            (Via("update {prefix...}", check),),
        )
        for canonical, check in checks.items()
    ]
