"""The role of the `aws` auth method: its constraints on principals and instances. The parameters are Vault's."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Annotated, Any

from holdfast.auth.aws import principals
from holdfast.auth.common.roles import AnyRole, Constraints, empty_risks, never_matches
from holdfast.common.insecure import Risk
from holdfast.core.plugin import Boolean, Text, Texts
from holdfast.core.plugin.declared import NULL_UNTIL_WRITTEN, Written
from holdfast.proto.errors import InvalidArgument


def _one_of(what: str) -> Texts:
    return Constraints(f"Allow login only for these {what}.")


_OF_INSTANCES = (
    "bound_region",
    "bound_ami_id",
    "bound_vpc_id",
    "bound_subnet_id",
    "bound_iam_instance_profile_arn",
    "bound_iam_role_arn",
    "bound_ec2_instance_id",
)
_BINDINGS = ("bound_account_id", "bound_iam_principal_arn", *_OF_INSTANCES)


@dataclass(frozen=True, kw_only=True)
class _AccountIds(Constraints):
    """AWS account IDs, which the AWS console shows with hyphens."""

    def effective(self, value: Any) -> Any:
        return tuple(account.replace("-", "") for account in value)


class Role(AnyRole, frozen=True, kw_only=True):
    """A role.

    role_id: the default entity alias. bound_ids: the unique IDs of the bound principals. tag_key: signs role tags.
    """

    auth_type: Annotated[
        str,
        Text("Type of login: iam for IAM principals, or ec2 for instance identity documents.", choices=("iam", "ec2")),
    ] = "iam"
    role_id: str = ""
    bound_iam_principal_arn: Annotated[
        tuple[str, ...], _one_of("ARNs of IAM users or roles, with or without their path; a trailing * is a wildcard")
    ] = ()
    bound_ids: tuple[str, ...] = ()
    resolve_aws_unique_ids: Annotated[
        bool,
        Boolean(
            "Bind each ARN to the unique ID of its current principal, so that a later principal with the same name is"
            " rejected."
        ),
    ] = True
    bound_account_id: Annotated[tuple[str, ...], _AccountIds("Allow login only for these AWS account IDs.")] = ()
    bound_region: Annotated[tuple[str, ...], _one_of("regions of the EC2 instance")] = ()
    bound_ami_id: Annotated[tuple[str, ...], _one_of("AMI IDs of the EC2 instance")] = ()
    bound_vpc_id: Annotated[tuple[str, ...], _one_of("VPC IDs of the EC2 instance")] = ()
    bound_subnet_id: Annotated[tuple[str, ...], _one_of("subnet IDs of the EC2 instance")] = ()
    bound_iam_instance_profile_arn: Annotated[
        tuple[str, ...], _one_of("ARNs of the instance profile; a trailing * is a wildcard")
    ] = ()
    bound_iam_role_arn: Annotated[
        tuple[str, ...], _one_of("ARNs of the IAM role in the instance profile; a trailing * is a wildcard")
    ] = ()
    bound_ec2_instance_id: Annotated[tuple[str, ...], _one_of("EC2 instance IDs"), NULL_UNTIL_WRITTEN] = ()
    inferred_entity_type: Annotated[
        str,
        Text(
            "Set to ec2_instance to treat an IAM principal as the EC2 instance in its session name.",
            choices=("ec2_instance",),
        ),
    ] = ""
    inferred_aws_region: Annotated[str, Text("Region in which to look up the inferred EC2 instance.")] = ""
    disallow_reauthentication: Annotated[bool, Boolean("Allow each instance to log in only once.")] = False
    allow_instance_migration: Annotated[
        bool, Boolean("Allow an instance that was stopped and started to log in without its nonce.", null_value=False)
    ] = False
    role_tag: Annotated[str, Text("Key of the EC2 tag that must hold a role tag, which role/NAME/tag creates.")] = ""
    tag_key: str = ""
    written: Written = ()

    def risks(self) -> Sequence[Risk]:
        """Return the bindings that no identity can satisfy, or that one of any account can."""
        risks = [
            never_matches(name, "the wildcard * works only at the end of an ARN", "list the exact values")
            for name in _BINDINGS
            if any(_has_literal_wildcard(name, value) for value in getattr(self, name))
        ]
        risks += [risk for name in _BINDINGS for risk in empty_risks(name, getattr(self, name))]
        if self.inferred_aws_region and self.bound_region and self.inferred_aws_region not in self.bound_region:
            risks.append(never_matches("bound_region", "it is not inferred_aws_region", "add that region"))
        name = "bound_iam_principal_arn"
        if not all(principals.is_principal(arn) for arn in exact_arns(self.bound_iam_principal_arn) if arn):
            remedy = "use ARNs such as arn:aws:iam::123456789012:role/web"
            risks.append(never_matches(name, "it is not the ARN of a user or role", remedy))
        if any(map(principals.in_any_account, self.bound_iam_principal_arn)) and not any(
            getattr(self, other) for other in _BINDINGS if other != name
        ):
            risks.append(Risk(name, "the role accepts identities of any AWS account", "name the account in the ARN"))
        return risks


def _has_literal_wildcard(name: str, value: str) -> bool:
    """Return whether a binding has a * that is no wildcard, where the bound value cannot contain one."""
    before_path, _, path = value.removesuffix("*").partition("/")
    return "*" in (before_path + path.rpartition("/")[2] if name.endswith("_arn") else value)


def exact_arns(patterns: Sequence[str]) -> Sequence[str]:
    """Return the role's bound principal ARNs that have no wildcard."""
    return [pattern for pattern in patterns if not pattern.endswith("*")]


def check_role(role: Role) -> Sequence[str]:
    """Raise InvalidArgument for a role that is inconsistent or has no binding."""
    inferred = bool(role.inferred_entity_type)
    if inferred != bool(role.inferred_aws_region) or (inferred and role.auth_type != "iam"):
        raise InvalidArgument(
            "inferred_entity_type and inferred_aws_region must be set together, and require auth_type=iam",
            field="inferred_entity_type",
        )
    if role.auth_type == "iam" and not inferred:
        for field in _OF_INSTANCES:
            if getattr(role, field):
                raise InvalidArgument(
                    f"{field} applies only to instances: set auth_type=ec2, or inferred_entity_type=ec2_instance",
                    field=field,
                )
    if role.role_tag and role.auth_type != "ec2":
        raise InvalidArgument("role_tag applies only to instances: set auth_type=ec2", field="role_tag")
    if role.auth_type == "ec2" and role.bound_iam_principal_arn:
        raise InvalidArgument("bound_iam_principal_arn requires auth_type=iam", field="bound_iam_principal_arn")
    if not any(getattr(role, name) for name in _BINDINGS):
        raise InvalidArgument(
            "the role would accept any AWS identity: bind it to principals, an account or an AMI",
            field="bound_iam_principal_arn" if role.auth_type == "iam" else "bound_account_id",
        )
    return ()
