"""What keys of AWS are like: `roles` and `roles/<name>`."""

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
    "policy": JsonText("A legacy parameter.", deprecated="policy_document", bytes_max=10_240, default=None),
    "arn": Text("A legacy parameter.", deprecated="policy_arns or role_arns", default=None),
}
_ONLY: Mapping[str, tuple[str, ...]] = {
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
"""What members are for."""


class Roles(Folder[Role]):
    """The records of `roles`."""

    def paths(self) -> Sequence[PathSpec]:
        """Their part of the engine's."""
        write = OperationSpec(self.write, "Create or update the role. Omitted parameters keep their values.", _ROLE)
        return self.record_paths(write, "A role: the type and permissions of the credentials.")

    def shown(self, name: str, record: Role) -> dict[str, Any]:
        """As Vault has it."""
        shown = super().shown(name, record)
        shown["credential_type"] = ",".join(shown.pop("credential_types"))
        return shown

    async def write(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Write a role, or change what is sent."""
        given = {key: value for key, value in ctx.data.items() if value is not None}
        before = await self.find(ctx, view)
        if before is not None and not given.keys() & {"policy", "arn"}:
            known = msgspec.structs.asdict(before)
            del known["format"]
            given = {"credential_type": known.pop("credential_types"), **known, **given}
        sent = {key: value for key, value in given.items() if value}
        older = {name: sent.pop(name) for name in ("policy", "arn") if name in sent}
        if older:
            sent = _from_older(sent, **older)
        types = sent.pop("credential_type", ())
        if not types:
            raise InvalidArgument("credential_type is missing", field="credential_type")
        for name, kinds in _ONLY.items():
            if name in sent and not set(kinds) & set(types):
                raise InvalidArgument(f"{name} is valid only for {' and '.join(kinds)}", field=name)
        role = Role(credential_types=types, **sent)
        if role.max_sts_ttl and role.default_sts_ttl > role.max_sts_ttl:
            raise InvalidArgument("default_sts_ttl must not be longer than max_sts_ttl", field="default_sts_ttl")
        self.save(ctx, view, role)
        older_used = ("policy and arn are deprecated: use policy_document, policy_arns and role_arns",)
        return Response(warnings=older_used if older else ())


def _from_older(sent: Mapping[str, Any], policy: str = "", arn: str = "") -> dict[str, Any]:
    """The members that mean the same as `policy` and `arn`."""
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
