"""An empty setting stops the node or causes a warning that names it, in node.yaml and in Vault's format."""

import json
import os
from pathlib import Path
from typing import Any

import pytest
from support.inputs.empty_values import BLANK, EMPTY, Location, format_location, replaced
from support.inputs.node_settings import NODE_YAML, find_settings

from holdfast.audit_devices.common.destinations import Destinations
from holdfast.proto.errors import FailedPrecondition
from holdfast.server import config_file
from holdfast.server.config import ConfigError, NodeConfig
from holdfast.server.vault_config.reader import Block

VAULT_JSON = {
    "vault_mode": True,
    "listener": {
        "tcp": {"tls_cert_file": "api.crt", "tls_key_file": "api.key", "telemetry": {}},
        "unix": {"address": "api.sock"},
    },
    "storage": {"raft": {"path": "/data", "retry_join": {"leader_api_addr": "https://127.0.0.1:8200"}}},
    "seal": {
        "awskms": {"kms_key_id": "key"},
        "azurekeyvault": {"vault_name": "vault", "key_name": "key"},
        "gcpckms": {"project": "project", "region": "region", "key_ring": "ring", "crypto_key": "key"},
        "transit": {"address": "https://127.0.0.1:8300", "key_name": "key", "token_file": "token"},
        "pkcs11": {"token_label": "token", "key_label": "key", "lib": "hsm.so", "pin_file": "pin"},
    },
    "audit": {"file": {"log": {"options": {"file_path": "stdout"}}}},
    "outbound_proxy": {"url": "http://127.0.0.1:3128"},
    "telemetry": {},
}
NESTED_BLOCKS = {
    "retry_join": ("storage", "raft", "retry_join"),
    "listener.telemetry": ("listener", "tcp", "telemetry"),
    "audit": ("audit", "file", "log"),
    "audit.options": ("audit", "file", "log", "options"),
}

SAMPLES = [
    pytest.param(value, marks=() if value in ("", [""], None) else pytest.mark.exhaustive) for value in EMPTY + BLANK
]


class Environment(dict[str, str]):
    """Records the variables that are looked up."""

    def __init__(self) -> None:
        super().__init__()
        self.names: set[str] = set()

    def get(self, name: str, default: Any = None) -> Any:
        self.names.add(name)
        return super().get(name, default)


@pytest.fixture(autouse=True)
def environment(monkeypatch: pytest.MonkeyPatch) -> Environment:
    variables = Environment()
    monkeypatch.setattr(config_file, "os", type("os", (), {"environ": variables, "path": os.path}))
    return variables


def load(document: dict[str, Any]) -> tuple[NodeConfig, list[str]]:
    warnings: list[str] = []
    return config_file.parse(json.dumps(document), Path("/etc/holdfast/node"), warn=warnings.append), warnings


def find_vault_keys() -> list[Location]:
    """Return the location of each setting that the translation asks for."""
    found: dict[Location, None] = {}
    read = Block.value

    def record(block: Block, key: str) -> Any:
        found[*NESTED_BLOCKS.get(block.name, filter(None, (block.name, block.label))), key] = None
        return read(block, key)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Block, "value", record)
        load(VAULT_JSON)
    return list(found)


def is_silent(document: dict[str, Any], location: Location, value: Any, name: str) -> bool:
    """Return whether a node starts with the value, without a warning about it."""
    try:
        _, warnings = load(replaced(document, location, value))
    except ConfigError:
        return False
    return not any(f"{name}: is empty" in warning for warning in warnings)


def test_complete_files_have_no_empty_setting() -> None:
    for document in (NODE_YAML, VAULT_JSON):
        assert not [warning for warning in load(document)[1] if "is empty" in warning]


@pytest.mark.parametrize("value", SAMPLES, ids=json.dumps)
def test_node_yaml_reports_every_empty_setting(value: Any) -> None:
    keys = [location for location, _ in find_settings()]
    assert ("seal", "providers", "transit", "ca_file") in keys
    assert not [format_location(key) for key in keys if is_silent(NODE_YAML, key, value, format_location(key))]


@pytest.mark.parametrize("value", SAMPLES, ids=json.dumps)
def test_vault_format_reports_every_empty_setting(value: Any) -> None:
    keys = find_vault_keys()
    assert ("listener", "tcp", "tls_require_and_verify_client_cert") in keys
    assert not [format_location(key) for key in keys if is_silent(VAULT_JSON, key, value, key[-1])]


@pytest.mark.parametrize(
    ("document", "location", "value"),
    [
        (NODE_YAML, ("audit", "allowed_destinations"), None),
        (NODE_YAML, ("cluster", "join_ids"), None),
        (VAULT_JSON, ("listener", "tcp", "tls_require_and_verify_client_cert"), ""),
        (VAULT_JSON, ("listener", "tcp", "tls_cipher_suites"), ","),
    ],
)
def test_empty_restriction_stops_a_node(document: dict[str, Any], location: Location, value: Any) -> None:
    with pytest.raises(ConfigError, match=f"{location[-1]}: is empty"):
        load(replaced(document, location, value))


def test_misspelled_restriction_stops_a_node() -> None:
    with pytest.raises(ConfigError, match="did you mean tls_min_version"):
        load(replaced(VAULT_JSON, ("listener", "tcp", "tls_min_verison"), "tls13"))


def test_another_empty_setting_still_starts_a_node_that_forbids_insecure_settings() -> None:
    _, warnings = load(NODE_YAML | {"insecure_settings": "forbid", "plugin_tmpdir": ""})
    assert [warning for warning in warnings if "plugin_tmpdir: is empty" in warning]


def test_no_audit_destinations_allow_nothing() -> None:
    config, _ = load(replaced(NODE_YAML, ("audit", "allowed_destinations"), []))
    destinations = Destinations(allowed=config.audit.allowed_destinations)
    for check in (
        destinations.check_stdout,
        lambda: destinations.check_path("audit.log", "file_path"),
        lambda: destinations.check_address("127.0.0.1", 514, "address"),
    ):
        with pytest.raises(FailedPrecondition):
            check()


@pytest.mark.parametrize("check", ["x_forwarded_for_reject_not_present", "x_forwarded_for_reject_not_authorized"])
def test_check_of_forwarded_addresses_without_a_proxy_is_reported(check: str) -> None:
    for proxies, is_reported in (([], True), (["10.0.0.1"], False)):
        api = NODE_YAML["api"] | {check: True, "x_forwarded_for_authorized_addrs": proxies}
        assert (
            any(f"api.{check}: has no effect" in warning for warning in load(NODE_YAML | {"api": api})[1])
            is is_reported
        )


def test_setting_that_a_variable_fills_is_not_reported(environment: Environment) -> None:
    environment["VAULT_API_ADDR"] = "https://127.0.0.1:8200"
    assert not [warning for warning in load(VAULT_JSON | {"api_addr": ""})[1] if "is empty" in warning]


@pytest.mark.parametrize("document", [NODE_YAML, VAULT_JSON], ids=["node.yaml", "Vault"])
def test_empty_variable_changes_no_setting(document: dict[str, Any], environment: Environment) -> None:
    expected, _ = load(document)
    assert "HOLDFAST_CLUSTER_SECRET_FILE" in environment.names
    for name in sorted(environment.names):
        environment.clear()
        environment[name] = ""
        assert load(document)[0] == expected, name
