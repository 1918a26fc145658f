"""The `secrets` and `auth` commands of `holdfast`."""

from collections.abc import Mapping
from typing import Any

from holdfast.client.cli.dialects import Dialect
from holdfast.client.cli.output.formats import table
from holdfast.client.local_errors import LocalError


class NativeMounts(Dialect):
    """Implements `MountsDialect`."""

    def show_mounts(self, command: str, mounts: Mapping[str, Any], *, detailed: bool) -> None:  # noqa: ARG002
        """Print the output of `secrets list` or `auth list`."""
        self.app.show(mounts, lambda: _mount_table(mounts, detailed=detailed))

    def default_kv_options(self) -> dict[str, str]:
        """Return the options of a versioned mount."""
        return {"version": "2"}

    def check_tuning(self, settings: Mapping[str, Any]) -> None:
        """Raise LocalError if there is nothing to change."""
        if not settings:
            raise LocalError(
                "specify a setting to change, such as -description or -max-lease-ttl.", field="-description"
            )

    def auth_tuning_path(self, mount: str) -> str:
        """Return the path that tunes an auth method."""
        return f"sys/auth/{mount}/tune"


def _mount_table(mounts: Mapping[str, Any], *, detailed: bool) -> str:
    """Format mounts as a table. `detailed` adds their settings."""
    headings = ["Path", "Type", "Accessor", "Description"]
    rows = []
    for path, mount in sorted(mounts.items()):
        row = [path, mount["type"], mount["accessor"], mount["description"]]
        if detailed:
            config = mount.get("config") or {}
            ttls = [config.get(name) or "system" for name in ("default_lease_ttl", "max_lease_ttl")]
            listing = config.get("listing_visibility") or "hidden"
            row += [*ttls, config.get("token_type") or "", listing, mount.get("options"), mount.get("uuid")]
            row.append("local" if mount.get("local") else "replicated")
        rows.append(row)
    if detailed:
        headings += ["Default TTL", "Max TTL", "Token Type", "Listing", "Options", "UUID", "Replication"]
    return table(headings, rows)
