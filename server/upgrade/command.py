"""`holdfastd upgrade-review`, which `holdfast operator upgrade-check` runs with JSON on standard input and output."""

import json
import sys
from pathlib import Path

import click


@click.group("upgrade-review", hidden=True)
def upgrade_review() -> None:
    """Apply this release's rules to the objects of an older cluster. Changes nothing."""


@upgrade_review.command()
@click.argument("config", type=click.Path(path_type=Path))
def node(config: Path) -> None:
    """Review a node's configuration, and the cluster's audit devices on this host."""
    from holdfast.server.upgrade.node import review_node

    click.echo(json.dumps(review_node(config, json.load(sys.stdin))))


@upgrade_review.command()
def paths() -> None:
    """List the paths of the mounts' objects that this release can review."""
    from holdfast.server.upgrade.objects import list_paths

    click.echo(json.dumps(list_paths(json.load(sys.stdin))))


@upgrade_review.command()
def objects() -> None:
    """Load the objects, and run this release's checks on them."""
    import asyncio

    import msgspec

    from holdfast.server.upgrade.objects import review_objects

    click.echo(json.dumps(msgspec.to_builtins(asyncio.run(review_objects(**json.load(sys.stdin))))))
