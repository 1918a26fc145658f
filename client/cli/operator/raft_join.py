"""`holdfast operator raft join -join-token=...`: sets up this machine as a node by delegating to `holdfastd join`."""

from collections.abc import Callable, Mapping
from typing import Any, NoReturn

import click

from holdfast.client.cli.app import App
from holdfast.client.cli.commands.server import run_node
from holdfast.client.cli.output.formats import Format
from holdfast.client.local_errors import LocalError

_OPTIONS = (
    ("--join-token", "TOKEN", "Join token, used on the new machine. Accepts @FILE, or - for standard input."),
    ("--config-dir", "DIR", "Directory to write node.yaml and the certificates to.  [default: /etc/holdfast]"),
    ("--data-dir", "DIR", "Data directory of the new node.  [default: /var/lib/holdfast]"),
    ("--bind", "HOST", "Host that the new node listens on.  [default: the host in its addresses]"),
    ("--metrics-bind", "ADDRESS", "Listen address for metrics and health checks."),
)


def joining_options[F: Callable[..., Any]](command: F) -> F:
    """Add the options for joining with a token."""
    for name, metavar, text in reversed(_OPTIONS):
        command = click.option(name, default="", metavar=metavar, help=text)(command)
    return command


def become_node(app: App, node_id: str, cluster_address: str, api_address: str, options: Mapping[str, str]) -> NoReturn:
    """Replace this process with `holdfastd join`."""
    if app.format is Format.YAML:
        raise LocalError("-join-token supports only the table and json formats.", field="-format")
    if not options["join_token"].startswith(("-", "@")):
        app.warn_on_terminal(
            "the join token is on the command line, where other users can see it. Use -join-token=@FILE or =-."
        )
    arguments = ["join", "--node-id", node_id, "--cluster-address", cluster_address, "--api-address", api_address]
    for name, value in options.items():
        if value:
            arguments += [f"--{name.replace('_', '-')}={value}"]
    run_node([*arguments, "--format", str(app.format)])


def how_to_join(node_id: str, address: str, member: str) -> str:
    """Return the instructions that replace Vault's `operator raft join https://NODE`.

    node_id, address: the ID and the API host:port of the node that is to join.
    member: the API address of a member.
    """
    host = address.rpartition(":")[0]
    join = f"holdfast operator raft join {node_id} {host}:8201 {address}"
    return (
        f"nothing was joined: {address} is not a known member. Unlike in Vault, the cluster adds a node; the"
        " node does not request to join. If the node already runs with this cluster's certificates, run this, with"
        f" its cluster port in place of 8201:\n  {join} -address={member}\nOtherwise create a join token (this requires"
        " `holdfast operator pki import-ca` once):\n  holdfast operator raft join-token create"
        f" -node-id={node_id} -address={member} > join.txt\nThen run on the new machine, {host}:\n"
        f"  {join} -join-token=@join.txt"
    )
