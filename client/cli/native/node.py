"""How `holdfast` initializes, seals and unseals a node, and ends its leadership."""

import base64
from typing import TYPE_CHECKING, Any

from holdfast.client.cli.commands.status import status_facts, status_text
from holdfast.client.cli.dialects import Dialect
from holdfast.client.cli.input.key_files import read_key_files
from holdfast.client.cli.output.formats import Format
from holdfast.client.cluster_status import read_cluster_status
from holdfast.client.local_errors import LocalError
from holdfast.common.openpgp import dearmor

if TYPE_CHECKING:
    from holdfast.client.operator_results import InitResult
    from holdfast.client.sync import Client


class NativeNode(Dialect):
    """Implements `NodeDialect`."""

    def initialize(
        self, shares: int, threshold: int, key_files: str, token_key_file: str, *, is_recovery: bool
    ) -> None:
        """Initialize the cluster, and print the keys and the root token."""
        if threshold > shares or (threshold == 1 and shares > 1):
            raise LocalError("-key-threshold must be between 2 and -key-shares, or 1 with a single share.", field="-t")
        with self.app.grpc_client() as client:
            if key_files or token_key_file:
                result = _init_encrypted(client, shares, threshold, key_files, token_key_file)
                warnings = (
                    () if self.app.format is Format.TABLE else result.warnings
                )  # in that format, they were printed
            else:
                result = client.sys.init(shares=shares, threshold=threshold)
                warnings = result.warnings
        for warning in warnings:
            self.app.caution(warning)
        value = {
            "unseal_keys": list(result.shares),
            "unseal_keys_b64": list(result.shares),  # Vault's field name; `operator unseal` accepts them unchanged
            "unseal_shares": len(result.shares),
            "unseal_threshold": threshold,
            "root_token": result.root_token,
            **({} if result.vault_mode is None else {"vault_mode": result.vault_mode}),
        }
        if is_recovery:
            value |= {
                "recovery_keys_b64": list(result.shares),
                "recovery_keys_shares": len(result.shares),
                "recovery_keys_threshold": threshold,
            }
        lines = [
            f"{'Recovery' if is_recovery else 'Unseal'} Key {number}: {share}"
            for number, share in enumerate(result.shares, 1)
        ]
        lines += ["", f"Initial Root Token: {result.root_token}", ""]
        lines.append(
            f"This is the only copy. Give each of the {len(result.shares)} keys to a different person, and store the"
            f" token securely.\nAny {threshold} of the keys unseal a node (holdfast operator unseal) after it is"
            " sealed or restarted.\nWithout them the data cannot be decrypted."
        )
        if result.vault_mode:
            lines += ["", "Vault mode is on."]
        elif result.vault_mode is not None:
            lines += [
                "",
                "Vault mode is off. For policies written for Vault, see `holdfast operator vault-mode`.",
            ]
        self.app.show(value, lambda: "\n".join(lines))

    def is_initialized(self) -> bool:
        """Return whether the cluster is initialized."""
        with self.app.grpc_client() as client:
            return read_cluster_status(client).initialized

    def show_initialized(self, *, initialized: bool) -> None:
        """Print the result of `is_initialized`."""
        text = (
            "The cluster is initialised."
            if initialized
            else "The cluster is not initialised: `holdfast operator init`."
        )
        self.app.show({"initialized": initialized}, lambda: text)

    def unseal(self, share: str | None) -> None:
        """Submit an unseal key, or with None reset the progress, and print the status."""
        with self.app.grpc_client() as client:
            status = client.sys.unseal(share or "", reset=share is None)
        self.app.show(status_facts(status), lambda: status_text(status))

    def seal(self) -> None:
        """Seal the node."""
        with self.app.grpc_client() as client:
            client.sys.seal()
        self.app.print_message("The node is sealed.")

    def step_down(self) -> None:
        """Make the leader step down."""
        with self.app.grpc_client() as client:
            successor = client.sys.step_down()
        value: dict[str, Any] = {"new_leader_id": successor or None}
        text = (
            f"{successor} is now the leader."
            if successor
            else "The leader stepped down; another node is being elected."
        )
        self.app.show(value, lambda: text)


def _init_encrypted(client: Client, shares: int, threshold: int, key_files: str, token_key_file: str) -> InitResult:
    """Initialize the cluster, and return the OpenPGP messages in base64, as Vault does."""
    from holdfast.client.operator_results import InitResult

    parameters = {
        "secret_shares": shares,
        "secret_threshold": threshold,
        "pgp_keys": read_key_files(key_files),
        "root_token_pgp_key": "".join(read_key_files(token_key_file)),
    }
    response = client.logical.write("sys/init", parameters)
    created = response.data or {}
    return InitResult(
        shares=tuple(map(_on_one_line, created["keys"])),
        root_token=_on_one_line(created["root_token"]),
        warnings=tuple(response.warnings),
    )


def _on_one_line(text: str) -> str:
    packets = dearmor(text)
    return base64.b64encode(packets).decode() if packets else text
