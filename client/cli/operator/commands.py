"""`holdfast operator`: cluster initialization, sealing and leadership."""

from __future__ import annotations

import base64
from dataclasses import replace
from typing import TYPE_CHECKING, Any

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.commands.status import status_facts, status_text
from holdfast.client.cli.differences import Difference
from holdfast.client.cli.flags import ignored_yes_option
from holdfast.client.cli.groups import SETTINGS, Group
from holdfast.client.cli.output.errors import EXIT_LOCAL, EXIT_REMOTE
from holdfast.client.cli.output.formats import Format, table
from holdfast.client.cluster_status import read_cluster_status
from holdfast.client.local_errors import LocalError
from holdfast.common.openpgp import dearmor
from holdfast.proto.errors import HoldfastError

if TYPE_CHECKING:
    from holdfast.client.operator_results import ClusterUnseal, InitResult
    from holdfast.client.sync import Client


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
        "strict-requests": "holdfast.client.cli.operator.strict_requests:strict_requests",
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
    if app.follows(Difference.OUTPUT):
        from holdfast.client.cli.vault import keys

        keys.initialize(app, key_shares, threshold, ",".join(pgp_keys), root_token_pgp_key, is_recovery=is_recovery)
        return
    if threshold > key_shares or (threshold == 1 and key_shares > 1):
        raise LocalError("-key-threshold must be between 2 and -key-shares, or 1 with a single share.", field="-t")
    with app.client() as client:
        if pgp_keys or root_token_pgp_key:
            result = _init_encrypted(client, key_shares, threshold, ",".join(pgp_keys), root_token_pgp_key)
            warnings = () if app.format is Format.TABLE else result.warnings  # in that format, they were printed
        else:
            result = client.sys.init(shares=key_shares, threshold=threshold)
            warnings = result.warnings
    for warning in warnings:
        app.caution(warning)
    value = {
        "unseal_keys": list(result.shares),
        "unseal_keys_b64": list(result.shares),  # Vault's field name; `operator unseal` accepts them unchanged
        "unseal_shares": len(result.shares),
        "unseal_threshold": threshold,
        "root_token": result.root_token,
        **({} if result.vault_mode is None else {"vault_mode": result.vault_mode}),
    }
    if is_recovery:
        value |= {
            "recovery_keys_b64": list(result.shares),
            "recovery_keys_shares": len(result.shares),
            "recovery_keys_threshold": threshold,
        }
    lines = [
        f"{'Recovery' if is_recovery else 'Unseal'} Key {number}: {share}"
        for number, share in enumerate(result.shares, 1)
    ]
    lines += ["", f"Initial Root Token: {result.root_token}", ""]
    lines.append(
        f"This is the only copy. Give each of the {len(result.shares)} keys to a different person, and store the"
        f" token securely.\nAny {threshold} of the keys unseal a node (holdfast operator unseal) after it is"
        " sealed or restarted.\nWithout them the data cannot be decrypted."
    )
    if result.vault_mode:
        lines += ["", "Vault mode is on."]
    elif result.vault_mode is not None:
        lines += [
            "",
            "Vault mode is off. For policies and tools written for Vault, see `holdfast operator vault-mode`.",
        ]
    app.show(value, lambda: "\n".join(lines))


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
    if app.follows(Difference.OUTPUT):
        from holdfast.client.cli.vault import node

        node.unseal(app, {"reset": True} if reset else {"key": share})
        return
    with app.client() as client:
        status = client.sys.unseal(share or "", reset=reset)
    app.show(status_facts(status), lambda: status_text(status))


def _unseal_cluster(app: App, share: str) -> None:
    app.command = "operator unseal -cluster"  # Vault has no such command
    with app.client() as client:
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
    if app.follows(Difference.REQUESTS):
        app.write("sys/seal")
    else:
        with app.client() as client:
            client.sys.seal()
    app.print_message("The node is sealed.", vault="Success! Vault is sealed.")


@operator.command("step-down", context_settings=SETTINGS)
@pass_app
def step_down(app: App) -> None:
    """Transfer leadership to another node.

    \b
    Example:
      holdfast operator step-down
    """
    if app.follows(Difference.OUTPUT):
        from holdfast.client.cli.vault import settings

        app.write("sys/step-down")
        click.echo(f"Success! Stepped down: {settings.server_address(app).origin}")
        return
    with app.client() as client:
        successor = client.sys.step_down()
    value: dict[str, Any] = {"new_leader_id": successor or None}
    text = f"{successor} is now the leader." if successor else "The leader stepped down; another node is being elected."
    app.show(value, lambda: text)


def _init_encrypted(client: Client, shares: int, threshold: int, key_files: str, token_key_file: str) -> InitResult:
    """Initialize the cluster, and return the OpenPGP messages in base64, as Vault does."""
    from holdfast.client.cli.operator.keys import read_key_files
    from holdfast.client.operator_results import InitResult

    parameters = {
        "secret_shares": shares,
        "secret_threshold": threshold,
        "pgp_keys": read_key_files(key_files),
        "root_token_pgp_key": "".join(read_key_files(token_key_file)),
    }
    response = client.logical.write("sys/init", parameters)
    created = response.data or {}
    return InitResult(
        shares=tuple(map(_on_one_line, created["keys"])),
        root_token=_on_one_line(created["root_token"]),
        warnings=tuple(response.warnings),
    )


def _on_one_line(text: str) -> str:
    packets = dearmor(text)
    return base64.b64encode(packets).decode() if packets else text


def _show_whether_initialized(app: App) -> int:
    """Print the result of `operator init -status` and return the exit code."""
    try:
        if app.follows(Difference.REQUESTS):
            initialized = app.vault_client(wrap_ttl_s=0).read("sys/init").body["initialized"]
        else:
            with app.client() as client:
                initialized = read_cluster_status(client).initialized
    except HoldfastError as error:
        app.print_error(error)
        return EXIT_LOCAL
    text = "The cluster is initialised." if initialized else "The cluster is not initialised: `holdfast operator init`."
    if app.follows(Difference.OUTPUT):
        app.show({"Initialized": initialized}, lambda: f"Vault is {'' if initialized else 'not '}initialized")
    else:
        app.show({"initialized": initialized}, lambda: text)
    return 0 if initialized else EXIT_REMOTE
