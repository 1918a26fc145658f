"""`holdfast audit`: manages audit devices, and searches and verifies audit logs."""

from pathlib import Path

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.commands.audit_chain import Chains, verify_files
from holdfast.client.cli.commands.audit_search import search
from holdfast.client.cli.completion import completers
from holdfast.client.cli.differences import Difference
from holdfast.client.cli.flags import ignored_yes_option
from holdfast.client.cli.groups import SETTINGS, Command, Group
from holdfast.client.cli.input.data import named_values
from holdfast.client.cli.operation_token_option import operation_token_parameter, required_operation_token
from holdfast.client.cli.output.errors import EXIT_REMOTE
from holdfast.client.cli.output.formats import table


@click.group("audit", cls=Group, context_settings=SETTINGS)
def audit() -> None:
    """Manage audit devices, and search and verify audit logs.

    \b
    Examples:
      holdfast audit enable file file_path=/var/log/holdfast/audit.log
      holdfast audit search -path=secret/data/billing/db
      holdfast audit verify /var/log/holdfast/audit.log
    """


audit.add_command(search)


@audit.command(cls=Command, context_settings=SETTINGS)
@click.argument("type_", metavar="TYPE", shell_complete=completers.plugins("audit"))
@click.argument("options", nargs=-1)
@click.option("--path", default="", metavar="PATH", help="Path of the audit device.  [default: the type]")
@click.option("--description", default="", metavar="TEXT", help="Human-readable description of the audit device.")
@click.option("--local", is_flag=True, hidden=True)  # no device is replicated
@pass_app
def enable(app: App, type_: str, options: tuple[str, ...], path: str, description: str, *, local: bool) -> None:
    """Enable an audit device on every node.

    From then on, a request is served only if at least one audit device records it.

    \b
    Examples:
      holdfast audit enable file file_path=/var/log/holdfast/audit.log rotate_bytes=100MiB rotate_max_files=20
      holdfast audit enable -path=second file file_path=/mnt/audit/{node_id}.log sync=true
    """
    device_options = named_values(options, "options as name=value", field="options")
    if len(device_options) < len(options):
        app.caution("an option is given twice, so its last value is used.")
    path = path.strip("/") or type_
    device = {"type": type_, "description": description, "options": device_options}
    app.write(f"sys/audit/{path}", device | ({"local": True} if local else {}))
    app.print_message(
        f"Enabled the {type_} audit device at {path}/ on every node.",
        vault=f"Success! Enabled the {type_} audit device at: {path}/",
    )


@audit.command(cls=Command, context_settings=SETTINGS)
@click.argument("path", shell_complete=completers.audit_devices)
@ignored_yes_option
@pass_app
def disable(app: App, path: str) -> None:
    """Disable an audit device on every node.

    \b
    Example:
      holdfast audit disable file
    """
    app.delete(f"sys/audit/{path.strip('/')}")
    app.print_message("Disabled.", vault=f"Success! Disabled audit device (if it was enabled) at: {path.strip('/')}/")


@audit.command(cls=Command, context_settings=SETTINGS)
@click.argument("path")
@click.argument("type_", metavar="TYPE")
@click.argument("options", nargs=-1)
@click.option("--description", default="", metavar="TEXT", help="Human-readable description of the audit device.")
@required_operation_token
@pass_app
def replace(
    app: App, path: str, type_: str, options: tuple[str, ...], description: str, dr_operation_token: str
) -> None:
    """Replace a failed audit device, using the unseal keys.

    A cluster whose audit devices have all failed rejects every token. This command takes an operation token instead,
    and replaces the device at PATH in one step.

    \b
    Example:
      holdfast audit replace -dr-operation-token=- socket file file_path=/var/log/holdfast/audit.log < token.txt
    """
    device_options = named_values(options, "options as name=value", field="options")
    device, path = {"type": type_, "description": description, "options": device_options}, path.strip("/")
    app.write(f"sys/recovery/audit/{path}", device | operation_token_parameter(dr_operation_token, required=True))
    app.print_message(f"Replaced the audit device at {path}/ on every node.")


@audit.command("list", cls=Command, context_settings=SETTINGS)
@click.option("--detailed", is_flag=True, help="Accepted for Vault compatibility; details are always shown.")
@pass_app
def list_(app: App, *, detailed: bool) -> None:
    """List the enabled audit devices.

    \b
    Examples:
      holdfast audit list
      holdfast audit list -format=json
    """
    devices = app.read("sys/audit")
    if app.follows(Difference.EMPTY_RESULT):
        from holdfast.client.cli.vault.audit import show_audit_devices

        show_audit_devices(app, devices, detailed=detailed)
        return
    rows = [
        [path, device["type"], " ".join(f"{k}={v}" for k, v in device["options"].items()), device["description"]]
        for path, device in devices.items()
    ]
    none = "No audit device is enabled, so requests are not logged. Enable one with `holdfast audit enable`."
    app.show(devices, lambda: table(["Path", "Type", "Options", "Description"], rows) if rows else none)


@audit.command("hash", cls=Command, context_settings=SETTINGS)
@click.argument("path", shell_complete=completers.audit_devices)
@click.argument("value")
@pass_app
def hash_(app: App, path: str, value: str) -> None:
    """Hash a value, to search for it in an audit log.

    PATH is the audit device. If VALUE is `-`, it is read from standard input or a hidden prompt.

    \b
    Example:
      grep "$(holdfast audit hash file -)" /var/log/holdfast/audit.log
    """
    parameters = app.data((f"input={value}",)).fields
    if value == "-":
        parameters = {
            "input": str(parameters["input"]).removesuffix("\n")
        }  # `echo` adds a newline, which would change the hash
    with app.client() as client:
        response = client.logical.write(f"sys/audit-hash/{path.strip('/')}", parameters)
    hashed = str((response.data or {}).get("hash", ""))
    app.show({"hash": hashed}, lambda: hashed)


@audit.command(cls=Command, context_settings=SETTINGS)
@click.argument("files", nargs=-1, required=True, type=click.Path(exists=True, dir_okay=False, path_type=Path))
@click.option("--offline", is_flag=True, help="Check only the hash chain; do not have the cluster verify the MACs.")
@click.option("--mixed", is_flag=True, help="Skip lines from other programs, as in a syslog file.")
@pass_app
def verify(app: App, files: tuple[Path, ...], offline: bool, mixed: bool) -> int:  # noqa: FBT001
    """Check that no audit log line was removed or changed.

    Pass rotated files together, in any order. Each line contains the hash of the previous line, and the cluster
    verifies the MAC of the last line, which authenticates the whole chain. Lines truncated from the end and files
    omitted before the first one cannot be detected. Lines from the syslog, socket and http devices carry a chain ID; a
    new chain starts each time a node opens the device. If the node has worker processes, pass their files too: a
    missing or truncated worker's chain is an error, unless it is older than all of that worker's lines.

    \b
    Examples:
      holdfast audit verify /var/log/holdfast/audit.log.00000001 /var/log/holdfast/audit.log
      holdfast audit verify /var/log/holdfast/audit.log /var/log/holdfast/audit.worker-*.log
      holdfast audit verify -mixed /var/log/auth.log
      holdfast audit verify -offline audit.log
    """
    chain = verify_files(files, mixed=mixed)
    if not offline and chain.signed_checkpoints:
        _verify_macs(app, chain)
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
    app.show(value, lambda: _format_result(chain, offline=offline))
    return EXIT_REMOTE if chain.problems else 0


def _verify_macs(app: App, chain: Chains) -> None:
    """Have the cluster verify the MACs, since only the cluster has the key."""
    with app.client() as client:
        for begin in range(0, len(chain.signed_checkpoints), 500):
            batch = chain.signed_checkpoints[begin : begin + 500]
            lines = [{"digest": digest, "mac": mac} for digest, mac, _ in batch]
            response = client.logical.write("sys/audit-verify", {"lines": lines}).data or {}
            for (_, _, where), valid in zip(batch, response.get("valid", []), strict=True):
                if not valid:
                    chain.problems.append(
                        f"{where}: this cluster did not write this line, or an earlier line was changed"
                    )


def _format_result(chain: Chains, *, offline: bool) -> str:
    if chain.problems:
        return "\n".join([*chain.problems, f"NOT VALID: {len(chain.problems)} problems in {chain.lines} lines."])
    if not chain.lines:
        return "The files contain no audit entries."
    text = f"Valid: {chain.lines} lines, none missing or changed."
    if chain.seq:
        text += f" Sequence numbers {chain.first_seq} to {chain.seq}."
        if chain.first_seq != 1:
            text += f" Lines 1 to {chain.first_seq - 1} are not in these files."
    for name, seen in chain.named.items():
        text += f"\n  {name}: {seen.first} to {seen.last}"
        if seen.first != 1:
            text += f"; 1 to {seen.first - 1} are not in these files"
        if name in chain.worker_chains and chain.worker_chains[name] is None:
            text += "; its length is not recorded, because the worker is running or was killed"
    for name in chain.earlier_chains:
        text += f"\n  {name}: not verified, because it ended before these files begin"
    if chain.named:
        text += "\n"
    if offline:
        text += " The MACs were not verified: anyone with write access to the files could have forged the chain."
    return text
