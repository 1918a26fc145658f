"""The stored objects and settings that this release treats more strictly than the previous one, or differently.

To add a case, write a function that yields the affected paths, and add a `Check` to the `CHECKS` of its subject's
module. Give it an example in tests/support/upgrade_examples/, and a row in docs/operations/upgrade-check.md.
The function reads the previous release's responses. With `in_vault`, it also reads those of this release and of Vault.
"""

from holdfast.client.upgrade.changes import vault_forms

CHANGES = (*vault_forms.CHECKS,)
