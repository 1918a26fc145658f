"""Unmodified Vault clients in other languages, against three real nodes over TLS.

They run from initialization to sealing, including a leader kill. hvac is in test_vault_hvac.py.

Each scenario is a program in tests/clients. It prints "kill <address>", waits for a reply, and ends with "done".
"""

import os
import subprocess
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from support.processes.fork_server import extend_election_timeouts
from support.processes.running import configure_test_mode, started_cluster, with_leases
from support.pytest_plugins.prerequisites import require

from holdfast.client.local import LocalCluster

pytestmark = pytest.mark.recommended_mode

ROOT = Path(__file__).parents[4]


def command_of(client: str) -> list[str]:
    if client == "go":
        return [require("vault-client-go")]
    require("node-modules")
    return [require("node"), str(ROOT / "tests/clients/node/story.js")]


@pytest.mark.parametrize("client", ["node-vault", "go"])
def test_third_party_client_works_unchanged(client: str) -> None:
    command = command_of(client)

    def prepare(cluster: LocalCluster) -> None:
        with_leases(cluster)
        configure_test_mode(cluster)
        extend_election_timeouts(cluster.nodes)  # these clients may repeat a write after an election, or give up

    with started_cluster(prepare=prepare) as cluster:
        addresses = " ".join(f"https://{node.api_address}" for node in cluster.nodes)
        environment = {**os.environ, "VAULT_ADDRS": addresses, "VAULT_CACERT": str(cluster.ca_file.resolve())}
        with subprocess.Popen(
            command,
            env=environment,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        ) as story:
            assert story.stdin is not None
            assert story.stdout is not None
            assert story.stderr is not None
            said = story.stdout.readline().split()
            if said[:1] == ["kill"]:
                [leader] = [node for node in cluster.nodes if node.api_address == urlsplit(said[1]).netloc]
                leader.kill()
                print("killed", file=story.stdin, flush=True)
            assert story.stdout.read() == "done\n", story.stderr.read()
