"""The requests and the output of Vault's `operator rekey`, `generate-root`, `rotate` and `key-status`."""

from collections.abc import Mapping
from datetime import datetime
from typing import TYPE_CHECKING, Any

import click

from holdfast.client.cli.dialects import Dialect
from holdfast.client.cli.input.key_files import read_key_files
from holdfast.client.cli.vault.client import Request
from holdfast.client.cli.vault.node import send
from holdfast.client.cli.vault.output import Rows, key_values, show
from holdfast.client.local_errors import LocalError

if TYPE_CHECKING:
    from holdfast.client.cli.app import App

_ROOT_FIELDS: Mapping[str, object] = {
    "nonce": "",
    "started": False,
    "progress": 0,
    "required": 0,
    "complete": False,
    "encoded_token": "",
    "encoded_root_token": "",
    "pgp_fingerprint": "",
    "otp": "",
    "otp_length": 0,
}
_REKEY_FIELDS: Mapping[str, object] = {
    "nonce": "",
    "started": False,
    "t": 0,
    "n": 0,
    "progress": 0,
    "required": 0,
    "pgp_fingerprints": None,
    "backup": False,
    "verification_required": False,
    "verification_nonce": "",
}


class VaultKeys(Dialect):
    """Implements `KeysDialect`."""

    def rekey(self, share: str | None, flags: Mapping[str, Any]) -> None:
        """Run a step of the rekey. New keys are verified only on request (`Difference.REKEY`)."""
        if flags["age_recipients"] or flags["recover_from"] or flags["rotate_root_key"]:
            raise LocalError("-age-recipients, -recover-from and -rotate-root-key need `holdfast operator rekey`.")
        is_verifying = bool(flags["verify"]) and not flags["init"]
        status = Request("read", "sys/rekey/verify" if is_verifying else "sys/rekey/init")
        if flags["init"]:
            _show_rekey(self.app, send(self.app, Request("write", "sys/rekey/init", _rekey_parameters(flags))))
        elif flags["status"]:
            _show_rekey(self.app, send(self.app, status))
        elif flags["cancel"]:
            send(self.app, Request("delete", status.path, body={"nonce": flags["nonce"]}))
            click.echo(f"Success! Canceled {'rekey verification' if is_verifying else 'rekeying'} (if it was started)")
        else:
            current = send(self.app, status)
            if not current["started"]:
                raise LocalError("no rekey is in progress. Start one with `holdfast operator rekey -init`.")
            nonce = flags["nonce"] or current["nonce"]
            path = "sys/rekey/verify" if is_verifying else "sys/rekey/update"
            step = send(self.app, Request("write", path, {"key": self.app.key_share(share, nonce), "nonce": nonce}))
            if not step.get("complete"):
                _show_rekey(self.app, step)
            elif is_verifying:
                click.echo("Rekey verification successful. The new keys are now active.")
            else:
                _show_new_keys(self.app, step)

    def generate_root(self, share: str | None, flags: Mapping[str, Any]) -> None:
        """Run the step of `operator generate-root` that the flags select, other than `-decode` and `-generate-otp`."""
        base = "sys/replication/dr/secondary/generate-operation-token" if flags["dr_token"] else "sys/generate-root"
        if flags["cancel"]:
            send(
                self.app,
                Request("delete", f"{base}/attempt", body={"nonce": flags["nonce"]} if flags["nonce"] else None),
            )
            click.echo("Success! Root token generation canceled (if it was started)")
            return
        if flags["init"]:
            parameters = {"otp": flags["otp"], "pgp_key": "".join(read_key_files(flags["pgp_key"]))}
            _show_root(self.app, send(self.app, Request("write", f"{base}/attempt", parameters)))
            return
        status = send(self.app, Request("read", f"{base}/attempt"))
        if not flags["status"]:
            if not status["started"]:
                raise LocalError("no root token generation is in progress. Start one with -init.")
            nonce = flags["nonce"] or status["nonce"]
            status = send(
                self.app, Request("write", f"{base}/update", {"key": self.app.key_share(share, nonce), "nonce": nonce})
            )
        _show_root(self.app, status)

    def read_otp_length(self) -> int:
        """Return the length of the one-time password for a root token."""
        return int(self.app.read("sys/generate-root/attempt")["otp_length"])

    def rotate(self) -> None:
        """Rotate the encryption key, and print its status."""
        self.app.write("sys/rotate")
        _show_key_status(self.app, "Success! Rotated key\n\n")

    def show_key_status(self) -> None:
        """Print the status of the encryption key."""
        _show_key_status(self.app)


def _show_key_status(app: App, heading: str = "") -> None:
    """Print the status of the encryption key. `heading` precedes the table."""
    status = app.read("sys/key-status")
    installed = datetime.fromisoformat(status["install_time"]) if status.get("install_time") else None
    rows: Rows = [
        ("Key Term", status["term"]),
        ("Install Time", installed.strftime("%d %b %y %H:%M UTC") if installed else ""),
        ("Encryption Count", status["encryptions"]),
    ]
    show(app, status, lambda: heading + _without_heading(rows))


def _without_heading(rows: Rows) -> str:
    return key_values(rows).split("\n", 2)[2]


def _rekey_parameters(flags: Mapping[str, Any]) -> dict[str, Any]:
    parameters = {
        "secret_shares": flags["key_shares"] or 5,
        "secret_threshold": flags["key_threshold"] or 3,
        "pgp_keys": read_key_files(",".join(flags["pgp_keys"])),
        "backup": flags["backup"],
        "require_verification": bool(flags["verify"]),
    }
    return {name: value for name, value in parameters.items() if value != []}


def _show_rekey(app: App, status: Mapping[str, Any]) -> None:
    rows: Rows = [("Nonce", status["nonce"]), ("Started", status["started"])]
    if "required" not in status:  # a verification
        rows = [("Started", status["started"]), ("New Shares", status["n"]), ("New Threshold", status["t"])]
        rows += [
            ("Verification Nonce", status["nonce"]),
            ("Verification Progress", f"{status['progress']}/{status['t']}"),
        ]
        show(app, status, lambda: key_values(rows))
        return
    facts = {**_REKEY_FIELDS, **status}
    if status["started"]:
        if status["progress"] == status["required"]:
            rows.append(("Rekey Progress", "Complete"))
        else:
            rows.append(("Rekey Progress", f"{status['progress']}/{status['required']}"))
        rows += [("New Shares", status["n"]), ("New Threshold", status["t"])]
        rows.append(("Verification Required", facts["verification_required"]))
    if facts["verification_nonce"]:
        rows.append(("Verification Nonce", facts["verification_nonce"]))
    if facts["pgp_fingerprints"]:
        rows += [("PGP Fingerprints", facts["pgp_fingerprints"]), ("Backup", facts["backup"])]
    show(app, facts, lambda: key_values(rows))


def _show_new_keys(app: App, step: Mapping[str, Any]) -> None:
    facts = {"pgp_fingerprints": None, "backup": False, "verification_required": False, **step}
    lines = [""]
    for index, key in enumerate(step["keys_base64"]):
        holder = f" fingerprint: {step['pgp_fingerprints'][index]}; value" if step.get("pgp_fingerprints") else ""
        lines.append(f"Key {index + 1}{holder}: {key}")
    lines += ["", f"Operation nonce: {step['nonce']}"]
    if facts["verification_required"]:
        lines += ["", f"Verification Nonce: {step['verification_nonce']}"]
        app.caution("the new keys are not active until a threshold of them is entered with -verify. Keep the old keys.")
    elif step.get("in_force") == "unknown":
        app.caution("it is unknown whether the new keys are active. Keep the old keys and the new ones.")
    show(app, facts, lambda: "\n".join(lines))


def _show_root(app: App, status: Mapping[str, Any]) -> None:
    facts = {**_ROOT_FIELDS, **{name: value for name, value in status.items() if value is not None}}
    rows: Rows = [
        ("Nonce", facts["nonce"]),
        ("Started", facts["started"]),
        ("Progress", f"{facts['progress']}/{facts['required']}"),
        ("Complete", facts["complete"]),
    ]
    optional = {"PGP Fingerprint": "pgp_fingerprint", "Encoded Token": "encoded_token", "OTP": "otp"}
    rows += [(label, facts[name]) for label, name in optional.items() if facts[name]]
    if facts["otp_length"] and not facts["complete"]:
        rows.append(("OTP Length", facts["otp_length"]))
    show(app, facts, lambda: _without_heading(rows))
