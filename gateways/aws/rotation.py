"""The RotateSecret and CancelRotateSecret operations of AWS Secrets Manager."""

from typing import Annotated, Any

import msgspec

from holdfast.core.request import Operation
from holdfast.gateways.aws.account import Account
from holdfast.gateways.aws.errors import INVALID_PARAMETER, aws_error
from holdfast.gateways.aws.forms import ById, Form, VersionId, reject_unsupported
from holdfast.gateways.aws.responses import unix_time, without_none


class _Rules(Form, frozen=True, kw_only=True):
    automatically_after_days: Annotated[int, msgspec.Meta(ge=1, le=1000)] | None = None
    duration: Annotated[str, msgspec.Meta(pattern="^[0-9]{1,2}h$")] | None = None
    schedule_expression: Annotated[str, msgspec.Meta(min_length=1, max_length=256)] | None = None


class _Rotate(ById, frozen=True, kw_only=True):
    client_request_token: VersionId | None = None
    rotation_lambda_arn: Annotated[str, msgspec.Meta(max_length=2048)] | None = msgspec.field(
        default=None, name="RotationLambdaARN"
    )
    rotation_rules: _Rules = _Rules()
    rotate_immediately: bool = True
    external_secret_rotation_metadata: Any = None
    external_secret_rotation_role_arn: Any = None


async def rotate(account: Account) -> dict[str, Any]:
    """Serve RotateSecret: configure a secret's rotation and, unless the request defers it, start one."""
    params = account.parameters(_Rotate)
    reject_unsupported(
        ExternalSecretRotationMetadata=params.external_secret_rotation_metadata,
        ExternalSecretRotationRoleArn=params.external_secret_rotation_role_arn,
    )
    path, secret = await account.found(params.secret_id, account.described)
    rules, shown = params.rotation_rules, account.identity_fields(path, secret)
    if rules.automatically_after_days and rules.schedule_expression:
        raise aws_error(INVALID_PARAMETER, "send either AutomaticallyAfterDays or ScheduleExpression, not both")
    data = {
        "rotator": params.rotation_lambda_arn or None,
        "after_days": rules.automatically_after_days,
        "schedule": rules.schedule_expression,
        "window_hours": int(rules.duration[:-1]) if rules.duration else None,
        "immediately": params.rotate_immediately,
        "version_id": params.client_request_token,
        "known_as": shown["ARN"],
    }
    begun = await account.send(Operation.UPDATE, f"rotation/{path}", data)
    return shown | without_none(VersionId=begun["version_id"] or None)


async def cancel(account: Account) -> dict[str, Any]:
    """Serve CancelRotateSecret: disable a secret's rotation."""
    path, secret = await account.found(account.parameters(ById).secret_id, account.described)
    stopped = await account.send(Operation.DELETE, f"rotation/{path}")
    return account.identity_fields(path, secret) | without_none(VersionId=stopped.get("version_id") or None)


def rotation_of(rotation: dict[str, Any] | None) -> dict[str, Any]:
    """Return the rotation fields of DescribeSecret and ListSecrets; empty if rotation was never configured."""
    if rotation is None:
        return {}
    hours = rotation["window_hours"]
    rules = without_none(
        AutomaticallyAfterDays=rotation["after_days"],
        ScheduleExpression=rotation["schedule"] or None,
        Duration=f"{hours}h" if hours else None,
    )
    return without_none(
        RotationEnabled=rotation["enabled"],
        RotationLambdaARN=rotation["rotator"],
        RotationRules=rules or None,
        LastRotatedDate=unix_time(rotation["last_rotated"]),
        NextRotationDate=unix_time(rotation["next_rotation"]),
    )
