"""The `secrets` and `auth` commands."""

from typing import TYPE_CHECKING, Any, Protocol

from holdfast.client.cli.differences import Difference

if TYPE_CHECKING:
    from collections.abc import Mapping

    from holdfast.client.cli.app import App


class MountsDialect(Protocol):
    """The requests and the output that differ between the two programs."""

    def show_mounts(self, command: str, mounts: Mapping[str, Any], *, detailed: bool) -> None:
        """Print the output of `secrets list` or `auth list`."""

    def default_kv_options(self) -> dict[str, str]:
        """Return the options of a new mount of the type kv, unless flags set them."""

    def check_tuning(self, settings: Mapping[str, Any]) -> None:
        """Raise LocalError if the program does not send these settings."""

    def auth_tuning_path(self, mount: str) -> str:
        """Return the path that tunes an auth method."""


def mounts_dialect(app: App) -> MountsDialect:
    """Return the implementation of the program that runs."""
    if app.follows(Difference.REQUESTS):
        from holdfast.client.cli.vault.mounts import VaultMounts

        return VaultMounts(app)
    from holdfast.client.cli.native.mounts import NativeMounts

    return NativeMounts(app)
