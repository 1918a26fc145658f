"""Limits on the time and memory that rendering one template may use."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, Self

from holdfast.common.gotemplate.lexer import TemplateError


class Budget:
    """How many evaluation steps and characters of intermediate values one rendering may still use."""

    def __init__(self, limit: int) -> None:
        self._steps = self._chars = limit

    @classmethod
    def proportional(cls, source: str, data: Mapping[str, str]) -> Self:
        """Return a budget that is linear in the size of a template and its data."""
        return cls(66 * len(source) + 64 * _size(data))

    def step(self) -> None:
        """Count one evaluation step. Raises TemplateError if none is left."""
        self._steps -= 1
        if self._steps < 0:
            raise TemplateError("rendering takes too many steps: use shorter loops")

    def require(self, chars: int) -> None:
        """Raise TemplateError unless a value of this length still fits."""
        if chars > self._chars:
            raise TemplateError("intermediate values are too long: use fewer steps that lengthen the text")

    def charge(self, value: object) -> None:
        """Count one step and the value that it produced."""
        self.step()
        self.require(chars := _size(value))
        self._chars -= chars


@dataclass(frozen=True)
class Expanding:
    """A template function whose result can be far longer than its arguments.

    growth: takes the same arguments and estimates the added length, which is checked before the function runs."""

    function: Callable[..., Any]
    growth: Callable[..., int]

    def __call__(self, *arguments: Any) -> Any:
        return self.function(*arguments)


def _size(value: object) -> int:
    if isinstance(value, Mapping):
        return sum(map(_size, value.values()))
    return len(value) if isinstance(value, str | bytes) else 0
