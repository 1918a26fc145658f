"""The stored objects and settings that this release treats more strictly than the previous one, or differently.

To add a case, write a function that yields the affected paths, and add a `Check` to `CHANGES`. The function reads the
previous release's responses, so give it an example in tests/integration/server/test_upgrade_check.py. Each release
starts with an empty list.
"""

from collections.abc import Callable

from holdfast.client.upgrade.check import Check, Findings
from holdfast.client.upgrade.survey import Survey

_VAULT_MODE = "sys/config/vault-mode"


def _without_vault_mode(find: Callable[[Survey], Findings]) -> Callable[[Survey], Findings]:
    """Limit a check to the clusters whose Vault mode is off, or cannot be read."""
    return lambda survey: iter(()) if survey.read(_VAULT_MODE).get("enabled") else find(survey)


def _name_vault_mode(_: Survey) -> Findings:
    yield f"{_VAULT_MODE}: off"


def _list_audit_devices(survey: Survey) -> Findings:
    return (f"sys/audit/{path}" for path in survey.read("sys/audit"))


CHANGES = (
    Check(
        "Vault's API",
        _without_vault_mode(_name_vault_mode),
        "The HTTP API gets Vault's statuses, response formats and defaults, and null clears a list of"
        " policies or other grants. Test the programs that use it.",
    ),
    Check(
        "audit format",
        _without_vault_mode(_list_audit_devices),
        "Entries get Vault's fields, operations and error phrases. Update the programs that parse these logs.",
    ),
)
