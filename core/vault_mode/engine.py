"""`sys/config/vault-mode`: reads, previews and changes the setting."""

from __future__ import annotations

from functools import partial

from holdfast.core.access.evaluator import Services
from holdfast.core.mounts.router import Paths, SystemMount
from holdfast.core.mounts.scope import ROOT
from holdfast.core.plugin import (
    Boolean,
    FeatureLevel,
    HandlerContext,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
)
from holdfast.core.tokens import ROOT_POLICY
from holdfast.core.vault_mode.changes import CHANGES
from holdfast.core.vault_mode.preview import policy_impacts
from holdfast.core.vault_mode.state import store_vault_mode
from holdfast.proto.errors import PermissionDenied
from holdfast.storage.transaction import Transaction

_HELP = "Vault mode, in which Holdfast follows Vault where release 0.3.0 behaved differently."
_FIELDS = {
    "enabled": Boolean("Whether Vault mode is on.", required=True),
    "dry_run": Boolean("Only report what would change, including the policies whose access would widen or narrow."),
}


def vault_mode_mount(services: Services) -> SystemMount:
    """Return the system mount, which exists only in the root namespace."""
    operations = {
        Operation.READ: OperationSpec(_read, "Read whether Vault mode is on."),
        Operation.UPDATE: OperationSpec(
            partial(_write, services), "Turn Vault mode on or off. Requires a root token.", _FIELDS
        ),
    }
    paths = Paths("vault-mode", _HELP, (PathSpec("", operations, _HELP, tree=True),), sole_routes=("",))
    return SystemMount("sys/config/vault-mode/", paths, ROOT.shared())


async def _read(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001
    return Response(data={"enabled": ctx.vault_mode})


async def _write(services: Services, ctx: HandlerContext, view: StorageView) -> Response:
    assert isinstance(view, Transaction)
    if ROOT_POLICY not in ctx.caller.token_policies:
        raise PermissionDenied("permission denied: Vault mode changes what policies allow, so it needs a root token")
    wanted = ctx.data["enabled"]
    if wanted == ctx.vault_mode:
        return Response(data={"enabled": wanted, "changes": []})
    (await view.feature_level()).require(FeatureLevel.V0_4, "Vault mode")
    changes = [
        {"subject": subject, "before": off if wanted else on, "after": on if wanted else off}
        for subject, off, on in CHANGES
    ]
    if not ctx.data["dry_run"]:
        store_vault_mode(view, enabled=wanted)
        return Response(data={"enabled": wanted, "changes": changes})
    policies = [
        {
            "namespace": scope.path,
            "policy": impact.policy,
            "subject": impact.subject,
            "access": "widens" if impact.widens == wanted else "narrows",
            "example": impact.example,
            "with_policy": impact.with_policy,
        }
        for scope, impact in await view.unchecked(policy_impacts(services, view))
    ]
    return Response(data={"enabled": ctx.vault_mode, "changes": changes, "policies": policies})
