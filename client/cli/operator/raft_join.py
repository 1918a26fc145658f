"""`holdfast operator raft join -join-token=...`: sets up this machine as a node by delegating to `holdfastd join`."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, NoReturn, TypeVar

import click

from holdfast.client.cli.app import App
from holdfast.client.cli.output import Format
from holdfast.client.cli.server import run_node
from holdfast.client.local_errors import LocalError

F = TypeVar("F", bound=Callable[..., Any])

_OPTIONS = (
    ("--join-token", "TOKEN", "Join token, used on the new machine. Accepts @FILE, or - for standard input."),
    ("--config-dir", "DIR", "Directory to write node.yaml and the certificates to.  [default: /etc/holdfast]"),
    ("--data-dir", "DIR", "Data directory of the new node.  [default: /var/lib/holdfast]"),
    ("--bind", "HOST", "Host that the new node listens on.  [default: the host in its addresses]"),
    ("--metrics-bind", "ADDRESS", "Listen address for metrics and health checks."),
)


def joining_options(command: F) -> F:
    """Add the options for joining with a token."""
    for name, metavar, text in reversed(_OPTIONS):
        command = click.option(name, default="", metavar=metavar, help=text)(command)
    return command


def become_node(app: App, node_id: str, cluster_address: str, api_address: str, options: Mapping[str, str]) -> NoReturn:
    """Replace this process with `holdfastd join`."""
    if app.format is Format.YAML:
        raise LocalError("-join-token supports only the table and json formats.", field="-format")
    if not options["join_token"].startswith(("-", "@")):
        app.warn("the join token is on the command line, where other users can see it. Use -join-token=@FILE or =-.")
    arguments = ["join", "--node-id", node_id, "--cluster-address", cluster_address, "--api-address", api_address]
    for name, value in options.items():
        if value:
            arguments += [f"--{name.replace('_', '-')}={value}"]
    run_node([*arguments, "--format", str(app.format)])


def how_to_join(address: str) -> str:
    """Return the instructions that replace Vault's `operator raft join https://NODE`.

    address: the API host:port of a node that is not known to be a member.
    """
    host, _, port = address.rpartition(":")
    return (
        f"nothing was joined: {address} is not a known member. Unlike in Vault, the cluster adds a node; the"
        " node does not request to join. Create a join token with -address set to a member (this requires"
        " `holdfast operator pki import-ca` once):\n  holdfast operator raft join-token create -node-id=NODE"
        f" > join.txt\nThen run on the new machine, {host}:\n  holdfast operator raft join NODE {host}:8201"
        f" {host}:{port} -join-token=@join.txt\nIf the node already runs with a node.yaml and this cluster's"
        f" certificates, send this to a member instead:\n  holdfast operator raft join NODE {host}:8201"
        f" {host}:{port}"
    )
