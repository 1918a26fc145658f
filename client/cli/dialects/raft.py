"""The `operator raft` commands that Vault has too."""

from typing import TYPE_CHECKING, Any, Protocol

from holdfast.client.cli.differences import Difference

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

    from holdfast.client.cli.app import App


class RaftDialect(Protocol):
    """The requests and the output that differ between the two programs."""

    def show_peers(self) -> None:
        """Print the members."""

    def remove_peer(self, node_id: str, *, force: bool) -> None:
        """Remove a member."""

    def show_autopilot_state(self) -> None:
        """Print the health of the members."""

    def show_autopilot_config(self) -> None:
        """Print the autopilot configuration."""

    def set_autopilot_config(self, settings: Mapping[str, Any]) -> None:
        """Change the settings that are not None. Durations are as the user typed them."""

    def save_snapshot(self, file: Path, *, force: bool) -> None:
        """Save a snapshot to a file, or to standard output for -."""

    def restore_snapshot(
        self, file: Path, *, force: bool, drill: bool, skip_safety_copy: bool, revive: bool, yes: bool
    ) -> None:
        """Replace the cluster's state with a snapshot."""


def raft_dialect(app: App) -> RaftDialect:
    """Return the implementation of the program that runs."""
    if app.follows(Difference.REQUESTS):
        from holdfast.client.cli.vault.raft import VaultRaft

        return VaultRaft(app)
    from holdfast.client.cli.native.raft import NativeRaft

    return NativeRaft(app)
