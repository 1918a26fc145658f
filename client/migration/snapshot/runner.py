"""Runs the translators, sends their steps, and accounts for the records that no translator claimed."""

from collections import Counter, deque
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import replace
from datetime import datetime

from holdfast.client.migration.snapshot import registry
from holdfast.client.migration.snapshot.barrier import Barrier
from holdfast.client.migration.snapshot.errors import (
    DECODING_ERRORS,
    SnapshotError,
    Unsupported,
    describe_decoding_error,
)
from holdfast.client.migration.snapshot.layout import read_namespaces, read_version
from holdfast.client.migration.snapshot.records import IRRELEVANT, READ, UNCLAIMED, Records
from holdfast.client.migration.snapshot.report import Finding, Report, Severity
from holdfast.client.migration.snapshot.scope import Scope, Step, Translator
from holdfast.client.migration.snapshot.translators import catalog
from holdfast.proto import errors

Send = Callable[[Step], Sequence[str]]
"""Sends a step and returns the cluster's warnings. Called from several threads."""

_REJECTIONS = (
    errors.InvalidArgument,
    errors.NotFound,
    errors.AlreadyExists,
    errors.FailedPrecondition,
    errors.Unimplemented,
)
"""The errors that concern only the step. Any other error interrupts the import."""

type _Outcome = tuple[Step, Sequence[str], errors.HoldfastError | None]


def run_translators(
    barrier: Barrier,
    send: Send | None,
    *,
    now: datetime,
    concurrency: int = 1,
    progress: Callable[[int], None] = lambda _: None,
    stages: Sequence[Translator] = registry.STAGES,
    plugins: catalog.Catalog | None = None,
) -> Report:
    """Translate a whole snapshot and return the report.

    send: None for a dry run.
    progress: receives the number of objects imported so far.
    plugins: those that the cluster already has.
    """
    records = Records.open(barrier)
    report = Report(send is None, barrier.archive.digest, barrier.archive.raft_index, version=read_version(records))
    if (consul_path := barrier.archive.consul_path) is not None:
        reason = "Vault does not authenticate Consul's files, so only a verification can detect a removed record"
        report.add(Severity.NOTE, "Consul storage", consul_path, reason)
    pool = ThreadPoolExecutor(concurrency, "import")
    sender = _Sender(send or (lambda _: ()), report, pool, 2 * concurrency if send else 0, progress)
    location = "the mount tables"
    try:
        namespaces = read_namespaces(records)
        root = Scope(namespaces[0], namespaces, report, now, {catalog.SHARED_KEY: plugins or {}})
        for stage in stages:
            for namespace in namespaces:
                location = f"{_describe(stage)} in the namespace {namespace.path or 'root'}"
                sender.send_all(stage(root.for_namespace(namespace)))
    except Unsupported as error:
        raise SnapshotError(f"cannot import {location}: {error}.") from None
    except DECODING_ERRORS as error:
        raise SnapshotError(f"cannot import {location}: {describe_decoding_error(error)}.") from error
    finally:
        pool.shutdown(cancel_futures=True)
    states = {"translated": READ, "irrelevant": IRRELEVANT, "unknown": UNCLAIMED}
    report.records = {name: records.count(state) for name, state in states.items()}
    _report_unclaimed(root)
    return report


def _describe(stage: Translator) -> str:
    """Return a stage's name for an error: "engines" for `translate_engines`, or else the name of its module."""
    function = getattr(stage, "func", stage)
    subject = function.__name__.removeprefix("translate") or function.__module__.rpartition(".")[2]
    return subject.replace("_", " ").strip()


class _Sender:
    """Sends steps in order, with up to `window` concurrent steps pending. Only the calling thread edits the report."""

    def __init__(
        self, send: Send, report: Report, pool: ThreadPoolExecutor, window: int, progress: Callable[[int], None]
    ) -> None:
        self._send = send
        self._report = report
        self._pool = pool
        self._window = window
        self._progress = progress
        self._pending: deque[Future[list[_Outcome]]] = deque()

    def send_all(self, steps: Iterable[Step]) -> None:
        """Send the steps, and wait for all their results."""
        kind = ""
        for step in steps:
            if step.concurrent and self._window:
                self._wait(self._window - 1 if step.kind == kind else 0)
                self._pending.append(self._pool.submit(self._attempt, step))
            else:
                self._wait(0)
                self._record(self._attempt(step))
            kind = step.kind
        self._wait(0)

    def _wait(self, pending_max: int) -> None:
        while len(self._pending) > pending_max:
            self._record(self._pending.popleft().result())

    def _attempt(self, step: Step) -> list[_Outcome]:
        """Send a step. Halve a rejected batch until the invalid items are isolated."""
        try:
            return [(step, self._send(step), None)]
        except _REJECTIONS as error:
            if len(step.names) == 1:
                return [(step, (), error)]
        middle = len(step.names) // 2
        outcomes = []
        for half in (slice(middle), slice(middle, None)):
            data = {**step.data, step.batch_field: step.data[step.batch_field][half]}
            outcomes += self._attempt(replace(step, names=step.names[half], data=data))
        return outcomes

    def _record(self, outcomes: Iterable[_Outcome]) -> None:
        for step, warnings, error in outcomes:
            if error is None:
                if step.counted:
                    self._report.imported[step.kind] += len(step.names)
                for warning in warnings:
                    self._report.add(
                        Severity.NOTE, step.kind, step.path if step.batch_field else step.names[0], warning
                    )
                continue
            if step.required:
                causes = [item for item in self._report.select(Severity.WITHHELD) if item.kind == step.requires]
                raise _stop(step, error, causes)
            severity = Severity.WITHHELD if step.restriction else Severity.LEFT_OUT
            self._report.add(severity, step.kind, step.names[0], f"the cluster rejected it: {error.message}")
            for fallback in step.fallback:
                try:
                    self._send(fallback)
                except _REJECTIONS as second:
                    raise _stop(step, second) from None
        self._progress(self._report.imported.total())


def _stop(step: Step, error: errors.HoldfastError, causes: Iterable[Finding] = ()) -> SnapshotError:
    subject = f"{step.kind} {step.names[0]}".strip()
    return SnapshotError(
        f"cannot import the {subject}: {error.message}. Continuing would lose a restriction, so the import is"
        " incomplete and the cluster serves no requests."
        + "".join(f" The {item.kind} {item.name} was not imported, because {item.reason}." for item in causes)
    )


def _report_unclaimed(root: Scope) -> None:
    """Name the unclaimed records, grouped by their directory in a mount or a namespace."""
    for namespace in reversed(root.namespaces):  # the root namespace's records include all others
        scope = root.for_namespace(namespace)
        mounts = [mount for mount in namespace.mounts if mount.type not in ("system", "token")]
        for part, depth in [*((scope.for_mount(mount), 1) for mount in mounts), (scope, 2)]:
            groups = Counter("/".join(name.split("/")[:depth]) for name in part.records.unclaimed())
            for name, count in groups.items():
                part.leave_out("storage entry", name, f"Holdfast does not import this data (records: {count:,})")
            part.records.claim_all()
