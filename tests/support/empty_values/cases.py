"""Derives a scenario's cases from the OpenAPI document."""

import json
import zlib
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import Any

from support.differential.read_back import is_action
from support.empty_values.routes import Routes
from support.empty_values.scenarios import Scenario, Step
from support.vault.openapi import CAPTURE, Json, Operation

EMPTY: tuple[Any, ...] = ("", [], {})
CLEARING = (*EMPTY, None)
"""The values that a client sends on purpose, to clear a parameter."""
BLANK: tuple[Any, ...] = (" ", ",", [""], [" "], [None])
"""The values that nobody means: only an unset variable produces them."""
BLANK_MAPS: tuple[Any, ...] = ({"": ""},)
SEGMENTS = ("", " ", ",")

OMITTED: Any = object()
"""As a case's value: the parameter is not sent."""


class Phase(StrEnum):
    """When the varied request is sent."""

    CREATION = "instead of the well-formed request"
    UPDATE = "after the well-formed request"


@dataclass(frozen=True, eq=False)
class Case:
    """One step of a scenario, with one value replaced."""

    step: Step
    route: Operation
    phase: Phase
    location: tuple[str, ...]
    """A parameter's name and perhaps that of its member, or a capture of the route in braces."""
    value: Any
    types: str | Sequence[str] = ""
    """The JSON types of what it replaces."""

    @property
    def is_list(self) -> bool:
        return "array" in self.types and "object" not in self.types

    @property
    def is_collection(self) -> bool:
        return "array" in self.types or "object" in self.types

    @property
    def subject(self) -> str:
        return ".".join(self.location)

    @property
    def is_segment(self) -> bool:
        return self.subject.startswith("{")

    @property
    def is_blank(self) -> bool:
        return self.value in (*BLANK, *BLANK_MAPS)

    @property
    def spelling(self) -> str:
        return "omitted" if self.value is OMITTED else json.dumps(self.value)

    def __str__(self) -> str:
        return f"{self.step.name} {self.subject}={self.spelling} {self.phase}"

    def request(self) -> Step:
        """Return the varied step."""
        if not self.is_segment:
            return replace(self.step, body=_replaced(self.step.body, self.location, self.value))
        segments = self.step.path.split("/")
        pattern = self.route.path.split("/")
        index = pattern.index(self.subject)
        segments[-1 if index == len(pattern) - 1 else index] = self.value
        return replace(self.step, path="/".join(segments))


def _replaced(body: Json, location: tuple[str, ...], value: Any) -> Json:
    name, *rest = location
    if rest:
        return body | {name: _replaced(body[name], tuple(rest), value)}
    return {key: item for key, item in (body | {name: value}).items() if item is not OMITTED}


def generate_cases(scenario: Scenario, routes: Routes) -> Iterator[Case]:
    """Yield the cases of each varied step."""
    for step in (*scenario.writes, *scenario.probes):
        if step.varies == ():
            continue
        route = routes.of(step)
        is_stored = step in scenario.writes and routes.find("GET", step.path) and not is_action(step.path)
        for name, schema in route.parameters.items():
            if step.varies is not None and name not in step.varies:
                continue
            phases = tuple(Phase) if is_stored and name in step.body else (Phase.CREATION,)
            for location, value, types in _variations(name, schema, step.body.get(name)):
                yield from (Case(step, route, phase, location, value, types) for phase in phases)
        for capture in CAPTURE.findall(route.path) if step.varies is None else ():
            yield from (Case(step, route, Phase.CREATION, (capture,), value) for value in SEGMENTS)


def _variations(name: str, schema: Json, sent: Any) -> Iterator[tuple[tuple[str, ...], Any, Any]]:
    """Yield the location and the value of each variation of a parameter, and the types of what it replaces."""
    types = schema.get("type", "")
    for value in (*CLEARING, *BLANK, *(BLANK_MAPS if "object" in types else ())):
        yield (name,), value, types
    for member, well_formed in sent.items() if isinstance(sent, dict) else ():
        for value in (*CLEARING, *BLANK):
            yield (name, member), value, "array" if isinstance(well_formed, list) else ""


def is_drawn(case: Case, scenario: Scenario, api: int, api_count: int, one_in: int) -> bool:
    """Return whether a case runs through the API with this index, if only one in so many does.

    In any case, each list that a write restricts with is blanked once, and each segment of a write is emptied once.
    """
    if zlib.crc32(f"{case} {api}".encode()) % one_in == 0:
        return True
    if case.step not in scenario.writes or scenario.is_read_back:
        return False
    draw = zlib.crc32(f"{case.step.name} {case.subject} {case.phase}".encode())
    if case.is_list and case.value in BLANK and case.location[0] in case.step.body:
        return divmod(draw % (api_count * len(BLANK)), len(BLANK)) == (api, BLANK.index(case.value))
    return case.is_segment and not case.value and draw % api_count == api
