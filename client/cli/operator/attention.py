"""`holdfast operator attention`: overdue revocations and rotations, and objects near their expiry."""

from collections.abc import Mapping, Sequence

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.groups import SETTINGS, Command
from holdfast.client.cli.output.formats import table


@click.command(cls=Command, context_settings=SETTINGS)
@click.option("--prefix", default="", metavar="PATH", help="Report only on paths that begin with this.")
@pass_app
def attention(app: App, prefix: str) -> None:
    """List what is overdue or about to expire.

    Lists overdue revocations and rotations with their last error, fallbacks in use, and secrets, keys and CAs that
    expire within 30 days, in this namespace and below. The token needs read on sys/attention, and sees only what it may
    list.

    \b
    Examples:
      holdfast operator attention
      holdfast operator attention -prefix=pki/ -format=json
    """
    items: list[Mapping[str, str]] = []
    warnings: list[str] = []
    after = ""
    with app.client() as client:
        while True:
            response = client.logical.read("sys/attention", {"prefix": prefix, "after": after})
            page = response.data or {}
            warnings += response.warnings
            items += page["items"]
            if not (after := page["next"]):
                break
    items.sort(key=lambda item: (item["due"], item["path"]))
    app.show({"items": items} | ({"warnings": warnings} if warnings else {}), lambda: _format(items))


def _format(items: Sequence[Mapping[str, str]]) -> str:
    if not items:
        return "Nothing that this token may list needs attention."
    rows = [
        [
            item["path"],
            item["kind"],
            item["reason"],
            item["due"] and item["due"].partition(".")[0] + "Z",
            ": ".join(filter(None, (item["detail"], item["last_error"]))),
        ]
        for item in items
    ]
    return table(["Path", "Kind", "Reason", "Due", "Details"], rows)
