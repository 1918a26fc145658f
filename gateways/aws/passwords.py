"""The GetRandomPassword operation of AWS Secrets Manager."""

from typing import Annotated, Any

import msgspec

from holdfast.core.request import Operation
from holdfast.gateways.aws.account import Account
from holdfast.gateways.aws.forms import Form


class _Rules(Form, frozen=True, kw_only=True):
    password_length: Annotated[int, msgspec.Meta(ge=1, le=4096)] = 32
    exclude_characters: Annotated[str, msgspec.Meta(max_length=4096)] = ""
    exclude_numbers: bool = False
    exclude_punctuation: bool = False
    exclude_uppercase: bool = False
    exclude_lowercase: bool = False
    include_space: bool = False
    require_each_included_type: bool = True


async def get_random(account: Account) -> dict[str, Any]:
    """Generate a password without storing it."""
    rules = msgspec.structs.asdict(account.parameters(_Rules))
    rules["length"] = rules.pop("password_length")
    response = await account.send(Operation.UPDATE, "random-password", rules)
    return {"RandomPassword": response["password"]}
