"""The requests and the output of Vault's `status`, `operator init`, `unseal`, `seal` and `step-down`."""

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

import click

from holdfast.client.cli.commands.status import LEADER_FIELDS
from holdfast.client.cli.dialects import Dialect
from holdfast.client.cli.input.key_files import read_key_files
from holdfast.client.cli.vault.client import Request
from holdfast.client.cli.vault.output import Rows, key_values, show
from holdfast.client.cli.vault.settings import server_address
from holdfast.proto.errors import Sealed, Uninitialized

if TYPE_CHECKING:
    from holdfast.client.cli.app import App

_ENVELOPE = (
    "request_id",
    "lease_id",
    "renewable",
    "lease_duration",
    "data",
    "wrap_info",
    "warnings",
    "auth",
    "mount_type",
)


class VaultNode(Dialect):
    """Implements `NodeDialect`."""

    def initialize(
        self, shares: int, threshold: int, key_files: str, token_key_file: str, *, is_recovery: bool
    ) -> None:
        """Initialize the cluster, and print the keys and the root token. With auto-unseal, they are recovery keys."""
        is_recovery = is_recovery or not (
            key_files or self.app.shows_requests or read_seal_status(self.app)["type"] == "shamir"
        )
        parameters = {
            "recovery_shares" if is_recovery else "secret_shares": shares,
            "recovery_threshold" if is_recovery else "secret_threshold": threshold,
            "recovery_pgp_keys" if is_recovery else "pgp_keys": read_key_files(key_files),
            "root_token_pgp_key": "".join(read_key_files(token_key_file)),
        }
        created = send(self.app, Request("write", "sys/init", parameters))
        unseal_keys = created.get("keys_base64") or []
        recovery_keys = created.get("recovery_keys_base64") or []
        value = {
            "unseal_keys_b64": unseal_keys,
            "unseal_keys_hex": created.get("keys") or [],
            "unseal_shares": len(unseal_keys) or 1,
            "unseal_threshold": 1 if recovery_keys else threshold,
            "recovery_keys_b64": recovery_keys,
            "recovery_keys_hex": created.get("recovery_keys") or [],
            "recovery_keys_shares": len(recovery_keys),
            "recovery_keys_threshold": threshold if recovery_keys else 0,
            "root_token": created["root_token"],
        }
        kind = "Recovery" if recovery_keys else "Unseal"
        lines = [f"{kind} Key {number}: {key}" for number, key in enumerate(recovery_keys or unseal_keys, 1)]
        lines += ["", f"Initial Root Token: {created['root_token']}", ""]
        lines.append(
            f"Vault initialized with {len(recovery_keys or unseal_keys)} key shares and a key threshold of {threshold}."
            "\nThis is the only copy. Without these keys, the data cannot be decrypted."
        )
        show(self.app, value, lambda: "\n".join(lines))

    def is_initialized(self) -> bool:
        """Return whether the cluster is initialized."""
        return bool(self.app.vault_client(wrap_ttl_s=0).read("sys/init").body["initialized"])

    def show_initialized(self, *, initialized: bool) -> None:
        """Print the result of `is_initialized`."""
        self.app.show({"Initialized": initialized}, lambda: f"Vault is {'' if initialized else 'not '}initialized")

    def unseal(self, share: str | None) -> None:
        """Submit an unseal key, or with None reset the progress, and print the status."""
        show_status(
            self.app,
            send(self.app, Request("write", "sys/unseal", {"reset": True} if share is None else {"key": share})),
        )

    def seal(self) -> None:
        """Seal the node."""
        self.app.write("sys/seal")
        click.echo("Success! Vault is sealed.")

    def step_down(self) -> None:
        """Make the leader step down."""
        self.app.write("sys/step-down")
        click.echo(f"Success! Stepped down: {server_address(self.app).origin}")


def send(app: App, request: Request) -> dict[str, Any]:
    """Send a request to a path whose fields are at the top level of its response, and return them."""
    response = app.vault_client(wrap_ttl_s=0).send(request)
    for warning in response.warnings:
        app.caution(warning)
    return {name: value for name, value in response.body.items() if name not in _ENVELOPE}


def read_seal_status(app: App) -> dict[str, Any]:
    """Return the node's seal status."""
    return send(app, Request("read", "sys/seal-status"))


def show_status(app: App, status: Mapping[str, Any]) -> None:
    """Print a seal status, with what the node knows about the leader."""
    try:
        leader = {} if status["sealed"] else send(app, Request("read", "sys/leader"))
    except Sealed, Uninitialized:
        leader = {}
    known = {name: leader[name] for name in LEADER_FIELDS if leader.get(name)}
    facts = {**status, "ha_enabled": True, "active_time": "0001-01-01T00:00:00Z", **known}
    show(app, facts, lambda: key_values(_status_rows(facts)))


def _status_rows(facts: Mapping[str, Any]) -> Rows:
    rows: Rows = [("Seal Type", facts["type"])]
    if facts.get("recovery_seal"):
        rows.append(("Recovery Seal Type", facts.get("recovery_seal_type", "shamir")))
    rows += [
        ("Initialized", facts["initialized"]),
        ("Sealed", facts["sealed"]),
        ("Total Recovery Shares" if facts.get("recovery_seal") else "Total Shares", facts["n"]),
        ("Threshold", facts["t"]),
    ]
    if facts["sealed"]:
        rows += [("Unseal Progress", f"{facts['progress']}/{facts['t']}"), ("Unseal Nonce", facts["nonce"])]
    rows += [
        ("Version", facts["version"]),
        ("Build Date", facts.get("build_date", "")),
        ("Storage Type", facts.get("storage_type", "")),
    ]
    if facts.get("cluster_name") and facts.get("cluster_id"):
        rows += [("Cluster Name", facts["cluster_name"]), ("Cluster ID", facts["cluster_id"])]
    rows += [("Removed From Cluster", facts.get("removed_from_cluster", False)), ("HA Enabled", True)]
    if facts["sealed"]:
        return rows
    rows.append(("HA Cluster", facts.get("leader_cluster_address", "")))
    if facts.get("is_self"):
        rows += [("HA Mode", "active"), ("Active Since", facts["active_time"])]
    else:
        rows += [("HA Mode", "standby"), ("Active Node Address", facts.get("leader_address", "<none>"))]
    return [
        *rows,
        ("Raft Committed Index", facts.get("raft_committed_index", 0)),
        ("Raft Applied Index", facts.get("raft_applied_index", 0)),
    ]
