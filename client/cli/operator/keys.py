"""`holdfast operator rekey` and `generate-root`, with Vault's flags."""

from __future__ import annotations

import binascii
import secrets
import string
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from holdfast.client.cli.app import App, hidden, pass_app
from holdfast.client.cli.commands.logical import show_response
from holdfast.client.cli.differences import Difference
from holdfast.client.cli.flags import yes_option
from holdfast.client.cli.groups import SETTINGS, Command
from holdfast.client.cli.input.text import input_line
from holdfast.client.cli.output.formats import table
from holdfast.client.key_results import NewShares, RekeyStatus, RootStatus
from holdfast.client.local_errors import LocalError
from holdfast.common.openpgp import decode_key_file
from holdfast.common.unpadded_base64 import STANDARD, decode_unpadded
from holdfast.proto.snapshot_file import OLD_KEYS_WARNING

if TYPE_CHECKING:
    from holdfast.client.sync import Client

_ALPHABET = string.ascii_letters + string.digits
_PGP_FILE_BYTES_MAX = 64 * 1024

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
    elif app.follows(Difference.REKEY):
        from holdfast.client.cli.vault import keys

        keys.rekey(app, share, flags)
    elif flags["init"]:
        _rekey_init(app, share, flags)
    elif flags["status"]:
        _rekey_show(app, None)
    elif flags["cancel"]:
        with app.client() as client:
            _rekey_show(app, client.keys.rekey_cancel(verification=bool(flags["verify"])))
    elif flags["verify"]:
        _rekey_verify(app, share, flags["nonce"])
    elif flags["recover_from"]:
        _recover(app, flags["recover_from"], "", yes=flags["yes"])
    else:
        _rekey_update(app, share, flags["nonce"])


def _rekey_init(app: App, share: str | None, flags: dict[str, Any]) -> None:
    if share is not None:
        raise LocalError("-init does not take a key. Start the rekey first, then enter the keys.", field="-init")
    if flags["recover_from"]:
        _confirm_recovery(app, flags["recover_from"], yes=flags["yes"])
    shares, threshold = flags["key_shares"] or 0, flags["key_threshold"] or 0
    recipients: dict[str, Any] = {
        "pgp_keys": read_key_files(",".join(flags["pgp_keys"])),
        "age_recipients": [key.strip() for key in ",".join(flags["age_recipients"]).split(",") if key.strip()],
    }
    with app.client() as client:
        status = client.keys.rekey_init(
            shares=shares,
            threshold=threshold,
            verify=flags["verify"] is not False,
            rotate_root_key=flags["rotate_root_key"],
            backup=flags["backup"],
            **recipients,
        )
    for warning in status.warnings:
        app.caution(warning)
    if flags["rotate_root_key"] and not status.warnings:  # servers before 0.7.0 send none
        app.warn(OLD_KEYS_WARNING)
    if flags["recover_from"]:
        _recover(app, flags["recover_from"], status.nonce, yes=True)
        return
    if flags["verify"] is False:
        app.warn(
            "the new keys take effect without verification: if the response that contains them is lost, nobody"
            " has a valid key."
        )
    _rekey_show(app, status)


def _recover(app: App, provider: str, nonce: str, *, yes: bool) -> None:
    _confirm_recovery(app, provider, yes=yes)
    with app.client() as client:
        nonce = nonce or client.keys.rekey_status().nonce
        if not nonce:
            raise LocalError(
                "no rekey is in progress. Start one with `holdfast operator rekey -init -recover-from=...`."
            )
        _show_new(app, client.keys.rekey_recover(nonce, provider))


def _confirm_recovery(app: App, provider: str, *, yes: bool) -> None:
    app.confirm(
        "This replaces the unseal keys without any current key, authorized only by your token and the unseal"
        f" provider {provider}. Anyone who reads the response has all the new keys.",
        yes=yes,
    )


def _rekey_update(app: App, share: str | None, nonce: str) -> None:
    with app.client() as client:
        nonce = nonce or client.keys.rekey_status().nonce
        if not nonce:
            raise LocalError("no rekey is in progress. Start one with `holdfast operator rekey -init`.")
        step = client.keys.rekey_update(app.key_share(share, nonce), nonce)
    if isinstance(step, NewShares):
        _show_new(app, step)
    else:
        _rekey_show(app, step)


def _rekey_verify(app: App, share: str | None, nonce: str) -> None:
    with app.client() as client:
        nonce = nonce or client.keys.rekey_status().verification_nonce
        if not nonce:
            raise LocalError("no new keys are awaiting verification. See `holdfast operator rekey -status`.")
        status, done = client.keys.rekey_verify(app.key_share(share, nonce), nonce)
    if not done:
        _rekey_show(app, status)
        return
    app.show(
        {"complete": True, "set_id": status.set_id, "threshold": status.required},
        lambda: f"The new keys (set {status.set_id}) are now active. Destroy the old keys.",
    )
    for node_id in status.sealed_nodes:
        app.caution(f"{node_id} has not received the new root key: if it stays sealed, unseal it with the new keys.")


def _rekey_show(app: App, status: RekeyStatus | None) -> None:
    if status is None:
        with app.client() as client:
            status = client.keys.rekey_status()
    shown = status
    facts = {
        "started": bool(shown.nonce),
        "nonce": shown.nonce or None,
        "set_id": shown.set_id,
        "progress": shown.progress,
        "required": shown.required,
        "n": shown.shares,
        "t": shown.threshold,
        "verification_required": shown.verification_required,
        "verification_nonce": shown.verification_nonce or None,
        "verification_progress": shown.verification_progress,
        "fingerprints": list(shown.fingerprints),
    }
    app.show(facts, lambda: _rekey_text(shown))


def _rekey_text(status: RekeyStatus) -> str:
    rows: list[tuple[str, Any]] = [
        ("Active key set", status.set_id),
        ("Rekey", "in progress" if status.nonce else "none"),
    ]
    if status.nonce:
        rows += [("Nonce", status.nonce), ("New keys", f"{status.shares}, {status.threshold} unseal")]
        if status.verification_nonce:
            rows.append(("Verification nonce", status.verification_nonce))
            rows.append(("Verification", f"{status.verification_progress} of {status.threshold} new keys given"))
        else:
            rows.append(("Progress", f"{status.progress} of {status.required} current keys given"))
    return table(("Key", "Value"), rows)


def _show_new(app: App, new_shares: NewShares) -> None:
    facts = {
        "keys": list(new_shares.shares),
        "set_id": new_shares.set_id,
        "threshold": new_shares.threshold,
        "in_force": new_shares.in_force,
        "verification_nonce": new_shares.verification_nonce or None,
        "fingerprints": list(new_shares.fingerprints),
    }
    words = {
        "yes": "The new keys are active. The old keys no longer unseal.",
        "pending": "The new keys are NOT active yet; the old keys remain valid. Enter a threshold of the new keys"
        f" with\n`holdfast operator rekey -verify` (nonce {new_shares.verification_nonce}).",
        "unknown": "Timed out before confirming that the new keys are active. Keep the old keys AND the new keys, and"
        " run\n`holdfast operator rekey -status` to see which set is active.",
    }
    lines: list[str] = []
    for number, share in enumerate(new_shares.shares, 1):
        whom = f" (for {new_shares.fingerprints[number - 1]})" if new_shares.fingerprints else ""
        lines.append(f"Key {number}{whom}: " + (f"\n{share}" if "\n" in share else share))
    lines += [
        "",
        f"Set {new_shares.set_id}; any {new_shares.threshold} of these keys unseal a node. This may be the only copy.",
    ]
    lines.append(words[new_shares.in_force])
    app.show(facts, lambda: "\n".join(lines))
    if new_shares.in_force != "yes" and not sys.stdout.isatty():  # a script may store the output unread
        app.caution(words[new_shares.in_force].replace("\n", " "))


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
      holdfast operator generate-root -cancel
      holdfast operator generate-root -dr-token -init
    """
    if flags["generate_otp"]:
        otp = "".join(secrets.choice(_ALPHABET) for _ in range(_read_otp_length(app, flags)))
        app.show({"otp": otp, "otp_length": len(otp)}, lambda: otp)
    elif flags["decode"]:
        encoded = input_line() if flags["decode"] == "-" else flags["decode"]
        token = decode_token(encoded, flags["otp"] or hidden("OTP (will be hidden): "))
        app.show({"token": token}, lambda: token)
    elif app.follows(Difference.OUTPUT):
        from holdfast.client.cli.vault.keys import generate_root as generate_as_vault

        generate_as_vault(app, share, flags)
    elif flags["init"]:
        with app.client() as client:
            keys = read_key_files(flags["pgp_key"])
            _root_show(app, _ceremony(client, flags).root_init(otp=flags["otp"], pgp_key=keys[0] if keys else ""))
    elif flags["cancel"]:
        with app.client() as client:
            _root_show(app, _ceremony(client, flags).root_cancel())
    else:
        _root_update(app, share, flags)


def _read_otp_length(app: App, flags: dict[str, Any]) -> int:
    with app.client() as client:
        if app.follows(Difference.REQUESTS) and not flags["dr_token"]:
            return int((client.logical.read("sys/generate-root/attempt").data or {})["otp_length"])
        return int(_ceremony(client, flags).root_status().otp_length)


def _ceremony(client: Client, flags: dict[str, Any]) -> Any:
    """Return the API that generates the requested kind of token."""
    if not flags["dr_token"]:
        return client.keys
    from holdfast.client.cli.operator.operation_token import OperationToken

    return OperationToken(client)


def _root_update(app: App, share: str | None, flags: dict[str, Any]) -> None:
    with app.client() as client:
        status = _ceremony(client, flags).root_status()
        if not flags["status"]:
            nonce = flags["nonce"] or status.nonce
            if not nonce:
                raise LocalError(
                    "no root token generation is in progress. Start one with `holdfast operator generate-root -init`."
                )
            status = _ceremony(client, flags).root_update(app.key_share(share, nonce), nonce)
    _root_show(app, status)


def _root_show(app: App, status: RootStatus) -> None:
    facts = {
        "started": bool(status.nonce),
        "nonce": status.nonce or None,
        "progress": status.progress,
        "required": status.required,
        "complete": status.complete,
        "otp": status.otp or None,
        "otp_length": status.otp_length,
        "encoded_token": status.encoded_token or None,
        "pgp_fingerprint": status.pgp_fingerprint or None,
    }
    rows: list[tuple[str, Any]] = [("Started", str(bool(status.nonce)).lower())]
    if status.nonce:
        rows += [("Nonce", status.nonce), ("Progress", f"{status.progress}/{status.required}")]
    rows.append(("Complete", str(status.complete).lower()))
    if status.pgp_fingerprint:
        rows.append(("PGP Fingerprint", status.pgp_fingerprint))
    if status.otp:
        rows += [("OTP", status.otp), ("OTP Length", status.otp_length)]
    text = table(("Key", "Value"), rows)
    if status.encoded_token:
        text += f"\n\nEncoded Token: {status.encoded_token}"
    app.show(facts, lambda: text)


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


def read_key_files(names: str) -> list[str]:
    """Read comma-separated key files. ASCII files are returned as they are, and binary files as base64."""
    keys = []
    for name in (part.strip() for part in names.split(",") if part.strip()):
        try:
            raw = Path(name.removeprefix("@")).read_bytes()
        except OSError as error:
            raise LocalError(f"cannot read {name}: {error.strerror}.", field="-pgp-keys") from None
        if len(raw) > _PGP_FILE_BYTES_MAX:
            raise LocalError(f"{name} is too large for a public key.", field="-pgp-keys")
        keys.append(decode_key_file(raw))
    return keys
