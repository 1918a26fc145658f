"""Whether the login and each template are current. Templates have numbers, because a path could name a secret."""

import json
from collections.abc import Sequence
from dataclasses import dataclass

from holdfast.client.renewal.schedule import State

Gauge = tuple[str, dict[str, str], int]
"""A name, labels and a value."""


@dataclass(frozen=True)
class Health:
    """The states after an iteration of the main loop."""

    login: State = State.PENDING
    templates: Sequence[State] = ()

    @property
    def is_current(self) -> bool:
        """Whether the login and all templates are current."""
        return all(state is State.CURRENT for state in (self.login, *self.templates))

    def as_json(self) -> bytes:
        """Return the body of the health endpoint."""
        templates = [state.name.lower() for state in self.templates]
        body = {"current": self.is_current, "login": self.login.name.lower(), "templates": templates}
        return json.dumps(body).encode() + b"\n"

    def gauges(self) -> list[Gauge]:
        """Return the metrics."""
        gauges: list[Gauge] = [("holdfast.agent.login.current", {}, int(self.login is State.CURRENT))]
        for index, state in enumerate(self.templates):
            gauges.append(("holdfast.agent.template.current", {"template": str(index)}, int(state is State.CURRENT)))
        return gauges
