"""The `operator` commands that initialize, seal and unseal a node, or end its leadership."""

from typing import TYPE_CHECKING, Protocol

from holdfast.client.cli.differences import Difference

if TYPE_CHECKING:
    from holdfast.client.cli.app import App


class NodeDialect(Protocol):
    """The requests and the output that differ between the two programs."""

    def initialize(
        self, shares: int, threshold: int, key_files: str, token_key_file: str, *, is_recovery: bool
    ) -> None:
        """Initialize the cluster, and print the keys and the root token."""

    def is_initialized(self) -> bool:
        """Return whether the cluster is initialized."""

    def show_initialized(self, *, initialized: bool) -> None:
        """Print the result of `is_initialized`."""

    def unseal(self, share: str | None) -> None:
        """Submit an unseal key, or with None reset the progress, and print the status."""

    def seal(self) -> None:
        """Seal the node."""

    def step_down(self) -> None:
        """Make the leader step down."""


def node_dialect(app: App) -> NodeDialect:
    """Return the implementation of the program that runs."""
    if app.follows(Difference.REQUESTS):
        from holdfast.client.cli.vault.node import VaultNode

        return VaultNode(app)
    from holdfast.client.cli.native.node import NativeNode

    return NativeNode(app)
