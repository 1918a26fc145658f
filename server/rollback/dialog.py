"""Repeats a rollback at a terminal until it is complete, so that the unseal keys are entered only once."""

from collections.abc import Callable
from typing import Any

import click

from holdfast.proto.errors import HoldfastError
from holdfast.server.rollback.report import Report

_EXIT_UNCHANGED = 1
_EXIT_INCOMPLETE = 2


def run_dialog(attempt: Callable[[], Report], flags: dict[str, Any]) -> int:
    """Return the exit code. attempt: runs the command with `flags`, to which this adds what the operator accepts."""
    code = _EXIT_UNCHANGED
    try:
        while True:
            try:
                report = attempt()
            except click.exceptions.Exit:  # it was interrupted, and has said why
                code = _EXIT_INCOMPLETE
            except HoldfastError as error:
                click.echo(f"holdfastd: {error.message}", err=True)
            else:
                click.echo(report.as_text())
                if report.already_complete or not (report.dry_run or report.is_incomplete):
                    return report.exit_code
                if not report.dry_run:
                    code = _EXIT_INCOMPLETE
                if _ask_to_accept(report, flags):
                    continue
            click.confirm(
                "Correct the cause. Try again, without entering the keys?", default=None, abort=True, err=True
            )
    except click.Abort, KeyboardInterrupt:
        return code


def _ask_to_accept(report: Report, flags: dict[str, Any]) -> bool:
    """Ask about each case and about the findings. Return whether there were any, and all were accepted."""
    for name in report.names_to_accept:
        if not click.confirm(f"Accept {name!r}?", err=True):
            return False
        flags["accept"] = (*flags["accept"], name)
    if report.dry_run and report.needs_review and not flags["accept_findings"]:
        flags["accept_findings"] = click.confirm("Proceed although objects are disabled or fail?", err=True)
        return bool(flags["accept_findings"])
    return bool(report.names_to_accept)
