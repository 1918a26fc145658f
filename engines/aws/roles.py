"""Handlers for `roles` and `roles/<name>`, which define the type and permissions of credentials."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from holdfast.core.plugin import (
    Duration,
    Field,
    HandlerContext,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
    Texts,
)
from holdfast.core.plugin.folder import Folder
from holdfast.core.plugin.forms import JsonText, Metadata
from holdfast.engines.aws.records import ASSUMED, FEDERATED, SESSION, USER, Role
from holdfast.proto.errors import InvalidArgument

_ROLE: Mapping[str, Field] = {
    "credential_type": Texts(
        "The type of credentials: iam_user, assumed_role, federation_token or session_token.",
        choices=(USER, ASSUMED, FEDERATED, SESSION),
        default=None,
    ),
    "policy_document": JsonText("An IAM policy for the credentials, in JSON.", bytes_max=10_240, default=None),
    "policy_arns": Texts("The ARNs of managed IAM policies for the credentials.", default=None),
    "role_arns": Texts("The ARNs of the IAM roles that may be assumed.", default=None),
    "iam_groups": Texts("The IAM groups that users join, or whose policies apply to STS credentials.", default=None),
    "iam_tags": Metadata("Tags for IAM users.", default=None, count_max=50, key_bytes_max=128, value_bytes_max=256),
    "session_tags": Metadata(
        "Tags for STS sessions.", default=None, count_max=50, key_bytes_max=128, value_bytes_max=256
    ),
    "default_sts_ttl": Duration("The default TTL of STS credentials. Defaults to one hour."),
    "max_sts_ttl": Duration("The maximum TTL of STS credentials."),
    "user_path": Text(
        "The IAM path of new users.",
        default=None,
        pattern=r"/([\x21-\x7e]{0,510}/)?",
        rule="a path that begins and ends with /",
    ),
    "permissions_boundary_arn": Text("The ARN of the permissions boundary for IAM users.", default=None),
    "external_id": Text("The external id for assuming a role.", default=None),
    "mfa_serial_number": Text("The serial number or ARN of the MFA device for session_token.", default=None),
    "policy": JsonText(
        "An IAM policy document, under its name in older Vault versions.",
        deprecated="policy_document",
        bytes_max=10_240,
        default=None,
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
    "iam_tags": (USER,),
    "user_path": (USER,),
    "permissions_boundary_arn": (USER,),
    "mfa_serial_number": (SESSION,),
}
"""The credential types for which each parameter is valid."""


class Roles(Folder[Role]):
    """The dynamic roles of a mount."""

    def paths(self) -> Sequence[PathSpec]:
        """Return the routes for roles."""
        write = OperationSpec(self.write, "Create or update the role. Omitted parameters keep their values.", _ROLE)
        return self.record_paths(write, "A role: the type and permissions of the credentials.")

    def to_response(self, name: str, record: Role) -> dict[str, Any]:
        """Describe a role in Vault's format."""
        data = super().to_response(name, record)
        data["credential_type"] = ",".join(data.pop("credential_types"))
        return data

    async def write(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Create or update a role. Omitted parameters keep their values."""
        merged = {key: value for key, value in ctx.data.items() if value is not None}
        before = await self.find(ctx, view)
        if before is not None and not merged.keys() & {"policy", "arn"}:
            stored = msgspec.structs.asdict(before)
            del stored["format"]
            merged = {"credential_type": stored.pop("credential_types"), **stored, **merged}
        parameters = {key: value for key, value in merged.items() if value}
        legacy = {name: parameters.pop(name) for name in ("policy", "arn") if name in parameters}
        if legacy:
            parameters = _translate_legacy_parameters(parameters, **legacy)
        types = parameters.pop("credential_type", ())
        if not types:
            raise InvalidArgument("credential_type is missing", field="credential_type")
        for name, kinds in _VALID_CREDENTIAL_TYPES.items():
            if name in parameters and not set(kinds) & set(types):
                raise InvalidArgument(f"{name} is valid only for {' and '.join(kinds)}", field=name)
        role = Role(credential_types=types, **parameters)
        if role.max_sts_ttl and role.default_sts_ttl > role.max_sts_ttl:
            raise InvalidArgument("default_sts_ttl must not be longer than max_sts_ttl", field="default_sts_ttl")
        self.save(ctx, view, role)
        legacy_warnings = ("policy and arn are deprecated: use policy_document, policy_arns and role_arns",)
        return Response(warnings=legacy_warnings if legacy else ())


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
