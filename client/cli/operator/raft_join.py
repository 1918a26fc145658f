"""`holdfast operator raft join -join-token=...`: make this machine a node. The work is that of `holdfastd join`."""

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
    ("--join-token", "TOKEN", "On the new machine: the join token; @FILE, or - for standard input."),
    ("--config-dir", "DIR", "Where node.yaml and the certificates are written.  [default: /etc/holdfast]"),
    ("--data-dir", "DIR", "Where the node will keep its data.  [default: /var/lib/holdfast]"),
    ("--bind", "HOST", "The host to listen on.  [default: as dialled]"),
    ("--metrics-bind", "ADDRESS", "The port of metrics and health."),
)


def joining_options(command: F) -> F:
    """The options that go with a join token."""
    for name, metavar, text in reversed(_OPTIONS):
        command = click.option(name, default="", metavar=metavar, help=text)(command)
    return command


def become_node(app: App, node_id: str, cluster_address: str, api_address: str, options: Mapping[str, str]) -> NoReturn:
    """Hand over to `holdfastd join`."""
    if app.format is Format.YAML:
        raise LocalError("join answers as a table or as JSON with -join-token.", field="-format")
    if not options["join_token"].startswith(("-", "@")):
        app.warn("the join token is on the command line, where others can see it. Use -join-token=@FILE or =-.")
    arguments = ["join", "--node-id", node_id, "--cluster-address", cluster_address, "--api-address", api_address]
    for name, value in options.items():
        if value:
            arguments += [f"--{name.replace('_', '-')}={value}"]
    run_node([*arguments, "--format", str(app.format)])


def how_to_join(address: str) -> str:
    """What to type instead of Vault's `operator raft join https://NODE`, which has a new node ask to be let in.
    address: host:port of the API of a node that is no member as far as could be asked."""
    host, _, port = address.rpartition(":")
    return (
        f"nothing was joined: {address} is not known as a member, and a Holdfast node does not ask to be let in; the"
        f" cluster takes it in. Make a join token, with -address of a member (once before that:"
        f" `holdfast operator pki import-ca`):\n"
        f"  holdfast operator raft join-token create -node-id=NODE > join.txt\n"
        f"and on the new machine, here for {host}:\n"
        f"  holdfast operator raft join NODE {host}:8201 {host}:{port} -join-token=@join.txt\n"
        f"For a node that runs with a node.yaml and certificates of this cluster already, ask a member instead:\n"
        f"  holdfast operator raft join NODE {host}:8201 {host}:{port}"
    )
