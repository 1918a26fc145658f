"""Conformance checks for an engine's hooks: lease revocation, lease renewal and periodic tasks.

A crash or leader change between a hook and its commit is simulated by discarding the view's writes and repeating the
call on a new engine instance.
"""

import asyncio
import math
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from holdfast.common import json_codec
from holdfast.core.plugin.conformance.memory import MemoryView, NothingElse
from holdfast.core.plugin.conformance.trial import (
    LATER,
    START,
    NotConforming,
    Randomness,
    Sample,
    Trial,
    run_side_effect,
)
from holdfast.core.plugin.fields import DURATION_S_MAX
from holdfast.core.plugin.internal.contract import Engine
from holdfast.core.plugin.internal.hooks import resolve_hooks
from holdfast.core.plugin.leasing import PRIVATE_BYTES_MAX, LeaseContext
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.core.request import NewLease
from holdfast.proto.errors import Fatal, HoldfastError, InvalidArgument

PIECES_MAX = 1000
"""The most steps that an engine's periodic task may need for the data that the sample requests leave in storage."""


@dataclass(frozen=True)
class _IssuedLease:
    """A lease that one of the engine's sample requests received. view: the storage at that time."""

    sample: Sample
    number: int
    lease: NewLease
    view: MemoryView

    def context(self, options: Mapping[str, str], *, increment_s: int = 0) -> LeaseContext:
        return LeaseContext(
            lease_id=f"mount/{self.sample.path}/{self.number}",
            private=json_codec.loads(json_codec.encode(self.lease.private, field="lease")),  # round trip, as in storage
            issued=START,
            now=LATER,
            random_bytes=Randomness(f"lease {self.number}"),
            options=options,
            increment_s=increment_s,
            expires_at=LATER,
            path=self.sample.path,
        )


@dataclass(frozen=True)
class Hooks:
    """The hook checks for one engine."""

    factory: Callable[[], Engine]
    trial: Trial

    @property
    def checks(self) -> tuple[Callable[[], None], ...]:
        """All hook checks. Those for hooks that the engine lacks pass trivially."""
        return (
            self.leases_are_given_on_terms_that_can_be_kept,
            self.leases_are_renewed_within_bounds,
            self.leases_can_be_taken_back_again,
            self.a_crash_between_taking_back_and_the_commit_leaves_nothing,
            self.leases_taken_back_in_view_need_nothing_else,
            self.leases_taken_back_in_one_call_end_as_one_by_one,
            self.acts_are_undone_whatever_became_of_them,
            self.periodic_work_comes_to_an_end,
            self.periodic_work_can_be_done_again,
        )

    # --- leases

    def leases_are_given_on_terms_that_can_be_kept(self) -> None:
        """Check that lease TTLs are valid and private data is bounded JSON.

        An engine with hooks needs a leased sample.
        """
        engine, leases = self.factory(), self._issued_leases()
        failures = [f"{issued.sample}: {fault}" for issued in leases for fault in _faults(issued.lease)]
        if leases and getattr(engine, "kind", "secret") != "secret":
            failures.append("an auth method must not issue leases: its tokens expire on their own")
        hooks = resolve_hooks(engine)
        if not leases and (hooks.revoke or hooks.renew):
            failures.append("the engine has `revoke` or `renew`, but no sample receives a lease")
        _raise(failures)

    def leases_are_renewed_within_bounds(self) -> None:
        """Check that renewed terms respect the maximum TTL for any increment, and that errors are HoldfastErrors."""
        failures: list[str] = []
        for issued in self._issued_leases():
            renew = resolve_hooks(self.factory()).renew
            if renew is None or not issued.lease.renewable:
                continue
            for increment_s in (0, 1, DURATION_S_MAX):
                where = f"{issued.sample}: renewing by {increment_s} s"
                try:
                    terms: object = asyncio.run(
                        renew(issued.context(self.trial.options, increment_s=increment_s), issued.view.copy())
                    )
                except Exception as error:  # noqa: BLE001  (what is looked for)
                    failures += _unexpected_error(where, error)
                    continue
                if terms is None:
                    continue
                if not isinstance(terms, NewLease):
                    failures.append(f"{where} returns {type(terms).__name__} instead of a NewLease or None")
                    continue
                failures += [f"{where}: {fault}" for fault in _faults(terms)]
                longest_s = issued.lease.max_ttl_s
                if longest_s and max(terms.ttl_s, terms.max_ttl_s) > longest_s:
                    failures.append(f"{where} exceeds the lease's maximum TTL of {longest_s} s")
        _raise(failures)

    def leases_can_be_taken_back_again(self) -> None:
        """Check that revocation is idempotent: a second call succeeds and changes nothing."""
        failures: list[str] = []
        for issued in self._issued_leases():
            view = issued.view.copy()
            failures += self._revoke(issued, view, "revocation")
            view.commit()
            left = set(view.records)
            failures += self._revoke(issued, view, "a second revocation")
            view.commit()
            if set(view.records) != left:
                failures.append(f"{issued.sample}: a second revocation leaves different records")
        _raise(failures)

    def a_crash_between_taking_back_and_the_commit_leaves_nothing(self) -> None:
        """Check that a revocation whose commit was lost gives the same result when another node repeats it."""
        failures: list[str] = []
        for issued in self._issued_leases():
            discarded, kept = issued.view.copy(), issued.view.copy()
            failures += self._revoke(issued, discarded, "revocation")
            failures += self._revoke(issued, kept, "revocation after a crash")
            discarded.commit()
            kept.commit()
            if kept.records != discarded.records:
                failures.append(f"{issued.sample}: revocation after a crash leaves different records")
        _raise(failures)

    def leases_taken_back_in_view_need_nothing_else(self) -> None:
        """Check that an engine that declares `revokes_in_view` revokes leases by changing only its own storage.

        Also check that revoking in batches gives the same result.
        """
        if not resolve_hooks(self.factory()).revokes_in_view:
            return
        leases, failures = self._issued_leases(), list[str]()
        together, singly = self.trial.plain.view.copy(), self.trial.plain.view.copy()
        with NothingElse() as watch:
            for issued in leases:
                failures += self._revoke(issued, together, "revocation")
                failures += self._revoke(issued, singly, "revocation")
                singly.commit()
        together.commit()
        failures += [
            f"the engine sets `revokes_in_view`, but `revoke` has a side effect: {event}"
            for event in sorted(watch.seen)
        ]
        if together.records != singly.records:
            failures.append("revoking leases in one write and one by one leave different records")
        _raise(failures)

    def leases_taken_back_in_one_call_end_as_one_by_one(self) -> None:
        """Check that `revoke_many` has the same result as `revoke` and reports every lease."""
        revoke_many = resolve_hooks(self.factory()).revoke_many
        leases, failures = self._issued_leases(), list[str]()
        if revoke_many is None or not leases:
            return
        together, singly = self.trial.plain.view.copy(), self.trial.plain.view.copy()
        contexts = [issued.context(self.trial.options) for issued in leases]
        for _ in range(2):  # a lost call, then its retry
            outcomes = asyncio.run(revoke_many(contexts, together))
            if dict(outcomes) != dict.fromkeys(context.lease_id for context in contexts):
                failures.append("`revoke_many` does not report success for every lease")
        for issued in leases:
            failures += self._revoke(issued, singly, "revocation")
        together.commit()
        singly.commit()
        if together.records != singly.records:
            failures.append("`revoke_many` and `revoke` leave different records")
        _raise(failures)

    def acts_are_undone_whatever_became_of_them(self) -> None:
        """Check that revoking a lease removes what its request created in the external system.

        The cases are a crash before the external change, a crash after it, and a change that happens late.
        """
        failures: list[str] = []
        for issued in self._issued_leases():  # what the samples created may have the same name as a repetition's
            failures += self._revoke(issued, issued.view.copy(), "revocation")
        for issued in self._issued_leases():
            for number, steps in enumerate((("revoke",), ("act", "revoke"), ("revoke", "act", "revoke"))):
                view, before = issued.view.copy(), self.trial.outside()
                evaluated = self.trial.evaluate(
                    self.factory(), issued.sample, view, issued.number, LATER, attempt=2 + number
                )
                response = asyncio.run(evaluated)
                if response.act is None or response.lease is None:
                    break
                view.commit()
                again = _IssuedLease(issued.sample, issued.number, response.lease, view)
                for step in steps:
                    if step == "revoke":
                        failures += self._revoke(again, view, f"revocation in the sequence {', '.join(steps)}")
                        view.commit()
                    else:
                        asyncio.run(run_side_effect(response, view, record=False))
                if self.trial.outside() != before:
                    failures.append(f"{issued.sample}: {', '.join(steps)} leaves something in the external system")
        _raise(failures)

    def _issued_leases(self) -> list[_IssuedLease]:
        outcomes = zip(self.trial.samples, self.trial.plain.outcomes, strict=True)
        return [
            _IssuedLease(sample, number, outcome.response.lease, outcome.after)
            for number, (sample, outcome) in enumerate(outcomes)
            if outcome.response is not None and outcome.response.lease is not None
        ]

    def _revoke(self, issued: _IssuedLease, view: MemoryView, doing: str) -> Iterator[str]:
        revoke = resolve_hooks(self.factory()).revoke
        try:
            if revoke is not None:
                asyncio.run(revoke(issued.context(self.trial.options), view))
        except Exception as error:  # noqa: BLE001  (what is looked for)
            yield f"{issued.sample}: {doing} raises {type(error).__name__}"

    # --- periodic work

    def periodic_work_comes_to_an_end(self) -> None:
        """Check that a periodic task has a period and eventually reports no more work."""
        if periodic := resolve_hooks(self.factory()).periodic:
            period_s = periodic.period_s()
            if not isinstance(period_s, int | float) or not 0 < period_s < math.inf:
                raise NotConforming("the engine has `periodic` and no `period_s`, a number of seconds")
            self._work(again=False)

    def periodic_work_can_be_done_again(self) -> None:
        """Check that a periodic step whose commit was lost gives the same result when another node repeats it."""
        periodic = resolve_hooks(self.factory()).periodic
        if periodic and self._work(again=False).records != self._work(again=True).records:
            raise NotConforming("repeating a periodic step leaves different records")

    def _work(self, *, again: bool) -> MemoryView:
        """Run all periodic steps after the samples. again: discard each step once and repeat it on a new engine
        instance.
        """
        view, engine = self.trial.plain.view.copy(), self.factory()
        for number in range(PIECES_MAX):
            if again:
                self._run_step(engine, view, number)
                view.discard()
                engine = self.factory()
            more = self._run_step(engine, view, number)
            view.commit()
            if not more:
                return view
        raise NotConforming(f"periodic work is not done after {PIECES_MAX} steps")

    def _run_step(self, engine: Any, view: MemoryView, number: int) -> bool:
        step = f"piece {number}"
        context = PeriodicContext(
            now=LATER, random_bytes=Randomness(step), options=self.trial.options, generate=self.trial.generate_for(step)
        )
        try:
            return bool(asyncio.run(engine.periodic(context, view)))
        except Exception as error:
            raise NotConforming(f"periodic work raises {type(error).__name__}") from error


def _faults(lease: NewLease) -> Iterator[str]:
    if min(lease.ttl_s, lease.max_ttl_s) < 0:
        yield "a lease's TTLs must not be negative"
    if lease.max_ttl_s and lease.ttl_s > lease.max_ttl_s:
        yield "a lease's TTL exceeds its maximum TTL"
    try:
        json_codec.encode(lease.private, field="lease", bytes_max=PRIVATE_BYTES_MAX)
    except InvalidArgument as error:
        yield f"the lease's private data is invalid: {error}"


def _unexpected_error(where: str, error: Exception) -> Iterator[str]:
    if isinstance(error, Fatal) or not isinstance(error, HoldfastError):
        yield f"{where} raises {type(error).__name__} instead of a non-fatal HoldfastError"


def _raise(failures: list[str]) -> None:
    if failures:
        raise NotConforming("\n".join(dict.fromkeys(failures)))
