"""Handlers for `roles` and `roles/<name>`, which define the type and permissions of credentials."""

from collections.abc import Mapping, Sequence
from typing import Any

from holdfast.common import insecure
from holdfast.core.plugin import (
    Field,
    HandlerContext,
    IfEmpty,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
)
from holdfast.core.plugin.declared import parameters, response, updated
from holdfast.core.plugin.fields import BLANK
from holdfast.core.plugin.folder import Folder
from holdfast.core.plugin.forms import JsonText
from holdfast.engines.aws.records import ASSUMED, FEDERATED, SESSION, USER, Role
from holdfast.proto.errors import FailedPrecondition, InvalidArgument

_ROLE: Mapping[str, Field] = {
    **parameters(Role),
    "policy": JsonText(
        "An IAM policy document, under its name in older Vault versions.",
        deprecated="policy_document",
        bytes_max=10_240,
        default=None,
        if_empty=IfEmpty.EVERYTHING,
    ),
    "arn": Text(
        "The ARN of an IAM policy or role, under its name in older Vault versions.",
        deprecated="policy_arns or role_arns",
        default=None,
    ),
}
_VALID_CREDENTIAL_TYPES: Mapping[str, tuple[str, ...]] = {
    "role_arns": (ASSUMED,),
    "session_tags": (ASSUMED, FEDERATED),
    "external_id": (ASSUMED,),
    "default_sts_ttl": (ASSUMED, FEDERATED, SESSION),
    "max_sts_ttl": (ASSUMED, FEDERATED, SESSION),
    "policy_document": (USER, ASSUMED, FEDERATED),
    "policy_arns": (USER, ASSUMED, FEDERATED),
    "iam_groups": (USER, ASSUMED, FEDERATED),
    "user_path": (USER,),
    "permissions_boundary_arn": (USER,),
    "mfa_serial_number": (SESSION,),
}
"""The credential types for which each parameter is valid."""

_BLANK_REMEDY = "check for an unset variable, and write the role again"


class Roles(Folder[Role]):
    """The dynamic roles of a mount."""

    def paths(self) -> Sequence[PathSpec]:
        """Return the routes for roles."""
        write = OperationSpec(self.write, "Create or update the role. Omitted parameters keep their values.", _ROLE)
        return self.record_paths(write, "A role: the type and permissions of the credentials.")

    def to_response(self, name: str, record: Role) -> dict[str, Any]:  # noqa: ARG002
        """Describe a role in Vault's format."""
        return response(record) | {"credential_type": ",".join(record.credential_types)}

    async def write(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Create or update a role. Omitted parameters keep their values."""
        data, before = ctx.data, await self.find(ctx, view)
        if legacy := {name: data[name] for name in ("policy", "arn") if data[name]}:
            sent = {name: value for name, value in data.items() if value}
            if before is not None and data["vault_session_names"] is None:  # Vault's clients never send it
                sent["vault_session_names"] = before.vault_session_names
            data, before = _translate_legacy_parameters(sent, **legacy), None
        role = updated(before or Role, data, has_one_path="arn" in legacy)
        for name, kinds in _VALID_CREDENTIAL_TYPES.items():
            if getattr(role, name) and getattr(role, name) != BLANK and not set(kinds) & set(role.credential_types):
                raise InvalidArgument(f"{name} is valid only for {' and '.join(kinds)}", field=name)
        if role.max_sts_ttl and role.default_sts_ttl > role.max_sts_ttl:
            raise InvalidArgument("default_sts_ttl must not be longer than max_sts_ttl", field="default_sts_ttl")
        warnings = insecure.accept(role_risks(role))
        self.save(ctx, view, role)
        legacy_warnings = ("policy and arn are deprecated: use policy_document, policy_arns and role_arns",)
        if legacy:  # Vault warns too
            return Response(warnings=warnings + legacy_warnings, status=200 if ctx.vault_api else 0)
        return Response(warnings=warnings)


def role_risks(role: Role) -> list[insecure.Risk]:
    """Return the risks of a role, which are its blank permissions."""
    return [
        insecure.Risk(name, f"{name} has only blank entries, so the role issues nothing", _BLANK_REMEDY)
        for name in _find_blank_lists(role)
    ]


def check_issuable(role: Role) -> None:
    """Raise FailedPrecondition for a stored role whose credentials would lack one of its restrictions."""
    if role.mfa_serial_number and role.credential_types != (SESSION,):
        raise FailedPrecondition(
            "the role has mfa_serial_number, but only session_token can require an MFA code: remove the parameter"
        )
    if names := _find_blank_lists(role):
        raise FailedPrecondition(f"the role's {names[0]} has only blank entries: {_BLANK_REMEDY}")


def _find_blank_lists(role: Role) -> list[str]:
    if role.credential_types == (SESSION,):  # it takes no policies
        return []
    return [name for name in ("policy_arns", "iam_groups") if getattr(role, name) == BLANK]


def _translate_legacy_parameters(sent: Mapping[str, Any], policy: str = "", arn: str = "") -> dict[str, Any]:
    """Translate the deprecated `policy` and `arn` parameters to their current equivalents."""
    if not sent.keys().isdisjoint({"credential_type", "policy_document", "policy_arns", "role_arns"}):
        raise InvalidArgument(
            "the deprecated policy and arn cannot be combined with credential_type, policy_document, policy_arns"
            " or role_arns",
            field="policy",
        )
    if ":role/" in arn:
        return {**sent, "credential_type": (ASSUMED,), "role_arns": (arn,)}
    if arn:
        return {**sent, "credential_type": (USER,), "policy_arns": (arn,)}
    return {**sent, "credential_type": (USER, FEDERATED), "policy_document": policy}
