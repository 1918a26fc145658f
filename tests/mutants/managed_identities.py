"""Bugs in the logins of managed identities."""

from mutants.edit import Edit
from mutants.mutant import Mutant


def _test(name: str) -> tuple[str, ...]:
    return (f"tests/unit/gateways/azure/test_azure_managed_identity.py::test_{name}",)


MUTANTS = (
    Mutant(
        "managed_identities_role_is_checked_only_when_named",
        "a role whose tenant binding was removed accepts the identities of every tenant",
        Edit("auth/jwt/bearer.py", "BearerRoles.select", "role is None or any(_find_defects(role))", "role is None"),
        _test("unsuitable_role_accepts_no_token"),
    ),
    Mutant(
        "managed_identities_use_the_default_role",
        "a vault accepts bearer tokens although it names no role for them",
        Edit("gateways/azure/managed_identity.py", "exchange_jwt", '"config/bearer"', '""'),
        _test("restriction_applies_to_the_next_request"),
    ),
)
