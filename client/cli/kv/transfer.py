"""`holdfast kv copy` and `holdfast kv move`."""

from typing import Any

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.completion import completers
from holdfast.client.cli.flags import mount_option
from holdfast.client.cli.groups import SETTINGS, Command
from holdfast.client.cli.kv.pages import count_secrets, pages, preview_option, print_line, select_paths
from holdfast.client.cli.kv.paths import locate, short_path_hint
from holdfast.common.kv_paths import is_missing_secret
from holdfast.proto.errors import FailedPrecondition, NotFound

_source = click.argument("source", shell_complete=completers.kv_paths)
_destination = click.argument("destination", shell_complete=completers.kv_paths)
_recursive = click.option("--recursive", is_flag=True, help="Apply to every secret below the folder or mount SOURCE.")


@click.command(cls=Command, context_settings=SETTINGS)
@_source
@_destination
@_recursive
@preview_option
@mount_option
@pass_app
def copy(app: App, source: str, destination: str, mount: str, *, recursive: bool, preview: bool) -> None:
    """Copy a secret or a folder, with its history.

    An existing secret is never overwritten. The copy keeps the versions, settings, custom metadata and resource policy,
    but is not rotated. To resume an interrupted copy, run the command again.

    \b
    Examples:
      holdfast kv copy secret/myapp/db secret/myapp/db-staging
      holdfast kv copy -recursive -preview secret/myapp other/myapp
    """
    source, destination = select_paths(app, mount, source, destination, recursive=recursive)
    _transfer(app, "copy", source, destination, preview=preview)


@click.command(cls=Command, context_settings=SETTINGS)
@_source
@_destination
@_recursive
@preview_option
@mount_option
@pass_app
def move(app: App, source: str, destination: str, mount: str, *, recursive: bool, preview: bool) -> None:
    """Move or rename a secret or a folder, with its history.

    An existing secret is never overwritten. Each secret moves atomically, with its versions, settings, custom metadata,
    resource policy and rotation. To resume an interrupted move, run the command again. Policies are not changed.

    In a script, write ${NAME:?} for a variable in a path, so that an empty one cannot select the parent.

    \b
    Examples:
      holdfast kv move secret/myapp/db secret/myapp/postgres
      holdfast kv move -recursive -preview secret/myapp other/myapp
    """
    source, destination = select_paths(app, mount, source, destination, recursive=recursive)
    _transfer(app, "move", source, destination, preview=preview)


def _transfer(app: App, verb: str, source: str, destination: str, *, preview: bool) -> None:
    results: list[dict[str, Any]] = []
    with app.grpc_client() as client:
        try:
            for page in pages(
                client, f"sys/kv/{verb}", {"source": source, "destination": destination, "preview": preview}
            ):
                results += page["results"]
                for result in page["results"]:
                    _print_result(app, result)
        except NotFound as missing:
            if not is_missing_secret(missing):
                raise
            hint = short_path_hint(locate(app, client, "", source)) or f"To {verb} a folder, add -recursive."
            raise NotFound(f"{missing.message}: {source}. {hint}") from None
        if not results:
            hint = short_path_hint(locate(app, client, "", source, whole_mount=True))
            raise NotFound(f"no secrets exist below {source}. {hint}".rstrip())
    done = count_secrets(sum(result["status"] in ("moved", "copied") for result in results))
    summary = (
        f"Would {verb} {done}. Nothing was changed."
        if preview
        else f"{'Moved' if verb == 'move' else 'Copied'} {done}."
    )
    if source.endswith("/"):
        app.print_target()
    app.show_data({"preview": preview, "results": results}, lambda: summary)
    if failed := sum(result["status"] == "failed" for result in results):
        raise FailedPrecondition(
            f"{failed} of {len(results)} paths {'would fail' if preview else 'failed'}. Correct the causes, and run the"
            " same command again."
        )


def _print_result(app: App, result: dict[str, Any]) -> None:
    suffix = {"failed": f"  FAILED: {result.get('error')}", "unchanged": "  (already copied)"}.get(result["status"], "")
    print_line(app, f"{result['source']} -> {result['destination']}{suffix}")
    for note in result.get("notes", ()):
        print_line(app, f"  Note: {note}")
