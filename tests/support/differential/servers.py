"""Starts the compared servers, and resets them between areas."""

import contextlib
import tempfile
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

import pytest
import requests
from support.differential.audit_logs import AuditLogs
from support.differential.known import GENERAL, find_problems, load_known
from support.differential.session import Server, Session
from support.processes.fork_server import extend_election_timeouts
from support.processes.running import configure, running_cluster
from support.servers.vault_server import TOKEN, vault_server

from holdfast.client.local import LocalCluster

_LISTED_RECORDS = (
    "sys/quotas/rate-limit",
    "sys/policies/acl",
    "sys/policies/password",
    "auth/token/roles",
    "identity/mfa/login-enforcement",
    "identity/group/id",
    "identity/entity/id",
)
_BUILT_IN = {"sys/", "cubbyhole/", "identity/", "secret/", "token/", "default", "root"}


@dataclass(frozen=True)
class Servers:
    """Holdfast in Vault mode, Vault, and a second Vault as the control. All areas share them."""

    all: Sequence[Server]

    @contextlib.contextmanager
    def compare(self, area: str, *related: str) -> Iterator[Session]:
        """Yield a session, then fail unless its differences are exactly those listed for the area.

        related: other areas whose listed differences are accepted too.
        Afterwards the mounts, policies, entities and groups are removed, so stop a backend only after this ends.
        """
        with tempfile.TemporaryDirectory() as folder:
            logs = [Path(folder, f"audit-{index}.log") for index in range(len(self.all))]
            session = Session(self.all, AuditLogs(logs))
            try:
                for server, log in zip(self.all, logs, strict=True):
                    server.enable_audit(log)
                yield session
            finally:
                for server in self.all:
                    _reset(server)
        inherited = [entry for other in {GENERAL, *related} - {area} for entry in load_known(other)]
        if problems := [*session.mistakes, *find_problems(session.observed, load_known(area), inherited)]:
            pytest.fail("\n".join(problems), pytrace=False)


@contextlib.contextmanager
def start_servers() -> Iterator[Servers]:
    """Start the three servers on loopback."""
    with contextlib.ExitStack() as stack:
        vaults = [stack.enter_context(vault_server()) for _ in range(2)]
        holdfast = stack.enter_context(running_cluster(1, prepare_cluster))
        http = stack.enter_context(requests.Session())
        http.trust_env, http.verify = False, str(holdfast.cluster.ca_file)
        ours = Server(f"https://{holdfast.cluster.nodes[0].api_address}", holdfast.token, http)
        all_ = [ours, *(Server(vault.address, TOKEN, http) for vault in vaults)]
        yield Servers([_with_new_root_token(server) for server in all_])


def _with_new_root_token(server: Server) -> Server:
    """Replace the initial root token, whose ID, display name and path depend on how the server was started."""
    auth = server.send("POST", "auth/token/create", {"policies": ["root"], "no_parent": True}).body["auth"]
    return Server(server.url, auth["client_token"], server.http)


def prepare_cluster(cluster: LocalCluster) -> None:
    """Configure a cluster for the comparison."""
    extend_election_timeouts(cluster.nodes)
    configure(cluster.nodes[0], vault_mode=True)


def _reset(server: Server) -> None:
    for folder in ("sys/audit", *_LISTED_RECORDS, "sys/auth", "sys/mounts"):
        listed = folder in _LISTED_RECORDS
        data = server.send("LIST" if listed else "GET", folder).body.get("data") or {}
        for name in set(data.get("keys", ()) if listed else data) - _BUILT_IN:
            path = f"{folder}/{name.rstrip('/')}"
            response = server.send("DELETE", path)
            assert response.status < 300, f"cannot delete {path} at {server.url}: {response}"
