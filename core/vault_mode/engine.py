"""`sys/config/vault-mode`: reads, previews and changes the setting."""

from functools import partial
from typing import Any

from msgspec.structs import replace

from holdfast.core.access.evaluator import Services
from holdfast.core.mounts.router import Paths, SystemMount
from holdfast.core.mounts.scope import ROOT
from holdfast.core.plugin import (
    Boolean,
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
from holdfast.core.vault_mode_setting import Setting, read_setting, store_vault_mode
from holdfast.proto.errors import PermissionDenied
from holdfast.storage.transaction import Transaction

_HELP = "Vault mode, in which stored policies, roles and mounts permit what they do in Vault."


class _OptionalBoolean(Boolean):
    """A boolean for which "" is an omitted parameter, so that an empty variable lifts no rule."""

    def read(self, value: Any, name: str) -> Any:
        return None if value == "" else super().read(value, name)


_FIELDS = {
    "enabled": Boolean("Whether Vault mode is on.", required=True),
    "strict_rules": _OptionalBoolean(
        "Let the most specific rule grant a list in Vault mode too, as in OpenBao. Unchanged if omitted."
    ),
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
    assert isinstance(view, Transaction)
    return Response(data=_describe(await read_setting(view)))


def _describe(setting: Setting) -> dict[str, bool]:
    return {"enabled": setting.enabled} | ({"strict_rules": True} if setting.strict_rules else {})


def _follows_vault(setting: Setting, subject: str) -> bool:
    return setting.loosens_policies if subject == "lists" else setting.enabled


async def _write(services: Services, ctx: HandlerContext, view: StorageView) -> Response:
    assert isinstance(view, Transaction)
    if ROOT_POLICY not in ctx.caller.token_policies:
        raise PermissionDenied("permission denied: Vault mode changes what policies allow, so it needs a root token")
    current = await read_setting(view)
    strict = ctx.data["strict_rules"]
    wanted = replace(
        current, enabled=ctx.data["enabled"], strict_rules=current.strict_rules if strict is None else strict
    )
    if wanted == current:
        return Response(data={**_describe(wanted), "changes": []})
    before = partial(_follows_vault, current)
    after = partial(_follows_vault, wanted)
    changes = [
        {
            "subject": subject,
            "before": on if before(subject) else off,
            "after": on if after(subject) else off,
            "apis": [api.value for api in apis],
        }
        for subject, off, on, apis in CHANGES
        if before(subject) != after(subject)
    ]
    if not ctx.data["dry_run"]:
        store_vault_mode(view, enabled=wanted.enabled, strict_rules=wanted.strict_rules)
        return Response(data={**_describe(wanted), "changes": changes})
    policies = [
        {
            "namespace": scope.path,
            "policy": impact.policy,
            "subject": impact.subject,
            "access": "widens" if impact.widens == after(impact.subject) else "narrows",
            "example": impact.example,
            "with_policy": impact.with_policy,
        }
        for scope, impact in await view.unchecked(policy_impacts(services, view))
        if before(impact.subject) != after(impact.subject)
    ]
    return Response(data={**_describe(current), "changes": changes, "policies": policies})
