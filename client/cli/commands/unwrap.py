"""`holdfast unwrap`: retrieves a wrapped response."""

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.commands.logical import show_response
from holdfast.client.cli.flags import field_option
from holdfast.client.cli.groups import SETTINGS, Command
from holdfast.client.cli.input.text import input_line
from holdfast.client.config import checked_token
from holdfast.proto.errors import Unauthenticated

_ALREADY_USED = (
    "the token is missing or not valid: `holdfast unwrap` works once for a wrapping token, and only until it expires."
    " Ask the sender for a new one"
)
"""Replaces the node's advice to log in, which does not help the recipient of a wrapping token."""


@click.command(cls=Command, context_settings=SETTINGS)
@click.argument("named", metavar="[TOKEN|-]", required=False)
@field_option
@pass_app
def unwrap(app: App, named: str | None, field: str) -> None:
    """Unwrap a wrapped response.

    A wrapping token can be used once. Pass it as the argument, or pass - to read it from standard input. The default is
    the current token.

    \b
    Examples:
      holdfast unwrap hfs.WRAPPING
      holdfast unwrap -field=password - < token-file
    """
    wrapping_token = "" if named is None else checked_token(input_line() if named == "-" else named)
    current_token = app.config(wrap_ttl_s=0).token
    alone = not wrapping_token or not current_token or wrapping_token == current_token
    with app.client(wrap_ttl_s=0, **({"token": wrapping_token} if wrapping_token and alone else {})) as client:
        try:
            response = client.logical.write("sys/wrapping/unwrap", None if alone else {"token": wrapping_token})
        except Unauthenticated:
            if not (wrapping_token and alone):
                raise
            raise Unauthenticated(_ALREADY_USED) from None
    show_response(app, response, field, vault="Successfully unwrapped. There was no data in the wrapped token.")
