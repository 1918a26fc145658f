"""`holdfast operator drill`: reads the size of the configured cluster and starts the chaos harness.

The harness receives only numbers. Neither its arguments nor its environment contain an address, token or certificate of
the configured cluster.
"""

import os
import sys
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import click
import yaml

from holdfast import installation
from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.groups import SETTINGS, Command
from holdfast.client.cluster_status import read_cluster_status
from holdfast.client.config import lookup
from holdfast.client.durations import parse_duration
from holdfast.client.local_errors import LocalError
from holdfast.client.system import require_unix
from holdfast.common.text_files import decode_text
from holdfast.common.yaml_loader import load_yaml
from holdfast.proto.errors import PermissionDenied, Unauthenticated, Unavailable

DRILL = "HOLDFAST_DRILL"
"""The environment variable that holds the drill's directory in a drill shell."""

NODES_MAX = 9
"""The maximum number of nodes in a drill, which runs on one machine."""

GRACE_S_MIN, GRACE_S_MAX = 5.0, 15.0
"""Bounds of the quorum-loss grace period. A shorter one seals nodes spuriously on a busy machine; a longer one only
adds waiting.
"""

LOOK_S_MAX = 10.0
"""How long -hint waits for the drill to inspect its cluster, which takes seconds when nodes are unresponsive."""

_FOREIGN = ("HOLDFAST_", "VAULT_")


@click.command(cls=Command, context_settings=SETTINGS)
@click.argument("incident", required=False)
@click.argument("target", required=False, nargs=-1)
@click.option(
    "--config", type=click.Path(), metavar="FILE", help="A node.yaml to copy the node count and seal settings from."
)
@click.option(
    "--nodes", type=click.IntRange(1, NODES_MAX), help="Number of nodes.  [default: the configured cluster's]"
)
@click.option(
    "-n",
    "--key-shares",
    type=click.IntRange(1, 255),
    help="Number of unseal keys.  [default: the configured cluster's]",
)
@click.option(
    "-t",
    "--key-threshold",
    type=click.IntRange(1, 255),
    help="Number of keys required to unseal.  [default: the configured cluster's]",
)
@click.option("--rehearse", is_flag=True, help="Run the runbook's steps automatically.")
@click.option("--hint", is_flag=True, help="During a drill, show the next step of the runbook.")
@pass_app
def drill(
    app: App,
    incident: str | None,
    target: tuple[str, ...],
    config: str | None,
    nodes: int | None,
    key_shares: int | None,
    key_threshold: int | None,
    rehearse: bool,  # noqa: FBT001
    hint: bool,  # noqa: FBT001
) -> None:
    """Practise an incident on a disposable cluster.

    Measures how long the recovery takes. Without INCIDENT, lists the available incidents.

    The drill creates a local cluster with its own keys, certificates and secrets. It has as many nodes and unseal keys
    as the configured cluster, which is queried only for those numbers. A drill never runs on an existing cluster.
    Commands can be supplied on standard input.

    \b
    Examples:
      holdfast operator drill
      holdfast operator drill seal
      holdfast operator drill seal -config=/etc/holdfast/node.yaml
      holdfast operator drill node -nodes=3 -rehearse -format=json
      holdfast operator drill -hint
    """
    require_unix("a drill")
    if target:
        raise LocalError(
            f"a drill runs only on a cluster that it creates, never on {' '.join(target)}; nothing was sent"
            " there. Omit the address, or use -address=ADDRESS to copy that cluster's size.",
            field="target",
        )
    folder = app.environment.get(DRILL, "")
    if hint:
        click.echo(_next_step(folder), nl=False)
        return
    if folder and incident:
        raise LocalError("a drill is already running in this terminal; `exit` ends it.")
    if not installation.has_node():
        raise LocalError(
            f"only the client is installed here, and a drill runs nodes. {installation.how_to_install('server')}"
        )
    arguments = ["--format", app.format.value]
    if incident:
        flags = {"nodes": nodes, "shares": key_shares, "threshold": key_threshold}
        shape = _shape(app, config, {name: value for name, value in flags.items() if value is not None})
        arguments += [f"--{name}={value}" for name, value in shape.items()]
        arguments += [*(["--rehearse"] if rehearse else []), "--", incident]
    environment = {name: value for name, value in app.environment.items() if not name.startswith(_FOREIGN)}
    environment["PYTHONSAFEPATH"] = "1"  # neither the drill nor its nodes import files from the current directory
    sys.stdout.flush()
    os.execve(sys.executable, [sys.executable, "-m", "holdfast.chaos.drills.main", *arguments], environment)  # noqa: S606


def _next_step(folder: str) -> str:
    if not folder:
        raise LocalError("no drill is running in this terminal. `holdfast operator drill` lists the incidents.")
    asked_s = time.monotonic()
    try:
        while True:
            seen_s, _, text = Path(folder, "next-step").read_text().partition("\n")
            if float(seen_s) >= asked_s or time.monotonic() > asked_s + LOOK_S_MAX:
                return text
            time.sleep(0.05)  # the drill has not yet seen the effect of the last command
    except OSError:
        raise LocalError("the drill of this terminal has ended.") from None


def _shape(app: App, config: str | None, arguments: Mapping[str, Any]) -> dict[str, Any]:
    """Return the drill cluster's settings. Precedence: flags, node.yaml, the configured cluster, defaults."""
    settings = _shape_from_file(Path(config)) if config else {}
    shape = {**settings, **arguments}
    configured = bool(app.settings.get("addresses") or lookup(app.variables, "ADDR") or app.context)
    if configured and not {"nodes", "shares", "threshold"} <= set(shape):
        shape = {**_shape_from_cluster(app), **shape}
    shape = {"nodes": 3, "shares": 5, "threshold": min(3, shape.get("shares", 5)), **shape}
    if shape["threshold"] > shape["shares"] or (shape["threshold"] == 1 and shape["shares"] > 1):
        raise LocalError("-key-threshold must be between 2 and -key-shares, or 1 with a single share.", field="-t")
    return shape


def _shape_from_cluster(app: App) -> dict[str, Any]:
    """Read the number of nodes, shares and the threshold from the configured cluster."""
    try:
        with app.grpc_client() as client:
            status = read_cluster_status(client)
            if not status.initialized:
                return {}
            try:
                nodes = len(client.raft.list_peers().peers)
            except (
                Unauthenticated,
                PermissionDenied,
                Unavailable,
            ):  # no token, or a sealed cluster: count the configured addresses
                nodes = len(app.config().targets)
    except Unavailable as error:
        raise LocalError(
            f"cannot read the size of the configured cluster ({error.message}) Specify it: -nodes=3"
            " -key-shares=5 -key-threshold=3"
        ) from None
    return {"nodes": min(nodes, NODES_MAX), "shares": status.shares, "threshold": status.threshold}


def _shape_from_file(path: Path) -> dict[str, Any]:
    """Read the drill settings from a node.yaml. Raises LocalError if the file is invalid."""
    try:
        content = load_yaml(decode_text(path.read_bytes(), path, LocalError))
        members = content.get("cluster", {}).get("initial_members") or []
        seal = content.get("seal") or {}
        grace_s = parse_duration(str(seal.get("quorum_loss_grace", "15s")), field="quorum_loss_grace").total_seconds()
        settings: dict[str, Any] = {"grace-s": min(max(grace_s, GRACE_S_MIN), GRACE_S_MAX)}
        if members:
            settings["nodes"] = min(len(members), NODES_MAX)
        if "on_quorum_return" in seal:
            settings["on-quorum-return"] = str(seal["on_quorum_return"])
        if "seal_on_quorum_loss" in seal:
            settings["seal-on-quorum-loss"] = bool(seal["seal_on_quorum_loss"])
    except OSError as problem:
        raise LocalError(f"cannot read {path}: {problem.strerror}.", field="config") from None
    except yaml.YAMLError, AttributeError, TypeError:
        raise LocalError(
            f"{path} is not a valid node configuration; see `holdfastd --check-config`.", field="config"
        ) from None
    return settings
