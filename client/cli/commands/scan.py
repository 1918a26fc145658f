"""`holdfast scan`: finds hard-coded secrets in files and suggests where to move them."""

import shlex
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.groups import SETTINGS, Command
from holdfast.client.cli.output.formats import plain, table, to_json
from holdfast.client.local_errors import LocalError
from holdfast.proto.errors import NotFound

if TYPE_CHECKING:
    from holdfast.client.scanning.scanner import Finding

EXIT_FOUND = 1
EXIT_SKIPPED = 3


@click.command(cls=Command, context_settings=SETTINGS)
@click.argument("paths", nargs=-1, type=click.Path(path_type=Path), metavar="PATH...", required=True)
@click.option(
    "--to",
    default="",
    metavar="PATH",
    help="Path prefix for the suggested `kv put` commands.  [default: secret/FOLDER]",
)
@click.option("--exclude", multiple=True, metavar="PATTERN", help="Skip files that match this pattern, e.g. 'tests/*'.")
@click.option("--ignored", is_flag=True, help="Also scan files that git ignores.")
@click.option("--extract", is_flag=True, help="Write one file's secrets to a pipe as JSON, for `kv put`.")
@pass_app
def scan(app: App, /, paths: tuple[Path, ...], to: str, exclude: tuple[str, ...], **switches: bool) -> int:
    """Find hard-coded secrets in files.

    Suggests commands that move them into Holdfast. Values are never shown. Lines with the comment `holdfast:allow` are
    skipped. Exit codes: 0 nothing found, 1 secrets found, 2 a path cannot be read, 3 nothing found but a text file was
    skipped, e.g. because it is not UTF-8.

    \b
    Examples:
      holdfast scan .
      holdfast scan -exclude='tests/*' -format=json src deploy
      holdfast scan -extract .env | holdfast kv put secret/myapp/env -
    """
    from holdfast.client.scanning.files import NOT_UTF8, Files
    from holdfast.client.scanning.scanner import findings, omitted_names

    files = Files(ignored=switches["ignored"], exclude=list(filter(None, exclude)))
    by_file: dict[str, list[Finding]] = {}
    omitted: list[str] = []
    scanned = 0
    for root in paths:
        try:
            for path, text in files.texts(root):
                scanned += 1
                if in_file := findings(text, str(path)):
                    by_file[str(path)] = in_file
                    omitted += omitted_names(text, str(path), in_file) if switches["extract"] else []
        except OSError as problem:
            raise NotFound(f"cannot read {root}: {problem.strerror}.") from None
    for path, reason in files.skipped.items():
        advice = "Save it as UTF-8" if reason == NOT_UTF8 else "Check it yourself"
        app.caution(f"{plain(str(path))} was not scanned, because it is {reason}. {advice}, or skip it with -exclude.")
    if switches["extract"]:
        if files.skipped:
            return EXIT_SKIPPED
        _extract(by_file)
        if omitted:
            app.caution(
                "these settings were not extracted, because they are marked as allowed or their values do not"
                f" look like secrets: {plain(', '.join(omitted))}."
            )
        return 0
    proposals = {name: _proposal(name, to) for name in by_file}
    left_out = dict(files.left_out)
    skipped = {str(path): reason for path, reason in files.skipped.items()}
    report = _as_json(by_file, proposals, scanned, left_out) | {"skipped": skipped}
    app.show(report, lambda: _as_text(by_file, proposals, scanned, left_out))
    if by_file:
        return EXIT_FOUND
    return EXIT_SKIPPED if skipped else 0


def _extract(data: Mapping[str, list[Finding]]) -> None:
    """Write one file's secrets to standard output, which must not be a terminal.

    Nothing is written if the value of any secret is ambiguous.
    """
    from holdfast.client.scanning.scanner import by_name

    if sys.stdout.isatty():
        raise LocalError(
            "-extract would print secrets to the terminal. Pipe them to `holdfast kv put PATH -`.", field="-extract"
        )
    if len(data) != 1:
        raise LocalError(
            f"-extract needs exactly one file that contains secrets, but found {len(data)}.", field="-extract"
        )
    ((file, found),) = data.items()
    problems = [
        f"  line {finding.line}, {plain(finding.name or finding.kind)}: {finding.ambiguity}"
        for finding in found
        if finding.active and finding.ambiguity
    ]
    if problems:
        advice = (
            "Correct these lines, or mark them with `holdfast:allow` and store their values with `holdfast kv patch`."
        )
        heading = f"nothing was extracted, because the value that a program reads from {plain(file)} is uncertain:"
        raise LocalError("\n".join([heading, *problems, advice]), field="-extract")
    if not (values := by_name(found)):
        raise LocalError(f"every secret in {plain(file)} is commented out or overridden.", field="-extract")
    click.echo(to_json(values))


def _proposal(file: str, to: str) -> str:
    """Return the pipeline that moves a file's secrets into Holdfast."""
    path = Path(file)
    base = to.strip("/") or f"secret/{Path.cwd().name}"
    inside = [part.strip(".") for part in path.parts if part.strip(".") and part != path.anchor]
    target = "/".join([base, *(inside if not path.is_absolute() else inside[-1:])])
    source = path.as_posix()  # a backslash would get single quotes, which cmd.exe does not remove
    return f"holdfast scan -extract {shlex.quote(source)} | holdfast kv put {shlex.quote(target)} -"


def _as_json(
    by_file: Mapping[str, list[Finding]], proposals: Mapping[str, str], scanned: int, left_out: Mapping[str, int]
) -> dict[str, Any]:
    return {
        "findings": [
            {
                "file": name,
                "line": finding.line,
                "column": finding.column,
                "kind": finding.kind,
                "name": finding.name,
                "value": finding.masked,
            }
            for name, in_file in by_file.items()
            for finding in in_file
        ],
        "proposals": proposals,
        "files": scanned,
        "left_out": left_out,
    }


def _as_text(
    by_file: Mapping[str, list[Finding]], proposals: Mapping[str, str], scanned: int, left_out: Mapping[str, int]
) -> str:
    rows = [
        (f"{name}:{finding.line}:{finding.column}", finding.kind, finding.name, finding.masked)
        for name, in_file in by_file.items()
        for finding in in_file
    ]
    skipped = "".join(f", {count:,} {why}" for why, count in sorted(left_out.items()))
    summary = f"{len(rows):,} found in {scanned:,} files{f'; skipped{skipped[1:]}' if skipped else ''}."
    if not rows:
        return summary
    moves = "\n".join(f"  {plain(line)}" for line in proposals.values())
    advice = (
        "Move them, remove them from the files, and rotate any that may have been exposed: git history retains them."
    )
    return "\n\n".join([table(("Place", "Kind", "Name", "Value"), rows), f"{summary} {advice}", moves])
