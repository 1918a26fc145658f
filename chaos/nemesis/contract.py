"""The interface of the faults that chaos scenarios inject and heal."""

import functools
import inspect
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Concatenate

from holdfast.chaos.world import World


def nothing() -> None:
    """Do nothing. The default `heal` of a fault that needs no healing."""


@dataclass
class Injection:
    """A fault that was injected.

    targets: the affected nodes.
    heal: undoes the fault. It is called once, at the latest when the run ends for any reason, so it must tolerate a
        node
        that another fault killed or a link that another fault cut.
    details: JSON values for the history.
    """

    targets: Sequence[str] = ()
    heal: Callable[[], None] = nothing
    details: Mapping[str, Any] = field(default_factory=dict)


@dataclass(frozen=True)
class Fault:
    """A fault as declared in a scenario, with a readable name such as "isolate leader".

    inject: injects the fault, resolving targets such as "leader" at that time. Raises FaultError on failure.
    needs: the required capabilities of the host and machine (`hosts.contract.Capability`).
    """

    name: str
    inject: Callable[[World], Injection]
    needs: frozenset[str] = frozenset()


def fault[**P](name: str, *needs: str) -> Callable[[Callable[Concatenate[World, P], Injection]], Callable[P, Fault]]:
    """Turn an injection function into a `Fault` factory that scenarios call without the `world` argument.

    `name` is a format string over the function's arguments.

        @fault("pause {target}")
        def pause(world: World, target: Target) -> Injection: ...

        timeline=[at(3, pause("leader"))]
    """

    def decorate(inject: Callable[Concatenate[World, P], Injection]) -> Callable[P, Fault]:
        signature = inspect.signature(inject)

        @functools.wraps(inject)
        def later(*args: P.args, **kwargs: P.kwargs) -> Fault:
            bound = signature.bind(None, *args, **kwargs)
            bound.apply_defaults()
            formatted = {key: format_argument(value) for key, value in bound.arguments.items()}
            return Fault(name.format(**formatted), lambda world: inject(world, *args, **kwargs), frozenset(needs))

        return later

    return decorate


def format_argument(value: Any) -> Any:
    """Format a target or another argument for a fault's name."""
    return ", ".join(value) if isinstance(value, list | tuple) else value


class FaultError(Exception):
    """A fault could not be injected. The run fails, because skipping the fault could produce a false pass."""
