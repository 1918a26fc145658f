"""`holdfastd join`: adds this machine to a running cluster with a join token."""

import json
import sys
from pathlib import Path

import click

from holdfast.common.text_files import decode_text
from holdfast.proto.errors import InvalidArgument


@click.command()
@click.option("--join-token", required=True, metavar="TOKEN", help="The join token; @FILE, or - for standard input.")
@click.option("--node-id", required=True, metavar="ID", help="The new node's id, which must never have been used.")
@click.option(
    "--cluster-address",
    required=True,
    metavar="ADDRESS",
    help="The address at which other nodes reach this node, host:port.",
)
@click.option(
    "--api-address", required=True, metavar="ADDRESS", help="The address at which clients reach this node, host:port."
)
@click.option("--bind", default="", metavar="HOST", help="The host to listen on.  [default: the host of each address]")
@click.option(
    "--metrics-bind", default="", metavar="ADDRESS", help="The address for metrics and health checks, host:port."
)
@click.option(
    "--config-dir",
    type=click.Path(file_okay=False, path_type=Path),
    default=Path("/etc/holdfast"),
    show_default=True,
    metavar="DIR",
    help="The folder to write node.yaml, the key and the certificates to.",
)
@click.option(
    "--data-dir",
    type=click.Path(file_okay=False, path_type=Path),
    default=Path("/var/lib/holdfast"),
    show_default=True,
    metavar="DIR",
    help="The node's data folder.",
)
@click.option("--format", "style", type=click.Choice(["table", "json"]), default="table", show_default=True)
def join(
    join_token: str,
    node_id: str,
    cluster_address: str,
    api_address: str,
    bind: str,
    metrics_bind: str,
    config_dir: Path,
    data_dir: Path,
    style: str,
) -> None:
    """Join this machine to a running cluster with a join token.

    The node's private key is generated locally and never leaves this machine. The cluster signs the node's certificate
    and adds it as a member. node.yaml gets the cluster's settings without credentials, and the command lists what
    you must supply before you start the node.

    \b
    Example:
      holdfastd join --join-token @join.txt --node-id node-4 \\
        --cluster-address 10.0.0.4:8201 --api-address 10.0.0.4:8200
    """
    from holdfast.server.join import client
    from holdfast.server.join.join_token import decode

    wanted = client.JoinSettings(node_id, config_dir, data_dir, cluster_address, api_address, bind, metrics_bind)
    index = client.join(decode(_read_argument(join_token)), wanted, say=lambda text: click.echo(text, err=True))
    if style == "json":
        data = {"node_id": node_id, "index": index, "config_file": str(wanted.config_file)}
        click.echo(json.dumps({"data": data}, indent=2))
        return
    click.echo(
        f"{node_id} is a member (index {index}). Start it, and unseal it once it has caught up:\n"
        f"  holdfastd --config {wanted.config_file}"
    )


def _read_argument(text: str) -> str:
    if text == "-":
        return decode_text(sys.stdin.buffer.readline(), "standard input", InvalidArgument)
    if text.startswith("@"):
        try:
            return decode_text(Path(text[1:]).read_bytes(), text[1:], InvalidArgument)
        except OSError:
            raise InvalidArgument(f"{text[1:]} cannot be read", field="join-token") from None
    return text
