"""Vault's `secrets` and `auth` commands."""

from collections.abc import Callable, Mapping
from typing import Any

from holdfast.client.cli.dialects import Dialect
from holdfast.client.cli.vault.output import columns, show

Mount = Mapping[str, Any]

_WITHOUT_LEASES = ("system", "cubbyhole")


def _ttl(name: str) -> Callable[[Mount], object]:
    return lambda mount: "" if mount["type"] in _WITHOUT_LEASES else mount["config"].get(name) or "system"


_CELLS: Mapping[str, Callable[[Mount], object]] = {
    "Plugin": lambda mount: mount["type"],
    "Default TTL": _ttl("default_lease_ttl"),
    "Max TTL": _ttl("max_lease_ttl"),
    "Force No Cache": lambda mount: mount["config"].get("force_no_cache", False),
    "Token Type": lambda mount: mount["config"].get("token_type", ""),
    "Replication": lambda mount: "local" if mount.get("local") else "replicated",
    "Options": lambda mount: mount.get("options") or {},
    "Version": lambda mount: mount.get("plugin_version", ""),
    "Running Version": lambda mount: mount.get("running_plugin_version", ""),
}
"""The columns that are not simply the field of the same name."""

_DETAILS = (
    "Replication,Seal Wrap,External Entropy Access,Options,Description,UUID,Version,Running Version,Running SHA256,"
    "Deprecation Status"
)
_HEADINGS = {
    ("secrets", False): "Type,Accessor,Description",
    ("secrets", True): f"Plugin,Accessor,Default TTL,Max TTL,Force No Cache,{_DETAILS}",
    ("auth", False): "Type,Accessor,Description,Version",
    ("auth", True): f"Plugin,Accessor,Default TTL,Max TTL,Token Type,{_DETAILS}",
}


class VaultMounts(Dialect):
    """Implements `MountsDialect`."""

    def show_mounts(self, command: str, mounts: Mapping[str, Any], *, detailed: bool) -> None:
        """Print the output of `secrets list` or `auth list`."""
        headings = _HEADINGS[command, detailed].split(",")
        complete = {path: {"deprecation_status": "", **mounts[path]} for path in sorted(mounts)}
        rows = [[path, *(_cell(mount, heading) for heading in headings)] for path, mount in complete.items()]
        show(self.app, complete, lambda: columns(["Path", *headings], rows))

    def default_kv_options(self) -> dict[str, str]:
        """Return no options, which creates a version 1 mount (`Difference.KV_VERSION`)."""
        return {}

    def check_tuning(self, settings: Mapping[str, Any]) -> None:
        """Accept any settings, and none (`Difference.NOTHING_TO_DO`)."""

    def auth_tuning_path(self, mount: str) -> str:
        """Return the path that needs no sudo (`Difference.AUTH_TUNING`)."""
        return f"sys/mounts/auth/{mount}/tune"


def _cell(mount: Mount, heading: str) -> object:
    return _CELLS[heading](mount) if heading in _CELLS else mount.get(heading.lower().replace(" ", "_"), "")
