"""The preview, the confirmation and the outcome of a command for a whole folder."""

import enum
import signal
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any

import click

from holdfast.client.cli.app import App
from holdfast.client.cli.differences import Difference
from holdfast.client.cli.kv.pages import count_secrets
from holdfast.client.cli.migrate.termination import Terminated, raising_on_termination
from holdfast.client.cli.output.errors import Declined, RequestDenied
from holdfast.client.cli.output.formats import Format, plain
from holdfast.client.local_errors import ApprovalRequired
from holdfast.proto.errors import Conflict, FailedPrecondition, InvalidArgument, NotFound, PermissionDenied

CHANGED = "it changed after the preview, and was left as it is"


class Status(enum.StrEnum):
    """What became of a secret."""

    PLANNED = "planned"
    DONE = "done"
    SKIPPED = "skipped"
    FAILED = "failed"


@dataclass(slots=True)
class Result:
    """The plan for one secret, and then its outcome."""

    path: str
    action: str
    status: Status = Status.PLANNED
    description: str = ""
    facts: dict[str, Any] = field(default_factory=dict, repr=False)
    """Further fields of the JSON output."""
    error: str = ""

    @property
    def is_held(self) -> bool:
        """Whether it failed only because its request waits for approval."""
        return "request_id" in self.facts

    def fail(self, error: str) -> None:
        """Record why the secret cannot be processed."""
        self.status = Status.FAILED
        self.error = error

    def format(self) -> str:
        """Return the line for the table format."""
        text = f"{self.action} {self.description}".rstrip()
        if self.error:
            text = f"{'HELD' if self.is_held else 'FAILED'}: {self.error}"
        return plain(f"{self.path}  {text}")


@contextmanager
def attempting(result: Result) -> Iterator[Result]:
    """Record an error that concerns only one secret. Any other, such as an outage, ends the command."""
    try:
        yield result
    except RequestDenied as denial:
        result.fail(f"permission denied: {denial.access}")
    except ApprovalRequired as held:
        result.fail(held.message)
        result.facts["request_id"] = held.id
    except Conflict:
        result.fail(CHANGED)
    except (PermissionDenied, FailedPrecondition, InvalidArgument, NotFound) as error:
        result.fail(error.message)


@contextmanager
def showing_if_unfinished(show: Callable[[], None]) -> Iterator[None]:
    """Show what was done if an error or a signal ends the command early."""
    try:
        with raising_on_termination():
            yield
    except BaseException as ending:
        try:
            show()
        finally:  # after SIGHUP, the terminal may be gone
            if isinstance(ending, Terminated):
                signal.raise_signal(ending.args[0])
        raise


@dataclass
class Report:
    """The results of a command."""

    app: App
    verb: str
    past: str
    """The verb's past tense."""
    skipped: str
    """What is true of the skipped secrets."""
    results: list[Result]
    is_plan_shown: bool = False

    def having(self, *statuses: Status) -> list[Result]:
        """Return the results that have one of these statuses."""
        return [result for result in self.results if result.status in statuses]

    def confirm(self, *, yes: bool, loss: str = "", flag: str = "", has_flag: bool = False) -> None:
        """Show the plan on a terminal, and have it confirmed. Raises Declined.

        loss: what is lost permanently. Unless the user is asked, `flag` must confirm that: -yes does not.
        """
        app = self.app
        asks = app.interactive and not yes and not app.follows(Difference.PROMPTS)
        is_refused = bool(loss) and not (asks or has_flag)
        if is_refused:  # a prompt names the target itself
            app.print_target()
        if asks or is_refused:
            click.echo(self.format(preview=True), err=True)
            self.is_plan_shown = True
        if is_refused:
            raise Declined(f"{loss} Nothing was done. Add {flag} to confirm it.")
        app.confirm(loss or "This applies the changes above.", yes=yes)

    def show(self, *, preview: bool, **facts: Any) -> None:
        """Print the results in the selected format, and their cluster and namespace on standard error."""
        self.app.print_target()
        if self.app.format is Format.TABLE:
            click.echo(self.format(preview=preview))
            return
        results = [
            {"path": result.path, "action": result.action, "status": result.status.value, **result.facts}
            | ({"error": result.error} if result.error else {})
            for result in self.results
        ]
        self.app.show_data({"preview": preview, **facts, "results": results}, str)

    def format(self, *, preview: bool) -> str:
        """Return a line for each change and each failure, and a summary."""
        changes = self.having(Status.PLANNED if preview else Status.DONE)
        failures = self.having(Status.FAILED)
        lines = [result.format() for result in (failures if self.is_plan_shown else changes + failures)]
        counts = {
            self.skipped: len(self.having(Status.SKIPPED)),
            "failed": sum(not result.is_held for result in failures),
            "held for approval": sum(result.is_held for result in failures),
            "unfinished: run the command again": 0 if preview else len(self.having(Status.PLANNED)),
        }
        summary = f"{f'Would {self.verb}' if preview else self.past} {count_secrets(len(changes))}"
        return "\n".join([*lines, "; ".join([summary, *(f"{n} {text}" for text, n in counts.items() if n)]) + "."])

    def require_complete(self) -> None:
        """Raise FailedPrecondition, for exit code 2, if a secret or a subfolder failed, or else ApprovalRequired."""
        failures = self.having(Status.FAILED)
        if failures and all(result.is_held for result in failures):
            raise ApprovalRequired(
                f"the result is incomplete: {len(failures)} of {len(self.results)} paths wait for approval. See"
                " `holdfast request list`."
            )
        if failures:
            raise FailedPrecondition(
                f"the result is incomplete: {len(failures)} of {len(self.results)} paths failed. Correct the causes,"
                " and run the command again."
            )
