"""Lets a request continue without a check whose server is unreachable, and reports that it did.

with Fallback("config", "renewals use the groups of the last login").if_unreachable():
    groups = await ctx.compute(search, name)
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple

from holdfast.core.outbound.caller import current_caller
from holdfast.core.outbound.fallback_log import Observation
from holdfast.proto.errors import Rejected, Unreachable


class Fallback(NamedTuple):
    """What the current caller's mount does instead of a check. Use it on the event loop, not in a thread."""

    path: str
    """The API path of the object that configures the check, relative to the mount."""
    effect: str
    """Describes the fallback to an operator, and distinguishes those of one path. It must not contain a secret."""

    @contextmanager
    def if_unreachable(self) -> Iterator[None]:
        """Suppress Unreachable, and no other error, in the `with` block that makes the check."""
        try:
            yield
        except Unreachable as error:
            self.report_use(error.message)
        except Rejected:
            self.report_end()
            raise
        else:
            self.report_end()

    def report_use(self, cause: str) -> None:
        """Log the fallback, and list it in `sys/attention`."""
        self._record(cause)

    def report_end(self) -> None:
        """Note that the check was made without the fallback."""
        self._record("")

    def _record(self, cause: str) -> None:
        caller = current_caller()
        if caller.resources is None:
            return
        fallbacks = caller.resources.fallbacks
        observation = Observation(
            mount_uuid=caller.mount_uuid,
            mount_path=caller.mount_path,
            path=self.path,
            effect=self.effect,
            cause=cause,
            observed_s=fallbacks.clock(),
        )
        fallbacks.record(observation)
