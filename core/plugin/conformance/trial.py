"""Running sample requests of an engine in memory as the core would: routed, members read, one transaction each."""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from functools import cached_property
from typing import Any

import msgspec

from holdfast.common import json_codec
from holdfast.core.mounts.paths import Pattern, split
from holdfast.core.pipeline.deadline import Deadline
from holdfast.core.plugin.acting import ACT_S, ActContext, NothingDone
from holdfast.core.plugin.conformance.memory import MemoryView
from holdfast.core.plugin.contract import Engine, HandlerContext, OperationSpec, PathSpec
from holdfast.core.plugin.fields import parse
from holdfast.core.request import Operation, Response
from holdfast.proto.errors import HoldfastError

START = datetime(2026, 1, 1, tzinfo=UTC)
LATER = START + timedelta(days=1)

_FALLBACK = {Operation.CREATE: Operation.UPDATE, Operation.UPDATE: Operation.CREATE}


class NotConforming(AssertionError):
    """An engine does not hold to the contract. The message lists where."""


@dataclass(frozen=True)
class Sample:
    """One request that the engine serves, as the kit makes it. The samples of a kit follow upon one another.

    path: relative to the mount.
    refused: what it is expected to raise.
    answers: members that the answer's data must have at least.
    after_s: how much time has passed since the sample before, in seconds.
    """

    operation: str
    path: str
    data: Mapping[str, Any] = field(default_factory=dict)
    refused: type[HoldfastError] | None = None
    answers: Mapping[str, Any] | None = None
    after_s: float = 1.0

    def __str__(self) -> str:
        return f"{self.operation} {self.path!r}"


@dataclass(frozen=True)
class Outcome:
    """What came of a sample. after: the records then, where a lease was given."""

    response: Response | None
    error: HoldfastError | None
    wrote: bool
    after: MemoryView


@dataclass(frozen=True)
class Run:
    """The samples, run one after the other. outcomes: of each."""

    view: MemoryView
    outcomes: list[Outcome]

    def answers(self) -> list[tuple[Any, Any, str]]:
        """What callers saw."""
        return [
            (o.response.data if o.response else None, o.response.auth if o.response else None, type(o.error).__name__)
            for o in self.outcomes
        ]


def leave_empty(view: MemoryView) -> None:
    """Store nothing."""


class _Declared:
    """The paths of an engine, of which some declare hundreds, and which of them serves a sample."""

    def __init__(self, engine: Engine) -> None:
        self.engine = engine
        self._specs = [(Pattern.compile(spec.pattern), spec) for spec in engine.paths()]
        self._matched: dict[tuple[str, str], tuple[PathSpec, OperationSpec, Mapping[str, str]]] = {}

    def match(self, sample: Sample) -> tuple[PathSpec, OperationSpec, Mapping[str, str]]:
        wanted = (sample.operation, sample.path)
        if wanted not in self._matched:
            self._matched[wanted] = self._match(sample)
        return self._matched[wanted]

    def _match(self, sample: Sample) -> tuple[PathSpec, OperationSpec, Mapping[str, str]]:
        operation = Operation(sample.operation)
        segments = split(sample.path, operation) if sample.path.strip("/") else ()
        for pattern, spec in self._specs:
            captures = pattern.match(segments, operation)
            if captures is not None:
                declared = spec.operations.get(operation) or spec.operations.get(_FALLBACK.get(operation, operation))
                if declared is None:
                    raise NotConforming(f"{sample}: the path {spec.pattern} has no such operation")
                return spec, declared, captures
        raise NotConforming(f"{sample}: no path matches")


@dataclass(frozen=True)
class Trial:
    """How an engine is tried. See Conformance."""

    factory: Callable[[], Engine]
    samples: Sequence[Sample]
    options: Mapping[str, str]
    prepare: Callable[[MemoryView], None]
    context: Callable[[HandlerContext], HandlerContext]
    outside: Callable[[], object]
    _declared: list[_Declared] = field(default_factory=list, init=False)
    """What the engine that was asked last declares."""

    @cached_property
    def plain(self) -> Run:
        """The samples, run once by one engine. Not to be changed: copy its view."""
        return self.run()

    def run(self, *, engine: Engine | None = None, conflict: bool = False, restart: bool = False) -> Run:
        return asyncio.run(self._run(engine or self.factory(), conflict=conflict, restart=restart))

    async def _run(self, made: Engine, *, conflict: bool, restart: bool) -> Run:
        view, now = MemoryView(), START
        self.prepare(view)
        view.commit()
        outcomes = []
        for index, sample in enumerate(self.samples):
            now += timedelta(seconds=sample.after_s)
            if conflict:
                with contextlib.suppress(HoldfastError):
                    await self.evaluate(made, sample, view, index, now, attempt=1)
                view.discard()
            served_by = self.factory() if restart else made
            response, error = None, None
            try:
                response = await self.evaluate(served_by, sample, view, index, now)
            except HoldfastError as raised:
                error = raised
            wrote = view.wrote
            if error is None:
                view.commit()
                if response is not None and response.act is not None:
                    try:
                        response = await act(response, view)
                    except (NothingDone, HoldfastError) as refused:
                        error = refused.error if isinstance(refused, NothingDone) else refused
                        response = None
            else:
                view.discard()
            leased = response is not None and response.lease is not None
            outcomes.append(Outcome(response, error, wrote, view.copy() if leased else view))
        return Run(view, outcomes)

    async def evaluate(
        self, engine: Engine, sample: Sample, view: MemoryView, index: int, now: datetime, *, attempt: int = 0
    ) -> Response:
        spec, declared, captures = self.match(engine, sample)
        json_codec.encode(dict(sample.data), field="data")  # as the core does before all else
        context = self.context(
            HandlerContext(
                operation=Operation(sample.operation),
                path=sample.path.removesuffix("/"),
                fields=captures,
                data=parse(sample.data, declared.fields, free_form=declared.free_form),
                now=now,
                random_bytes=Randomness(f"{index} {attempt}"),
                options=self.options,
            )
        )
        if spec.exists is not None and Operation(sample.operation) in _FALLBACK:
            await spec.exists(context, view)
            if view.wrote:
                raise NotConforming(f"{sample}: `exists` has written")
        return await declared.handler(context, view)

    def match(self, engine: Engine, sample: Sample) -> tuple[PathSpec, OperationSpec, Mapping[str, str]]:
        if not self._declared or self._declared[0].engine is not engine:
            self._declared[:] = [_Declared(engine)]
        return self._declared[0].match(sample)


async def act(response: Response, view: MemoryView, *, record: bool = True) -> Response:
    """Do what an answer asks to be done outside, and have it recorded: the answer as callers see it."""
    assert response.act is not None, "it asks for nothing"
    try:
        added = await response.act.do(ActContext(Deadline(ACT_S), LATER))
    except NothingDone:
        if response.act.forget is not None:
            await response.act.forget(view)
            view.commit()
        raise
    if record and response.act.record is not None:
        await response.act.record(view)
        view.commit()
    return msgspec.structs.replace(response, data={**(response.data or {}), **added}) if added else response


class Randomness:
    """Bytes that follow from a seed, so that two runs can be compared."""

    def __init__(self, seed: str) -> None:
        self._seed = seed
        self._count = 0

    def __call__(self, size: int) -> bytes:
        self._count += 1
        return hashlib.shake_256(f"{self._seed} {self._count}".encode()).digest(size)
