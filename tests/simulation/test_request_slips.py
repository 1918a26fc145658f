"""Slips in the sample requests of `support/virtual/races`, whose handlers run: each is harmless, or changes nothing."""

import re
from collections.abc import AsyncIterator
from dataclasses import replace
from fnmatch import fnmatchcase
from typing import Any

import pytest
from support.inputs import slips
from support.virtual.races.facts import Fact, differences, flatten
from support.virtual.races.run import AREAS, run_case
from support.virtual.races.script import Recording, record
from support.virtual.races.steps import Step
from support.virtual.races.world import Place, State, World

from holdfast.common.durations import parse_seconds
from holdfast.proto.errors import HoldfastError

IN_CI = ("auth-approle", "totp")

REPLACED = {
    ("*", "attribution"): "it gains an entry for each version",
    ("*/rotate-ro*", "*password"): "that is the request's purpose",
    ("auth/*/users/*", "password"): "the same password gets another salt",
    ("auth/m/config", "state_key"): "a new configuration ends the logins that are in progress",
    ("m/restore/*", "id"): "the request has force",
    ("m/managed/certificates/*", "request"): "each request starts a version",
    ("cubbyhole/*", "*"): "it spends the token's last use",
}
"""The generated values that a repetition may replace, by the request's path and the field, each with the reason."""

STORED_DESPITE_AN_ERROR = {
    "m/static-roles/app": "the claim on an account, which counts only while its role exists",
    "sys/import/policy": "a policy that denies, in place of one that cannot be parsed",
}

_GENERATED = re.compile(r"b?['\"].{20,}", re.DOTALL)
"""The repr of a value that is long enough to be a key, a password or an ID."""


async def try_step(world: World, state: State, step: Step) -> tuple[bool, list[Fact]]:
    """Return whether a request is accepted in a state, and the facts of its response and of the records it changes."""
    await world.restore(state)
    outcome = await world.send(step, world.leader)
    if isinstance(outcome, HoldfastError):
        return False, list(flatten(world.decrypt_changes(state)))
    stored = {"/".join(path): value for path, value in world.decrypt_changes(state).items()}
    return True, list(flatten([list(stored.values()), outcome.data, outcome.auth, outcome.lease_duration_s]))


async def check_values(world: World, recording: Recording) -> AsyncIterator[str]:
    """Yield the slips that are rejected but change something, and the durations that act like 0."""
    step = recording.step

    async def send(name: str, value: Any) -> tuple[bool, list[Fact]]:
        return await try_step(world, recording.before, replace(step, data={**step.data, name: value}))

    for name, sample in step.data.items():
        for typed in slips.mistype_value(sample) if "login" not in step.path else ():  # a lockout counts a failed login
            is_accepted, facts = await send(name, typed)
            if facts and not is_accepted and step.path not in STORED_DESPITE_AN_ERROR:
                yield f"{step}: {name}={typed!r} is rejected, but stores {facts[0]}"
        if isinstance(sample, str) and parse_seconds(sample, bare=False):
            zero = [(await send(name, "0s"))[1] for _ in range(2)]
            is_accepted, facts = await send(name, "500ms")
            if is_accepted and not differences(facts, zero) and differences((await send(name, "1s"))[1], zero):
                yield f"{step}: {name}=500ms acts like 0"


async def check_repetition(world: World, recording: Recording) -> AsyncIterator[str]:
    """Yield a problem if the same request again is rejected but changes something, or replaces a generated value."""
    step = recording.step
    await world.restore(recording.after)
    first = world.decrypt_changes(recording.before)
    outcome = await world.send(step, world.leader)
    second = world.decrypt_changes(recording.after)
    if isinstance(outcome, HoldfastError):
        if second and "login" not in step.path:
            yield f"{step}: its repetition is rejected, but changes {list(second)}"
    else:
        kept = {fact[-1] for fact in flatten(list(second.values()))}
        for path in first.keys() & second.keys():
            for *_, field, value in (("", *fact) for fact in flatten(first[path])):
                is_lost = value not in kept and _GENERATED.fullmatch(value)
                if is_lost and not any(fnmatchcase(f"{step.path} {field}", " ".join(globs)) for globs in REPLACED):
                    yield f"{step}: its repetition replaces {field} in {path[-2:]}"


@pytest.mark.parametrize(
    "area", [pytest.param(area, marks=() if area in IN_CI else pytest.mark.exhaustive) for area in AREAS]
)
def test_slip_or_repetition_is_harmless_or_changes_nothing(area: str) -> None:
    problems: list[str] = []

    async def scenario(world: World) -> None:
        await world.enable_vault_mode()
        writes = [
            recording
            for recording in await record(world, world.area.script)
            if recording.step.operation not in ("read", "list") and not isinstance(recording.outcome, HoldfastError)
        ]
        assert writes
        for recording in writes:
            for check in (check_values, check_repetition):
                problems.extend([problem async for problem in check(world, recording)])

    result = run_case(area, Place.LEADER, 0, scenario)
    assert not result.violation, result.report()
    assert not problems, "\n".join(problems)
