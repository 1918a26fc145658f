"""Runs the templates' commands beside the main loop."""

from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future, wait
from functools import partial

from holdfast.client.agent.program import run_template_command
from holdfast.client.agent.settings import TemplateSettings
from holdfast.client.renewal import background


class Commands:
    """Commands that start together run in the order of their templates. No command runs twice at the same time.

    on_done: called from any thread when `collect` has work.
    """

    def __init__(
        self,
        templates: Sequence[TemplateSettings],
        environment: Callable[[], Mapping[str, str]],
        on_done: Callable[[], None],
    ) -> None:
        self._positions = {id(spec): position for position, spec in enumerate(templates)}
        self._environment = environment
        self._on_done = on_done
        self._waiting: dict[str, TemplateSettings] = {}
        self._running: dict[str, Future[bool]] = {}
        self._specs: dict[str, TemplateSettings] = {}
        self._failed: set[str] = set()

    @property
    def can_start(self) -> bool:
        """Whether `start` would start a command."""
        return bool(self._waiting.keys() - self._running.keys())

    @property
    def is_idle(self) -> bool:
        """Whether no command is waiting or running."""
        return not (self._waiting or self._running)

    @property
    def has_failed(self) -> bool:
        """Whether the last collected run of any command failed."""
        return bool(self._failed)

    def add(self, spec: TemplateSettings) -> None:
        """Note that a template's file has changed."""
        if spec.command:
            self._waiting.setdefault(str(spec.command), spec)

    def start(self) -> Future[bool] | None:
        """Start the waiting commands, and return the result of the last one."""
        specs = [self._waiting.pop(command) for command in self._waiting.keys() - self._running.keys()]
        environment = self._environment()
        last: Future[bool] | None = None
        for spec in sorted(specs, key=lambda spec: self._positions[id(spec)]):
            last = background.start(partial(_run_after, last, spec, environment), self._on_done)
            self._running[str(spec.command)] = last
            self._specs[str(spec.command)] = spec
        return last

    def collect(self) -> list[TemplateSettings]:
        """Return the templates whose commands have failed since the last call."""
        ended = [command for command, result in self._running.items() if result.done()]
        failed = [command for command in ended if not self._running.pop(command).result()]
        self._failed = self._failed.difference(ended).union(failed)
        return [self._specs[command] for command in failed]

    def finish(self) -> None:
        """Run all remaining commands. The next agent would not, because it finds their files unchanged."""
        while not self.is_idle:
            self.start()
            wait(self._running.values())
            self.collect()


def _run_after(previous: Future[bool] | None, spec: TemplateSettings, environment: Mapping[str, str]) -> bool:
    if previous is not None:
        wait([previous])
    return run_template_command(spec, environment)
