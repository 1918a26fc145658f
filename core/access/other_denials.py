"""Finds what denies a request whatever the caller's policies grant: network rules, and an engine's restrictions."""

from holdfast.core.access.evaluator import Routes, Services
from holdfast.core.plugin import HandlerContext
from holdfast.core.plugin.internal.restrictions import Restriction
from holdfast.core.policy.acl import AccessRequest, Decision, Reason
from holdfast.core.policy.evaluation import Evaluator, operation_spec
from holdfast.storage.transaction import Transaction


async def find_network_rule(
    services: Services, ctx: HandlerContext, txn: Transaction, routes: Routes, access: AccessRequest
) -> str:
    """Describe the network rule that denies a request or one of its effects, or return ""."""
    as_root = Evaluator(deciders=(_allow,), match=routes.match, prefix="", vault_mode=ctx.vault_mode)
    return await services.find_network_rule(ctx, txn, routes.scope, as_root, access)


async def _allow(access: AccessRequest) -> Decision:  # noqa: ARG001  (a Decider)
    return Decision(Reason.ALLOWED)


async def find_restriction(
    services: Services, ctx: HandlerContext, txn: Transaction, routes: Routes, access: AccessRequest
) -> Restriction | None:
    """Return the restriction that the path's engine enforces in addition to policies, if any."""
    found = routes.match(access.path, access.operation)
    if found is None or (spec := operation_spec(found, access.operation)) is None:
        return None
    for mount in services.mounted(routes.table, routes.scope):
        if mount.path == found.mount_path and mount.hooks.restriction is not None:
            context = HandlerContext(
                operation=access.operation,
                path="/".join(found.path),
                fields=found.fields,
                data={},
                now=ctx.now,
                random_bytes=ctx.random_bytes,
                options=mount.options,
                scope=routes.scope,
                effects=spec.effects,
            )
            return await mount.hooks.restriction(context, txn.view(found.view_prefix))
    return None
