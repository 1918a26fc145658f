"""`holdfast operator raft join-token`: single-use tokens that add nodes, and the nodes that joined with them."""

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.flags import ignored_yes_option
from holdfast.client.cli.groups import SETTINGS, Group
from holdfast.client.cli.output.formats import table

_TOKENS, _NODES = "sys/join-token", "sys/join-node"


@click.group("join-token", cls=Group, context_settings=SETTINGS)
def join_token() -> None:
    """Create and revoke join tokens.

    Anyone who holds a join token can add one node to the cluster, until the token is used or expires.

    \b
    Examples:
      holdfast operator raft join-token create -ttl=30m -node-id=node-4
      holdfast operator raft join-token list
    """


@join_token.command(context_settings=SETTINGS)
@click.option("--ttl", default="1h", show_default=True, metavar="DURATION", help="Time until the join token expires.")
@click.option("--node-id", default="", metavar="ID", help="Restrict the token to this node ID.")
@click.option(
    "--host", "hosts", multiple=True, metavar="HOST", help="Restrict the token to a node at this host. Can be repeated."
)
@click.option("--non-voter", is_flag=True, help="Join as a non-voter, which replicates and serves but never votes.")
@click.option("--share-keys", is_flag=True, help="Allow members to send the root key to the node, to unseal it.")
@pass_app
def create(
    app: App,
    ttl: str,
    node_id: str,
    hosts: tuple[str, ...],
    non_voter: bool,  # noqa: FBT001
    share_keys: bool,  # noqa: FBT001
) -> None:
    """Create a join token.

    The token is shown only once; treat it like a password. Restrict it with -node-id and -host if you can, so that a
    stolen token cannot add any other node. The cluster must be able to sign certificates: see `holdfast operator pki
    import-ca`.

    \b
    Examples:
      holdfast operator raft join-token create
      holdfast operator raft join-token create -ttl=30m -node-id=node-4 -host=10.0.0.4
    """
    data = {
        "ttl": ttl,
        "node_id": node_id,
        "hosts": list(hosts),
        "voter": not non_voter,
        "share_keys": share_keys,
    }
    created = app.write(_TOKENS, data)
    app.show_data(dict(created), lambda: str(created["join_token"]))


@join_token.command("list", context_settings=SETTINGS)
@pass_app
def list_(app: App) -> None:
    """List the IDs and the status of join tokens.

    \b
    Example:
      holdfast operator raft join-token list
    """
    with app.grpc_client() as client:
        names = (client.logical.list(_TOKENS).data or {}).get("keys", [])
        tokens = [client.logical.read(f"{_TOKENS}/{name}").data or {} for name in names]
    rows = [[t["id"][:16], t["node_id"] or "any", t["expire_time"], t["used_by"] or "unused"] for t in tokens]
    app.show_data({"tokens": tokens}, lambda: table(["Id", "Node", "Expires", "Used By"], rows))


@join_token.command(context_settings=SETTINGS)
@click.argument("token_id", metavar="ID")
@pass_app
def revoke(app: App, token_id: str) -> None:
    """Revoke a join token by the ID that `list` shows.

    \b
    Example:
      holdfast operator raft join-token revoke 9f86d081884c7d65
    """
    with app.grpc_client() as client:
        names = (client.logical.list(_TOKENS).data or {}).get("keys", [])
        (name,) = [name for name in names if name.startswith(token_id)][:1] or [token_id]
        client.logical.delete(f"{_TOKENS}/{name}")
    app.print_message("Revoked the join token.")


@join_token.command(context_settings=SETTINGS)
@click.argument("node_id")
@click.option("--revoke", "withdraw", is_flag=True, help="Stop sending the root key to the node.")
@pass_app
def trust(app: App, node_id: str, withdraw: bool) -> None:  # noqa: FBT001
    """Allow members to send the root key to a node.

    Applies to nodes that joined with a join token.

    \b
    Example:
      holdfast operator raft join-token trust node-4
    """
    app.write(f"{_NODES}/{node_id}", {"share_keys": not withdraw})
    app.print_message(f"Members {'no longer' if withdraw else 'now'} send the root key to {node_id}.")


@join_token.command(context_settings=SETTINGS)
@click.argument("node_id")
@ignored_yes_option
@pass_app
def forget(app: App, node_id: str) -> None:
    """Allow a node ID to join with a token again.

    Remove the node that has this ID from the cluster first.

    \b
    Example:
      holdfast operator raft join-token forget node-4
    """
    app.delete(f"{_NODES}/{node_id}")
    app.print_message(f"A join token may be used for {node_id} again.")
