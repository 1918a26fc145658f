"""The random choices of a history."""

from collections.abc import Sequence
from random import Random
from typing import Any

POLICIES = ("red", "blue", "no-red", "own", "create", "sudo")
ADDRESSES = ("127.0.0.1", "127.0.0.2")
NETWORKS = (["127.0.0.0/31"], ["127.0.0.0/24"], ["127.0.0.1/32", "10.0.0.0/8"], [])
DURATIONS = ("2h", "5h", "9h", "30h", "900h")
"""Whole hours, so that the time that a test takes can be rounded away."""


class Dice(Random):
    def chance(self, probability: float) -> bool:
        return self.random() < probability

    def some(self, probability: float, /, **choices: Sequence[Any]) -> dict[str, Any]:
        """Return each parameter with this probability, and with one of its values."""
        return {name: self.choice(values) for name, values in choices.items() if self.chance(probability)}

    def subset(self, values: Sequence[str], probability: float = 0.5) -> list[str]:
        return [value for value in values if self.chance(probability)]

    def policies(self) -> list[str]:
        return self.sample((*POLICIES, "default", "Blue"), self.randint(1, 2))

    def token_limits(self) -> dict[str, Any]:
        """Return some of the parameters that token roles and auth methods share."""
        return self.some(0.3, token_bound_cidrs=NETWORKS) | self.some(
            0.13,
            token_period=(*DURATIONS, 0),
            token_explicit_max_ttl=(*DURATIONS, 0),
            token_num_uses=(7, 40, 0),
            token_no_default_policy=(True, True, False),
        )

    def login_parameters(self) -> dict[str, Any]:
        """Return some of an auth method's token parameters."""
        policies = [*self.policies(), self.choice(("create", "sudo"))]
        return (
            self.token_limits()
            | self.some(0.7, token_policies=[policies])
            | self.some(0.2, token_ttl=DURATIONS, token_max_ttl=DURATIONS, token_type=("service", "batch", "default"))
        )
