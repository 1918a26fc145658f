"""How `holdfast` replaces keys and generates a root token."""

import sys
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from holdfast.client.cli.app import App
from holdfast.client.cli.dialects import Dialect
from holdfast.client.cli.input.key_files import read_key_files, split_recipients
from holdfast.client.cli.output.formats import table, timestamp
from holdfast.client.key_results import KeyStatus, NewShares, RekeyStatus, RootStatus
from holdfast.client.local_errors import LocalError

if TYPE_CHECKING:
    from holdfast.client.sync import Client


class NativeKeys(Dialect):
    """Implements `KeysDialect`."""

    def rekey(self, share: str | None, flags: Mapping[str, Any]) -> None:
        """Run the step of `operator rekey` that the flags select."""
        if flags["init"]:
            _rekey_init(self.app, share, flags)
        elif flags["status"]:
            _rekey_show(self.app, None)
        elif flags["cancel"]:
            with self.app.grpc_client() as client:
                _rekey_show(self.app, client.keys.rekey_cancel(verification=bool(flags["verify"])))
        elif flags["verify"]:
            _rekey_verify(self.app, share, flags["nonce"])
        elif flags["recover_from"]:
            _recover(self.app, flags["recover_from"], "", yes=flags["yes"])
        else:
            _rekey_update(self.app, share, flags["nonce"])

    def generate_root(self, share: str | None, flags: Mapping[str, Any]) -> None:
        """Run the step of `operator generate-root` that the flags select, other than `-decode` and `-generate-otp`."""
        if flags["init"]:
            with self.app.grpc_client() as client:
                keys = read_key_files(flags["pgp_key"])
                _root_show(
                    self.app, _ceremony(client, flags).root_init(otp=flags["otp"], pgp_key=keys[0] if keys else "")
                )
        elif flags["cancel"]:
            with self.app.grpc_client() as client:
                _root_show(self.app, _ceremony(client, flags).root_cancel(flags["nonce"]))
        else:
            _root_update(self.app, share, flags)

    def read_otp_length(self) -> int:
        """Return the length of the one-time password for a root token."""
        with self.app.grpc_client() as client:
            return client.keys.root_status().otp_length

    def rotate(self) -> None:
        """Rotate the encryption key, and print its status."""
        with self.app.grpc_client() as client:
            status = client.keys.rotate()
        show_encryption_key(self.app, status)

    def show_key_status(self) -> None:
        """Print the status of the encryption key."""
        with self.app.grpc_client() as client:
            status = client.keys.status()
        show_encryption_key(self.app, status)


def _rekey_init(app: App, share: str | None, flags: Mapping[str, Any]) -> None:
    if share is not None:
        raise LocalError("-init does not take a key. Start the rekey first, then enter the keys.", field="-init")
    if flags["recover_from"]:
        _confirm_recovery(app, flags["recover_from"], yes=flags["yes"])
    shares, threshold = flags["key_shares"] or 0, flags["key_threshold"] or 0
    recipients: dict[str, Any] = {
        "pgp_keys": read_key_files(",".join(flags["pgp_keys"])),
        "age_recipients": split_recipients(",".join(flags["age_recipients"]), "-age-recipients"),
    }
    with app.grpc_client() as client:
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
    if flags["recover_from"]:
        _recover(app, flags["recover_from"], status.nonce, yes=True)
        return
    if flags["verify"] is False:
        app.warn_on_terminal(
            "the new keys take effect without verification: if the response that contains them is lost, nobody"
            " has a valid key."
        )
    _rekey_show(app, status)


def _recover(app: App, provider: str, nonce: str, *, yes: bool) -> None:
    _confirm_recovery(app, provider, yes=yes)
    with app.grpc_client() as client:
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
    with app.grpc_client() as client:
        nonce = nonce or client.keys.rekey_status().nonce
        if not nonce:
            raise LocalError("no rekey is in progress. Start one with `holdfast operator rekey -init`.")
        step = client.keys.rekey_update(app.key_share(share, nonce), nonce)
    if isinstance(step, NewShares):
        _show_new(app, step)
    else:
        _rekey_show(app, step)


def _rekey_verify(app: App, share: str | None, nonce: str) -> None:
    with app.grpc_client() as client:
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
        with app.grpc_client() as client:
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


def _ceremony(client: Client, flags: Mapping[str, Any]) -> Any:
    """Return the API that generates the requested kind of token."""
    if not flags["dr_token"]:
        return client.keys
    from holdfast.client.cli.operator.operation_token import OperationToken

    return OperationToken(client)


def _root_update(app: App, share: str | None, flags: Mapping[str, Any]) -> None:
    with app.grpc_client() as client:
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


def show_encryption_key(app: App, status: KeyStatus) -> None:
    """Print the status of the data encryption key and of its rotation."""
    policy, reencryption = status.policy, status.reencryption
    facts: dict[str, Any] = {
        "term": status.term,
        "install_time": timestamp(status.install_time),
        "encryptions": status.encryptions,
        "terms": status.terms,
        "oldest_term": status.oldest_term,
        "interval_seconds": policy.interval_s,
        "max_encryptions": policy.max_encryptions,
        "reencrypt": policy.reencrypt,
        "rate": policy.rate,
        "keep_terms": policy.keep_terms,
        "reencryption": reencryption
        and {
            "target_term": reencryption.target_term,
            "finished": reencryption.finished,
            "scanned": reencryption.scanned,
            "rewritten": reencryption.rewritten,
            "start_time": timestamp(reencryption.start_time),
            "finish_time": timestamp(reencryption.finish_time),
        },
    }
    rows: list[tuple[str, Any]] = [
        ("Key Term", status.term),
        ("Install Time", status.install_time or "unknown"),
        ("Encryptions (at most)", status.encryptions),
        ("Terms retained", f"{status.terms}, from {status.oldest_term}"),
        ("Rotation by age", f"{policy.interval_s} s" if policy.interval_s else "off"),
        ("Rotation by count", policy.max_encryptions),
    ]
    if reencryption is None:
        rows.append(("Re-encryption", "none so far" if policy.reencrypt else "off"))
    else:
        state = "finished" if reencryption.finished else "in progress"
        progress = f"{reencryption.scanned} records seen, {reencryption.rewritten} rewritten"
        rows.append(("Re-encryption", f"to term {reencryption.target_term} {state}: {progress}"))
    app.show(facts, lambda: table(("Key", "Value"), rows))
