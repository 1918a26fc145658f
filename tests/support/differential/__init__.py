"""Differential testing: Holdfast and a real Vault receive the same requests, and their responses are compared.

The cases are in tests/integration/differential, one test for each area:

    def test_kv(servers: Servers) -> None:
        with servers.compare("kv") as api:  # accepts the differences in known/kv.yaml and known/general.yaml
            api.post("sys/mounts/kv", type="kv")
            accessor = api.get("sys/mounts/kv")["data.accessor"]  # each server gets its own value back
            api.get("kv/absent", error="")

Holdfast may add fields that are not null. Any other difference fails the test unless it is listed, and so does a listed
difference that no longer occurs. docs/reference/vault-differences.md is generated from the lists.

The audit entries of each request are compared too (audit_logs.py).
"""

from support.differential.servers import Servers, start_servers
from support.differential.session import Result, Session

__all__ = ["Result", "Servers", "Session", "start_servers"]
