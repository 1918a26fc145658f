"""`holdfast audit`: the devices that record every request, and what they recorded."""

from __future__ import annotations

from pathlib import Path

import click

from holdfast.client.cli.app import SETTINGS, App, Command, Group, pass_app, unasked_option
from holdfast.client.cli.audit_chain import Chains
from holdfast.client.cli.completion import completers
from holdfast.client.cli.data import named_values
from holdfast.client.cli.errors import EXIT_REMOTE
from holdfast.client.cli.output import table


@click.group("audit", cls=Group, context_settings=SETTINGS)
def audit() -> None:
    """Enable and list audit devices; find values in an audit log and check that none of its lines is missing.

    \b
    Examples:
      holdfast audit enable file file_path=/var/log/holdfast/audit.log
      holdfast audit list
      holdfast audit verify /var/log/holdfast/audit.log
    """


@audit.command(cls=Command, context_settings=SETTINGS)
@click.argument("type_", metavar="TYPE", shell_complete=completers.plugins("audit"))
@click.argument("options", nargs=-1)
@click.option("--path", default="", metavar="PATH", help="Where to enable it.  [default: the type]")
@click.option("--description", default="", metavar="TEXT", help="For people.")
@pass_app
def enable(app: App, type_: str, options: tuple[str, ...], path: str, description: str) -> None:
    """Enable an audit device, on every node. From then on no request is served that no device records.

    \b
    Examples:
      holdfast audit enable file file_path=/var/log/holdfast/audit.log rotate_bytes=100MiB rotate_max_files=20
      holdfast audit enable -path=second file file_path=/mnt/audit/{node_id}.log sync=true
    """
    given = named_values(options, "options as name=value", field="options")
    path = path.strip("/") or type_
    app.write(f"sys/audit/{path}", {"type": type_, "description": description, "options": given})
    app.say(f"The audit device {path}/ of type {type_} records every request from now on, on every node.")


@audit.command(cls=Command, context_settings=SETTINGS)
@click.argument("path", shell_complete=completers.audit_devices)
@unasked_option
@pass_app
def disable(app: App, path: str) -> None:
    """Disable an audit device, on every node.

    \b
    Example:
      holdfast audit disable file
    """
    app.delete(f"sys/audit/{path.strip('/')}")
    app.say("Disabled.")


@audit.command("list", cls=Command, context_settings=SETTINGS)
@click.option("--detailed", is_flag=True, expose_value=False, help="Taken as Vault takes it; all is shown without.")
@pass_app
def list_(app: App) -> None:
    """List the audit devices.

    \b
    Examples:
      holdfast audit list
      holdfast audit list -format=json
    """
    devices = app.read("sys/audit")
    rows = [
        [path, device["type"], " ".join(f"{k}={v}" for k, v in device["options"].items()), device["description"]]
        for path, device in devices.items()
    ]
    none = "No audit device is enabled: nobody will know who did what. Enable one with `holdfast audit enable`."
    app.show(devices, lambda: table(["Path", "Type", "Options", "Description"], rows) if rows else none)


@audit.command("hash", cls=Command, context_settings=SETTINGS)
@click.argument("path", shell_complete=completers.audit_devices)
@click.argument("value")
@pass_app
def hash_(app: App, path: str, value: str) -> None:
    """Show the hash that stands for a value in the log of a device, to search for it. `-` reads it unseen.

    \b
    Example:
      grep "$(holdfast audit hash file -)" /var/log/holdfast/audit.log
    """
    given = app.data((f"input={value}",)).members
    if value == "-":
        given = {"input": str(given["input"]).removesuffix("\n")}  # which `echo` adds, and nothing would be found
    with app.client() as client:
        answer = client.logical.write(f"sys/audit-hash/{path.strip('/')}", given)
    hashed = str((answer.data or {}).get("hash", ""))
    app.show({"hash": hashed}, lambda: hashed)


@audit.command(cls=Command, context_settings=SETTINGS)
@click.argument("files", nargs=-1, required=True, type=click.Path(exists=True, dir_okay=False, path_type=Path))
@click.option("--offline", is_flag=True, help="Check the chain only; ask no cluster whether it made the lines.")
@click.option("--mixed", is_flag=True, help="Skip lines of others, as a syslog server's files have them.")
@pass_app
def verify(app: App, files: tuple[Path, ...], offline: bool, mixed: bool) -> int:  # noqa: FBT001
    """Check that no line of an audit log was removed or changed. Give rotated files together, the oldest first.

    Every line holds the hash of the one before, and the cluster vouches for the last one, and so for all. What cannot
    be seen in the files: lines cut off at the very end, and files left out before the first one given. Lines that were
    sent to a syslog server, a socket or by http are distinguished by the chain they are of; a chain begins whenever a
    node opens the device.

    \b
    Examples:
      holdfast audit verify /var/log/holdfast/audit.log.00000001 /var/log/holdfast/audit.log
      holdfast audit verify -mixed /var/log/auth.log
      holdfast audit verify -offline audit.log
    """
    chain = Chains(mixed=mixed)
    for file in files:
        chain.read(file)
    chain.finish()
    if not offline and chain.vouched:
        _ask(app, chain)
    value = {
        "valid": not chain.problems,
        "lines": chain.lines,
        "skipped": chain.skipped,
        "first": chain.first_seq,
        "last": chain.seq,
        "chains": {name: {"first": seen.first, "last": seen.last} for name, seen in chain.named.items()},
        "complete_from_start": chain.complete_from_start,
        "checked_by_cluster": not offline,
        "problems": chain.problems,
    }
    app.show(value, lambda: _verdict(chain, offline=offline))
    return EXIT_REMOTE if chain.problems else 0


def _ask(app: App, chain: Chains) -> None:
    """Have the cluster check what it alone can: the macs."""
    with app.client() as client:
        for begin in range(0, len(chain.vouched), 500):
            part = chain.vouched[begin : begin + 500]
            lines = [{"digest": digest, "mac": mac} for digest, mac, _ in part]
            answer = client.logical.write("sys/audit-verify", {"lines": lines}).data or {}
            for (_, _, where), valid in zip(part, answer.get("valid", []), strict=True):
                if not valid:
                    chain.problems.append(
                        f"{where}: this cluster did not write this line, or a line before it was changed"
                    )


def _verdict(chain: Chains, *, offline: bool) -> str:
    if chain.problems:
        return "\n".join([*chain.problems, f"NOT VALID: {len(chain.problems)} problems in {chain.lines} lines."])
    if not chain.lines:
        return "There are no lines."
    text = f"Valid: {chain.lines} lines, none missing or changed."
    if chain.seq:
        text += f" {chain.first_seq} to {chain.seq} of the chain."
        if chain.first_seq != 1:
            text += f" Lines 1 to {chain.first_seq - 1} are not in these files."
    for name, seen in chain.named.items():
        text += f"\n  {name}: {seen.first} to {seen.last}"
        if seen.first != 1:
            text += f"; 1 to {seen.first - 1} are not in these files"
    if chain.named:
        text += "\n"
    if offline:
        text += " The cluster was not asked: who can write the files could have made a chain of their own."
    return text
