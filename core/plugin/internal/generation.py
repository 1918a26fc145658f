"""Generating secrets with a library's own randomness, such as RSA keys.

`compute` identifies a result by its arguments, so two keys with equal settings would be one key. `generate` identifies
it by its position in the evaluation: no two calls of one evaluation share a result.
"""

from collections.abc import Callable, Hashable
from typing import Any, Protocol

import msgspec


class Generate(Protocol):
    """Runs functions with a random result off the event loop."""

    async def __call__[T](self, function: Callable[..., T], /, *args: Any) -> T:
        """Run a function in a thread. Every call returns a new result.

        The arguments must be hashable. Raises Overloaded if the queue is full.
        """
        ...


class Generations(msgspec.Struct, eq=False):
    """What the evaluations of one request have generated. At most one of them takes effect.

    An evaluation takes over the results of those that it replaces, because a handler that spent seconds on a key each
    time could conflict each time.
    """

    run: Generate
    call_counts: dict[Hashable, int] = {}
    """By evaluation."""
    results: dict[tuple[Any, ...], Any] = {}
    """By position and call, because another evaluation may need another kind of key there."""

    async def generate[T](self, evaluation: Hashable, function: Callable[..., T], /, *args: Any) -> T:
        """Implement `Generate` for an evaluation."""
        position = self.call_counts.get(evaluation, 0)
        self.call_counts[evaluation] = position + 1
        key = (position, function, *args)
        if key not in self.results:
            self.results[key] = await self.run(function, *args)
        result: T = self.results[key]
        return result

    def __repr__(self) -> str:
        return f"<{type(self).__name__}>"
