"""The agent on a virtual clock, with a scripted cluster."""

import json
import math
from collections.abc import Callable
from concurrent.futures import wait
from contextlib import nullcontext
from pathlib import Path
from typing import Any
from unittest import mock

from holdfast.client.agent.agent import Agent
from holdfast.client.agent.secrets import Secrets
from holdfast.client.agent.settings import read
from holdfast.client.config import ClientConfig
from holdfast.client.results import LogicalResponse
from holdfast.proto.errors import HoldfastError, NotFound


class Cluster:
    """Returns responses by path and records the requests. A response can be an error or a function."""

    def __init__(self, **answers: Any) -> None:
        self.answers: dict[str, Any] = {"auth/token/lookup-self": LogicalResponse({"ttl": 0}), **answers}
        self.asked: list[str] = []
        self.now = 0.0
        self.client = mock.Mock(token="t")
        self.client.logical.read = self.client.logical.write = self.ask

    def ask(self, path: str, data: Any = None, **_options: bool) -> LogicalResponse:
        self.asked.append(path)
        answer = self.answers.get(path, NotFound("none"))
        if isinstance(answer, Callable):
            answer = answer()
        if isinstance(answer, HoldfastError):
            raise answer
        return answer

    def count(self, path: str) -> int:
        return self.asked.count(path)

    def clocks(self) -> dict[str, Any]:
        return {"clock": lambda: self.now, "wall_clock": lambda: 1000 + self.now}

    def secrets(self, **options: Any) -> Secrets:
        return Secrets(self.client, **self.clocks(), news=lambda: None, interval_s=300, renew_at=0.9, **options)

    def agent(self, *templates: dict[str, Any], **settings: Any) -> Agent:
        configuration = read(json.dumps({"template": templates, **settings}))
        with mock.patch("holdfast.client.agent.agent.Client", return_value=self.client):
            agent = Agent(configuration, ClientConfig(token="t"), {}, **self.clocks())
        if agent._login is not None:
            agent._login.log_in = lambda _node: self.ask("login").auth
        return agent

    def run(self, agent: Agent, until_s: float, *hanging: str) -> None:
        """Advance the clock from one of the agent's deadlines to the next."""
        settle(agent, *hanging)
        while (next_s := agent._next_s()) <= until_s:
            self.now = next_s
            settle(agent, *hanging)
        self.now = until_s


def settle(agent: Agent, *hanging: str) -> int | None:
    """Iterate until nothing is due or outstanding. hanging: paths, "token" or "commands", which are not awaited."""
    for _ in range(100):
        agent._wakeup.clear()
        if (code := agent._run_once()) is not None:
            return code
        results = [result for (path, _), (_, result) in agent._secrets._results.items() if path not in hanging]
        results = results if agent._has_token else []
        if "token" not in hanging and agent._token._result is not None:
            results.append(agent._token._result)
        if "commands" not in hanging:
            results += agent._commands._running.values()
        assert not wait(results, 60).not_done
        if not results and agent._next_s() > agent._clock() and agent._rejected_token != agent._client.token:
            return None
    raise AssertionError("the loop does not sleep")


def without_login(agent: Agent) -> Agent:
    """Let an agent that has no cluster regard its token as valid."""
    agent._token.adopt(lambda: nullcontext(Cluster().client.logical))
    assert agent._token.input.due_s == math.inf
    return agent


def lease(ttl_s: int, **data: Any) -> LogicalResponse:
    return LogicalResponse(data or {"password": "x"}, lease_id="l", lease_duration_s=ttl_s, renewable=True)


def passwords(destination: Path, *names: str, **settings: Any) -> dict[str, Any]:
    """Return a template of the password at each path `db/NAME`."""
    contents = "".join(f'{{{{ (secret "db/{name}").Data.password }}}}' for name in names)
    return {"contents": contents, "destination": str(destination), **settings}
