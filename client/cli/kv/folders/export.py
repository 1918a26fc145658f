"""`holdfast kv export`."""

import os
from collections.abc import Iterator
from contextlib import suppress

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.completion import completers
from holdfast.client.cli.data_files import format_of
from holdfast.client.cli.data_files.folder_document import Entry, format_document
from holdfast.client.cli.doubtful import Reaction, report_doubtful
from holdfast.client.cli.flags import mount_option
from holdfast.client.cli.groups import SETTINGS, Command
from holdfast.client.cli.input.paths import PathUse
from holdfast.client.cli.kv.folders.folder import Current, Folder, open_folder, process
from holdfast.client.cli.kv.folders.report import Report, Result, Status, attempting
from holdfast.client.cli.kv.output_file import create_output
from holdfast.client.cli.migrate.termination import Terminated, raising_on_termination
from holdfast.client.cli.output.formats import Format, plain
from holdfast.client.local_errors import ApprovalRequired, LocalError
from holdfast.proto.errors import FailedPrecondition, NotFound, PermissionDenied

_WRAPPER_KEYS = ("value", "value_base64")
"""The only key of a secret that AWS and Azure clients read as a plain string, or as bytes."""


@click.command(cls=Command, context_settings=SETTINGS)
@click.argument("path", shell_complete=completers.kv_paths)
@click.argument("file", type=click.Path(allow_dash=True, readable=False))
@click.option("--force", is_flag=True, help="Replace FILE if it exists and the export is complete.")
@mount_option
@pass_app
def export(app: App, path: str, file: str, force: bool, mount: str) -> int:  # noqa: FBT001
    """Export a folder as one JSON or YAML document.

    The document maps the path of each secret below PATH to its current data. FILE gets mode 0600, and is YAML if its
    name ends in .yaml or .yml. With -, the document goes to standard output, as -format selects. Denied secrets are
    named, and the exit code is then 2.

    \b
    Examples:
      holdfast kv export secret/myapp myapp.json
      holdfast kv export -format=yaml secret/myapp -
    """
    if format_of(file) == "env":
        raise LocalError("a folder does not fit a .env file. Use a name that ends in .json or .yaml.", field="file")
    report = Report(app, "export", "Exported", "without a current value", [], is_plan_shown=True)
    with open_folder(app, mount, path, PathUse.LIST) as folder:
        entries = _read_entries(app, folder, report.results)
        if file == "-":
            for text in format_document(entries, "yaml" if app.format is Format.YAML else "json"):
                click.echo(text.encode(), nl=False)
            app.print_target()
            click.echo(report.format(preview=False), err=True)
        else:
            try:
                with raising_on_termination():  # or the partial file would remain
                    _save(report, format_document(entries, format_of(file)), file, force=force)
            except Terminated as ended:
                return -int(ended.args[0])
            report.show(preview=False)
    report.require_complete()
    return 0


def _save(report: Report, texts: Iterator[str], file: str, *, force: bool) -> None:
    with create_output(file, force=force) as output:
        output.file.writelines(text.encode() for text in texts)
        replaces = os.path.exists(os.path.expanduser(file))
        if replaces and (failures := report.having(Status.FAILED)):
            report.app.print_target()
            click.echo("\n".join(failure.format() for failure in failures), err=True)
            error = ApprovalRequired if all(failure.is_held for failure in failures) else FailedPrecondition
            raise error(
                f"the export is incomplete, so {file} was not replaced. Correct the causes, or choose another file."
            )
        if replaces and not report.having(Status.DONE):
            report_doubtful(
                report.app,
                f"no secret in the folder has a current value, so an empty document replaces {file}",
                "export to a new file to keep the previous export",
                Reaction.CONFIRM,
            )
        output.sync()
        output.keep()


def _read_entries(app: App, folder: Folder, results: list[Result]) -> Iterator[Entry]:
    """Yield the secrets that have a value, and add the result of each path to `results`."""
    ambiguous: list[str] = []

    def read(name: str) -> tuple[Result, Entry | None]:
        with attempting(Result(folder.locate(name).path, "export", Status.SKIPPED)) as result:
            current = folder.read(name)
            if current.data is not None:
                if _resembles_wrapper(folder, name, current):
                    ambiguous.append(result.path)
                result.status = Status.DONE
                return result, Entry(name, current.data)
        return result, None

    names, failures = folder.walk(app)
    results += failures
    for result, entry in process(read, names, "Exported", len(names)):
        results.append(result)
        if entry is not None:
            yield entry
    for path in sorted(ambiguous):
        app.caution(
            f"after an import, AWS and Azure clients would get the only value of {plain(path)}, not its JSON. To keep"
            " that, use `holdfast kv copy`."
        )


def _resembles_wrapper(folder: Folder, name: str, current: Current) -> bool:
    """Return whether a secret is JSON text that looks like the wrapper of a string or a file: `{"value": "x"}`."""
    data = current.data or {}
    value = next((data[key] for key in _WRAPPER_KEYS if key in data), None)
    if not folder.location.versioned or len(data) != 1 or not isinstance(value, str):
        return False
    with suppress(PermissionDenied, NotFound):  # the data was read, so the export has it
        stored = folder.client.logical.read(folder.locate(name).api_path("data"), {"details": True}).data or {}
        return bool(stored["metadata"]["version"] == current.version and stored.get("text", value) != value)
    return False
