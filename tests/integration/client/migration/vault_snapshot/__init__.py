"""The areas of test_migrate_vault_snapshot.py, which fills one real Vault and imports it once for all of them.

Every module in this package is an area, and has:
- `fill(vault: RaftVault, stack: ExitStack)`, which writes to Vault and returns whatever its tests need. It uses mount
  paths and names of its own, and enters the servers that it needs into `stack`.
- classes named `Test...`. Their tests use the fixtures `held` (the result of `fill`), `cluster` (an `Api` for the
  imported cluster), `vault` (still running) and `imported` (the report, the snapshot file and the command).

A class that needs an activated cluster is marked `@pytest.mark.usefixtures("activated")`, and runs after all others.
Only the areas of the selected tests are filled:
`pytest tests/integration/client/migration/test_migrate_vault_snapshot.py -k TestKv`.
"""
