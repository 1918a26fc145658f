"""The declaration of a change of behavior. The package's docstring has an example."""

from dataclasses import dataclass
from typing import Literal

from holdfast.client.upgrade.checks import Check

Feature = Literal[
    "Policies, identities and quotas",
    "Tokens and leases",
    "Auth methods and MFA",
    "OIDC provider",
    "KV secrets",
    "PKI and SSH",
    "Transit, transform and TOTP",
    "Dynamic secrets",
    "AWS and Azure APIs",
    "Agent, command and clients",
    "Audit and monitoring",
    "Nodes and seals",
    "Restores and replication",
    "Plugins",
    "Migration from Vault",
    "Other changes",
]
"""The sections of a page of the upgrade notes, in their order."""


@dataclass(frozen=True, kw_only=True)
class Difference:
    """Results that may differ from the release's. Each pattern is a regular expression for the whole text."""

    request: str
    """A pattern for the request, as the comparison prints it: `POST auth/token/create`, or `holdfast read ...`."""
    field: str
    """A pattern for `status`, `exit_code`, or the path of a field, such as `data.keys`."""
    before: str = ".*"
    """A pattern for the release's value, as the comparison prints it. A missing field is `<absent>`."""
    after: str = ".*"
    """A pattern for the new value."""
    vault_mode: bool | None = None
    """The only mode in which the results differ, or None for both."""


@dataclass(frozen=True, kw_only=True)
class Correction:
    """The correction of a wrong result. Its texts are cells of the upgrade notes: Markdown without a final period."""

    feature: Feature = "Other changes"
    """The section that has the row. The default is for a change that affects several features."""
    area: str
    """A short, unique name."""
    change: str
    """What behaves differently."""
    action: str
    """What to do, or "". `upgrade-check` prints it with the affected objects."""
    reason: Literal["security", "safety", "Vault"]
    """Why the earlier behavior is not kept. The upgrade notes define the values."""
    advisories: tuple[str, ...] = ()
    """The IDs of the advisories in docs/advisories, such as "HF-001". The reason "security" needs at least one."""
    wider_access: str
    """Who gains or keeps which access, or "" if nobody does. With "", no difference that widens access is accepted."""
    check: Check | str
    """Finds the affected objects. A string names what the change depends on, which the cluster does not show."""
    differences: tuple[Difference, ...] = ()
    """What the comparison accepts. Empty if it does not see the change, as with messages or periodic work."""
