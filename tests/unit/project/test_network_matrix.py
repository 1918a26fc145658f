"""Every kind of connection has a row in `make network-matrix`, and connects through `common/network`."""

import re

import pytest
from support.network.integrations import SELF_CONTAINED
from support.network_matrix.nodes import HOLDFAST, VAULT
from support.network_matrix.run import ROWS, Condition, is_acceptable
from support.pytest_plugins.prerequisites import ROOT

from holdfast.audit_devices.common.destinations import UNRESTRICTED
from holdfast.cluster.peer.tls import Kind
from holdfast.cluster.seal.providers.catalogue import TYPES
from holdfast.common.database_drivers import DRIVERS
from holdfast.server.audit.settings import DEVICE_TYPES
from holdfast.server.plugins import load

_LOCAL = {*SELF_CONTAINED, "audit/file", "seal/age", "seal/pkcs11"}
_SESSIONS = {Kind.RAFT: "peers", Kind.CALL: "peers", Kind.REMOTE: "replication", Kind.JOIN: "retry-join"}

_CONNECTS = re.compile(r"\.(getaddrinfo|gethostbyname|get_server_certificate|urlopen)\b|socket\.create_connection\(")
_MAY_CONNECT = {
    "common/network/": "the one way",
    "engines/pki/acme/validation.py": "must not use a remembered address",
    "server/diagnose/": "reports on the network as it is",
    "server/quorum_recovery/data_folders.py": "only asks whether a node is still running",
}


def test_every_kind_of_connection_has_a_row() -> None:
    kinds = {f"{plugin.kind}/{plugin.type}" for plugin in load(())}
    kinds |= {f"audit/{create(UNRESTRICTED).type}" for create in DEVICE_TYPES}
    kinds |= {f"seal/{name}" for name in TYPES}
    kinds |= {f"node/{_SESSIONS[kind]}" for kind in Kind} | {"node/join", "node/snapshots"}
    assert kinds - _LOCAL == {name.partition(":")[0] for name in ROWS}
    assert {f"secret/database:{driver.module}" for driver in DRIVERS.values()} <= ROWS.keys()


def test_no_module_resolves_or_connects_by_itself() -> None:
    packages = ("audit_devices", "auth", "cluster", "common", "core", "engines", "gateways", "server", "storage")
    files = [file for package in packages for file in (ROOT / package).rglob("*.py")]
    found = [str(file.relative_to(ROOT)) for file in files if _CONNECTS.search(file.read_text())]
    assert found
    assert [name for name in found if not name.startswith(tuple(_MAY_CONNECT))] == []


@pytest.mark.parametrize("vault", [{VAULT: ""}, {}])
def test_failure_that_vault_does_not_share_fails_the_matrix(vault: dict[str, str]) -> None:
    failures = {HOLDFAST: "failed", **vault}
    assert not any(is_acceptable(row, condition, failures) for row in ROWS.values() for condition in Condition)
