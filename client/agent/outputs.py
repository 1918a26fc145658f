"""Renders the templates whose inputs have changed, and writes their files."""

import logging
import math
from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from holdfast.client.agent import files
from holdfast.client.agent.certificates import IncompleteCertificate
from holdfast.client.agent.extra_files import ExtraFiles
from holdfast.client.agent.quiescence import Quiescence
from holdfast.client.agent.secrets import Pending, Secrets
from holdfast.client.agent.settings import AgentSettings, TemplateSettings
from holdfast.client.agent.templates import AgentTemplate, Rendering
from holdfast.client.local_errors import LocalError
from holdfast.client.renewal.schedule import Backoff, Retry, Settling, State
from holdfast.proto.errors import HoldfastError

log = logging.getLogger("holdfast.agent")

CHECK_S = 60.0
"""The longest interval between checks of what reports no change: local files, addresses and the destinations."""


@dataclass(eq=False)
class _Output:
    template: AgentTemplate
    retry: Retry
    """The backoff of the template's own errors. Each secret has another."""
    wait: Quiescence | None
    rendering: Rendering | None = None
    """None while the template cannot be rendered."""
    error: HoldfastError | None = None
    is_held: bool = False
    """The rendering is not to be written yet."""
    extra_paths: set[str] = field(default_factory=set)
    """The files of `writeToFile` in the last successful rendering."""
    reported: tuple[HoldfastError, bool] | None = None
    """The last reported error of a secret, and whether the template could still be rendered."""

    @property
    def is_pending(self) -> bool:
        return self.rendering is None and self.error is None

    @property
    def due_s(self) -> float:
        return min(self.retry.due_s, self.wait.due_s if self.wait and self.rendering else math.inf)


@dataclass
class Update:
    """The result of one pass over the templates."""

    changed: list[TemplateSettings] = field(default_factory=list)
    """The templates that changed a file."""
    failures: list[tuple[HoldfastError, int]] = field(default_factory=list)
    """Each error, with the number of consecutive attempts that have failed."""


class Outputs:
    """The templates' files and variables. A template that fails or waits affects no other.

    wait_for: runs work that may stall, while the secrets are still renewed.
    """

    def __init__(
        self,
        templates: Sequence[AgentTemplate],
        secrets: Secrets,
        settings: AgentSettings,
        *,
        backoff: Backoff,
        clock: Callable[[], float],
        wait_for: Callable[[Callable[[], None]], None],
    ) -> None:
        self._outputs = [
            _Output(template, Retry(backoff), Quiescence(*template.spec.wait_s) if template.spec.wait_s else None)
            for template in templates
        ]
        self._secrets = secrets
        self._settings = settings
        self._clock = clock
        self._wait_for = wait_for
        self._check_at_s = -math.inf
        self._extra_files = ExtraFiles()
        self._settling = Settling()
        self._public: set[str] = set()

    @property
    def due_s(self) -> float:
        """When `update` has work, if no result arrives earlier."""
        own = (output.due_s for output in self._outputs)
        return min(self._check_at_s, self._settling.due_s, self._secrets.due_s, *own)

    @property
    def variables(self) -> dict[str, str] | None:
        """The program's variables, or None while one cannot be rendered."""
        variables = {}
        for output in self._outputs:
            if name := output.template.spec.variable:
                if output.rendering is None:
                    return None
                variables[name] = output.rendering.text
        return variables

    def states(self) -> list[State]:
        """Return the state of each template."""
        blocked = {path for output in self._outputs if output.rendering is None for path in output.extra_paths}
        states = []
        for output in self._outputs:
            if output.error is not None:
                states.append(State.FAILED)
            elif output.rendering is None or output.extra_paths & blocked:
                states.append(State.PENDING)
            else:
                states.append(self._secrets.state(output))
        return states

    def check_all(self) -> None:
        """Make the next update render every template."""
        self._check_at_s = -math.inf

    def update(self) -> Update:
        """Exchange requests and results, render the affected templates, and write the files that differ."""
        update = Update()
        self._secrets.begin()
        rendered = self._render_affected()
        self._secrets.end(all_filled=all(output.rendering is not None for output in self._outputs))
        admitted = self._admit([output for output in self._outputs if output in rendered or output.is_held])
        if admitted:
            self._wait_for(partial(self._write, admitted, update))
        for output in self._outputs:
            if output in rendered or output in admitted:
                self._record_result(output, update)
        return update

    def _render_affected(self) -> set[Hashable]:
        now_s = self._clock()
        due = self._secrets.take_affected() | {output for output in self._outputs if output.due_s <= now_s}
        if self._check_at_s <= now_s:
            self._check_at_s = now_s + min(CHECK_S, self._settings.interval_s)
            due.update(self._outputs)
            for output in () if self._settings.vault_timing else self._outputs:
                output.template.advance_time()
        rendered: set[Hashable] = set()
        while due:  # one template can discard a stored certificate that another has used
            for output in self._outputs:
                if output in due:
                    self._render(output)
            rendered |= due
            due = self._secrets.take_affected()
        return rendered

    def _render(self, output: _Output) -> None:
        output.rendering = None
        output.error = None
        try:
            with self._secrets.reading(output):
                output.rendering = output.template.render()
            output.extra_paths = {write.path for write in output.rendering.writes}
        except Pending:
            pass
        except IncompleteCertificate as incomplete:
            self._secrets.discard_certificate(incomplete)
        except HoldfastError as error:
            output.error = error

    def _admit(self, outputs: Sequence[_Output]) -> dict[_Output, Rendering]:
        """Return the renderings to write now. A pending template may yet add to another's file of `writeToFile`."""
        admits_extra_files = self._settling.admits(
            self._clock(),
            is_wanted=any(output.rendering and output.extra_paths for output in outputs),
            is_settling=any(output.is_pending for output in self._outputs) and self._secrets.is_settling,
        )
        admitted = {}
        for output in outputs:
            output.is_held = False
            if output.rendering is None:
                continue
            is_stable = output.wait is None or output.wait.admits(output.rendering, self._clock())
            if is_stable and (admits_extra_files or not output.extra_paths):
                admitted[output] = output.rendering
            else:
                output.is_held = True
        return admitted

    def _write(self, admitted: dict[_Output, Rendering], update: Update) -> None:
        for path in dict.fromkeys(write.path for rendering in admitted.values() for write in rendering.writes):
            writers = [output for output in self._outputs if path in output.extra_paths]
            try:
                if self._write_extra_file(path, writers):
                    log.info("wrote %s", path)
                    update.changed += [output.template.spec for output in writers]
            except LocalError as error:
                for output in admitted.keys() & writers:
                    output.error = error
        for output, rendering in admitted.items():
            try:
                if rendering.spec.destination and self._write_file(rendering.spec, rendering.text):
                    log.info("wrote %s", rendering.spec.destination)
                    update.changed.append(rendering.spec)
            except LocalError as error:
                output.error = error
                update.changed = [spec for spec in update.changed if spec is not rendering.spec]

    def _write_extra_file(self, path: str, writers: Sequence[_Output]) -> bool:
        """Write a file of `writeToFile`, unless a template's part of it is missing."""
        parts = [output.rendering for output in writers if output.rendering is not None and not output.is_held]
        if len(parts) < len(writers):
            return False
        return self._extra_files.write([write for part in parts for write in part.writes if write.path == path])

    def _record_result(self, output: _Output, update: Update) -> None:
        failure = self._secrets.failure(output)
        if output.error is not None and not output.template.lacks_secret:
            output.retry.fail(output.error, self._clock())
            update.failures.append((output.error, output.retry.failures))
            return
        output.retry.reset()
        if failure is None or output.is_pending or output.reported == (failure.error, output.error is None):
            return
        output.reported = failure.error, output.error is None
        if output.error is not None:
            update.failures.append((output.error, failure.attempts))
        else:
            limit = f"for at most {failure.remaining_s:.0f} s more"
            if failure.remaining_s == math.inf:
                limit = "which is valid until its scheduled rotation"
            message = (
                f"the template for {output.template.spec.name} uses a secret's last good value, {limit}:"
                f" {failure.error.message}"
            )
            update.failures.append((LocalError(message, field="template"), failure.attempts))

    def _write_file(self, spec: TemplateSettings, text: str) -> bool:
        path = Path(spec.destination)
        changed = files.write(
            path,
            text,
            mode=spec.mode,
            user=spec.user,
            group=spec.group,
            keeps_owner=True,
            backup=spec.backup,
            makes_folders=spec.makes_folders,
        )
        if spec.mode is None and spec.destination not in self._public and files.is_public(path):
            self._public.add(spec.destination)
            log.warning('%s is world-readable: set perms in its template, such as "0600"', path)
        return changed
