"""Random policies and tokens never get more access than in the last release, or than in Vault.

So whatever both of those deny stays denied. `tests/property/gateways/test_generated_access.py` covers the other APIs.
"""

import asyncio
from collections.abc import Iterator, Sequence
from typing import Any

import pytest
import requests
from support.access_cases.cases import Case, Probe, create_tokens, draw_case, prepare_server
from support.differential.servers import Servers
from support.differential.session import Server
from support.models.naive_access import Holder, Mode, allows
from support.processes.running import running_cluster
from support.released import LAST_RELEASE, install

COUNTS = [6, pytest.param(150, marks=[pytest.mark.exhaustive, pytest.mark.timeout(900)])]


class Deployment:
    """Cases on one server."""

    def __init__(self, server: Server, cases: Sequence[Case]) -> None:
        self._server = server
        self._cases = cases
        asyncio.run(prepare_server(self._write))
        self._tokens = [asyncio.run(create_tokens(case, self._write)) for case in cases]

    async def _write(self, path: str, data: dict[str, Any], token: str) -> dict[str, Any]:
        response = self._server.send("POST", path, data, {"X-Vault-Token": token} if token else None)
        assert response.status < 300, (path, data, response)
        return (response.body or {}).get("auth") or {}

    def set_mode(self, mode: Mode) -> None:
        setting = {"enabled": mode is not Mode.OFF, "strict_rules": mode is Mode.STRICT_RULES}
        asyncio.run(self._write("sys/config/vault-mode", setting, ""))

    def decide_all(self) -> list[bool]:
        """Return whether each request is allowed, in the order of `list_requests`."""
        return [
            self._is_allowed(auth["client_token"], probe)
            for case, tokens in zip(self._cases, self._tokens, strict=True)
            for auth in tokens
            for probe in case.probes
        ]

    def _is_allowed(self, token: str, probe: Probe) -> bool:
        response = self._server.send(probe.method, probe.path, probe.body, {"X-Vault-Token": token})
        assert response.status in (200, 204, 403, 404), (probe, response)
        return response.status != 403


def list_requests(cases: Sequence[Case], *, are_bound: bool) -> Iterator[tuple[Case, Holder, Probe]]:
    for case in cases:
        for holder in case.holders(are_bound=are_bound):
            for probe in case.probes:
                yield case, holder, probe


def check_narrower(cases: Sequence[Case], mode: Mode, ours: list[bool], theirs: list[bool], *, are_bound: bool) -> None:
    """Check that our decisions are the model's, allow nothing that theirs deny, and deny something that they allow."""
    for (case, holder, probe), own, other in zip(list_requests(cases, are_bound=are_bound), ours, theirs, strict=True):
        context = f"{mode}, {probe}, {holder}\n{case.describe()}"
        assert other or not own, f"access was gained: {context}"
        assert own is allows(holder, *probe, mode), f"the model disagrees: {context}"
    assert 0 < sum(ours) < sum(theirs), "the cases have no denial that only this release enforces"


@pytest.mark.slow
@pytest.mark.parametrize("count", COUNTS)
def test_upgrade_gives_no_stored_policy_or_token_more_access(count: int) -> None:
    cases = [draw_case(seed, has_mistakes=True) for seed in range(count)]

    def decide_in_each_mode() -> dict[Mode, list[bool]]:
        decisions = {}
        for mode in Mode:
            deployment.set_mode(mode)
            decisions[mode] = deployment.decide_all()
        return decisions

    with (
        running_cluster(1, lambda cluster: install(cluster.nodes[0], LAST_RELEASE)) as running,
        requests.Session() as http,
    ):
        (node,) = running.cluster.nodes
        http.trust_env, http.verify = False, str(running.cluster.ca_file)
        deployment = Deployment(Server(f"https://{node.api_address}", running.token, http), cases)
        before = decide_in_each_mode()
        install(node, None)
        node.kill()
        running.restart([node])
        running.cluster.wait_serving()
        after = decide_in_each_mode()
    for mode in Mode:
        check_narrower(cases, mode, after[mode], before[mode], are_bound=False)


@pytest.mark.requires("vault")
@pytest.mark.parametrize("count", COUNTS)
def test_vault_mode_allows_nothing_that_vault_denies(servers: Servers, count: int) -> None:
    cases = [draw_case(seed, has_conditions=False) for seed in range(count)]
    with servers.compare("rights"):
        ours, vault = (Deployment(server, cases).decide_all() for server in servers.all[:2])
    check_narrower(cases, Mode.VAULT, ours, vault, are_bound=True)
