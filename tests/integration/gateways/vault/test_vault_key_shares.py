"""The encoding of unencrypted key shares on Vault's API."""

import base64
import contextlib
from typing import Any

import pytest
from support.differential.servers import prepare_cluster
from support.processes.running import eventually, started_cluster
from support.vault.vault_snapshots import Api

SPLIT = {"secret_shares": 2, "secret_threshold": 2}


def in_both_encodings(response: dict[str, Any]) -> list[str]:
    """Return the first share in hexadecimal and the second in base64."""
    assert [base64.b64decode(text, validate=True).hex() for text in response["keys_base64"]] == response["keys"]
    return [response["keys"][0], response["keys_base64"][1]]


def rekey(api: Api, shares: list[str]) -> dict[str, Any]:
    nonce = api.write("sys/rekey/init", **SPLIT)["nonce"]
    return [api.write("sys/rekey/update", key=share, nonce=nonce) for share in shares][-1]


@pytest.mark.slow
def test_key_shares_are_hexadecimal_and_base64_in_both_modes() -> None:
    with (
        started_cluster(1, prepare_cluster) as cluster,
        contextlib.closing(Api(f"https://{cluster.nodes[0].api_address}", "", cluster.ca_file)) as api,
    ):
        eventually(lambda: api.call("GET", "sys/seal-status")["role"] == "leader", "the node leads")
        created = api.write("sys/init", **SPLIT)
        shares, api.token = in_both_encodings(created), created["root_token"]
        cluster.unseal(cluster.nodes[0], shares)
        cluster.wait_serving()
        shares = in_both_encodings(rekey(api, shares))

        api.write("sys/config/vault-mode", enabled=False)
        in_both_encodings(rekey(api, shares))
