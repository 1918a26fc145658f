"""`holdfast operator`: cluster initialization, sealing and leadership."""

from dataclasses import replace
from typing import TYPE_CHECKING, Any

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.commands.status import status_facts, status_text
from holdfast.client.cli.dialects.node import node_dialect
from holdfast.client.cli.flags import ignored_yes_option
from holdfast.client.cli.groups import SETTINGS, Group
from holdfast.client.cli.output.errors import EXIT_LOCAL, EXIT_REMOTE
from holdfast.client.cli.output.formats import table
from holdfast.client.local_errors import LocalError
from holdfast.proto.errors import HoldfastError

if TYPE_CHECKING:
    from holdfast.client.operator_results import ClusterUnseal


@click.group("operator", cls=Group, context_settings=SETTINGS)
def operator() -> None:
    """Initialize, unseal and administer the cluster.

    \b
    Examples:
      holdfast operator init
      holdfast operator unseal
      holdfast operator raft list-peers
    """


operator.add_later(
    {
        "attention": "holdfast.client.cli.operator.attention:attention",
        "capacity": "holdfast.client.cli.operator.capacity:capacity",
        "diagnose": "holdfast.client.cli.operator.diagnose:diagnose",
        "upgrade-check": "holdfast.client.cli.operator.upgrade_check:upgrade_check",
        "drill": "holdfast.client.cli.operator.drill:drill",
        "inconsistency": "holdfast.client.cli.operator.inconsistency:inconsistency",
        "drill-state": "holdfast.client.cli.operator.drill_state:drill_state",
        "vault-mode": "holdfast.client.cli.operator.vault_mode:vault_mode",
        "feature-level": "holdfast.client.cli.operator.feature_level:feature_level",
        "generate-root": "holdfast.client.cli.operator.keys:generate_root",
        "members": "holdfast.client.cli.operator.raft:list_peers",  # Vault's name
        "key-status": "holdfast.client.cli.operator.rotate:key_status",
        "pki": "holdfast.client.cli.operator.pki:pki",
        "purge-hold": "holdfast.client.cli.operator.purge_hold:purge_hold",
        "raft": "holdfast.client.cli.operator.raft:raft",
        "replication": "holdfast.client.cli.operator.replication:replication",
        "rekey": "holdfast.client.cli.operator.keys:rekey",
        "unseal-keys": "holdfast.client.cli.operator.unseal_keys:unseal_keys",
        "rotate": "holdfast.client.cli.operator.rotate:rotate",
        "rotate-config": "holdfast.client.cli.operator.rotate:rotate_config",
        "seal-provider": "holdfast.client.cli.operator.seal_provider:seal_provider",
    }
)


@operator.command(context_settings=SETTINGS)
@click.option(
    "-n",
    "--key-shares",
    type=click.IntRange(1, 255),
    default=5,
    show_default=True,
    help="Number of key shares to generate.",
)
@click.option(
    "-t", "--key-threshold", type=click.IntRange(1, 255), help="Number of key shares required to unseal.  [default: 3]"
)
@click.option(
    "--status", is_flag=True, help="Only report whether the cluster is initialized. Exit code: 0 yes, 2 no, 1 error."
)
@click.option(
    "--pgp-keys",
    multiple=True,
    metavar="FILES",
    help="PGP public key files to encrypt the unseal keys to, one per key.",
)
@click.option("--root-token-pgp-key", default="", metavar="FILE", help="PGP public key to encrypt the root token to.")
@click.option(
    "--recovery-shares",
    type=click.IntRange(1, 255),
    help="Like -key-shares, for an auto-unseal provider: the keys are printed as recovery keys.",
)
@click.option("--recovery-threshold", type=click.IntRange(1, 255), help="Like -key-threshold, for recovery keys.")
@click.option("--recovery-pgp-keys", multiple=True, metavar="FILES", help="Like -pgp-keys, for recovery keys.")
@click.option("--stored-shares", type=int, expose_value=False, hidden=True, help="No effect, as in Vault.")
@pass_app
def init(
    app: App,
    key_shares: int,
    key_threshold: int | None,
    *,
    status: bool,
    pgp_keys: tuple[str, ...],
    root_token_pgp_key: str,
    recovery_shares: int | None,
    recovery_threshold: int | None,
    recovery_pgp_keys: tuple[str, ...],
) -> None:
    """Initialize a new cluster.

    Generates the cluster's keys, and prints the only copy of the unseal keys and the root token. A cluster can be
    initialized only once.

    \b
    Examples:
      holdfast operator init
      holdfast operator init -key-shares=1 -key-threshold=1
      holdfast operator init -key-shares=2 -key-threshold=2 -pgp-keys=ann.asc,bob.asc
      holdfast operator init -status
    """
    if status:
        click.get_current_context().exit(_show_whether_initialized(app))
    is_recovery = bool(recovery_shares or recovery_threshold or recovery_pgp_keys)
    if is_recovery and pgp_keys:
        raise LocalError("there is one set of keys, so use -recovery-pgp-keys with the other -recovery flags.")
    if is_recovery:
        key_shares = recovery_shares or 5
        key_threshold = recovery_threshold
        pgp_keys = recovery_pgp_keys
    threshold = min(3, key_shares) if key_threshold is None else key_threshold
    node_dialect(app).initialize(key_shares, threshold, ",".join(pgp_keys), root_token_pgp_key, is_recovery=is_recovery)


@operator.command(context_settings=SETTINGS)
@click.argument("share", required=False)
@click.option("--reset", is_flag=True, help="Discard the unseal keys entered so far.")
@click.option("--cluster", is_flag=True, help="Unseal every node, not just this one.")
@pass_app
def unseal(app: App, share: str | None, reset: bool, cluster: bool) -> None:  # noqa: FBT001
    """Enter one unseal key.

    Omit the key for a hidden prompt, or pass - to read it from standard input.

    With -cluster, once the threshold is reached this node unseals itself and every node that it can reach. Enter all
    keys with -cluster on the same node, which may already be unsealed. The exit code is 2 if a node remains sealed.

    \b
    Examples:
      holdfast operator unseal
      holdfast operator unseal - < key-1
      holdfast operator unseal -cluster
      holdfast operator unseal -reset
    """
    if reset and share is not None:
        raise LocalError("-reset cannot be combined with a key.", field="-reset")
    if reset and cluster:
        raise LocalError("-reset cannot be combined with -cluster.", field="-reset")
    if not reset:
        share = app.key_share(share)
    if cluster:
        _unseal_cluster(app, share or "")
        return
    node_dialect(app).unseal(share)


def _unseal_cluster(app: App, share: str) -> None:
    app.command = "operator unseal -cluster"  # Vault has no such command
    with app.grpc_client() as client:
        ceremony = client.sys.unseal_cluster(share)
    app.show(_ceremony_facts(ceremony), lambda: _ceremony_text(ceremony))
    only_this_node = not (ceremony.done or ceremony.status.nonce)
    if only_this_node or not all(member.unsealed for member in ceremony.members):
        click.get_current_context().exit(EXIT_REMOTE)


def _ceremony_facts(ceremony: ClusterUnseal) -> dict[str, Any]:
    members = [
        {"node_id": m.node_id, "unsealed": m.unsealed, "already": m.already, "reason": m.reason or None}
        for m in ceremony.members
    ]
    return {**status_facts(ceremony.status), "cluster_done": ceremony.done, "members": members}


def _ceremony_text(ceremony: ClusterUnseal) -> str:
    if ceremony.status.nonce and not ceremony.done:
        more = ceremony.status.threshold - ceremony.status.progress
        return (
            f"{status_text(replace(ceremony.status, next_step=''))}\n\nMore keys are needed to unseal the"
            f" cluster. Enter {more} more on this node: `holdfast operator unseal -cluster`."
        )
    status = status_text(ceremony.status)
    if not ceremony.done:
        return f"{status}\n\nOnly this node was unsealed, because one of the keys was entered without -cluster."
    outcomes = {True: "unsealed", False: "still sealed"}
    rows = [(m.node_id, "already unsealed" if m.already else outcomes[m.unsealed], m.reason) for m in ceremony.members]
    return f"{status}\n\n{table(('Node', 'Outcome', 'Reason'), rows)}"


@operator.command(context_settings=SETTINGS)
@ignored_yes_option
@pass_app
def seal(app: App) -> None:
    """Seal the node.

    The node discards its keys and serves no requests until it is unsealed. It continues to replicate.

    \b
    Example:
      holdfast operator seal
    """
    node_dialect(app).seal()


@operator.command("step-down", context_settings=SETTINGS)
@pass_app
def step_down(app: App) -> None:
    """Transfer leadership to another node.

    \b
    Example:
      holdfast operator step-down
    """
    node_dialect(app).step_down()


def _show_whether_initialized(app: App) -> int:
    """Print the result of `operator init -status` and return the exit code."""
    node = node_dialect(app)
    try:
        initialized = node.is_initialized()
    except HoldfastError as error:
        app.print_error(error)
        return EXIT_LOCAL
    node.show_initialized(initialized=initialized)
    return 0 if initialized else EXIT_REMOTE
