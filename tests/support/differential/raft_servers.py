"""Starts compared servers that are deployed alike: one Raft node, and three key shares of which two are needed."""

import contextlib
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor

import requests
from support.differential.servers import Servers, prepare_cluster
from support.differential.session import Server
from support.processes.running import started_cluster
from support.vault.vault_snapshots import raft_vault


@contextlib.contextmanager
def start_raft_servers() -> Iterator[tuple[Servers, Sequence[Sequence[str]]]]:
    """Yield the servers, and the key shares of each."""
    with contextlib.ExitStack() as stack, ThreadPoolExecutor() as pool:
        starting = [pool.submit(stack.enter_context, raft_vault()) for _ in range(2)]  # each waits for its election
        cluster = stack.enter_context(started_cluster(1, prepare_cluster))
        created = cluster.initialize(shares=3, threshold=2)
        cluster.unseal(cluster.nodes[0], created.shares)
        cluster.wait_serving()
        vaults = [future.result() for future in starting]
        http = stack.enter_context(requests.Session())
        http.trust_env, http.verify = False, str(cluster.ca_file)
        ours = Server(f"https://{cluster.nodes[0].api_address}", created.root_token, http)
        servers = Servers([ours, *(Server(vault.url, vault.token, http) for vault in vaults)])
        try:
            yield servers, [created.shares, *(vault.keys for vault in vaults)]
        finally:
            cluster.nodes[0].kill()
