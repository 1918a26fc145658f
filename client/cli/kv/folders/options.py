"""The flags with which `kv delete`, `kv undelete` and `kv destroy` work on a folder."""

from collections.abc import Mapping, Sequence
from typing import Any

import click

from holdfast.client.cli.app import App
from holdfast.client.cli.differences import Difference
from holdfast.client.cli.input.times import FORMS
from holdfast.client.local_errors import LocalError

recursive_option = click.option("--recursive", is_flag=True, help="Apply to every secret below the folder PATH.")
permanent_option = click.option(
    "--permanent", is_flag=True, help="With -recursive, confirm that data is lost permanently. -yes does not."
)
since_option = click.option(
    "--since", metavar="TIME", help=f"With -recursive, undelete only what was deleted since this time: {FORMS}."
)


def is_recursive(app: App, versions: Sequence[object], flags: Mapping[str, Any]) -> bool:
    """Return whether the command is for a folder. Raises LocalError for flags that do not fit together."""
    if not flags["recursive"]:
        for name in ("preview", "permanent", "since"):
            if flags.get(name) not in (None, False):
                raise LocalError(f"-{name} needs -recursive. Nothing was done.", field=name)
        return False
    if app.follows(Difference.REQUESTS):
        raise LocalError("Vault's command has no -recursive here. Use `holdfast` for a folder.", field="recursive")
    if versions:
        raise LocalError("each secret has its own versions. Omit either -versions or -recursive.", field="versions")
    return True
