"""The agent's templates: Go templates with consul-template's functions. A piped value is the last argument."""

import functools
import os
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from pathlib import Path
from typing import TYPE_CHECKING, Any, NoReturn

from holdfast.client.agent.blocks import InvalidValue, mode
from holdfast.client.agent.functions import consul_template, sprig
from holdfast.client.agent.functions.time_layout import RFC3339, format_time
from holdfast.client.local_errors import LocalError
from holdfast.common import sockaddr
from holdfast.common.gotemplate.functions import Function
from holdfast.common.gotemplate.lexer import TemplateError
from holdfast.common.gotemplate.render import Template
from holdfast.common.gotemplate.values import from_bytes, to_bytes
from holdfast.common.text_files import MARK, decode_exact
from holdfast.proto.errors import HoldfastError, Unauthenticated

if TYPE_CHECKING:
    from holdfast.client.agent.secrets import Secrets
    from holdfast.client.agent.settings import TemplateSettings

FUNCTIONS: Mapping[str, Function] = {**consul_template.FUNCTIONS, **sprig.FUNCTIONS}
"""The functions that depend only on their arguments."""


def parse_template(
    source: str, functions: Mapping[str, Function], *, strict: bool = False, left: str = "", right: str = ""
) -> Template:
    """Parse a template that may call FUNCTIONS and `functions`. Raises TemplateError.

    Rendering propagates Unauthenticated, so that the agent logs in again.

    strict: whether a missing map key is an error.
    left, right: the action delimiters.
    """
    functions = {**FUNCTIONS, **functions}
    return Template(source, functions, strict=strict, left=left, right=right, binary=True, propagate=(Unauthenticated,))


@dataclass(frozen=True)
class FileWrite:
    """One call of `writeToFile`."""

    path: str
    content: str = field(repr=False)
    user: str
    group: str
    mode: int
    append: bool


@dataclass(frozen=True)
class Rendering:
    """A template's output, and the further files that it asked to write."""

    spec: TemplateSettings
    text: str = field(repr=False)
    writes: tuple[FileWrite, ...]


class TemplateFailed(LocalError):
    """A template failed although it got all its data, as for a missing key. Retrying at once cannot help."""


class AgentTemplate:
    """A configured template, bound to its sources of data. Raises LocalError if it cannot be read or parsed."""

    def __init__(
        self, spec: TemplateSettings, secrets: Secrets, environment: Mapping[str, str], wall_clock: Callable[[], float]
    ) -> None:
        self.spec = spec
        self._environment = environment
        self._wall_clock = wall_clock
        self._scratch = consul_template.new_scratch()
        self._writes: list[FileWrite] = []
        self._lacks_data = False
        self.lacks_secret = False
        """The last rendering failed because the request for a secret did."""
        self._time_s: float | None = None
        """The time that `timestamp` shows."""
        self._last: Rendering | None = None
        functions: dict[str, Function] = {
            **FUNCTIONS,
            "secret": secrets.secret,
            "secrets": secrets.names,
            "pkiCert": lambda *arguments: secrets.certificate(*arguments, destination=spec.destination),
            "env": lambda name: environment.get(name, ""),
            "mustEnv": self._require_variable,
            "envOrDefault": lambda name, default: environment.get(name, default),
            "executeTemplate": lambda name, data=None: self._template.render_named(name, data),
            "file": self._read_file,
            "scratch": lambda: self._scratch,
            "sockaddr": lambda *words: sockaddr.evaluate(f"{{{{ {' '.join(words)} }}}}"),
            "timestamp": self._timestamp,
            "writeToFile": self._write_to_file,
        }
        functions |= {name: self._noting_failure(functions[name]) for name in ("secret", "secrets", "pkiCert", "file")}
        denied = [name for name in functions if any(fnmatchcase(name, pattern) for pattern in spec.denied_functions)]
        functions |= dict.fromkeys(denied, _deny)
        try:
            source = spec.contents
            if spec.source:  # its line endings are those of the output
                source = decode_exact(Path(spec.source).read_bytes(), spec.source, LocalError).removeprefix(MARK)
            self._template: Template = parse_template(
                source, functions, strict=spec.strict, left=spec.left, right=spec.right
            )
        except TemplateError as error:
            raise LocalError(f"the template for {spec.name}: {error}.", field="template") from None
        except OSError, ValueError:
            raise LocalError(f"cannot read the template {spec.source}.", field="template") from None

    def advance_time(self) -> None:
        """Let the next rendering show the current time, even if nothing else has changed."""
        self._time_s = None

    def render(self) -> Rendering:
        """Render the template in memory. Raises LocalError, Unauthenticated, IncompleteCertificate or Pending.

        `timestamp` advances only if the rest of the output has changed.
        """
        shows_earlier_time = self._time_s is not None
        rendering = self._render()
        if shows_earlier_time and rendering != self._last:
            self.advance_time()
            rendering = self._render()
        self._last = rendering
        return rendering

    def _render(self) -> Rendering:
        self._scratch = consul_template.new_scratch()
        self._writes = []
        self._lacks_data = False
        self.lacks_secret = False
        try:
            text = self._template.render()
            to_bytes(text)
        except TemplateError as error:
            kind = TemplateFailed if self.spec.error_fatal and not self._lacks_data else LocalError
            raise kind(f"the template for {self.spec.name}: {error}", field="template") from None
        except UnicodeEncodeError:
            raise LocalError(f"the template for {self.spec.name}: a value is not valid Unicode") from None
        return Rendering(self.spec, text, tuple(self._writes))

    def _noting_failure(self, fetch: Function) -> Function:
        @functools.wraps(fetch)
        def call(*arguments: Any) -> Any:
            self._lacks_data = True
            try:
                result = fetch(*arguments)
            except HoldfastError as error:
                self.lacks_secret = not isinstance(error, TemplateError)
                raise
            self._lacks_data = False
            return result

        return call

    def _require_variable(self, name: str) -> str:
        if not self._environment.get(name):
            raise TemplateError(f"the variable {name} is not set, or is empty")
        return self._environment[name]

    def _read_file(self, path: str) -> str:
        if not path:
            return ""
        self._check_sandbox(path)
        try:
            return from_bytes(Path(path).read_bytes())
        except OSError as error:
            raise TemplateError(f"file: cannot read {path}: {error.strerror}") from None

    def _check_sandbox(self, path: str) -> None:
        sandbox = self.spec.sandbox
        if sandbox and not Path(os.path.realpath(path)).is_relative_to(os.path.realpath(sandbox)):
            raise TemplateError(f"{path} is outside of sandbox_path")

    def _timestamp(self, layout: str = RFC3339) -> str:
        if self._time_s is None:
            self._time_s = self._wall_clock()
        return str(int(self._time_s)) if layout == "unix" else format_time(layout, self._time_s)

    def _write_to_file(self, path: str, user: str, group: str, permissions: str, *arguments: str) -> str:
        """Record a write. `arguments` are the content, optionally preceded by flags such as "append,newline"."""
        if len(arguments) not in (1, 2) or not all(isinstance(word, str) for word in (path, user, group, *arguments)):
            raise TemplateError("writeToFile takes these strings: path, user, group, mode, optional flags, and content")
        try:
            file_mode = mode(permissions)
        except InvalidValue as expected:
            raise TemplateError(f"the fourth argument of writeToFile must be {expected}") from None
        flags = arguments[0] if len(arguments) == 2 else ""
        content = arguments[-1] + "\n" * ("newline" in flags)
        to_bytes(content)
        self._writes.append(FileWrite(os.path.realpath(path), content, user, group, file_mode, "append" in flags))
        return ""


def _deny(*_arguments: Any) -> NoReturn:
    raise TemplateError("the function is disabled by function_denylist")
