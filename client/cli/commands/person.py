"""`holdfast person`: removes a person, follows that removal, and undoes it."""

import time
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.commands.audit_search import period_options, query_cluster
from holdfast.client.cli.commands.person_output import (
    format_matches,
    format_preview,
    format_progress,
    format_remaining,
    format_status,
    is_removed,
    title_of,
)
from holdfast.client.cli.flags import yes_option
from holdfast.client.cli.groups import SETTINGS, Command, Group
from holdfast.client.cli.output.errors import EXIT_REMOTE
from holdfast.client.cli.output.progress import ProgressLine
from holdfast.client.local_errors import LocalError
from holdfast.common.times import parse_ago
from holdfast.proto.errors import FailedPrecondition, HoldfastError, InvalidArgument, NotFound, Unavailable

_MOUNT = "sys/person-removal"

_POLL_S = 0.3

_FINAL_STATES = ("complete", "incomplete")

_BATCH_TOKENS = "batch-tokens"


@click.group(cls=Group, context_settings=SETTINGS)
def person() -> None:
    """Remove a person, and revoke what they hold.

    \b
    Examples:
      holdfast person remove -dry-run ann@example.com
      holdfast person remove ann@example.com
      holdfast person status ann@example.com
      holdfast person restore ann@example.com
    """


def _to_seconds(_context: click.Context, _option: click.Parameter, text: str) -> float:
    if text == "0":
        return 0.0
    if (duration := parse_ago(text)) is None:
        raise InvalidArgument("-wait must be a duration, such as 30s or 5m", field="wait")
    return duration.total_seconds()


@person.command(cls=Command, context_settings=SETTINGS)
@click.argument("name", metavar="PERSON")
@click.option("--dry-run", is_flag=True, help="Only show what the person holds, created and read.")
@click.option(
    "--revoke-created",
    is_flag=True,
    help="Also revoke the orphan tokens, access keys and secret IDs that they created, and disable their rotations.",
)
@click.option(
    "--keep",
    multiple=True,
    metavar="ID",
    help="Leave a similar entity or account, or something that they created, by its listed ID or path. Repeatable.",
)
@click.option(
    "--wait",
    "wait_s",
    default="2m",
    metavar="DURATION",
    callback=_to_seconds,
    help="How long to wait for the revocations, which continue afterwards.  [default: 2m]",
)
@period_options("2160h")
@yes_option
@pass_app
def remove(
    app: App,
    /,
    name: str,
    wait_s: float,
    keep: tuple[str, ...],
    *,
    dry_run: bool,
    revoke_created: bool,
    yes: bool,
    **period: str | None,
) -> None:
    """Reject a person's logins, and revoke their tokens and leases in every cluster.

    PERSON is a name, an email address, an alias or an ID. If several entities match, nothing changes. On a terminal,
    a preview comes first. The result lists what cannot be recalled, and the static secrets and certificates that the
    audit log shows from -start to -end. Only `holdfast person restore` lets them log in again.

    Exits with 2 if something is not revoked yet, or while a similar entity, a similar account or something that they
    created remains. Remove each of those, or name it in -keep, and repeat the command.

    Requires "sudo" on sys/person-removal/*.

    \b
    Examples:
      holdfast person remove -dry-run ann@example.com
      holdfast person remove -yes -revoke-created -keep=auth/userpass/users/ann ann@example.com
    """
    mount, found = _find(app, name)

    def preview() -> dict[str, Any]:
        return query_cluster(app, f"{mount}/preview", {"person": found["id"], **period})

    if dry_run:
        report = preview()
        app.show(report, lambda: format_preview(report, revokes_created=revoke_created))
        return
    if app.interactive and not yes:
        click.echo(format_preview(preview(), revokes_created=revoke_created) + "\n", err=True)
    app.confirm(f"Remove {title_of(found)}? Revoked tokens and leases cannot be restored.", yes=yes)
    request = {"person": found["id"], "revoke_created": revoke_created} | ({"keep": list(keep)} if keep else {})
    with app.client() as client:
        started = client.logical.write(f"{mount}/start", request)
    state = _wait(app, mount, started.data or {}, wait_s)
    remains = None
    try:
        remains = preview()
    except HoldfastError as error:  # the removal has taken effect, so its result must be printed
        app.caution(f"what they created and read is unknown ({error.message}): repeat the command with -dry-run")
    state = _with_remaining(state, _list_lasting_tokens(state, remains))
    _finish(app, state | {"remains": remains}, format_status(state, remains))


@person.command(cls=Command, context_settings=SETTINGS)
@click.argument("name", metavar="PERSON")
@pass_app
def status(app: App, name: str) -> None:
    """Show how far a person's removal has come.

    Exits with 2 if something is not revoked yet, if something remains that is not kept, or if they were restored.

    \b
    Example:
      holdfast person status ann@example.com
    """
    mount, found = _find(app, name, prefers_removed=True)
    with app.client() as client:
        state = client.logical.read(f"{mount}/status/{found['id']}").data or {}
    _finish(app, state, format_status(state))


@person.command(cls=Command, context_settings=SETTINGS)
@click.argument("name", metavar="PERSON")
@yes_option
@pass_app
def restore(app: App, name: str, *, yes: bool) -> None:
    """Let a removed person log in again.

    They regain the policies and groups that their entity still has. Revoked tokens and leases stay revoked.

    Requires "sudo" on sys/person-removal/*.

    \b
    Example:
      holdfast person restore ann@example.com
    """
    mount, found = _find(app, name, prefers_removed=True)
    app.confirm(f"Let {title_of(found)} log in again?", yes=yes)
    with app.client() as client:
        response = client.logical.write(f"{mount}/restore", {"person": found["id"]})
    for warning in response.warnings:
        app.caution(warning)
    app.show(response.data or {}, lambda: f"Restored {title_of(found)}.")


def _search(app: App, name: str) -> Mapping[str, Any]:
    with app.client(attempt_timeout_s=app.config().timeout_s) as client:
        return client.logical.write(f"{_MOUNT}/search", {"person": name}).data or {}


def _find(app: App, name: str, *, prefers_removed: bool = False) -> tuple[str, Mapping[str, Any]]:
    """Return the path of the routes in the namespace of the only matching entity, and that entity."""
    if app.replaces_responses:
        raise LocalError("this command sends several requests, so it does not support -wrap-ttl.")
    if not name.strip():
        raise InvalidArgument("PERSON is empty: give a name, an email address, an alias or an ID", field="person")
    result = _search(app, name)
    matches, total = result["matches"], result["total"]
    if prefers_removed and (removed := result.get("removed")):
        matches, total = removed, len(removed)
    if not matches and (similar := result.get("similar")):
        app.show(result, lambda: format_remaining(similar))
        raise NotFound(
            "no entity has exactly this name, so nothing was changed. If a listed entity is theirs, repeat the command"
            " with its ID. Delete each listed account that is theirs."
        )
    if not matches:
        raise NotFound("no entity or account has this name, email address, alias or ID, so nothing was changed.")
    if len(matches) > 1:
        app.show(result, lambda: format_matches(matches))
        raise FailedPrecondition(
            f"{total} entities match, so nothing was changed: repeat the command with each ID that is theirs."
        )
    return matches[0]["namespace"].removeprefix(result["namespace"]) + _MOUNT, matches[0]


def _list_lasting_tokens(state: Mapping[str, Any], preview: Mapping[str, Any] | None) -> list[dict[str, Any]]:
    """Return the orphan batch tokens that do not record their creator. Only the audit log shows them."""
    if preview is None or _BATCH_TOKENS in state.get("kept", ()):
        return []
    row = {"kind": "irrevocable_batch_token", "id": _BATCH_TOKENS, "name": "", "cluster": ""}
    tokens = (one for one in preview["orphan_batch_tokens"] or () if not one.get("revocable"))
    return [row | {"path": one["path"], "expire_time": one["expire_time"]} for one in tokens]


def _with_remaining(state: dict[str, Any], more: list[dict[str, Any]]) -> dict[str, Any]:
    """Return a status with further remainders, which keep it from being complete."""
    remaining = [*state.get("remaining", ()), *more]
    is_undecided = bool(remaining) and state["state"] == "complete"
    return state | {"remaining": remaining, "state": "incomplete" if is_undecided else state["state"]}


def _wait(app: App, mount: str, state: dict[str, Any], wait_s: float) -> dict[str, Any]:
    """Return the state of a removal once it is final, or when the time is up."""
    deadline = time.monotonic() + wait_s
    progress = ProgressLine()
    with app.client() as client:
        while state["state"] not in _FINAL_STATES and time.monotonic() < deadline:
            progress.print_message(format_progress(state))
            time.sleep(_POLL_S)
            with suppress(Unavailable):  # the next leader continues
                state = client.logical.read(f"{mount}/status/{state['person']['id']}").data or {}
    progress.end()
    return state


def _finish(app: App, state: Mapping[str, Any], text: str) -> None:
    app.show(state, lambda: text)
    if state["state"] != "complete" or not is_removed(state["person"]):
        raise click.exceptions.Exit(EXIT_REMOTE)
