"""Checks that every engine and auth method must pass, for use in its own tests:

    kit = Conformance(LedgerEngine, [Sample("update", "accounts/a", {"owner": "x"}), Sample("read", "accounts/a")])

    @pytest.mark.parametrize("check", kit.checks, ids=lambda check: check.__name__)
    def test_the_ledger_conforms(check):
        check()

A failing check raises NotConforming, which lists each violation. Everything runs in memory, on a view as strict as the
real one, with deterministic time and randomness. No test framework is required.
"""

import asyncio
import contextlib
import dataclasses
import io
import json
import logging
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any

from holdfast.common import json_codec
from holdfast.core.mounts.openapi import Mounted, document
from holdfast.core.mounts.path_help import engine_help
from holdfast.core.mounts.paths import Pattern
from holdfast.core.plugin.conformance.hooks import Hooks
from holdfast.core.plugin.conformance.memory import MemoryView, NothingElse
from holdfast.core.plugin.conformance.shown import loggable_text, strings
from holdfast.core.plugin.conformance.trial import LATER, NotConforming, Run, Sample, Trial, leave_empty
from holdfast.core.plugin.fields import parse
from holdfast.core.plugin.internal.contract import Engine, HandlerContext, OperationSpec
from holdfast.core.request import Operation
from holdfast.proto.errors import Corruption, Fatal, HoldfastError, InvalidArgument

CANARY = "canary-7f3a"
"""A marker in invalid input that no error may echo."""

TYPE_PATTERN = re.compile(r"[a-z0-9][a-z0-9_-]{0,63}")

_CAPTURE = re.compile(r"\{([a-z_]+)(\.\.\.)?\}")
_PARAMETER_NAME = re.compile(r"[a-z][a-z0-9_]*")

_MALFORMED: tuple[Any, ...] = (
    CANARY,
    f"{CANARY}\x00\ud800",
    [CANARY],
    [[CANARY], 1.5],
    {CANARY: CANARY},
    {CANARY: {CANARY: [CANARY]}},
    -1,
    2**70,
    1.5,
    True,
    "",
    [],
    {},
)

_TOO_LONG = CANARY * 90_000
"""A value that the core rejects before any handler runs."""


class Conformance:
    """The conformance checks for one engine.

    factory: creates the engine.
    samples: requests that together use every operation.
    options: the mount's options.
    prepare: stores any data needed before the first sample.
    context: modifies the handler context, for an engine that needs a specific caller.
    unused: operations that no sample uses, such as "update x/{name}".
    outside: returns a comparable snapshot of the fake external system that `factory` gives to the engine.
    """

    def __init__(
        self,
        factory: Callable[[], Engine],
        samples: Sequence[Sample],
        *,
        options: Mapping[str, str] | None = None,
        prepare: Callable[[MemoryView], None] = leave_empty,
        context: Callable[[HandlerContext], HandlerContext] = lambda ctx: ctx,
        unused: Sequence[str] = (),
        outside: Callable[[], object] = lambda: None,
    ) -> None:
        self._factory = factory
        self._samples = samples
        self._trial = Trial(factory, samples, options or {}, prepare, context, outside)
        self._hooks = Hooks(factory, self._trial)
        self._unused = frozenset(unused)

    @property
    def declaration_checks(self) -> tuple[Callable[[], None], ...]:
        """The checks that need no samples, for an engine that cannot run on an in-memory view."""
        return (
            self.declarations_are_well_formed,
            self.everything_has_help,
            self.malformed_members_are_refused_by_name_and_never_repeated,
        )

    @property
    def checks(self) -> tuple[Callable[[], None], ...]:
        """All checks, with the most fundamental first."""
        return (
            *self.declaration_checks,
            self.samples_are_served_as_expected,
            self.samples_use_every_operation,
            self.handlers_meet_odd_values_with_an_error_of_the_tree,
            self.a_repeated_handler_has_one_effect,
            self.an_engine_keeps_nothing_outside_its_view,
            self.handlers_do_nothing_outside_their_view,
            self.reads_write_only_where_that_is_declared,
            self.nothing_secret_shows,
            self.damaged_records_are_corruption,
            self.a_mount_made_anew_sees_nothing_old,
            *self._hooks.checks,
        )

    def check(self) -> None:
        """Run all checks. Raises NotConforming at the first that fails."""
        for item in self.checks:
            item()

    # --- declarations

    def declarations_are_well_formed(self) -> None:
        """Check the engine's type, patterns and parameters, and the OpenAPI document generated from them."""
        engine = self._factory()
        failures: list[str] = []
        if not TYPE_PATTERN.fullmatch(engine.type):
            failures.append("the type is not 1 to 64 lower-case letters, digits, _ and -")
        if getattr(engine, "kind", "secret") not in ("secret", "auth"):
            failures.append('kind is neither "secret" nor "auth"')
        specs = engine.paths()
        if not specs:
            failures.append("there are no paths")
        templates: set[str] = set()
        for spec in specs:
            try:
                Pattern.compile(spec.pattern)
            except ValueError as error:
                failures.append(str(error))
            template = _CAPTURE.sub(lambda match: "{}" + (match[2] or ""), spec.pattern)
            if template in templates:
                failures.append(f"{spec.pattern}: an earlier pattern matches all of its paths")
            templates.add(template)
            if not spec.operations:
                failures.append(f"{spec.pattern}: the path has no operations")
            for operation, declared in spec.operations.items():
                failures += _invalid_parameters(f"{operation} {spec.pattern}", declared)
        if not failures:
            spec_document = document([Mounted("mount/", engine.type, specs)], version="0")
            try:
                json.dumps(spec_document, allow_nan=False)
            except TypeError, ValueError:
                failures.append("a parameter's schema is not JSON")
        _raise(failures)

    def everything_has_help(self) -> None:
        """Check that the engine and every path, capture, operation and parameter has help."""
        engine = self._factory()
        failures = [] if engine_help(engine) else ["the engine has no `help`"]
        for spec in engine.paths():
            failures += [] if spec.help else [f"{spec.pattern}: the path has no help"]
            names = {name for name, _ in _CAPTURE.findall(spec.pattern)}
            failures += [
                f"{spec.pattern}: {{{name}}} has no help in `captures`" for name in names - spec.captures.keys()
            ]
            failures += [
                f"{spec.pattern}: `captures` has {name}, which is not in the pattern"
                for name in spec.captures.keys() - names
            ]
            for operation, declared in spec.operations.items():
                where = f"{operation} {spec.pattern}"
                failures += [] if declared.help else [f"{where}: the operation has no help"]
                failures += [f"{where}: {name} has no help" for name, item in declared.fields.items() if not item.help]
        _raise(failures)

    def malformed_members_are_refused_by_name_and_never_repeated(self) -> None:
        """Check that undeclared parameters are rejected, and that errors name an invalid parameter without
        echoing it."""
        failures: list[str] = []
        for where, declared in _operations(self._factory()):
            if not declared.free_form:
                _rejected(failures, f"{where}: an undeclared parameter", declared, {CANARY: CANARY}, "data")
            for name, spec in declared.fields.items():
                for value in (*_MALFORMED, _TOO_LONG):
                    try:
                        parse({name: value}, {name: spec})
                    except InvalidArgument as error:
                        if not (error.field or "").startswith(name):
                            failures.append(f"{where}: a malformed {name} is rejected without naming it in `field`")
                        if CANARY in loggable_text(error):
                            failures.append(f"{where}: the error for {name} echoes the value")
                    except Exception as error:  # noqa: BLE001  (what is looked for)
                        failures.append(
                            f"{where}: a malformed {name} raises {type(error).__name__} instead of a HoldfastError"
                        )
        _raise(failures)

    # --- behaviour

    def samples_are_served_as_expected(self) -> None:
        """Check that every sample has its expected result, and that responses are JSON."""
        failures: list[str] = []
        for sample, outcome in zip(self._samples, self._trial.plain.outcomes, strict=True):
            expected = "a response" if sample.rejected is None else sample.rejected.__name__
            if sample.rejected is None and outcome.error is not None:
                failures.append(f"{sample}: expected {expected}, but it raised {outcome.error!r}")
            elif sample.rejected is not None and not isinstance(outcome.error, sample.rejected):
                failures.append(f"{sample}: expected {expected}, but got {outcome.error or 'a response'!r}")
            elif outcome.response is not None:
                data = outcome.response.data
                try:
                    json_codec.check(data, field="data")
                except InvalidArgument as error:
                    failures.append(f"{sample}: the response is not JSON: {error}")
                for name, value in (sample.answers or {}).items():
                    if (data or {}).get(name, object()) != value:
                        failures.append(f"{sample}: the response's {name} is not as expected")
        _raise(failures)

    def samples_use_every_operation(self) -> None:
        """Check that the samples use every public operation, since the other checks cover only those."""
        engine = self._factory()
        used = set()
        for sample in self._samples:
            spec, declared, _ = self._trial.match(engine, sample)
            used |= {  # operations that share a declaration differ only in their effects
                f"{operation} {spec.pattern}"
                for operation, item in spec.operations.items()
                if dataclasses.replace(item, effects=declared.effects) == declared
            }
        missing = {where for where, declared in _operations(engine) if not declared.imports} - used - self._unused
        _raise([f"{where}: no sample uses it" for where in sorted(missing)])

    def handlers_meet_odd_values_with_an_error_of_the_tree(self) -> None:
        """Replace each parameter of each sample with unusual values, and check that the handler raises only
        HoldfastErrors.
        """
        _raise(asyncio.run(self._try_odd_values(self._trial.plain.view)))

    async def _try_odd_values(self, before: MemoryView) -> list[str]:
        failures: list[str] = []
        engine = self._factory()
        for index, sample in enumerate(self._samples):
            _, declared, _ = self._trial.match(engine, sample)
            for name, value in ((n, v) for n in declared.fields for v in _MALFORMED):
                odd = replace(sample, data={**sample.data, name: value})
                try:
                    await self._trial.evaluate(engine, odd, before.copy(), index, LATER)
                except Fatal as error:
                    failures.append(f"{sample} with an odd {name}: {error!r}, but nothing is damaged")
                except HoldfastError as error:
                    if CANARY in loggable_text(error):
                        failures.append(f"{sample} with an odd {name}: the error echoes the value")
                except Exception as error:  # noqa: BLE001  (what is looked for)
                    failures.append(
                        f"{sample} with an odd {name}: raises {type(error).__name__} instead of a HoldfastError"
                    )
        return failures

    def a_repeated_handler_has_one_effect(self) -> None:
        """Check that re-running a handler after a conflict does not change the result."""
        once, again = self._trial.plain, self._trial.run(conflict=True)
        _raise(_different("after a conflict", self._samples, once, again))

    def an_engine_keeps_nothing_outside_its_view(self) -> None:
        """Check that a new engine instance, as on another node or after a restart, behaves the same."""
        item, many = self._trial.plain, self._trial.run(restart=True)
        _raise(_different("with a new engine instance for each request", self._samples, item, many))

    def a_mount_made_anew_sees_nothing_old(self) -> None:
        """Check that the engine retains nothing in memory from a disabled mount."""
        engine = self._factory()
        first, second = self._trial.run(engine=engine), self._trial.run(engine=engine)
        _raise(_different("in a recreated mount", self._samples, first, second))

    def handlers_do_nothing_outside_their_view(self) -> None:
        """Check that handlers write no files, open no connections, start no processes and use only valid
        storage paths."""
        with NothingElse() as watch:
            try:
                self._trial.run()
            except InvalidArgument as error:
                raise NotConforming(f"a handler used an invalid storage path: {error}") from error
        _raise([f"a handler did something outside its view: {event}" for event in sorted(watch.seen)])

    def reads_write_only_where_that_is_declared(self) -> None:
        """Check that a read which writes or issues a lease declares `writes`, since reads run on any node."""
        failures: list[str] = []
        engine = self._factory()
        for sample, outcome in zip(self._samples, self._trial.run(engine=engine).outcomes, strict=True):
            _, declared, _ = self._trial.match(engine, sample)
            if Operation(sample.operation).writes or declared.writes:
                continue
            if outcome.wrote:
                failures.append(f"{sample}: a read that does not declare `writes` has written")
            if outcome.response is not None and getattr(outcome.response, "lease", None) is not None:
                failures.append(f"{sample}: a read that does not declare `writes` requests a lease")
        _raise(failures)

    def nothing_secret_shows(self) -> None:
        """Check that the values of secret parameters appear in no log, repr, error or output."""
        engine = self._factory()
        secrets = {text for sample in self._samples for text in self._secrets(engine, sample)}
        output, run = io.StringIO(), None
        handler = logging.StreamHandler(output)
        root = logging.getLogger()
        level = root.level
        root.addHandler(handler)
        root.setLevel(logging.DEBUG)
        try:
            with contextlib.redirect_stdout(output), contextlib.redirect_stderr(output):
                run = self._trial.run(engine=engine)
        finally:
            root.removeHandler(handler)
            root.setLevel(level)
        texts = {"the log or the output": output.getvalue(), "the engine's repr": repr(engine)}
        for sample, outcome in zip(self._samples, run.outcomes, strict=True):
            texts[f"{sample}: the response's repr"] = repr(outcome.response)
            if outcome.error is not None:
                texts[f"{sample}: the error"] = loggable_text(outcome.error)
        _raise([f"{where} shows a secret" for where, text in texts.items() if any(item in text for item in secrets)])

    def damaged_records_are_corruption(self) -> None:
        """Check that an undecodable record raises Corruption without revealing its content."""
        _raise(sorted(set(asyncio.run(self._try_damaged_records(self._trial.plain.view)))))

    async def _try_damaged_records(self, before: MemoryView) -> list[str]:
        failures: list[str] = []
        engine = self._factory()
        garbage = b"\xc1\xff" + CANARY.encode()
        for index, sample in enumerate(self._samples):
            whole = before.copy()
            with contextlib.suppress(HoldfastError):
                await self._trial.evaluate(engine, sample, whole, index, LATER)
            for path in sorted(whole.seen & before.records.keys()):  # only the records that it reads matter
                damaged = before.copy()
                damaged.records[path] = garbage
                try:
                    await self._trial.evaluate(engine, sample, damaged, index, LATER)
                except HoldfastError as error:
                    if CANARY in loggable_text(error):
                        failures.append(f"{sample} on a damaged record: the error reveals the record's content")
                except Exception as error:  # noqa: BLE001  (what is looked for)
                    failures.append(
                        f"{sample} on a damaged record: raises {type(error).__name__}, not {Corruption.__name__}"
                    )
        return failures

    def _secrets(self, engine: Engine, sample: Sample) -> Iterator[str]:
        _, declared, _ = self._trial.match(engine, sample)
        for name, spec in declared.fields.items():
            if spec.secret and name in sample.data:
                yield from (text for text in strings(sample.data[name]) if len(text) >= 6)


def _operations(engine: Engine) -> Iterator[tuple[str, OperationSpec]]:
    for spec in engine.paths():
        for operation, declared in spec.operations.items():
            yield f"{operation} {spec.pattern}", declared


def _invalid_parameters(where: str, declared: OperationSpec) -> Iterator[str]:
    for name, spec in declared.fields.items():
        if not _PARAMETER_NAME.fullmatch(name):
            yield f"{where}: {name!r} is not a valid parameter name: use lowercase letters, digits and _"
        if spec.required and spec.default not in (None, "", ()):
            yield f"{where}: {name} is required and has a default"


def _rejected(failures: list[str], where: str, declared: OperationSpec, data: Mapping[str, Any], field: str) -> None:
    try:
        parse(data, declared.fields)
    except InvalidArgument as error:
        if error.field != field:
            failures.append(f"{where} is rejected without the field {field!r}")
        if CANARY in loggable_text(error):
            failures.append(f"{where} is echoed in the error")
    else:
        failures.append(f"{where} is accepted")


def _different(when: str, samples: Sequence[Sample], item: Run, other: Run) -> list[str]:
    failures = [
        f"{sample}: {when} the response differs"
        for sample, first, second in zip(samples, item.answers(), other.answers(), strict=True)
        if first != second
    ]
    if item.view.records != other.view.records:
        failures.append(f"{when} the stored records differ")
    return failures


def _raise(failures: Sequence[str]) -> None:
    if failures:
        raise NotConforming("\n".join(failures))
