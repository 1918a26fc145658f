"""Azure's recovery of a secret whose current version another API has deleted."""

import pytest
from support.clients.azure_in_process import new_vault


@pytest.mark.parametrize("deletions", [["data"], ["data", "metadata"]])
async def test_recovery_succeeds_only_if_the_secret_can_be_read(deletions: list[str]) -> None:
    azure = await new_vault()
    await azure.node.ask("update", "secret/config", {"recovery_window": "168h", "delete_version_after": "24h"})
    await azure.store("db")
    for route in deletions:
        await azure.node.ask("delete", f"secret/{route}/db")
    status, body = await azure("POST", "/deletedsecrets/db/recover")
    assert status == 404
    assert "kv undelete -versions=1" in body["error"]["message"]

    await azure.node.ask("update", "secret/undelete/db", {"versions": [1]})
    await azure.ok("POST", "/deletedsecrets/db/recover")
    await azure.ok("GET", "/secrets/db")
