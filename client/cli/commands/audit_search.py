"""`holdfast audit search`, and what the commands that read the audit log share."""

from collections.abc import Callable, Mapping, Sequence
from datetime import UTC, datetime
from typing import Any

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.groups import SETTINGS, Command
from holdfast.client.cli.input.times import FORMS, parse_time
from holdfast.client.cli.output.formats import plain, table, timestamp
from holdfast.client.cli.output.names import added_name

_SEARCH_S_MAX = 25.0
"""The longest time for which the cluster searches."""

_BAR_WIDTH = 40

_OUTCOMES = ("success", "denied", "error", "unknown")


def period_options[F: Callable[..., Any]](default: str) -> Callable[[F], F]:
    """Add the options -start and -end to a command. default: the length of the period if -start is omitted."""
    start = click.option(
        "--start", metavar="TIME", callback=to_api_time, help=f"Start of the period: {FORMS}.  [default: {default}]"
    )
    end = click.option(
        "--end", metavar="TIME", callback=to_api_time, help="End of the period, in the same forms.  [default: now]"
    )
    return lambda command: start(end(command))


def to_api_time(_context: click.Context, option: click.Parameter, text: str | None) -> str | None:
    """Resolve a time in this machine's zone. A duration is left to the node, whose clock dates the audit log."""
    from holdfast.common.times import parse_ago

    if not text:
        return None
    moment = parse_time(text, datetime.now(UTC), field=f"-{option.name}")
    return timestamp(moment) if parse_ago(text) is None else text


def query_cluster(app: App, path: str, parameters: Mapping[str, Any]) -> dict[str, Any]:
    """Send a search or an analysis that ends within -timeout, and return its data. Unset parameters are omitted."""
    timeout_s = app.config().timeout_s
    request = {name: value for name, value in parameters.items() if value not in (None, "")}
    request["timeout"] = f"{min(0.8 * timeout_s, _SEARCH_S_MAX):.3f}s"
    with app.client(attempt_timeout_s=timeout_s) as client:  # a node that is still searching has not failed
        return client.logical.write(path, request).data or {}


def warn_of_gaps(app: App, response: Mapping[str, Any]) -> None:
    """Print a warning for each node and period that a search did not cover."""
    for gap in response["gaps"]:
        period = f"from {short_time(gap['start'])} to {short_time(gap['end'])}"
        app.caution(f"not covered: {gap['node'] or 'all nodes'} {period}: {gap['message']}")


def short_time(time: str) -> str:
    """Remove the fraction of a second from an audit log time."""
    return f"{time[:19]}Z"


def log_table(headings: Sequence[str], rows: Sequence[Sequence[object]]) -> str:
    """Format a table with one line per row. Clients choose what the log contains, so line breaks are escaped."""
    return table(headings, [[plain(cell).replace("\n", "\\n").replace("\t", "\\t") for cell in row] for row in rows])


@click.command(cls=Command, context_settings=SETTINGS)
@period_options("24h")
@click.option(
    "--path", metavar="PATH", help='Path or folder, such as secret/app/db. A trailing "*" matches any suffix.'
)
@click.option("--operation", metavar="NAME", help="Operation, such as read or update, or the name of an event.")
@click.option("--outcome", type=click.Choice(_OUTCOMES), help="Outcome of the request.")
@click.option("--person", metavar="NAME", help="Name or email address of the caller, as reports show it.")
@click.option("--entity-id", metavar="ID", help="ID of the caller's entity.")
@click.option("--display-name", metavar="NAME", help="Display name of the caller's token, such as userpass-ann.")
@click.option("--accessor", metavar="ACCESSOR", help="Accessor of the caller's token, or its hash from an entry.")
@click.option("--remote-address", metavar="ADDRESS", help="IP address of the client, or a CIDR block.")
@click.option("--request-id", metavar="ID", help="ID of the request.")
@click.option(
    "--type", type=click.Choice(["response", "request", "event", "any"]), help="Type of entry.  [default: response]"
)
@click.option("--recursive/--no-recursive", default=True, help="Include child namespaces.  [default: true]")
@click.option("--node", metavar="ID", help="Search only this node.")
@click.option("--device", metavar="PATH", help="File audit device to search.  [default: the oldest]")
@click.option("--limit", type=int, metavar="N", help="Maximum number of entries, or of groups.  [default: 100]")
@click.option("--cursor", metavar="CURSOR", help="Continue with the page that a previous search named.")
@click.option("--full", is_flag=True, help="Include each entry's whole log line. Use with -format=json.")
@click.option(
    "--buckets", type=int, metavar="N", help="Count the entries in up to N intervals instead of listing them."
)
@click.option(
    "--group-by",
    metavar="FIELD,...",
    help="Count the entries by these fields instead of listing them: namespace, path, operation, outcome, error,"
    " entity_id, display_name, accessor, remote_address, node.",
)
@pass_app
def search(app: App, /, **parameters: Any) -> None:
    """Search the audit log of all nodes, newest entries first.

    Reads the files of a file audit device. Each node or period that could not be searched is reported as a warning.
    Requires "sudo" on sys/audit-search.

    \b
    Examples:
      holdfast audit search -path=secret/data/billing/db -start=168h
      holdfast audit search -person=carol@example.com
      holdfast audit search -outcome=denied -group-by=display_name,path
      holdfast audit search -remote-address=10.1.0.0/16 -buckets=24
    """
    if parameters["buckets"] or parameters["group_by"]:
        parameters |= {"limit": 0, "group_limit": parameters["limit"]}
    result = query_cluster(app, "sys/audit-search", parameters)
    app.show(result, lambda: _format_result(result))
    for note in result.get("notes", ()):
        app.caution(f"{note}.")
    warn_of_gaps(app, result)


def _format_result(result: Mapping[str, Any]) -> str:
    if result["total"] is None:
        parts = [_format_entries(result["entries"]) if result["entries"] else f"No entries found. {_searched(result)}"]
        if result["next_cursor"]:
            parts.append(f"For older entries, add: -start={result['start']} -cursor={result['next_cursor']}")
        return "\n\n".join(parts)
    parts = [_format_histogram(result["histogram"]["buckets"])] if result["histogram"] else []
    if groups := result["groups"]:
        fields = [name for name in groups[0] if name not in ("count", "first", "last", "readable_name")]
        rows = [[group["count"], *(group[name] for name in fields), short_time(group["last"])] for group in groups]
        headings = ["Count", *(name.replace("_", " ").capitalize() for name in fields), "Last"]
        parts.append(_table_with_names(headings, rows, groups))
    more = " Not all groups are shown." if result["groups_truncated"] else ""
    searched = "" if result["total"] else f" {_searched(result)}"
    return "\n\n".join([*parts, f"Total: {result['total']}.{more}{searched}"])


def _searched(result: Mapping[str, Any]) -> str:
    paths = plain(result.get("path", "the log") or "all paths")
    if person := result.get("person"):
        paths += f" for {plain(person['readable_name'] or person['id'])}"
    return f"Searched {paths}, from {short_time(result['start'])} to {short_time(result['end'])}."


def _format_entries(entries: Sequence[Mapping[str, Any]]) -> str:
    rows = [
        [
            short_time(entry["time"]),
            entry["node"],
            entry["display_name"],
            entry["remote_address"],
            entry["operation"],
            entry["namespace"] + entry["path"],
            entry["error"] or {"request": "authorized", "event": "event"}.get(entry["type"], "success"),
        ]
        for entry in entries
    ]
    return _table_with_names(["Time", "Node", "Caller", "Address", "Operation", "Path", "Outcome"], rows, entries)


def _table_with_names(headings: list[str], rows: list[list[Any]], items: Sequence[Mapping[str, Any]]) -> str:
    """Format a table, with the callers' readable names if they add something. They come last, so no column moves."""
    names = [item.get("readable_name", "") for item in items]
    if not any(added_name(item.get("display_name", ""), name) for item, name in zip(items, names, strict=True)):
        return log_table(headings, rows)
    return log_table([*headings, "Name"], [[*row, name] for row, name in zip(rows, names, strict=True)])


def _format_histogram(buckets: Sequence[Mapping[str, Any]]) -> str:
    totals = [sum(bucket.get(outcome, 0) for outcome in _OUTCOMES) for bucket in buckets]
    largest = max(totals, default=0) or 1
    rows = [
        [
            short_time(bucket["time"]),
            *(bucket.get(name, 0) for name in _OUTCOMES),
            "#" * -(-total * _BAR_WIDTH // largest),
        ]
        for bucket, total in zip(buckets, totals, strict=True)
    ]
    return table(["From", "Success", "Denied", "Error", "Unknown", ""], rows)
