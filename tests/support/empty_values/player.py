"""Sends a scenario to one server, well-formed or with a case, and collects the effects."""

import itertools
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from support.differential.comparison import Response
from support.empty_values.cases import Case, Phase
from support.empty_values.effects import observe
from support.empty_values.routes import Routes
from support.empty_values.scenarios import Effects, Outcome, Scenario, Step, delete
from support.empty_values.servers import Server
from support.processes.running import eventually

_VARIABLE = re.compile(r"\$(\w+)")
_MOUNTS = ("sys/auth/", "sys/mounts/")
_suffixes = itertools.count()


@dataclass
class Run:
    """The requests that share their variables."""

    server: Server
    variables: dict[str, Any]
    effects: Effects = field(default_factory=dict)
    surprises: list[str] = field(default_factory=list)
    """The steps that did not have their outcome."""

    def send(self, step: Step, send: Callable[[Step], Response] | None = None, name: str = "") -> Response:
        """Send a step and record its effects. send: replaces HTTP. name: that of the well-formed step."""
        name = name or step.name
        for prerequisite in step.after:
            replace(self, effects={}).send(prerequisite)
        if step.is_awaited:
            eventually(lambda: self.server.send(self._resolve(step)).status < 300, f"{name} succeeds")
        response = (send or self.server.send)(self._resolve(step))
        has_succeeded = response.status < 300
        if step.outcome is not Outcome.DIFFERS and has_succeeded == (step.outcome is Outcome.FAILS):
            self.surprises.append(f"{name}: {response!s:.300}")
        if has_succeeded:
            saved = {variable: _look_up(response.body, path) for variable, path in step.saves.items()}
            self.variables.update({variable: value for variable, value in saved.items() if value})
            effects = observe(self.server, response) | (step.inspect(response) if step.inspect else {})
            self.effects |= {f"{name}: {effect}": amount for effect, amount in effects.items() if amount}
        elif step.outcome is Outcome.SURVIVES:
            self.effects[f"{name}: fails"] = 1
        return response

    def send_all(self, steps: Iterable[Step]) -> None:
        for step in steps:
            self.send(step)

    def remove(self, steps: Sequence[Step], routes: Routes) -> None:
        """Delete what the steps have created."""
        mounts = tuple(f"{_mount_path(step)}/" for step in steps if step.path.startswith(_MOUNTS))
        for step in reversed(steps):
            undo = step.undo
            if undo is None:
                is_own = step.method == "POST" and not step.path.startswith(mounts)
                undo = (delete(step.path),) if is_own and routes.find("DELETE", step.path) else ()
            for request in undo:
                self.server.send(self._resolve(request))

    def _resolve(self, step: Step) -> Step:
        parts = ("path", "body", "token", "headers")
        return replace(step, **{part: _resolve(getattr(step, part), self.variables) for part in parts})


def _mount_path(step: Step) -> str:
    return step.path.removeprefix("sys/").removeprefix("mounts/")


def _resolve(value: Any, variables: Mapping[str, Any]) -> Any:
    if isinstance(value, str):
        return _VARIABLE.sub(lambda match: variables.get(match[1], match[0]), value) if "$" in value else value
    if isinstance(value, dict):
        return {_resolve(key, variables): _resolve(item, variables) for key, item in value.items()}
    if isinstance(value, list):
        return [_resolve(item, variables) for item in value]
    return value(variables) if callable(value) else value


def _look_up(value: Any, path: str) -> Any:
    for key in path.split("."):
        value = (value or {}).get(key)
    return value


@dataclass(frozen=True)
class Result:
    """The response to a case's request, and the effects of the whole run. A rejected request has none."""

    response: Response
    effects: Effects


class Player:
    """Plays one scenario on one server. It must be closed.

    A rejected request leaves the state for the next case, and so does a probe. That saves most of the time.
    """

    def __init__(self, scenario: Scenario, setup: Run, routes: Routes) -> None:
        self._scenario = scenario
        self._setup = setup
        self._routes = routes
        self._run: Run | None = None
        self._write_count = 0

    def play_well_formed(self) -> Run:
        """Send the scenario as it is written."""
        run = self._prepare(len(self._scenario.writes))
        run.send_all(self._scenario.probes)
        self.close()
        return run

    def play(self, case: Case, send: Callable[[Step], Response] | None = None) -> Result:
        """Send the scenario with a case. send: sends the varied request, instead of HTTP."""
        writes = self._scenario.writes
        if case.step not in writes:
            run = replace(self._prepare(len(writes)), effects={})
            response = run.send(case.request(), send, case.step.name)
            return Result(response, run.effects if response.status < 300 else {})
        run = self._prepare_for(case)
        response = run.send(case.request(), send, case.step.name)
        if response.status >= 300:
            return Result(response, {})
        effects = self._finish(run, case)
        if case.is_segment and case.value:
            run.remove([replace(case.request(), undo=None)], self._routes)
        return Result(response, effects)

    def play_rejected(self, case: Case, requests: Iterable[Step], send: Callable[[Step], Response]) -> Effects:
        """Return the effects if a case's write is replaced with requests that are rejected, or with none."""
        self.close()
        run = self._prepare_for(case)
        for request in requests:
            run.send(request, send)
        return self._finish(run, case)

    def close(self) -> None:
        if self._run is not None:
            self._run.remove(self._scenario.writes, self._routes)
            self._run = None

    def _prepare_for(self, case: Case) -> Run:
        return self._prepare(self._scenario.writes.index(case.step) + (case.phase is Phase.UPDATE))

    def _prepare(self, write_count: int) -> Run:
        """Return a run that has sent this many of the well-formed writes."""
        if self._run is None or self._write_count != write_count:
            self.close()
            self._run = Run(self._setup.server, self._setup.variables | {"n": str(next(_suffixes))})
            self._write_count = write_count
            self._run.send_all(self._scenario.writes[:write_count])
        return self._run

    def _finish(self, run: Run, case: Case) -> Effects:
        writes = self._scenario.writes
        run.send_all((*writes[writes.index(case.step) + 1 :], *self._scenario.probes))
        self.close()
        return run.effects
