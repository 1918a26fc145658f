"""What holds for what an engine does without a request: taking back and prolonging leases, and periodic work.

What a node does when it crashes, or leads no more, after an engine has acted and before that was committed: it forgets
what was put into the view, and has the engine, made anew, do it again.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from holdfast.common import json_codec
from holdfast.core.plugin.conformance.memory import MemoryView, NothingElse
from holdfast.core.plugin.conformance.trial import LATER, START, NotConforming, Randomness, Sample, Trial, act
from holdfast.core.plugin.contract import Engine
from holdfast.core.plugin.fields import DURATION_S_MAX
from holdfast.core.plugin.leasing import PRIVATE_BYTES_MAX, LeaseContext
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.core.request import NewLease
from holdfast.proto.errors import Fatal, HoldfastError, InvalidArgument

PIECES_MAX = 1000
"""How many pieces of periodic work the little that samples leave may take."""


@dataclass(frozen=True)
class _Given:
    """A lease that a sample was given. view: as it was then."""

    sample: Sample
    number: int
    lease: NewLease
    view: MemoryView

    def context(self, options: Mapping[str, str], *, increment_s: int = 0) -> LeaseContext:
        return LeaseContext(
            lease_id=f"mount/{self.sample.path}/{self.number}",
            private=json_codec.loads(json_codec.encode(self.lease.private, field="lease")),  # as it is kept
            issued=START,
            now=LATER,
            random_bytes=Randomness(f"lease {self.number}"),
            options=options,
            increment_s=increment_s,
            ends=LATER,
        )


@dataclass(frozen=True)
class Hooks:
    """The checks of one engine. See Conformance."""

    factory: Callable[[], Engine]
    trial: Trial

    @property
    def checks(self) -> tuple[Callable[[], None], ...]:
        """All of them; those of what an engine does not do find nothing."""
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
        """Durations are such, and what is kept with a lease is JSON of a bounded size. An engine that takes back or
        prolongs has a sample that is given a lease."""
        engine, given = self.factory(), self._given()
        found = [f"{one.sample}: {fault}" for one in given for fault in _faults(one.lease)]
        if given and getattr(engine, "kind", "secret") != "secret":
            found.append("an auth method gives no leases: its tokens end by themselves")
        if not given and (hasattr(engine, "revoke") or hasattr(engine, "renew")):
            found.append("the engine has `revoke` or `renew`, and no sample is given a lease")
        _raise(found)

    def leases_are_renewed_within_bounds(self) -> None:
        """Whatever is asked for, new terms hold to the lease's longest life. A refusal is one of the tree."""
        found: list[str] = []
        for one in self._given():
            renew = getattr(self.factory(), "renew", None)
            if renew is None or not one.lease.renewable:
                continue
            for increment_s in (0, 1, DURATION_S_MAX):
                where = f"{one.sample}: renewing by {increment_s} s"
                try:
                    terms = asyncio.run(
                        renew(one.context(self.trial.options, increment_s=increment_s), one.view.copy())
                    )
                except Exception as error:  # noqa: BLE001  (what is looked for)
                    found += _no_refusal(where, error)
                    continue
                if terms is None:
                    continue
                if not isinstance(terms, NewLease):
                    found.append(f"{where} gives {type(terms).__name__}, neither a NewLease nor None")
                    continue
                found += [f"{where}: {fault}" for fault in _faults(terms)]
                longest_s = one.lease.max_ttl_s
                if longest_s and max(terms.ttl_s, terms.max_ttl_s) > longest_s:
                    found.append(f"{where} goes beyond the {longest_s} s that the lease may live")
        _raise(found)

    def leases_can_be_taken_back_again(self) -> None:
        """What is gone counts as done: a second call succeeds, and brings nothing back."""
        found: list[str] = []
        for one in self._given():
            view = one.view.copy()
            found += self._revoke(one, view, "taking back")
            view.commit()
            left = set(view.records)
            found += self._revoke(one, view, "taking back what is gone")
            view.commit()
            if set(view.records) != left:
                found.append(f"{one.sample}: taking back what is gone leaves other records")
        _raise(found)

    def a_crash_between_taking_back_and_the_commit_leaves_nothing(self) -> None:
        """The engine acted, and its view was forgotten: another node's engine does it again, with the same end."""
        found: list[str] = []
        for one in self._given():
            forgotten, kept = one.view.copy(), one.view.copy()
            found += self._revoke(one, forgotten, "taking back")
            found += self._revoke(one, kept, "taking back after a crash")
            forgotten.commit()
            kept.commit()
            if kept.records != forgotten.records:
                found.append(f"{one.sample}: taking back after a crash leaves other records")
        _raise(found)

    def leases_taken_back_in_view_need_nothing_else(self) -> None:
        """One that says `revokes_in_view` does nothing beside it, and ends many leases in one write as one by one."""
        if getattr(self.factory(), "revokes_in_view", False) is not True:
            return
        given, found = self._given(), list[str]()
        together, singly = self.trial.plain.view.copy(), self.trial.plain.view.copy()
        with NothingElse() as watch:
            for one in given:
                found += self._revoke(one, together, "taking back")
                found += self._revoke(one, singly, "taking back")
                singly.commit()
        together.commit()
        found += [f"`revokes_in_view` is said, and `revoke` did more: {event}" for event in sorted(watch.seen)]
        if together.records != singly.records:
            found.append("leases that end in one write leave other records than those that end one by one")
        _raise(found)

    def leases_taken_back_in_one_call_end_as_one_by_one(self) -> None:
        """What `revoke_many` leaves is what `revoke` does, and it says so of each lease."""
        engine: Any = self.factory()
        given, found = self._given(), list[str]()
        if not hasattr(engine, "revoke_many") or not given:
            return
        together, singly = self.trial.plain.view.copy(), self.trial.plain.view.copy()
        contexts = [one.context(self.trial.options) for one in given]
        for _ in range(2):  # a call that was forgotten, and the one after it
            outcomes = asyncio.run(engine.revoke_many(contexts, together))
            if dict(outcomes) != dict.fromkeys(context.lease_id for context in contexts):
                found.append("`revoke_many` does not say of each lease that it was taken back")
        for one in given:
            found += self._revoke(one, singly, "taking back")
        together.commit()
        singly.commit()
        if together.records != singly.records:
            found.append("leases that end in one call leave other records than those that end one by one")
        _raise(found)

    def acts_are_undone_whatever_became_of_them(self) -> None:
        """Taking back a lease leaves nothing outside: where a crash came before the act, where it came after it, and
        where a node that stood still acts when the lease was taken back once already."""
        found: list[str] = []
        for one in self._given():
            for number, steps in enumerate((("revoke",), ("act", "revoke"), ("revoke", "act", "revoke"))):
                view, before = one.view.copy(), self.trial.outside()
                evaluated = self.trial.evaluate(self.factory(), one.sample, view, one.number, LATER, attempt=2 + number)
                response = asyncio.run(evaluated)
                if response.act is None or response.lease is None:
                    break
                view.commit()
                again = _Given(one.sample, one.number, response.lease, view)
                for step in steps:
                    if step == "revoke":
                        found += self._revoke(again, view, f"taking back after {', '.join(steps)}")
                        view.commit()
                    else:
                        asyncio.run(act(response, view, record=False))
                if self.trial.outside() != before:
                    found.append(f"{one.sample}: {', '.join(steps)} leaves something outside")
        _raise(found)

    def _given(self) -> list[_Given]:
        outcomes = zip(self.trial.samples, self.trial.plain.outcomes, strict=True)
        return [
            _Given(sample, number, outcome.response.lease, outcome.after)
            for number, (sample, outcome) in enumerate(outcomes)
            if outcome.response is not None and outcome.response.lease is not None
        ]

    def _revoke(self, one: _Given, view: MemoryView, doing: str) -> Iterator[str]:
        revoke = getattr(self.factory(), "revoke", None)
        try:
            if revoke is not None:
                asyncio.run(revoke(one.context(self.trial.options), view))
        except Exception as error:  # noqa: BLE001  (what is looked for)
            yield f"{one.sample}: {doing} raises {type(error).__name__}"

    # --- periodic work

    def periodic_work_comes_to_an_end(self) -> None:
        """It has a period, and says at last that there is no more to do."""
        engine = self.factory()
        if hasattr(engine, "periodic"):
            period_s = getattr(engine, "period_s", None)
            if not isinstance(period_s, int | float) or not 0 < period_s < math.inf:
                raise NotConforming("the engine has `periodic` and no `period_s`, a number of seconds")
            self._work(again=False)

    def periodic_work_can_be_done_again(self) -> None:
        """A piece that was forgotten is done again by another node, with the same end."""
        if hasattr(self.factory(), "periodic") and self._work(again=False).records != self._work(again=True).records:
            raise NotConforming("periodic work that is done again leaves other records")

    def _work(self, *, again: bool) -> MemoryView:
        """All pieces after the samples. again: each is forgotten once, and the engine made anew."""
        view, engine = self.trial.plain.view.copy(), self.factory()
        for number in range(PIECES_MAX):
            if again:
                self._piece(engine, view, number)
                view.discard()
                engine = self.factory()
            more = self._piece(engine, view, number)
            view.commit()
            if not more:
                return view
        raise NotConforming(f"periodic work is not done after {PIECES_MAX} pieces")

    def _piece(self, engine: Any, view: MemoryView, number: int) -> bool:
        context = PeriodicContext(now=LATER, random_bytes=Randomness(f"piece {number}"), options=self.trial.options)
        try:
            return bool(asyncio.run(engine.periodic(context, view)))
        except Exception as error:
            raise NotConforming(f"periodic work raises {type(error).__name__}") from error


def _faults(lease: NewLease) -> Iterator[str]:
    if min(lease.ttl_s, lease.max_ttl_s) < 0:
        yield "a lease's durations are not negative"
    if lease.max_ttl_s and lease.ttl_s > lease.max_ttl_s:
        yield "a lease begins with a longer life than it may have"
    try:
        json_codec.encode(lease.private, field="lease", bytes_max=PRIVATE_BYTES_MAX)
    except InvalidArgument as error:
        yield f"what is kept with the lease cannot be: {error}"


def _no_refusal(where: str, error: Exception) -> Iterator[str]:
    if isinstance(error, Fatal) or not isinstance(error, HoldfastError):
        yield f"{where} raises {type(error).__name__}, no refusal"


def _raise(found: list[str]) -> None:
    if found:
        raise NotConforming("\n".join(dict.fromkeys(found)))
