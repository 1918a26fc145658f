"""What a role says: which principals or instances it is for, and what their tokens are like. Names and meanings are
Vault's. Pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from holdfast.auth.aws import principals
from holdfast.auth.common.rejections import Refused
from holdfast.auth.common.roles import AnyRole
from holdfast.core.plugin import Boolean, Field, Text, Texts
from holdfast.proto.errors import InvalidArgument


def _one_of(what: str) -> Texts:
    return Texts(f"{what}, one of these.", default=None)


ROLE: Mapping[str, Field] = {
    "auth_type": Text("iam: principals; ec2: instances.", choices=("iam", "ec2"), default=None),
    "bound_iam_principal_arn": _one_of("The ARN of the user or role, with or without its path; * at the end for any"),
    "resolve_aws_unique_ids": Boolean("Whether an ARN stands for who has it now, and not for a later one."),
    "bound_account_id": _one_of("The account"),
    "bound_region": _one_of("The region of the instance"),
    "bound_ami_id": _one_of("Its image"),
    "bound_vpc_id": _one_of("Its network"),
    "bound_subnet_id": _one_of("Its subnet"),
    "bound_iam_instance_profile_arn": _one_of("The ARN of its instance profile; * at the end for any"),
    "bound_iam_role_arn": _one_of("The ARN of the role in that; * at the end for any"),
    "bound_ec2_instance_id": _one_of("The instance itself"),
    "inferred_entity_type": Text(
        "ec2_instance: a principal is the instance that its session names.", choices=("ec2_instance",), default=None
    ),
    "inferred_aws_region": Text("Where that instance is.", default=None),
    "disallow_reauthentication": Boolean("Whether an instance logs in once only."),
    "allow_instance_migration": Boolean("Whether one that was stopped and started may have lost its nonce."),
    "role_tag": Text("The key of a tag that each instance must have, made at role/NAME/tag.", default=None),
}
_OF_INSTANCES = (
    "bound_region", "bound_ami_id", "bound_vpc_id", "bound_subnet_id", "bound_iam_instance_profile_arn",
    "bound_iam_role_arn", "bound_ec2_instance_id",
)  # fmt: skip


class Role(AnyRole, frozen=True, kw_only=True):
    """See ROLE. role_id: stands for it in identities. bound_ids: of the principals that are bound to it. tag_key: signs
    its tags."""

    auth_type: str = "iam"
    role_id: str = ""
    bound_iam_principal_arn: tuple[str, ...] = ()
    bound_ids: tuple[str, ...] = ()
    resolve_aws_unique_ids: bool = True
    bound_account_id: tuple[str, ...] = ()
    bound_region: tuple[str, ...] = ()
    bound_ami_id: tuple[str, ...] = ()
    bound_vpc_id: tuple[str, ...] = ()
    bound_subnet_id: tuple[str, ...] = ()
    bound_iam_instance_profile_arn: tuple[str, ...] = ()
    bound_iam_role_arn: tuple[str, ...] = ()
    bound_ec2_instance_id: tuple[str, ...] = ()
    inferred_entity_type: str = ""
    inferred_aws_region: str = ""
    disallow_reauthentication: bool = False
    allow_instance_migration: bool = False
    role_tag: str = ""
    tag_key: str = ""


def whole(patterns: Sequence[str]) -> Sequence[str]:
    """ARNs that are no patterns."""
    return [one for one in patterns if not one.endswith("*")]


def check_role(role: Role) -> Sequence[str]:
    """Raise InvalidArgument for a role that cannot be, or would take everybody."""
    inferred = bool(role.inferred_entity_type)
    if inferred != bool(role.inferred_aws_region) or (inferred and role.auth_type != "iam"):
        raise InvalidArgument(
            "inferred_entity_type goes with inferred_aws_region and auth_type=iam", field="inferred_entity_type"
        )
    if role.auth_type == "iam" and not inferred:
        for member in _OF_INSTANCES:
            if getattr(role, member):
                raise InvalidArgument(
                    f"{member} is for instances: set auth_type=ec2, or inferred_entity_type=ec2_instance", field=member
                )
    if role.role_tag and role.auth_type != "ec2":
        raise InvalidArgument("role_tag is for instances: set auth_type=ec2", field="role_tag")
    if role.auth_type == "ec2" and role.bound_iam_principal_arn:
        raise InvalidArgument("bound_iam_principal_arn is for auth_type=iam", field="bound_iam_principal_arn")
    arns = role.bound_iam_principal_arn
    anybody = not arns or any(principals.in_any_account(one) for one in arns)
    if anybody and not any(getattr(role, name) for name in ROLE if name in _OF_INSTANCES or name == "bound_account_id"):
        raise InvalidArgument(
            "the role would take everybody at AWS: bind it to principals, an account, or an image",
            field="bound_iam_principal_arn" if role.auth_type == "iam" else "bound_account_id",
        )
    for arn in whole(role.bound_iam_principal_arn):
        try:
            principals.parse(arn)
        except Refused:
            raise InvalidArgument(
                "bound_iam_principal_arn must hold ARNs of users and roles, such as arn:aws:iam::123456789012:role/web",
                field="bound_iam_principal_arn",
            ) from None
    return ()
