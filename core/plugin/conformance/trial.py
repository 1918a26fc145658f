"""Runs an engine's sample requests in memory as the core would: routed, parsed, and in one transaction each."""

import asyncio
import contextlib
import hashlib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from functools import cached_property, partial
from typing import Any

import msgspec

from holdfast.common import json_codec
from holdfast.core.deadline import Deadline
from holdfast.core.mounts.paths import Pattern, split
from holdfast.core.plugin.conformance.memory import MemoryView
from holdfast.core.plugin.fields import parse
from holdfast.core.plugin.internal.context import inline
from holdfast.core.plugin.internal.contract import Engine, HandlerContext, OperationSpec, PathSpec
from holdfast.core.plugin.internal.generation import Generate, Generations
from holdfast.core.plugin.side_effects import (
    SIDE_EFFECT_S,
    NothingDone,
    SideEffectContext,
    StepEnded,
    SteppedSideEffect,
)
from holdfast.core.request import Operation, Response
from holdfast.proto.errors import HoldfastError

START = datetime(2026, 1, 1, tzinfo=UTC)
LATER = START + timedelta(days=1)

_FALLBACK = {Operation.CREATE: Operation.UPDATE, Operation.UPDATE: Operation.CREATE}


class NotConforming(AssertionError):
    """An engine violates the plug-in contract. The message lists the violations."""


@dataclass(frozen=True)
class Sample:
    """A sample request. A kit's samples run in order on the same storage.

    path: relative to the mount.
    rejected: the expected error class, if any.
    answers: fields that the response data must contain.
    after_s: the time since the previous sample, in seconds.
    """

    operation: str
    path: str
    data: Mapping[str, Any] = field(default_factory=dict)
    rejected: type[HoldfastError] | None = None
    answers: Mapping[str, Any] | None = None
    after_s: float = 1.0

    def __str__(self) -> str:
        return f"{self.operation} {self.path!r}"


@dataclass(frozen=True)
class Outcome:
    """The result of a sample. after: the storage at that point, if a lease was issued."""

    response: Response | None
    error: HoldfastError | None
    wrote: bool
    after: MemoryView


@dataclass(frozen=True)
class Run:
    """The final storage and each sample's outcome, after running all samples in order."""

    view: MemoryView
    outcomes: list[Outcome]

    def answers(self) -> list[tuple[Any, Any, str]]:
        """Return the responses that the clients of the sample requests received."""
        return [
            (o.response.data if o.response else None, o.response.auth if o.response else None, type(o.error).__name__)
            for o in self.outcomes
        ]


def leave_empty(view: MemoryView) -> None:
    """Store nothing; the default preparation of the storage before the sample requests run."""


class _Declared:
    """Matches samples against an engine's paths, with caching because some engines declare hundreds."""

    def __init__(self, engine: Engine) -> None:
        self.engine = engine
        self._specs = [(Pattern.compile(spec.pattern), spec) for spec in engine.paths()]
        self._matched: dict[tuple[str, str], tuple[PathSpec, OperationSpec, Mapping[str, str]]] = {}

    def match(self, sample: Sample) -> tuple[PathSpec, OperationSpec, Mapping[str, str]]:
        key = (sample.operation, sample.path)
        if key not in self._matched:
            self._matched[key] = self._match(sample)
        return self._matched[key]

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
    """Runs an engine's samples. The fields are the arguments of Conformance."""

    factory: Callable[[], Engine]
    samples: Sequence[Sample]
    options: Mapping[str, str]
    prepare: Callable[[MemoryView], None]
    context: Callable[[HandlerContext], HandlerContext]
    outside: Callable[[], object]
    _declared: list[_Declared] = field(default_factory=list, init=False)
    """The compiled paths of the most recently used engine."""
    _generations: dict[str, Generations] = field(default_factory=dict, init=False)

    def generate_for(self, step: str) -> Generate:
        """Return a `generate` that repeats a step's results in every run, so that runs can be compared."""
        generations = self._generations.setdefault(step, Generations(inline))
        return partial(generations.generate, object())

    @cached_property
    def plain(self) -> Run:
        """The result of running the engine's sample requests once, without faults. Do not modify it; copy its view."""
        return self.run()

    def run(self, *, engine: Engine | None = None, conflict: bool = False, restart: bool = False) -> Run:
        return asyncio.run(self._run(engine or self.factory(), conflict=conflict, restart=restart))

    async def _run(self, engine: Engine, *, conflict: bool, restart: bool) -> Run:
        view, now = MemoryView(), START
        self.prepare(view)
        view.commit()
        outcomes = []
        for index, sample in enumerate(self.samples):
            now += timedelta(seconds=sample.after_s)
            if conflict:
                with contextlib.suppress(HoldfastError):
                    await self.evaluate(engine, sample, view, index, now, attempt=1)
                view.discard()
            served_by = self.factory() if restart else engine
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
                        response = await run_side_effect(response, view)
                    except (NothingDone, HoldfastError) as rejected:
                        error = rejected.error if isinstance(rejected, NothingDone) else rejected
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
        json_codec.encode(dict(sample.data), field="data")  # as the core does first
        context = self.context(
            HandlerContext(
                operation=Operation(sample.operation),
                path=sample.path.removesuffix("/"),
                fields=captures,
                data=parse(sample.data, declared.fields, free_form=declared.free_form),
                now=now,
                random_bytes=Randomness(f"{index} {attempt}"),
                generate=self.generate_for(f"sample {index}"),
                options=self.options,
                effects=declared.effects,
            )
        )
        if spec.exists is not None and Operation(sample.operation) in _FALLBACK:
            await spec.exists(context, view)
            if view.wrote:
                raise NotConforming(f"{sample}: `exists` has written to storage, but an existence check must only read")
        return await declared.handler(context, view)

    def match(self, engine: Engine, sample: Sample) -> tuple[PathSpec, OperationSpec, Mapping[str, str]]:
        if not self._declared or self._declared[0].engine is not engine:
            self._declared[:] = [_Declared(engine)]
        return self._declared[0].match(sample)


async def run_side_effect(response: Response, view: MemoryView, *, record: bool = True) -> Response:
    """Run and record a response's side effect, and return the response that the client would see."""
    assert response.act is not None, "the response has no side effect"
    try:
        added = await response.act.do(SideEffectContext(Deadline(SIDE_EFFECT_S), LATER))
    except StepEnded:
        assert isinstance(response.act, SteppedSideEffect)
        await response.act.checkpoint(view, START)
        view.commit()
        return await run_side_effect(response, view, record=record)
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
    """A seeded source of bytes, so that two runs can be compared."""

    def __init__(self, seed: str) -> None:
        self._seed = seed
        self._count = 0

    def __call__(self, size: int) -> bytes:
        self._count += 1
        return hashlib.shake_256(f"{self._seed} {self._count}".encode()).digest(size)
