"""Error output: the message, a suggested next step, and the exit code."""

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import Protocol

import click

from holdfast.client.cli.output.formats import Format, plain, to_json
from holdfast.client.local_errors import ApprovalRequired, LocalError
from holdfast.proto import errors
from holdfast.proto.errors import DENIED_BY_POLICIES, LOGIN_METHOD, HoldfastError

EXIT_LOCAL = 1
EXIT_REMOTE = 2
EXIT_HELD = 6
"""The request waits for approval. Some commands have their own meanings for 3 to 5."""

LOG_IN_STEP = "run `holdfast login`, or set HOLDFAST_TOKEN to a valid token"

_NEXT_STEPS: tuple[tuple[type[HoldfastError], str], ...] = (
    (errors.Unauthenticated, LOG_IN_STEP),
    (errors.Uninitialized, "run `holdfast operator init` once, then `holdfast operator unseal` on each node"),
    (errors.Sealed, "run `holdfast operator unseal` on this node, or select another node with -address"),
    (
        errors.NoLeader,
        "run `holdfast status` on each node; a majority must be running and connected, whether sealed or not",
    ),
    (errors.ShareRejected, "enter another key share"),
    (errors.NoSpace, "delete unneeded data, or free disk space on the nodes"),
    (errors.Overloaded, "retry later, at a lower rate"),
    (errors.OutcomeUnknown, "check the current state before retrying"),
    (errors.Fatal, "see the node's log; a node stops rather than serve data that may be corrupt"),
)

_NODE_ERRORS = (errors.Unavailable, errors.Overloaded, errors.OutcomeUnknown, errors.Fatal)
"""Errors that are specific to a node, for which the output lists the nodes that were tried."""


class Declined(LocalError):
    """The user declined a confirmation prompt, or could not be prompted."""


class RequestDenied(errors.PermissionDenied):
    """A denial by policies, with the access that the command asked for."""

    access = ""
    """The capabilities and the path. They are not part of the message, which never has a secret's name."""
    can_print_policy = False
    """Whether the command supports -output-policy."""


class NoValue(errors.NotFound):
    """A read or a list found nothing. Scripts for Vault recognize that by a phrase."""

    def __init__(self, message: str, *, path: str, phrase: str = "No value found at") -> None:
        super().__init__(message)
        self.vault_phrase = f"{phrase} {path}"


@contextmanager
def reading(path: str, phrase: str = "No value found at") -> Iterator[None]:
    """Turn NotFound into NoValue."""
    try:
        yield
    except NoValue:
        raise
    except errors.NotFound as error:
        missing = NoValue(error.message, path=path, phrase=phrase)
        missing.field = error.field
        missing.details = error.details
        raise missing from None


def _vault_phrase(error: HoldfastError) -> str:
    """Return the line by which scripts for Vault recognize an error, or an empty string."""
    if isinstance(error, errors.AlreadyInitialized):
        return "Vault is already initialized"
    return error.vault_phrase if isinstance(error, NoValue) else ""


def format_as_vault(error: HoldfastError) -> str:
    """Format an error for standard error, as Vault's command does."""
    return plain(error.vault_phrase if isinstance(error, NoValue) else f"Error: {error.message}")


def is_denied_by_policies(error: HoldfastError) -> bool:
    """Return whether another policy would resolve an error."""
    return isinstance(error, errors.PermissionDenied) and DENIED_BY_POLICIES.items() <= error.details.items()


def exit_code(error: HoldfastError) -> int:
    """Return 1 for a local error, 2 for an error from a node or the network, and 6 for a held request."""
    if isinstance(error, ApprovalRequired):
        return EXIT_HELD
    return EXIT_LOCAL if isinstance(error, LocalError) else EXIT_REMOTE


def next_step(error: HoldfastError) -> str:
    """Return the suggested next step, or an empty string if the message already includes one."""
    if isinstance(error, errors.Inconsistent):  # the message suggests `diagnose`, which may need the same record
        return "if every request fails, run `holdfast operator inconsistency list` with -dr-operation-token"
    if isinstance(error, ApprovalRequired) and "id" in error.details:
        return (
            f"ask an approver to run `holdfast request approve {error.id}`, then run `holdfast request complete"
            f" {error.id}`. With -wait-for-approval, a command waits and then continues"
        )
    if LOGIN_METHOD in error.details:
        return ""
    if isinstance(error, RequestDenied) and error.can_print_policy:
        return "add -output-policy to print the required policy"
    step = next((step for cls, step in _NEXT_STEPS if isinstance(error, cls)), "")
    return "" if _is_shown(step, error) or _is_shown("`holdfast ", error) else step


def _is_shown(text: str, error: HoldfastError) -> bool:
    """Return whether printing a text after an error would repeat it."""
    return text.lower() in error.message.lower()


def describe_tried_nodes(error: HoldfastError) -> str:
    """Return the nodes that were tried, or an empty string if the message already lists them."""
    nodes = str(error.details.get("asked", ""))
    return nodes if isinstance(error, _NODE_ERRORS) and not _is_shown(nodes, error) else ""


def format_for_stderr(error: HoldfastError, chosen: Format) -> str:
    """Format an error for standard error."""
    if chosen is Format.JSON:
        facts = {
            "reason": error.reason,
            "message": error.message,
            "next": next_step(error) or None,
            "retryable": error.retryable,
            "retry_after_ms": error.retry_after_ms,
            "field": error.field or None,
            "details": error.details,
        }
        if isinstance(error, RequestDenied) and error.access:
            facts["denied"] = error.access
        if phrase := _vault_phrase(error):
            facts["vault_phrase"] = phrase
        return to_json({"error": facts})
    is_held = isinstance(error, ApprovalRequired)
    lines = [f"{'Approval required' if is_held else 'Error'}: {plain(error.message)}"]
    if is_held and (request := error.details.get("request")):
        lines.append(f"Request: {plain(request)}")
    if phrase := _vault_phrase(error):
        lines.append(plain(phrase))
    if isinstance(error, RequestDenied) and error.access:
        lines.append(f"Denied: {plain(error.access)}")
    if nodes := describe_tried_nodes(error):
        lines.append(f"Tried: {plain(nodes)}.")
    if step := next_step(error):
        lines.append(f"Next: {plain(step)}.")
    return "\n".join(lines)


def show_usage(error: click.ClickException, chosen: Format) -> str:
    """Format a usage error for standard error."""
    message = error.format_message()
    if chosen is Format.JSON:
        return to_json({"error": {"reason": "USAGE", "message": message, "next": None, "retryable": False}})
    lines = [f"Error: {message}"]
    context = error.ctx if isinstance(error, click.UsageError) else None
    if context is not None:
        lines.append(f"Next: see `{context.command_path} -help`.")
    return "\n".join(lines)


class Screen(Protocol):
    """The methods with which a command prints its output. `App` implements them."""

    def show(self, value: object, text: Callable[[], str]) -> None: ...

    def show_field(self, fields: Mapping[str, object], name: str) -> None: ...


class ReplacementOutput(Exception):
    """Ends a command early and replaces its normal output."""

    def show(self, app: Screen, field: str) -> None:
        """Print the replacement output. `field` is the value of `-field`."""
        raise NotImplementedError
