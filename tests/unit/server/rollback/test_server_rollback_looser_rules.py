"""The policies that a rollback's report names, because they list more with Vault's precedence.

Denials have their own note.
"""

import pytest

from holdfast.core.policy.rules import read
from holdfast.core.policy.store import policy_text
from holdfast.core.vault_mode.preview import find_impacts

BROWSER = 'path "*" { capabilities = ["list"] }'
READER = 'path "secret/shop/*" { capabilities = ["read"] }'
DENIAL = 'path "secret/team/*" { capabilities = ["deny"] }'


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (policy_text("default", None), []),
        (READER, []),
        (DENIAL, []),
        (f"{BROWSER}\n{READER}", ["list secret/shop/"]),
    ],
    ids=["default", "reader", "denial", "exception in one policy"],
)
def test_a_policy_is_named_only_if_it_restricts_a_list(text: str, expected: list[str]) -> None:
    impacts = find_impacts({"browser": read(BROWSER), "tested": read(text)}, (), skip_shadowed=True)
    assert [impact.example for impact in impacts if impact.widens and impact.policy == "tested"] == expected
