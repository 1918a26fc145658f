"""`holdfast kv import`. It reads the document twice, to compare and to write, and keeps only digests in between."""

import hashlib
import io
import os
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, BinaryIO

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.completion import completers
from holdfast.client.cli.data_files.folder_document import Entry, read_document, sort_keys
from holdfast.client.cli.flags import mount_option, yes_option
from holdfast.client.cli.groups import SETTINGS, Command
from holdfast.client.cli.kv.folders.folder import Folder, open_folder, process
from holdfast.client.cli.kv.folders.report import CHANGED, Report, Result, Status, attempting, showing_if_unfinished
from holdfast.client.cli.kv.folders.retention import Retention
from holdfast.client.cli.kv.pages import preview_option
from holdfast.client.cli.kv.paths import short_path_hint
from holdfast.client.local_errors import LocalError
from holdfast.common import json_codec

_PIPE_BYTES_MAX = 256 * 1024 * 1024
"""A pipe cannot be read twice, and secrets are not written to disk, so its document stays in memory."""

_PATH_BYTES_MAX = 1024


@dataclass(slots=True)
class _Plan:
    """A secret's result, and what the preview saw."""

    name: str
    result: Result
    new_digest: bytes
    old_digest: bytes = b""
    version: int = 0


@click.command("import", cls=Command, context_settings=SETTINGS)
@click.argument("path", shell_complete=completers.kv_paths)
@click.argument("file", type=click.Path(allow_dash=True, readable=False))
@preview_option
@click.option("--show-values", is_flag=True, help="Show the old and new values of the keys that differ.")
@click.option("--prune", is_flag=True, help="Confirm that new versions may push old ones beyond max_versions.")
@click.option("--overwrite", is_flag=True, help="On KV version 1, permanently replace the secrets that differ.")
@mount_option
@yes_option
@pass_app
def import_(app: App, /, path: str, file: str, mount: str, **flags: bool) -> None:
    """Import a JSON or YAML document into a folder.

    FILE has the format of `kv export`, and - is standard input. Each secret that differs gets a new version, unless it
    changes after the preview. Other secrets are not touched. On a terminal, the differences are shown and must be
    confirmed. To resume an interrupted import, run the command again.

    \b
    Examples:
      holdfast kv import -preview secret/myapp myapp.json
      holdfast kv import secret/myapp myapp.json
    """
    source = "standard input" if file == "-" else file
    with _open_document(file) as document, open_folder(app, mount, path) as folder:
        if hint := short_path_hint(folder.location):
            app.caution(hint)
        importer = _Importer(app, folder, overwrites=flags["overwrite"], shows_values=flags["show_values"])
        plans = list(process(importer.compare, read_document(document, source), "Compared", None))
        report = Report(app, "import", "Imported", "unchanged", [plan.result for plan in plans])
        if not flags["preview"] and (changes := report.having(Status.PLANNED)):
            loss = _describe_loss(folder, changes)
            has_flag = flags["prune"] or not folder.location.versioned  # only -overwrite plans a loss there
            report.confirm(yes=flags["yes"], loss=loss, flag="-prune", has_flag=has_flag)
            with showing_if_unfinished(lambda: report.show(preview=False)):
                writes = _find_writes(read_document(document, source), plans, source)
                for _ in process(importer.write, writes, "Imported", len(changes)):
                    pass
    report.show(preview=flags["preview"])
    report.require_complete()


@contextmanager
def _open_document(name: str) -> Iterator[BinaryIO]:
    with ExitStack() as stack:
        file: BinaryIO
        try:
            path = Path(os.path.expanduser(name))
            file = sys.stdin.buffer if name == "-" else stack.enter_context(path.open("rb"))
            if name == "-" or not file.seekable():
                file = _read_pipe(file)
        except OSError as problem:
            raise LocalError(f"cannot read {name}: {problem.strerror}.", field="file") from None
        yield file


def _read_pipe(pipe: BinaryIO) -> BinaryIO:
    content = io.BytesIO()
    while chunk := pipe.read(json_codec.DATA_BYTES_MAX):
        content.write(chunk)
        if content.tell() > _PIPE_BYTES_MAX:
            raise LocalError("the piped document is larger than 256 MiB. Import it from a file.", field="file")
    return content


def _find_writes(entries: Iterator[Entry], plans: list[_Plan], source: str) -> Iterator[tuple[_Plan, Entry]]:
    """Yield the planned writes with their data. Raises LocalError if the document is no longer the previewed one."""
    for plan in plans:
        entry = next(entries, None)
        if entry is None or (entry.name, _digest(entry.data)) != (plan.name, plan.new_digest):
            raise LocalError(f"{source} changed after the preview. Run the command again.", field="file")
        if plan.result.status is Status.PLANNED:
            yield plan, entry


def _describe_loss(folder: Folder, changes: list[Result]) -> str:
    if not folder.location.versioned:
        replaced = sum(change.action == "update" for change in changes)
        return f"This permanently replaces {replaced} of the secrets." if replaced else ""
    prunes = [change.facts["prunes"] for change in changes]
    if None in prunes:
        return (
            "This may permanently remove old versions. To name them, the token needs read on"
            f" {folder.location.mount}/config and on the secrets' metadata."
        )
    count = sum(map(len, prunes))
    return f"This permanently removes {count} old version{'' if count == 1 else 's'}." if count else ""


class _Importer:
    """Compares and writes single secrets."""

    def __init__(self, app: App, folder: Folder, *, overwrites: bool, shows_values: bool) -> None:
        self._folder = folder
        self._overwrites = overwrites
        self._shows_values = shows_values
        self._retention = Retention(app, folder)

    def compare(self, entry: Entry) -> _Plan:
        """Plan the import of a secret. Raises LocalError if the mount cannot store it."""
        location = self._folder.locate(entry.name)
        if len(location.api_path("metadata").encode()) > _PATH_BYTES_MAX:
            raise LocalError(f"the path {location.path} is too long. Shorten it.", field="data")
        if not (entry.data or location.versioned):
            raise LocalError(f"{location.path} has no keys, which KV version 1 requires. Remove it.", field="data")
        plan = _Plan(entry.name, Result(location.path, "write"), _digest(entry.data))
        with attempting(plan.result) as result:
            current = self._folder.read(entry.name)
            plan.version = current.version
            plan.old_digest = _digest(current.data)
            if plan.old_digest == plan.new_digest:
                result.status = Status.SKIPPED
                return plan
            result.action = "update" if current.version else "create"
            self._describe_keys(result, current.data or {}, entry.data)
            if location.versioned:
                if current.version and current.data is None:
                    result.description += f"; version {current.version} is deleted or destroyed"
                _describe_prunes(result, self._retention.predict(entry.name) if current.version else [])
            elif current.version and not self._overwrites:
                result.fail(f"it differs ({result.description}), and version 1 has no history. Add -overwrite")
        return plan

    def write(self, write: tuple[_Plan, Entry]) -> None:
        """Write a secret, unless it changed after the preview."""
        plan, entry = write
        location = self._folder.locate(entry.name)
        client = self._folder.client
        with attempting(plan.result) as result:
            # Check-and-set misses a deletion and a recreated secret, and version 1 has none.
            if (plan.version or not location.versioned) and (
                _digest(self._folder.read(entry.name).data) != plan.old_digest
            ):
                result.fail(CHANGED)
                return
            if location.versioned:
                client.kv.put(location.name, entry.data, cas=plan.version, mount=location.mount)
            else:
                client.logical.write(location.path, entry.data)
            result.status = Status.DONE

    def _describe_keys(self, result: Result, old: dict[str, Any], new: dict[str, Any]) -> None:
        added = sorted(new.keys() - old.keys())
        changed = sorted(key for key in old.keys() & new.keys() if _spell(old[key]) != _spell(new[key]))
        removed = sorted(old.keys() - new.keys())
        result.facts.update(added=added, changed=changed, removed=removed)
        if self._shows_values:
            result.facts["old"] = {key: old[key] for key in changed + removed}
            result.facts["new"] = {key: new[key] for key in added + changed}
        words = []
        for sign, keys in (("+", added), ("~", changed), ("-", removed)):
            for key in keys:
                values = [_spell(data[key]) for data in (old, new) if self._shows_values and key in data]
                words.append(f"{sign}{key}={' -> '.join(values)}" if values else f"{sign}{key}")
        result.description = " ".join(words)


def _describe_prunes(result: Result, prunes: list[int] | None) -> None:
    result.facts["prunes"] = prunes
    if prunes is None:
        result.description += "; may drop old versions"
    elif prunes:
        result.description += f"; drops version{'s' if len(prunes) > 1 else ''} {', '.join(map(str, prunes))}"


def _spell(value: object) -> str:
    """Return text that is equal for equal values. Python's own comparison confuses 1, 1.0 and true."""
    return json_codec.dumps(sort_keys(value))


def _digest(data: dict[str, Any] | None) -> bytes:
    return hashlib.sha256(_spell(data).encode()).digest()
