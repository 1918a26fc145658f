"""Keeps the released names of renamed dataclass fields working in plug-ins."""

import functools
import inspect
import operator
from collections.abc import Callable
from typing import Any


def field_aliases[T](**aliases: str) -> Callable[[type[T]], type[T]]:
    """Let a frozen dataclass accept each alias as a keyword and as an attribute. aliases: the field of each alias.

    An alias overrides its field, because `dataclasses.replace` passes every field along with the changes.
    """

    def decorate(cls: type[T]) -> type[T]:
        original = cls.__init__

        @functools.wraps(original)
        def initialize(self: T, *args: Any, **kwargs: Any) -> None:
            for alias in aliases.keys() & kwargs.keys():
                kwargs[aliases[alias]] = kwargs.pop(alias)
            original(self, *args, **kwargs)

        signature = inspect.signature(original)
        parameters = dict(signature.parameters)
        for alias, name in aliases.items():
            parameters[alias] = parameters[name].replace(name=alias, kind=inspect.Parameter.KEYWORD_ONLY)
            setattr(cls, alias, property(operator.attrgetter(name)))
        vars(initialize)["__signature__"] = signature.replace(parameters=list(parameters.values()))
        cls.__init__ = initialize  # type: ignore[assignment]
        return cls

    return decorate
