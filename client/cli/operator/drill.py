"""`holdfast operator drill`: reads what the configured cluster is like, and hands over to the chaos harness.

The harness gets numbers only. No address, token or certificate of the configured cluster goes to it, in its arguments
or in its environment.
"""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import click
import yaml

from holdfast import installation
from holdfast.client.cli.app import SETTINGS, App, Command, pass_app
from holdfast.client.config import lookup
from holdfast.client.durations import parse_duration
from holdfast.client.local_errors import LocalError
from holdfast.proto.errors import PermissionDenied, Unauthenticated, Unavailable

DRILL = "HOLDFAST_DRILL"
"""The variable that a drill's shell has: the folder of the drill."""

NODES_MAX = 9
"""So many nodes a drill may have on one machine."""

GRACE_S_MIN, GRACE_S_MAX = 5.0, 15.0
"""Nodes that share a busy machine would seal themselves sooner for nothing; nobody learns from waiting longer."""

LOOK_S_MAX = 10.0
"""So long a hint waits for the drill to look at its cluster, which takes a few seconds when nodes do not answer."""

_FOREIGN = ("HOLDFAST_", "VAULT_")


@click.command(cls=Command, context_settings=SETTINGS)
@click.argument("incident", required=False)
@click.argument("target", required=False, nargs=-1)
@click.option("--config", type=click.Path(), metavar="FILE", help="A node.yaml, for the nodes and what their seals do.")
@click.option("--nodes", type=click.IntRange(1, NODES_MAX), help="How many nodes.  [default: as the cluster has]")
@click.option("-n", "--key-shares", type=click.IntRange(1, 255), help="Unseal keys.  [default: as the cluster has]")
@click.option("-t", "--key-threshold", type=click.IntRange(1, 255), help="Keys that unseal.  [default: as it has]")
@click.option("--rehearse", is_flag=True, help="Have the runbook's steps done without people.")
@click.option("--hint", is_flag=True, help="In a drill: show the next step of the runbook.")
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
    """Practise an incident on a throw-away cluster, and see how long people take. Without a name: list the incidents.

    The cluster is made on this machine for the drill, with as many nodes and keys as the configured one has, and with
    keys, certificates and secrets of its own. The configured cluster is asked for these numbers and for nothing else;
    a drill cannot be held on a cluster that is there already. Commands may come on standard input.

    \b
    Examples:
      holdfast operator drill
      holdfast operator drill seal
      holdfast operator drill seal -config=/etc/holdfast/node.yaml
      holdfast operator drill node -nodes=3 -rehearse -format=json
      holdfast operator drill -hint
    """
    if target:
        raise LocalError(
            f"a drill is held on a cluster that it makes itself, never on {' '.join(target)}, and nothing was sent "
            "there. Leave the address out; -address=ADDRESS names a cluster whose size is copied.",
            field="target",
        )
    folder = app.environment.get(DRILL, "")
    if hint:
        click.echo(_next_step(folder), nl=False)
        return
    if folder and incident:
        raise LocalError("a drill is under way in this terminal; `exit` ends it.")
    if not installation.has_node():
        raise LocalError(
            f"only the client is installed here, and a drill runs nodes. {installation.how_to_install('server')}"
        )
    arguments = ["--format", app.format.value]
    if incident:
        given = {"nodes": nodes, "shares": key_shares, "threshold": key_threshold}
        shape = _shape(app, config, {name: value for name, value in given.items() if value is not None})
        arguments += [f"--{name}={value}" for name, value in shape.items()]
        arguments += [*(["--rehearse"] if rehearse else []), "--", incident]
    environment = {name: value for name, value in app.environment.items() if not name.startswith(_FOREIGN)}
    sys.stdout.flush()
    os.execve(sys.executable, [sys.executable, "-m", "holdfast.chaos.drills.main", *arguments], environment)  # noqa: S606


def _next_step(folder: str) -> str:
    if not folder:
        raise LocalError("no drill is under way in this terminal. `holdfast operator drill` lists the incidents.")
    asked_s = time.monotonic()
    try:
        while True:
            seen_s, _, text = Path(folder, "next-step").read_text().partition("\n")
            if float(seen_s) >= asked_s or time.monotonic() > asked_s + LOOK_S_MAX:
                return text
            time.sleep(0.05)  # the drill has yet to see what was typed just before
    except OSError:
        raise LocalError("the drill of this terminal has ended.") from None


def _shape(app: App, config: str | None, given: Mapping[str, Any]) -> dict[str, Any]:
    """What the drill's cluster has in common with the configured one: what was said, else what a node.yaml says, else
    what the cluster answers, else what a new cluster has."""
    settings = _of_file(Path(config)) if config else {}
    known = {**settings, **given}
    configured = bool(app.settings.get("addresses") or lookup(app.environment, "ADDR"))
    if configured and not {"nodes", "shares", "threshold"} <= set(known):
        known = {**_of_cluster(app), **known}
    known = {"nodes": 3, "shares": 5, "threshold": min(3, known.get("shares", 5)), **known}
    if known["threshold"] > known["shares"] or (known["threshold"] == 1 and known["shares"] > 1):
        raise LocalError("the threshold must be from 2 to the number of keys, or 1 with one key.", field="-t")
    return known


def _of_cluster(app: App) -> dict[str, Any]:
    """Asks only; nothing here changes anything."""
    try:
        with app.client(max_retries=0) as client:
            status = client.sys.seal_status()
            if not status.initialized:
                return {}
            try:
                nodes = len(client.raft.list_peers().peers)
            except (
                Unauthenticated,
                PermissionDenied,
                Unavailable,
            ):  # no token, or a sealed cluster: then as many as are named
                nodes = len(app.config().targets)
    except Unavailable as error:
        raise LocalError(
            f"the configured cluster cannot be asked how large it is ({error.message}) "
            "Say it: -nodes=3 -key-shares=5 -key-threshold=3"
        ) from None
    return {"nodes": min(nodes, NODES_MAX), "shares": status.shares, "threshold": status.threshold}


def _of_file(path: Path) -> dict[str, Any]:
    """Raises LocalError for a file that is no node's configuration."""
    try:
        content = yaml.safe_load(path.read_text())
        members = content.get("cluster", {}).get("initial_members") or []
        seal = content.get("seal") or {}
        grace_s = parse_duration(str(seal.get("quorum_loss_grace", "15s")), field="quorum_loss_grace").total_seconds()
        found: dict[str, Any] = {"grace-s": min(max(grace_s, GRACE_S_MIN), GRACE_S_MAX)}
        if members:
            found["nodes"] = min(len(members), NODES_MAX)
        if "on_quorum_return" in seal:
            found["on-quorum-return"] = str(seal["on_quorum_return"])
        if "seal_on_quorum_loss" in seal:
            found["seal-on-quorum-loss"] = bool(seal["seal_on_quorum_loss"])
    except OSError as problem:
        raise LocalError(f"{path} cannot be read: {problem.strerror}.", field="config") from None
    except (yaml.YAMLError, AttributeError, TypeError, UnicodeDecodeError):
        raise LocalError(
            f"{path} is not the configuration of a node; see `holdfastd --check-config`.", field="config"
        ) from None
    return found
