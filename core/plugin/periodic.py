"""Periodic tasks: work that the leader runs for each mount of an engine, without a request."""

from collections.abc import Awaitable, Callable, Mapping
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Protocol

from holdfast.core.plugin.effects import Effect
from holdfast.core.plugin.internal.contract import Compute, MakePassword, StorageView, inline, no_password
from holdfast.core.plugin.internal.generation import Generate
from holdfast.core.plugin.requester import Requester
from holdfast.core.request import Operation
from holdfast.proto.errors import PermissionDenied

PERIOD_S_MIN = 10.0
"""The minimum interval of an engine's periodic task, in seconds. A shorter one is raised to this."""

PERIODIC_CALL_S = 10.0
"""The timeout of one step of an engine's periodic task, in seconds."""


def _no_audit(effect: Effect, captures: Mapping[str, str]) -> None:
    """Implement `PeriodicContext.audit` for a context without an audit log."""


SubrequestAs = Callable[[Requester, Operation, str, Mapping[str, Any]], Awaitable[Mapping[str, Any]]]


async def deny_subrequest(*_request: object) -> Mapping[str, Any]:
    """Implement `PeriodicContext.subrequest_as` for a context without a request path."""
    raise PermissionDenied("permission denied: this task cannot call other mounts")


class Attempt(Protocol):
    """Runs one item of a periodic task, so that its failure delays no other."""

    async def __call__[*Arguments, T](
        self, path: str, work: Callable[[*Arguments], Awaitable[T]], /, *args: *Arguments
    ) -> T | None:
        """Return the result of `work(*args)`, or None if the item is skipped.

        If `work` raises, its writes and audit events are discarded, `sys/attention` reports the item, and it is skipped
        for a while. The task must offer a skipped item again.

        path: names the item within the mount, by its API path if it has one.
        """
        ...


async def run_directly[*Arguments, T](
    _path: str, work: Callable[[*Arguments], Awaitable[T]], /, *args: *Arguments
) -> T | None:
    """Implement `Attempt` for a request, which fails with its item."""
    return await work(*args)


Review = Callable[[StorageView, str, Callable[[str], Awaitable[bool]]], Awaitable[bool]]


async def _no_review(*_arguments: object) -> bool:
    """Implement `PeriodicContext.review` for a context whose clock was always right."""
    return False


async def _no_hold(_path: str) -> datetime | None:
    """Implement `PeriodicContext.rotation_hold` for a cluster that was never restored."""
    return None


@dataclass(frozen=True)
class PeriodicContext:
    """The context of a periodic task.

    now: the cluster's time, in UTC.
    random_bytes: a cryptographically secure source.
    options: the mount's options.
    compute: runs expensive work in a thread. It memoizes nothing, because a step serves several objects.
    make_password: generates a password from one of the namespace's password policies.
    audit: reports an effect on the object with these captures. The audit log records it once the step has committed.
    vault_mode: whether Vault mode is on.
    subrequest_as: like `HandlerContext.subrequest`, under the current policies of the given requester.
    extend_timeout: gives the calls in a `with` block this many seconds, in addition to the step's timeout.
    wake_in: asks for the next step after this many seconds, if that is sooner than the period.
    attempt: runs the work on one object.
    generate: runs a function with a random result in a thread, such as key generation.
    may_purge: False while `now` is in doubt. The task must then destroy nothing because of its age at `now`.
    confirmed_time: while `now` is in doubt, an earlier time that is not, if there is one. See `purge_time`.
    review: takes the view, the folder of the task's one index of deadlines, and a function that corrects an entry and
        returns whether it did. It passes a page of entries to that function, and returns whether more work is ready.
        All entries are passed after an election, after the time has stepped back, and once a day.
    rotation_hold: takes a key's API path in the mount, and returns until when the task must not add a version to it,
        or None. A restore has removed versions that can still be adopted, and a new one would collide with them.
    """

    now: datetime
    random_bytes: Callable[[int], bytes] = field(repr=False)
    options: Mapping[str, str] = field(default_factory=dict)
    compute: Compute = inline
    make_password: MakePassword = no_password
    audit: Callable[[Effect, Mapping[str, str]], None] = _no_audit
    vault_mode: bool = False
    subrequest_as: SubrequestAs = deny_subrequest
    extend_timeout: Callable[[float], AbstractContextManager[object]] = nullcontext
    wake_in: Callable[[float], None] = lambda _seconds: None
    attempt: Attempt = run_directly
    generate: Generate = inline
    may_purge: bool = True
    review: Review = _no_review
    confirmed_time: datetime | None = None
    rotation_hold: Callable[[str], Awaitable[datetime | None]] = _no_hold

    @property
    def purge_time(self) -> datetime | None:
        """The time by which the task may destroy what has expired. None if it may destroy nothing."""
        return self.now if self.may_purge else self.confirmed_time


class Periodic(Protocol):
    """An engine with a periodic task.

    It may also have `work_folders`, the storage folders from which the task takes its work; "" is the whole mount. The
    task is then not run for a mount while all of them are empty.

    A performance secondary runs the task only for local mounts. For a replicated mount it calls `periodic_local`, if
    the engine has that method. It has the signature of `periodic`, and may write only to `local_storage(view)`.
    """

    @property
    def period_s(self) -> float:
        """The pause in seconds after a step that reports no more work."""
        ...

    async def periodic(self, context: PeriodicContext, view: StorageView, /) -> bool:
        """Do a bounded amount of work, such as one page, and return whether more is ready.

        Writes to the view commit atomically. After a conflict or a leader change they are discarded and the step is
        repeated, possibly on another node. A leader change restarts the period.
        """
        ...
