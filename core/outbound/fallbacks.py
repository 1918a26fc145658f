"""Lets a request continue without a check whose server is unreachable, and reports that it did.

with Fallback("config", "renewals use the groups of the last login").if_unreachable():
    groups = await ctx.compute(search, name)
"""

from typing import NamedTuple

from holdfast.core.outbound.caller import current_caller
from holdfast.core.outbound.fallback_log import Observation
from holdfast.proto.errors import Rejected, Unreachable

FALLBACK_S_MAX = 24 * 3600
"""For how long outdated facts may replace a check, unless an operator has set another limit."""


class Fallback(NamedTuple):
    """What the current caller's mount does instead of a check. Use it on the event loop, not in a thread."""

    path: str
    """The API path of the object that configures the check, relative to the mount."""
    effect: str
    """Describes the fallback to an operator, and distinguishes those of one path. It must not contain a secret."""

    def if_unreachable(self) -> _Check:
        """Suppress Unreachable, and no other error, in the `with` block that makes the check."""
        return _Check(self)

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


class _Check(NamedTuple):
    fallback: Fallback

    def __enter__(self) -> None:
        pass

    def __exit__(self, _type: object, error: BaseException | None, _traceback: object) -> bool:
        if isinstance(error, Unreachable):
            self.fallback.report_use(error.message)
            return True
        if error is None or isinstance(error, Rejected):
            self.fallback.report_end()
        return False
