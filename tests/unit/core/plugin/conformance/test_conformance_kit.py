"""The conformance kit detects faults: each faulty engine fails its check."""

import logging
import socket
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Any

import pytest

from holdfast.core.plugin import (
    Field,
    HandlerContext,
    Integer,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
)
from holdfast.core.plugin.conformance import Conformance, NotConforming, Sample
from holdfast.proto.errors import Corruption, InvalidArgument, NotFound

SAMPLES = [
    Sample("update", "counters/a", {"by": 2, "note": "confidential"}),
    Sample("update", "counters/a", {"by": 1}, answers={"value": 3}),
    Sample("read", "counters/a", answers={"value": 3}),
    Sample("read", "counters/b", rejected=NotFound),
]


class Counters:
    """A correct engine. Each engine below has one fault."""

    type = "counters"
    help = "Counts."
    by: Field = Integer("How much.", default=1, maximum=10)
    note: Field = Text("A remark.", secret=True)
    path_help = "A counter."
    captures: Mapping[str, str] = {"name": "Its name."}

    def paths(self) -> Sequence[PathSpec]:
        return (
            PathSpec(
                "counters/{name}",
                {
                    Operation.READ: OperationSpec(self.read, "Read a counter."),
                    Operation.UPDATE: OperationSpec(self.add, "Add to it.", {"by": self.by, "note": self.note}),
                },
                self.path_help,
                captures=self.captures,
            ),
        )

    async def value(self, ctx: HandlerContext, view: StorageView) -> int | None:
        record = await view.get(ctx.fields["name"])
        if record is None:
            return None
        if not record.isdigit():
            raise Corruption("a counter's record does not parse: restore this node from its peers")
        return int(record)

    async def read(self, ctx: HandlerContext, view: StorageView) -> Response:
        value = await self.value(ctx, view)
        if value is None:
            raise NotFound("there is no counter of this name")
        return Response(data={"value": value})

    async def add(self, ctx: HandlerContext, view: StorageView) -> Response:
        value = (await self.value(ctx, view) or 0) + ctx.data["by"]
        view.put(ctx.fields["name"], str(value).encode())
        return Response(data={"value": value})


class WithoutHelp(Counters):
    path_help = ""


class WithoutHelpForACapture(Counters):
    captures: Mapping[str, str] = {}


class RequiredWithDefault(Counters):
    by = Integer("How much.", default=1, required=True)


class EchoingInput(Counters):
    class EchoingInteger(Integer):
        def read(self, value: Any, name: str) -> Any:
            if not isinstance(value, int):
                raise InvalidArgument(f"{value} is no number", field=name)
            return value

    by = EchoingInteger("How much.", default=1)


class UncheckedType(Counters):
    class AnyNumber(Integer):
        def read(self, value: Any, name: str) -> Any:
            return value + 0

    by = AnyNumber("How much.", default=1)


class InMemoryState(Counters):
    def __init__(self) -> None:
        self.counted: dict[str, int] = {}

    async def add(self, ctx: HandlerContext, view: StorageView) -> Response:
        name = ctx.fields["name"]
        self.counted[name] = self.counted.get(name, 0) + ctx.data["by"]
        view.put(name, str(self.counted[name]).encode())
        return Response(data={"value": self.counted[name]})


class UsingSystemClock(Counters):
    async def add(self, ctx: HandlerContext, view: StorageView) -> Response:
        view.put(f"at/{ctx.fields['name']}", str(time.perf_counter_ns()).encode())
        return await super().add(ctx, view)


class WritingReader(Counters):
    async def read(self, ctx: HandlerContext, view: StorageView) -> Response:
        view.put("last", b"1")
        return await super().read(ctx, view)


class LoggingSecrets(Counters):
    async def add(self, ctx: HandlerContext, view: StorageView) -> Response:
        logging.getLogger("counters").info("adding because of %s", ctx.data["note"])
        return await super().add(ctx, view)


class Dialling(Counters):
    async def add(self, ctx: HandlerContext, view: StorageView) -> Response:
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as one:
            one.sendto(b"x", ("127.0.0.1", 9))
        return await super().add(ctx, view)


class UncheckedRecords(Counters):
    async def value(self, ctx: HandlerContext, view: StorageView) -> int | None:
        record = await view.get(ctx.fields["name"])
        return None if record is None else int(record)


class Ambiguous(Counters):
    def paths(self) -> Sequence[PathSpec]:
        return (*super().paths(), PathSpec("counters/{other}", super().paths()[0].operations, "The same."))


def test_an_engine_without_a_fault_conforms() -> None:
    Conformance(Counters, SAMPLES).check()


@pytest.mark.parametrize(
    ("engine", "check", "message"),
    [
        (WithoutHelp, "everything_has_help", "counters/{name}: the path has no help"),
        (WithoutHelpForACapture, "everything_has_help", "{name} has no help"),
        (RequiredWithDefault, "declarations_are_well_formed", "by is required and has a default"),
        (Ambiguous, "declarations_are_well_formed", "an earlier pattern matches all"),
        (EchoingInput, "malformed_members_are_refused_by_name_and_never_repeated", "the error for by echoes"),
        (UncheckedType, "malformed_members_are_refused_by_name_and_never_repeated", "a malformed by raises TypeError"),
        (UncheckedType, "handlers_meet_odd_values_with_an_error_of_the_tree", "raises TypeError"),
        (InMemoryState, "a_repeated_handler_has_one_effect", "after a conflict"),
        (InMemoryState, "an_engine_keeps_nothing_outside_its_view", "with a new engine instance"),
        (InMemoryState, "a_mount_made_anew_sees_nothing_old", "in a recreated mount"),
        (UsingSystemClock, "an_engine_keeps_nothing_outside_its_view", "the stored records differ"),
        (WritingReader, "reads_write_only_where_that_is_declared", "has written"),
        (LoggingSecrets, "nothing_secret_shows", "the log or the output shows a secret"),
        (Dialling, "handlers_do_nothing_outside_their_view", "socket.sendto"),
        (UncheckedRecords, "damaged_records_are_corruption", "raises ValueError"),
    ],
    ids=lambda value: getattr(value, "__name__", None),
)
def test_a_fault_fails_its_check(engine: Callable[[], Any], check: str, message: str) -> None:
    kit = Conformance(engine, SAMPLES)
    with pytest.raises(NotConforming) as found:
        getattr(kit, check)()
    assert message in str(found.value)
    assert check in {one.__name__ for one in kit.checks}


def test_empty_or_mismatched_samples_fail_conformance() -> None:
    kit = Conformance(Counters, [Sample("update", "counters/a", answers={"value": 5})])
    with pytest.raises(NotConforming, match=r"read counters/\{name\}: no sample uses it"):
        kit.samples_use_every_operation()
    with pytest.raises(NotConforming, match="the response's value is not as expected"):
        kit.samples_are_served_as_expected()
    Conformance(Counters, SAMPLES[:1], unused=["read counters/{name}"]).samples_use_every_operation()
