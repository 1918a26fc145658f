"""The sample requests from which races are generated."""

import enum
import json
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from types import SimpleNamespace
from typing import Any

from holdfast.core.plugin import Engine
from holdfast.core.request import Response


class Comparison(enum.Enum):
    """What must equal a serial order when a request is interrupted."""

    ALL = enum.auto()
    STATE = enum.auto()
    """Not its own response, which is a list or a count. Those are not snapshots."""
    NOTHING = enum.auto()
    """Its handler changes an external system, which a conflict does not undo."""


@dataclass(frozen=True)
class Step:
    """One request. Its texts may contain placeholders for values from earlier responses."""

    operation: str
    path: str
    data: Mapping[str, Any] = field(default_factory=dict)
    options: Mapping[str, Any] = field(default_factory=dict)
    """Other fields of the Request. The default token is the root token."""
    saves: Mapping[str, Callable[[Response], str]] = field(default_factory=dict)
    """The placeholders that its response defines."""
    may_fail: bool = False
    """Whether it may be rejected at its position in the script."""
    is_undone: bool = False
    """Whether the script continues from the state before it."""
    comparison: Comparison = Comparison.ALL
    encode: Callable[[Step], Mapping[str, Any]] | None = None
    """Computes the data to send, once the placeholders are replaced."""

    def saving(self, placeholder: str, source: str | Callable[[Response], str]) -> Step:
        """Define a placeholder. source: a field of the response's `auth`, wrapping or data, or a function."""
        select = source if callable(source) else lambda response: _fields_of(response)[source]
        return replace(self, saves={**self.saves, placeholder: select})

    def using(self, **options: Any) -> Step:
        return replace(self, options={**self.options, **options})

    def optional(self) -> Step:
        return replace(self, may_fail=True)

    def compared(self, comparison: Comparison) -> Step:
        return replace(self, comparison=comparison)

    def undone(self) -> Step:
        return replace(self, is_undone=True)

    def resolve(self, values: Mapping[str, str]) -> Step:
        """Replace the placeholders."""
        text = original = json.dumps([self.path, self.data, self.options])
        for placeholder, value in values.items():
            text = text.replace(placeholder, json.dumps(value)[1:-1])
        if text == original:
            return self
        path, data, options = json.loads(text)
        step = replace(self, path=path, data=data, options=options)
        return replace(step, data=self.encode(step)) if self.encode else step

    def __str__(self) -> str:
        return f"{self.operation} {self.path} {json.dumps({**self.data, **self.options}):.150}"


def _fields_of(response: Response) -> Mapping[str, Any]:
    return response.wrap_info or response.auth or response.data or json.loads(response.raw.body)


def read(path: str, /, **data: Any) -> Step:
    return Step("read", path, data)


def write(path: str, /, **data: Any) -> Step:
    return Step("update", path, data)


def delete(path: str, /, **data: Any) -> Step:
    return Step("delete", path, data)


def listing(path: str, /, **data: Any) -> Step:
    return Step("list", path, data)


@dataclass(frozen=True)
class Area:
    """A script of requests about related objects."""

    script: Sequence[Step]
    engines: Sequence[Callable[[], Engine]] = ()
    """The plugins that it needs, other than KV."""
    external: object = field(default_factory=SimpleNamespace)
    """The fake external system of its engine."""
    in_namespaces: bool = True
    """Whether it also works outside the root namespace."""
