"""The operations on resource policies."""

from __future__ import annotations

from typing import Annotated, Any

import msgspec

from holdfast.core.request import Operation
from holdfast.gateways.aws.account import Account
from holdfast.gateways.aws.errors import INVALID_PARAMETER, aws_error
from holdfast.gateways.aws.forms import ById, Form, SecretId
from holdfast.gateways.aws.responses import without_none

DEFAULT = "default"

Policy = Annotated[str, msgspec.Meta(min_length=1, max_length=20_480)]
_Name = Annotated[str, msgspec.Meta(min_length=1, max_length=64)]


class _Named(ById, frozen=True, kw_only=True):
    policy_name: _Name = DEFAULT


class _Put(_Named, frozen=True, kw_only=True):
    resource_policy: Policy
    block_public_policy: bool = False


class _Validate(Form, frozen=True, kw_only=True):
    secret_id: SecretId | None = None
    resource_policy: Policy


async def put(account: Account) -> dict[str, Any]:
    """PutResourcePolicy."""
    asked = account.members(_Put)
    path, shown = await _resolve(account, asked)
    given = {"policy": asked.resource_policy, "block_public": asked.block_public_policy}
    await account.ask(Operation.UPDATE, f"resource-policy/{path}", given)
    return shown


async def get(account: Account) -> dict[str, Any]:
    """GetResourcePolicy."""
    path, shown = await _resolve(account, account.members(_Named))
    found = await account.ask(Operation.READ, f"resource-policy/{path}")
    return shown | without_none(ResourcePolicy=found["policy"])


async def delete(account: Account) -> dict[str, Any]:
    """DeleteResourcePolicy."""
    path, shown = await _resolve(account, account.members(_Named))
    await account.ask(Operation.DELETE, f"resource-policy/{path}")
    return shown


async def list_names(account: Account) -> dict[str, Any]:
    """ListResourcePolicies."""
    path, _ = await _resolve(account, account.members(_Named))
    found = await account.ask(Operation.READ, f"resource-policy/{path}")
    return {"ResourcePolicies": [{"PolicyName": DEFAULT}] if found["policy"] else []}


async def validate(account: Account) -> dict[str, Any]:
    """ValidateResourcePolicy."""
    asked = account.members(_Validate)
    found = await account.ask(Operation.UPDATE, "validate-resource-policy", {"policy": asked.resource_policy})
    errors = [{"CheckName": one["check"], "ErrorMessage": one["message"]} for one in found["errors"]]
    return {"PolicyValidationPassed": not errors, "ValidationErrors": errors}


async def _resolve(account: Account, asked: _Named) -> tuple[str, dict[str, Any]]:
    if asked.policy_name != DEFAULT:
        raise aws_error(INVALID_PARAMETER, "a secret has only one resource policy, whose PolicyName is default")
    path, found = await account.found(asked.secret_id, account.described)
    return path, {**account.shown(path, found), "PolicyName": DEFAULT}
