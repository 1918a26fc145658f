"""`holdfast operator raft`: cluster membership."""

from dataclasses import asdict
from typing import TYPE_CHECKING

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.completion import completers
from holdfast.client.cli.dialects.raft import raft_dialect
from holdfast.client.cli.flags import ignored_yes_option
from holdfast.client.cli.groups import SETTINGS, Group
from holdfast.client.cli.operator.raft_autopilot import autopilot
from holdfast.client.cli.operator.raft_join import become_node, how_to_join, joining_options
from holdfast.client.cli.operator.raft_join_token import join_token
from holdfast.client.cli.operator.raft_recover import recover
from holdfast.client.cli.operator.snapshot import snapshot
from holdfast.client.cli.output.formats import pairs
from holdfast.client.config import parse_address
from holdfast.client.local_errors import LocalError
from holdfast.proto.errors import HoldfastError

if TYPE_CHECKING:
    from holdfast.client.operator_results import ReplicaState


CLUSTER_PORT = 8201
"""The default port for node-to-node traffic."""


@click.group(cls=Group, context_settings=SETTINGS)
def raft() -> None:
    """Manage the Raft cluster and its snapshots.

    \b
    Example:
      holdfast operator raft list-peers
    """


raft.add_command(recover)
raft.add_command(join_token)


@raft.command(context_settings=SETTINGS)
@click.argument("node_id")
@click.argument("cluster_address", required=False, metavar="CLUSTER_ADDRESS")
@click.argument("api_address", required=False, metavar="API_ADDRESS")
@click.option("--force", is_flag=True, help="Add the node even if its cluster address is not reachable yet.")
@joining_options
@pass_app
def join(
    app: App, /, node_id: str, cluster_address: str | None, api_address: str | None, *, force: bool, **options: str
) -> None:
    """Add a node to the cluster.

    NODE_ID and the addresses must match the new node's node.yaml. The node becomes a voter once it has caught up.

    Unlike in Vault, this request goes to the cluster (-address), not to the new node. Vault's form `join https://NODE`
    only reports whether that node is a member, and how to add it if not.

    With -join-token, run the command on the new machine instead; only the token is needed. The node's private key is
    generated there, and its certificate, the CA and node.yaml are written to -config-dir.

    \b
    Examples:
      holdfast operator raft join node-4 10.0.0.4:8201 10.0.0.4:8200
      holdfast operator raft join node-4 10.0.0.4:8201 10.0.0.4:8200 -join-token=@join.txt
    """
    if cluster_address is None or api_address is None:
        if "://" in node_id:
            _handle_vault_style_join(app, node_id)
            return
        raise click.UsageError("Specify the new node's ID, cluster address and API address.")
    cluster_address, api_address = parse_address(cluster_address, CLUSTER_PORT), parse_address(api_address)
    if options["join_token"]:
        if force:
            raise click.UsageError("-force cannot be combined with -join-token.")
        become_node(app, node_id, cluster_address, api_address, options)
    unused = next((name for name, value in options.items() if value), None)
    if unused is not None:
        raise click.UsageError(f"-{unused.replace('_', '-')} requires -join-token.")
    with app.grpc_client() as client:
        index = client.raft.join(node_id, cluster_address=cluster_address, api_address=api_address, force=force)
    app.show(
        {"data": {"node_id": node_id, "index": index}},
        lambda: f"{node_id} joined. It becomes a voter once it has caught up. Unseal it so that it can serve requests.",
    )


def _handle_vault_style_join(app: App, url: str) -> None:
    """Handle Vault's `join https://NODE`: succeed for a member, and otherwise raise LocalError with instructions."""
    address = parse_address(url)
    with app.grpc_client() as client:
        status = client.sys.seal_status()
        if not status.initialized:  # as in Vault, the request went to the new node, and the URL names a member
            raise LocalError(how_to_join(status.node_id, app.config().targets[0], address), field="node_id")
        try:
            peers = client.raft.list_peers().peers
        except HoldfastError as error:
            raise LocalError(
                f"nothing was joined: {status.node_id} already belongs to a cluster, whose members cannot be listed:"
                f" {error.message}"
            ) from None
    member_id = next((peer.node_id for peer in peers if parse_address(peer.api_address) == address), None)
    if member_id is None:
        raise LocalError(how_to_join("NODE", address, app.config().targets[0]), field="node_id")
    text = f"{member_id} at {address} is a member of this cluster. There is nothing to do."
    app.show_data({"node_id": member_id, "joined": True}, lambda: text)


@raft.command("list-peers", context_settings=SETTINGS)
@pass_app
def list_peers(app: App) -> None:
    """List the cluster members, as seen by the leader.

    \b
    Examples:
      holdfast operator raft list-peers
      holdfast operator raft list-peers -format=json
      holdfast operator members
    """
    raft_dialect(app).show_peers()


@raft.command("remove-peer", context_settings=SETTINGS)
@click.argument("node_id", shell_complete=completers.peers)
@click.option(
    "--force",
    is_flag=True,
    help="Remove even the last unsealed voter, or if writes then stall until other nodes catch up.",
)
@ignored_yes_option
@pass_app
def remove_peer(app: App, node_id: str, *, force: bool) -> None:
    """Permanently remove a node from the cluster.

    The removal is rejected if the remaining voters have no healthy majority. Start them, or remove the dead nodes
    first. Removing the last voter that is unsealed and ready needs -force.

    \b
    Example:
      holdfast operator raft remove-peer node-4
    """
    raft_dialect(app).remove_peer(node_id, force=force)


raft.add_command(snapshot)
raft.add_command(autopilot)


@raft.command(context_settings=SETTINGS)
@pass_app
def replica(app: App) -> None:
    """Show a node's state digests, to compare replicas.

    Queries the node at the first address, sealed or not, and needs no token. Two nodes at the same applied index must
    show the same digests.

    \b
    Example:
      holdfast operator raft replica -address=node-1.example.org:8200
    """
    with app.grpc_client() as client:
        state = client.raft.replica_state()
    app.show_data({**asdict(state), "differing": list(state.differing)}, lambda: _replica_text(state))


def _replica_text(state: ReplicaState) -> str:
    rows: dict[str, object] = {
        "Node": state.node_id,
        "Applied Index": state.applied_index,
        "State Digest": state.state_digest,
        "Log Digest": state.log_digest,
        "Compared Up To": state.compared_index or "not yet",
        "Scrubbed Up To": state.scrubbed_index or "not yet",
    }
    if state.history_id:
        rows["History ID"] = state.history_id
    if state.differing:
        rows["Differs From"] = ", ".join(state.differing)
    return pairs(rows)
