"""The operations on resource policies."""

from typing import Annotated, Any

import msgspec

from holdfast.core.request import Operation
from holdfast.gateways.aws.account import Account
from holdfast.gateways.aws.errors import INVALID_PARAMETER, aws_error
from holdfast.gateways.aws.forms import ById, Form, NextToken, PageSize, SecretId
from holdfast.gateways.aws.responses import without_none

DEFAULT = "default"

Policy = Annotated[str, msgspec.Meta(min_length=1, max_length=20_480)]
_Name = Annotated[str, msgspec.Meta(min_length=1, max_length=64)]


class _Named(ById, frozen=True, kw_only=True):
    policy_name: _Name = DEFAULT


class _Put(_Named, frozen=True, kw_only=True):
    resource_policy: Policy
    block_public_policy: bool = False


class _List(_Named, frozen=True, kw_only=True):
    max_results: PageSize = 100
    next_token: NextToken | None = None


class _Validate(Form, frozen=True, kw_only=True):
    secret_id: SecretId | None = None
    resource_policy: Policy


async def put(account: Account) -> dict[str, Any]:
    """Serve PutResourcePolicy: attach a resource policy to a secret."""
    params = account.parameters(_Put)
    path, shown = await _resolve(account, params)
    data = {"policy": params.resource_policy, "block_public": params.block_public_policy}
    await account.send(Operation.UPDATE, f"resource-policy/{path}", data)
    return shown


async def get(account: Account) -> dict[str, Any]:
    """Serve GetResourcePolicy: return a secret's resource policy."""
    path, shown = await _resolve(account, account.parameters(_Named))
    response = await account.send(Operation.READ, f"resource-policy/{path}")
    return shown | without_none(ResourcePolicy=response["policy"])


async def delete(account: Account) -> dict[str, Any]:
    """Serve DeleteResourcePolicy: remove a secret's resource policy."""
    path, shown = await _resolve(account, account.parameters(_Named))
    await account.send(Operation.DELETE, f"resource-policy/{path}")
    return shown


async def list_names(account: Account) -> dict[str, Any]:
    """Serve ListResourcePolicies: list the name of a secret's resource policy, if it has one."""
    path, _ = await _resolve(account, account.parameters(_List))
    response = await account.send(Operation.READ, f"resource-policy/{path}")
    return {"ResourcePolicies": [{"PolicyName": DEFAULT}] if response["policy"] else []}


async def validate(account: Account) -> dict[str, Any]:
    """Serve ValidateResourcePolicy: check a resource policy without storing it."""
    params = account.parameters(_Validate)
    response = await account.send(Operation.UPDATE, "validate-resource-policy", {"policy": params.resource_policy})
    errors = [{"CheckName": error["check"], "ErrorMessage": error["message"]} for error in response["errors"]]
    return {"PolicyValidationPassed": not errors, "ValidationErrors": errors}


async def _resolve(account: Account, request: _Named) -> tuple[str, dict[str, Any]]:
    if request.policy_name != DEFAULT:
        raise aws_error(INVALID_PARAMETER, "a secret has only one resource policy, whose PolicyName is default")
    path, secret = await account.found(request.secret_id, account.described)
    return path, {**account.identity_fields(path, secret), "PolicyName": DEFAULT}
