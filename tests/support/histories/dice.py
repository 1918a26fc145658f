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

    def token_parameters(self, held: Sequence[str], *, has_role: bool) -> dict[str, Any]:
        """Return some of the parameters that create a token. held: the creator's policies."""
        return (
            self.some(0.5, policies=[self.policies(), self.subset(held, 0.7)])
            | self.some(0.25, ttl=DURATIONS, explicit_max_ttl=DURATIONS)
            | self.some(0.2, meta=[{"team": "web"}], display_name=("job", "Night_run v1.2!"))
            | self.some(0.1, period=DURATIONS, num_uses=(5, 60), type=("batch", "service"))
            | self.some(0.1, no_parent=[True], no_default_policy=[True], renewable=[False])
            | self.some(0.15 if has_role else 0.01, entity_alias=("job-1", "JOB-1", "job-2", "other"))
        )

    def token_role(self) -> dict[str, Any]:
        """Return some of a token role's settings."""
        types = ("service", "default-service", "default-batch")
        settings = (
            self.token_limits()
            | self.some(0.3, allowed_policies=[self.policies() + self.policies()], orphan=(True, True, False))
            | self.some(0.15, disallowed_policies=[self.policies()], renewable=(False, True), path_suffix=["v1-x"])
            | self.some(0.15, allowed_policies_glob=("*red", "*"), disallowed_policies_glob=("no-*", "d*"))
            | self.some(0.2, token_type=types)
            | self.some(0.6, allowed_entity_aliases=("job-*", "job-1"))
        )
        if self.chance(0.05):
            settings |= {"token_type": "batch", "orphan": True, "renewable": False}
        return settings
