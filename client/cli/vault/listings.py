"""The tables of Vault's commands that list mounts, audit devices and plugins."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any

import click

from holdfast.client.cli.output.errors import EXIT_REMOTE
from holdfast.client.cli.output.formats import Format
from holdfast.client.cli.vault.output import columns, show, sort_fields

if TYPE_CHECKING:
    from holdfast.client.cli.app import App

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


def show_mounts(app: App, command: str, mounts: Mapping[str, Mount], *, detailed: bool) -> None:
    """Print the output of `secrets list` or `auth list`."""
    headings = _HEADINGS[command, detailed].split(",")
    complete = {path: {"deprecation_status": "", **mounts[path]} for path in sorted(mounts)}
    rows = [[path, *(_cell(mount, heading) for heading in headings)] for path, mount in complete.items()]
    show(app, complete, lambda: columns(["Path", *headings], rows))


def _cell(mount: Mount, heading: str) -> object:
    return _CELLS[heading](mount) if heading in _CELLS else mount.get(heading.lower().replace(" ", "_"), "")


def show_audit_devices(app: App, devices: Mapping[str, Mount], *, detailed: bool) -> None:
    """Print the output of `audit list`."""
    if not devices and app.format is Format.TABLE:
        click.echo("No audit devices are enabled.")
        click.get_current_context().exit(EXIT_REMOTE)
    headings = ["Path", "Type", "Description", *(["Replication", "Options"] if detailed else [])]
    rows = [
        [
            path,
            device["type"],
            device["description"],
            _cell(device, "Replication"),
            " ".join(f"{name}={value}" for name, value in sorted(device["options"].items())),
        ][: len(headings)]
        for path, device in sorted(devices.items())
    ]
    show(app, sort_fields(devices), lambda: columns(headings, rows))


def show_plugins(app: App, catalog: Mapping[str, Any], kind: str | None, *, detailed: bool) -> None:
    """Print the output of `plugin list`."""
    entries = [entry for entry in catalog["detailed"] if kind in (None, entry["type"]) and entry["type"] != "audit"]
    fields = {"Name": "name", "Type": "type", "Version": "version"}
    if detailed:
        fields |= {"Container": "oci_image", "Deprecation Status": "deprecation_status"}
    elif kind:
        del fields["Type"]
    cells = [{**entry, "oci_image": bool(entry.get("oci_image"))} for entry in entries]
    rows = [[entry.get(name, "") for name in fields.values()] for entry in cells]
    names = {each: catalog.get(each) or [] for each in ([kind] if kind else ("auth", "database", "secret"))}
    show(app, {**names, "details": entries}, lambda: columns(list(fields), rows))
