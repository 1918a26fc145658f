"""The stored objects and settings that this release treats more strictly than the previous one, or differently.

To add a case, write a function that yields the affected paths, and add a `Check` to the `CHECKS` of its subject's
module. Give it an example in tests/support/upgrade_examples/, and a row in docs/operations/upgrade-check.md.
The function reads the previous release's responses.

The previous release treats the objects of `common/migration/stricter/` as Vault does, so those are checks too.
"""

from holdfast.client.upgrade.changes import (
    accounts,
    administrators,
    empty_variables,
    removed_people,
    side_effects,
    trust,
    vault_forms,
    void_restrictions,
)
from holdfast.client.upgrade.check import Check
from holdfast.common.migration.stricter import DIFFERENCES

CHANGES = (
    *(Check(difference.area, difference.find, difference.advice) for difference in DIFFERENCES),
    *administrators.CHECKS,
    *side_effects.CHECKS,
    *accounts.CHECKS,
    *removed_people.CHECKS,
    *trust.CHECKS,
    *vault_forms.CHECKS,
    *empty_variables.CHECKS,
    *void_restrictions.CHECKS,
)
