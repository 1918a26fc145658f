"""Checks that the extras which the node's configuration needs are installed."""

from collections.abc import Iterator

from holdfast.server.diagnose.finding import Context, Finding, failed
from holdfast.server.requirements.configured import find_missing_libraries


def check_libraries(context: Context) -> Iterator[Finding]:
    """Yield a failure for each library that cannot be imported."""
    for setting, unmet in find_missing_libraries(context.config):
        yield failed("configuration.extra", f"{setting}: {unmet.problem}", unmet.remedy)
