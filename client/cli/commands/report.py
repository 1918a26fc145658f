"""`holdfast report`: the access review of a KV folder."""

import sys
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from typing import Any

import click

from holdfast.client.access_review import PATH, fetch_review
from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.commands.audit_search import log_table, query_cluster, short_time, to_api_time, warn_of_gaps
from holdfast.client.cli.completion import completers
from holdfast.client.cli.groups import SETTINGS, Command
from holdfast.client.cli.input.times import FORMS
from holdfast.client.cli.output.formats import Format, plain
from holdfast.client.cli.output.progress import ProgressLine
from holdfast.client.cli.output.spreadsheet import encode_csv
from holdfast.client.local_errors import LocalError

_NAMES_IN_CELL = 5

_CSV_COLUMNS = (
    *("kind", "name", "usage", "stale", "created", "last_change", "last_read", "can_read", "read_by"),
    *("secrets", "policies", "period_start", "period_end", "complete"),
)

type _Data = Mapping[str, Any]


@click.command(cls=Command, context_settings=SETTINGS)
@click.argument("folder", shell_complete=completers.any_path)
@click.option("--since", metavar="TIME", callback=to_api_time, help=f"Start of the period: {FORMS}.  [default: 90d]")
@click.option(
    "--format", "format_", type=click.Choice([*map(str, Format), "csv"], case_sensitive=False), help="Output format."
)
@pass_app
def report(app: App, folder: str, since: str | None, format_: str | None) -> None:
    """Show who can read the secrets of a KV folder, who did, and what is unused.

    A secret is stale if its value was not changed in the period, and unused if it was not read. Where the audit log
    does not cover the period or a node, the answer is "unknown". Requires "sudo" on sys/access-analysis/folder and on
    sys/audit-search.

    \b
    Examples:
      holdfast report secret/shop/prod -since=90d
      holdfast report secret -format=csv > review.csv
    """
    if app.replaces_responses:
        raise LocalError("this command sends many requests, so it does not support -wrap-ttl.")
    is_csv = format_ == "csv"
    if format_:
        app.settings["format"] = "table" if is_csv else format_  # for warnings and errors too
    progress = ProgressLine()

    def show_progress(done: int, total: int | None) -> None:
        progress.print_message(f"Reviewed {done:,}{f' of {total:,}' if total else ''} secrets")

    try:
        review = fetch_review(partial(query_cluster, app, PATH), {"path": folder, "start": since}, show_progress)
    finally:
        progress.end()
    if is_csv:
        sys.stdout.buffer.write(encode_csv([_CSV_COLUMNS, *_list_csv_rows(review)]))
        sys.stdout.buffer.flush()
    else:
        app.show(review, lambda: _format_review(review))
    warn_of_gaps(app, review)
    for note in (*review["notes"], *_suggest_period(review)):
        app.caution(f"{note}.")
    if is_csv and not review["secrets"]:
        app.caution(f"no secret is stored at {plain(review['path'])}.")


def _format_review(review: _Data) -> str:
    secrets, grants = review["secrets"], review["grants"]
    title = f"{plain(review['path'])}, from {short_time(review['start'])} to {short_time(review['end'])}"
    if not secrets:
        return f"No secret is stored at this path. Searched {title}."
    rows = [
        [
            secret["path"],
            _describe_status(secret),
            short_time(secret["last_change"]),
            short_time(secret["last_read"]) if secret["last_read"] else secret["usage"].replace("unused", "none"),
            _shorten([_name_reader(reader) for reader in secret["read_by"]]),
            _shorten([_name_grant(grant) for grant in secret["can_read"]]),
        ]
        for secret in secrets
    ]
    parts = [
        f"Review of {title}",
        log_table(["Secret", "Status", "Last Change", "Last Read", "Read By", "Can Read"], rows),
    ]
    rows = [
        [
            grant["kind"],
            grant["namespace"] + grant["name"],
            grant["usage"],
            short_time(grant["last_read"]) if grant["last_read"] else "",
            grant["secrets"],
            " ".join(grant["policies"]),
        ]
        for grant in sorted(grants, key=lambda grant: grant["usage"] == "read")
    ]
    parts.append(log_table(["Grant", "Name", "Status", "Last Read", "Secrets", "Policies"], rows))
    stale = sum(secret["stale"] for secret in secrets)
    parts.append(f"Secrets: {_count(secrets)}; {stale:,} stale. Grants: {_count(grants)}.")
    if any(max(len(secret["can_read"]), len(secret["read_by"])) > _NAMES_IN_CELL for secret in secrets):
        parts.append("For all the names of each secret, add -format=csv or -format=json.")
    return "\n\n".join(parts)


def _suggest_period(review: _Data) -> list[str]:
    covered_since = max((gap["end"] for gap in review["gaps"]), default=review["end"])
    if covered_since >= review["end"]:
        return []
    return [f'the audit log is complete from {covered_since}: for an answer without "unknown", pass that to -since']


def _describe_status(secret: _Data) -> str:
    is_new = secret["new"] and secret["usage"] != "read"
    return f"{secret['usage']}{', stale' * secret['stale']}{', new' * is_new}"


def _count(items: Sequence[_Data]) -> str:
    counts = Counter(item["usage"] for item in items)
    return ", ".join(f"{count:,} {usage}" for usage, count in sorted(counts.items())) or "none"


def _shorten(names: Sequence[str]) -> str:
    more = len(names) - _NAMES_IN_CELL
    return ", ".join(names[:_NAMES_IN_CELL]) + (f" and {more:,} more" if more > 0 else "")


def _name_reader(reader: _Data) -> str:
    return f"{reader['name']} ({reader['count']}{', removed' * reader.get('removed', False)})"


def _name_grant(grant: _Data) -> str:
    kind = "" if grant["kind"] == "entity" else f"{grant['kind']} "
    return f"{kind}{grant['namespace']}{grant['name']}{' (conditional)' * (grant['access'] == 'conditional')}"


def _list_csv_rows(review: _Data) -> Iterator[list[str | int]]:
    """Yield a row for each secret and then for each grant. Each has the period, so that it can stand alone."""
    period = [short_time(review["start"]), short_time(review["end"]), "yes" if review["complete"] else "no"]
    for secret in review["secrets"]:
        times = [short_time(time) if (time := secret[name]) else "" for name in ("created", "last_change", "last_read")]
        names = "; ".join(map(_name_grant, secret["can_read"])), "; ".join(map(_name_reader, secret["read_by"]))
        stale = "yes" if secret["stale"] else "no"
        yield ["secret", secret["path"], secret["usage"], stale, *times, *names, "", "", *period]
    for grant in review["grants"]:
        about = grant["kind"], grant["namespace"] + grant["name"], grant["usage"]
        last_read = short_time(grant["last_read"]) if grant["last_read"] else ""
        yield [*about, "", "", "", last_read, "", "", grant["secrets"], " ".join(grant["policies"]), *period]
