"""Stops a command with a doubtful spelling: one that can be deliberate, but that an empty variable also produces."""

import enum
from typing import TYPE_CHECKING

from holdfast.client.local_errors import LocalError

if TYPE_CHECKING:
    from holdfast.client.cli.app import App


class Reaction(enum.Enum):
    """What happens to a command with a doubtful spelling."""

    WARN = enum.auto()
    """It continues, as a revocation must."""
    CONFIRM = enum.auto()
    """It stops, unless a person confirms at a prompt. -yes does not count: a script with an empty variable has it."""
    REJECT = enum.auto()


def report_doubtful(app: App, problem: str, advice: str, reaction: Reaction) -> None:
    """Raise LocalError or Declined, or warn on standard error. A command that only prints its request gets a warning.

    problem: the spelling and its effect. advice: the unambiguous spelling. Neither has a final period.
    """
    text = f"{problem}. {advice[:1].upper()}{advice[1:]}."
    if reaction is Reaction.WARN or app.shows_requests:
        app.caution(text)
    elif reaction is Reaction.CONFIRM and app.interactive:
        app.caution(text)
        app.confirm("Is this what you mean?", yes=False)
    else:
        raise LocalError(f"{text} Nothing was done.")
