"""`holdfast operator rekey` and `generate-root`, with Vault's flags."""

import binascii
import secrets
import string
from typing import Any

import click

from holdfast.client.cli.app import App, hidden, pass_app
from holdfast.client.cli.commands.logical import show_response
from holdfast.client.cli.dialects.keys import keys_dialect
from holdfast.client.cli.flags import yes_option
from holdfast.client.cli.groups import SETTINGS, Command
from holdfast.client.cli.input.text import input_line
from holdfast.client.local_errors import LocalError
from holdfast.common.unpadded_base64 import STANDARD, decode_unpadded

_ALPHABET = string.ascii_letters + string.digits

_init = click.option("--init", is_flag=True, help="Start a new rekey or root token generation.")
status_option = click.option("--status", is_flag=True, help="Show the status without changing anything.")
_cancel = click.option("--cancel", is_flag=True, help="Cancel the rekey or root token generation in progress.")
_nonce = click.option(
    "--nonce", default="", metavar="NONCE", help="Nonce of the operation.  [default: that of the operation in progress]"
)


@click.command(cls=Command, context_settings=SETTINGS)
@click.argument("share", required=False)
@_init
@status_option
@_cancel
@click.option(
    "--verify/--no-verify",
    default=None,
    help="Enter a new key to verify it, or with -cancel restart the verification. -init -no-verify activates the"
    " new keys without verification.",
)
@click.option("-n", "--key-shares", type=click.IntRange(1, 255), help="Number of new unseal keys.  [default: 5]")
@click.option(
    "-t", "--key-threshold", type=click.IntRange(1, 255), help="Number of new keys required to unseal.  [default: 3]"
)
@click.option(
    "--pgp-keys",
    multiple=True,
    metavar="FILES",
    help="PGP public key files to encrypt the new keys to, one per key. Can be repeated.",
)
@click.option(
    "--age-recipients",
    multiple=True,
    metavar="LIST",
    help="age recipients to encrypt the new keys to, one per key. Can be repeated.",
)
@click.option(
    "--recover-from",
    default="",
    metavar="PROVIDER",
    help="Rekey through this auto-unseal provider when the current keys are lost.",
)
@click.option(
    "--rotate-root-key", is_flag=True, help="With -init: also replace the root key. Invalidates batch tokens."
)
@click.option("--backup", is_flag=True, help="With -init and -pgp-keys: also store the new keys at sys/rekey/backup.")
@click.option("--backup-retrieve", is_flag=True, help="Print the keys that -backup stored.")
@click.option("--backup-delete", is_flag=True, help="Delete the keys that -backup stored.")
@click.option(
    "--target",
    type=click.Choice(["barrier", "unseal", "recovery", "hsm"]),
    expose_value=False,
    hidden=True,
    help="No effect: the unseal keys are also the recovery keys.",
)
@_nonce
@yes_option
@pass_app
def rekey(app: App, /, share: str | None, **flags: Any) -> None:
    """Generate new unseal keys.

    The number of keys and the threshold can change. The data is unchanged, and by default so is the root key.

    Start with -init; then each key holder enters a current key. The last one is shown the new keys, only once. The new
    keys take effect when a threshold of them has been entered with -verify. Until then the old keys remain valid, and
    -cancel aborts the rekey.

    \b
    Examples:
      holdfast operator rekey -init -key-shares=5 -key-threshold=3
      holdfast operator rekey
      holdfast operator rekey -verify
      holdfast operator rekey -status
      holdfast operator rekey -cancel
      holdfast operator rekey -init -key-shares=2 -key-threshold=2 -pgp-keys=ann.asc,bob.asc
      holdfast operator rekey -init -recover-from=kms
      holdfast operator rekey -init -rotate-root-key
    """
    if flags["rotate_root_key"] and (not flags["init"] or flags["verify"] is False):
        raise LocalError("-rotate-root-key needs -init, and cannot be used with -no-verify.", field="-rotate-root-key")
    if flags["backup"] and not flags["init"]:
        raise LocalError("-backup needs -init and -pgp-keys.", field="-backup")
    if flags["backup_retrieve"]:
        with app.client() as client:
            show_response(app, client.logical.read("sys/rekey/backup"), "")
    elif flags["backup_delete"]:
        app.delete("sys/rekey/backup")
        app.print_message("Deleted.", vault="Success! Delete stored keys (if they existed)")
    else:
        keys_dialect(app).rekey(share, flags)


@click.command("generate-root", cls=Command, context_settings=SETTINGS)
@click.argument("share", required=False)
@_init
@status_option
@_cancel
@click.option("--generate-otp", is_flag=True, help="Generate a one-time password (OTP) for -init -otp.")
@click.option(
    "--otp", default="", metavar="OTP", help="One-time password that encodes (-init) or decodes (-decode) the token."
)
@click.option(
    "--decode", default="", metavar="TOKEN", help="Decode this encoded token. Prompts for the OTP unless -otp is set."
)
@click.option("--pgp-key", default="", metavar="FILE", help="With -init: encrypt the token to this PGP public key.")
@click.option(
    "--dr-token",
    is_flag=True,
    help="Generate an operation token instead of a root token. It promotes a secondary, lifts a fence or replaces"
    " an audit device, and reads no secret.",
)
@_nonce
@pass_app
def generate_root(app: App, /, share: str | None, **flags: Any) -> None:
    """Generate a new root token from unseal keys.

    Requires a threshold of unseal keys, but no token.

    \b
    Examples:
      holdfast operator generate-root -init
      holdfast operator generate-root
      holdfast operator generate-root -decode=ENCODED
      holdfast operator generate-root -cancel -nonce=NONCE
      holdfast operator generate-root -dr-token -init
    """
    if flags["generate_otp"]:
        otp = "".join(secrets.choice(_ALPHABET) for _ in range(_read_otp_length(app, flags)))
        app.show({"otp": otp, "otp_length": len(otp)}, lambda: otp)
    elif flags["decode"]:
        encoded = input_line() if flags["decode"] == "-" else flags["decode"]
        token = decode_token(encoded, flags["otp"] or hidden("OTP (will be hidden): "))
        app.show({"token": token}, lambda: token)
    else:
        keys_dialect(app).generate_root(share, flags)


def _read_otp_length(app: App, flags: dict[str, Any]) -> int:
    if not flags["dr_token"]:
        return keys_dialect(app).read_otp_length()
    from holdfast.client.cli.operator.operation_token import OperationToken

    with app.client() as client:
        return int(OperationToken(client).root_status().otp_length)


def decode_token(encoded: str, otp: str) -> str:
    """Decode an OTP-encoded token. Raises LocalError if the OTP does not match."""
    try:
        mixed = decode_unpadded(encoded.strip(), STANDARD)
    except binascii.Error:
        raise LocalError("the encoded token is not valid base64. Copy the whole line.", field="-decode") from None
    if len(mixed) != len(otp.encode()):
        raise LocalError("the OTP and the encoded token have different lengths.", field="-otp")
    token = bytes(a ^ b for a, b in zip(mixed, otp.encode(), strict=True))
    if not token.isascii() or not token.decode("ascii").isprintable():
        raise LocalError("the OTP does not match the encoded token.", field="-otp")
    return token.decode("ascii")
