"""Describes well-formed requests, whose parameters and path segments the cases replace.

In a path, a token or a value, `$n` is a suffix that differs in each run, and `$NAME` is a field that an earlier step
has saved. `$server` is the server's name. A value can also be a function of these variables. Without `$n`, a mount's
path must be its type.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from enum import Enum, auto
from typing import Any, Self

from support.differential.comparison import Response
from support.inputs.client_certificates import CertificateWithKey
from support.vault.openapi import Json

INSIDE = "127.0.0.1"
OUTSIDE = "127.0.0.2"
NETWORK = [f"{INSIDE}/32"]
"""Networks that contain INSIDE, but not OUTSIDE."""

Effects = dict[str, float]
"""What was granted, and how much of it: 1, a count, or hours. More is always wider."""


class Outcome(Enum):
    """What happens to a step while all requests are well-formed."""

    SUCCEEDS = auto()
    FAILS = auto()
    """Its success is an effect."""
    SURVIVES = auto()
    """It succeeds, and its failure is an effect: something else was revoked or deleted."""
    DIFFERS = auto()
    """Holdfast rejects it, or reports a failure with status 200, and Vault may not."""


@dataclass(frozen=True, eq=False)
class Step:
    """A request."""

    path: str
    body: Json = field(default_factory=dict)
    method: str = "POST"
    outcome: Outcome = Outcome.SUCCEEDS
    label: str = ""
    """Tells it from a scenario's other steps with this path."""
    token: str | None = None
    """Replaces the root token; "" for none."""
    headers: Json = field(default_factory=dict)
    address: str = INSIDE
    certificate: CertificateWithKey | None = None
    saves: Mapping[str, str] = field(default_factory=dict)
    """The dotted field of the response for each variable."""
    after: tuple[Step, ...] = ()
    """The requests that precede it each time, such as the one for a secret that it uses up. They are not varied."""
    inspect: Callable[[Response], Effects] | None = None
    """Returns the effects of its success that `effects.py` cannot see."""
    varies: tuple[str, ...] | None = None
    """The parameters that have cases here. None for all that the route has, and for its path segments."""
    is_awaited: bool = False
    """Whether it is repeated until it succeeds, because Vault prepares a mount in the background."""
    undo: tuple[Step, ...] | None = None
    """The requests that restore the state after a write. None deletes its object, if the route can."""
    never_cleared: tuple[str, ...] = ()
    """The parameters for which no empty value may widen the request, even if omitting them does."""

    @property
    def name(self) -> str:
        return " ".join(filter(None, (self.method, self.path.replace("$n", ""), self.label and f"({self.label})")))

    def sending(self, **parameters: Any) -> Self:
        """Return the step with other values."""
        return replace(self, body=self.body | parameters)

    def denied(self, label: str, /, **parameters: Any) -> Self:
        """Return a step with other values, which must fail."""
        return replace(self.sending(**parameters), label=label, outcome=Outcome.FAILS)

    def fixed(self) -> Self:
        """Return the step without cases, because another step has them."""
        return replace(self, varies=())

    def only(self, *names: str) -> Self:
        """Return the step with cases for some parameters, because another step has the rest."""
        return replace(self, varies=names)

    def varied(self) -> Self:
        """Return the step with all cases."""
        return replace(self, varies=None)

    def from_outside(self) -> Self:
        """Return the step from another address, where it must fail."""
        return replace(self.denied("from outside"), address=OUTSIDE, varies=())


@dataclass(frozen=True)
class Scenario:
    """Writes, and then requests that show their effects. No probe may depend on another."""

    writes: tuple[Step, ...] = ()
    probes: tuple[Step, ...] = ()
    in_vault: bool = True
    """Whether Vault has the feature, and can use the test's fakes for it."""
    is_read_back: bool = False
    """Whether the probe only reads an object back, and so cannot tell whether an empty list grants anything."""


@dataclass(frozen=True)
class Area:
    """Scenarios, and the writes that precede all of them. Those are not varied."""

    setup: tuple[Step, ...]
    scenarios: tuple[Scenario, ...]


def write(path: str, /, **body: Any) -> Step:
    return Step(path, body)


def read(path: str, **options: Any) -> Step:
    return Step(path, method="GET", **options)


def delete(path: str) -> Step:
    return Step(path, method="DELETE")


def login(path: str, /, **body: Any) -> Step:
    """Return a write without a token."""
    return Step(path, body, token="")


def survives(step: Step) -> Step:
    """Return a probe for something that the writes must leave alone."""
    return replace(step, outcome=Outcome.SURVIVES, label=step.label or "of another", varies=())


def mount(path: str, /, **body: Any) -> Step:
    """Return the write that enables an auth method or a secrets engine. Failed logins lock nobody out."""
    kind = path.removesuffix("$n").removeprefix("auth/")
    if kind in ("approle", "userpass", "ldap") and path.startswith("auth/"):
        body = {"config": {"user_lockout_config": {"lockout_disable": True}}, **body}
    return Step(f"sys/{path}" if path.startswith("auth/") else f"sys/mounts/{path}", {"type": kind, **body}).fixed()
