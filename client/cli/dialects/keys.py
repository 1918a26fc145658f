"""The `operator` commands that replace keys or generate a root token."""

from typing import TYPE_CHECKING, Any, Protocol

from holdfast.client.cli.differences import Difference

if TYPE_CHECKING:
    from collections.abc import Mapping

    from holdfast.client.cli.app import App


class KeysDialect(Protocol):
    """The requests and the output that differ between the two programs."""

    def rekey(self, share: str | None, flags: Mapping[str, Any]) -> None:
        """Run the step of `operator rekey` that the flags select."""

    def generate_root(self, share: str | None, flags: Mapping[str, Any]) -> None:
        """Run the step of `operator generate-root` that the flags select, other than `-decode` and `-generate-otp`."""

    def read_otp_length(self) -> int:
        """Return the length of the one-time password for a root token."""

    def rotate(self) -> None:
        """Rotate the encryption key, and print its status."""

    def show_key_status(self) -> None:
        """Print the status of the encryption key."""


def keys_dialect(app: App) -> KeysDialect:
    """Return the implementation of the program that runs."""
    if app.follows(Difference.REQUESTS):
        from holdfast.client.cli.vault.keys import VaultKeys

        return VaultKeys(app)
    from holdfast.client.cli.native.keys import NativeKeys

    return NativeKeys(app)
