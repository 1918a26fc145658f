"""Checks what the `initialize` section would do after a loss of data."""

from collections.abc import Iterator

from holdfast.server.diagnose.finding import Context, Finding, warned
from holdfast.server.initialization.backups import NO_LASTING_TARGET, has_lasting_target


def check_initialization(context: Context) -> Iterator[Finding]:
    """Warn if the node could not tell the loss of all data from a new installation."""
    if context.config.initialize is not None and not has_lasting_target(context.config):
        yield warned("initialize.backups", f"the node {NO_LASTING_TARGET.problem}", NO_LASTING_TARGET.remedy)
