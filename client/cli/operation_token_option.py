"""The `-dr-operation-token` flag of the commands with which the key holders recover a cluster."""

from typing import Any

import click

from holdfast.client.cli.app import hidden
from holdfast.client.cli.input.text import input_line

required_operation_token = click.option(
    "--dr-operation-token",
    default="",
    metavar="TOKEN",
    help="Token from `generate-root -dr-token`, or - for standard input. Prompted for if omitted.",
)
optional_operation_token = click.option(
    "--dr-operation-token",
    default="",
    metavar="TOKEN",
    help="Token from `generate-root -dr-token`, or - for standard input, in place of a token with sudo.",
)


def operation_token_parameter(argument: str, *, required: bool) -> dict[str, Any]:
    """Return the request parameter for the flag's value. A required token that is missing is prompted for."""
    if not argument and not required:
        return {}
    token = input_line() if argument == "-" else argument or hidden("Operation token (will be hidden): ")
    return {"dr_operation_token": token}
