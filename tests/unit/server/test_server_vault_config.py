"""A node that is configured by a file written for Vault."""

import json
from pathlib import Path

import pytest

from holdfast.server.config import ConfigError, NodeConfig, election_timeout_s
from holdfast.server.config_file import parse

HCL = """
ui           = false
cluster_name = "prod"
api_addr     = "https://vault-1.example:8200"
cluster_addr = "https://vault-1.example:8201"
disable_mlock = true
max_lease_ttl = "24h"
log_level = "warn"

storage "raft" {
  path    = "/opt/vault/data"
  node_id = "vault-1"
  retry_join {
    leader_api_addr     = "https://vault-2.example:8200"
    leader_ca_cert_file = "/opt/vault/tls/ca.pem"
  }
  retry_join {
    leader_api_addr         = "https://10.0.0.3:8200"
    leader_tls_servername   = "vault-3"
    leader_ca_cert_file     = "/opt/vault/tls/ca.pem"
  }
}
listener "tcp" {
  address       = "0.0.0.0:8200"
  tls_cert_file = "/opt/vault/tls/cert.pem"
  tls_key_file  = "/opt/vault/tls/key.pem"
}
telemetry {
  prometheus_retention_time = "30s"
  disable_hostname = true
}
seal "awskms" {
  region     = "eu-central-1"
  kms_key_id = "alias/vault"
}
"""
TLS = {"tls_cert_file": "c.pem", "tls_key_file": "k.pem", "tls_client_ca_file": "ca.pem"}


def read(text: str, name: str = "vault.hcl") -> NodeConfig:
    return parse(text, Path("/etc/vault") / name)


def test_what_means_the_same_is_taken() -> None:
    config = read(HCL)
    assert (config.node_id, config.cluster_name, config.data_dir) == ("vault-1", "prod", "/opt/vault/data")
    assert (config.api.bind, config.api.advertise) == ("0.0.0.0:8200", "vault-1.example:8200")
    assert (config.cluster.bind, config.cluster.advertise) == ("0.0.0.0:8201", "vault-1.example:8201")
    assert config.api.tls.cert_file == config.cluster.tls.cert_file == "/opt/vault/tls/cert.pem"
    assert config.cluster.tls.ca_file == "/opt/vault/tls/ca.pem"
    assert [(m.node_id, m.cluster_address, m.api_address) for m in config.cluster.initial_members] == [
        ("vault-1", "vault-1.example:8201", "vault-1.example:8200"),
        ("vault-2", "vault-2.example:8201", "vault-2.example:8200"),
        ("vault-3", "10.0.0.3:8201", "10.0.0.3:8200"),
    ]
    assert (config.max_lease_ttl, config.memory_lock, config.log.level) == ("24h", "off", "warning")
    assert config.seal.on_quorum_return == "auto"
    assert config.seal.provider_keys == {"awskms": {"key_id": "alias/vault", "region": "eu-central-1"}}


@pytest.mark.parametrize("listed", [False, True])
def test_json_says_the_same(listed: bool) -> None:
    tcp = {"address": "127.0.0.1:8200", **TLS}
    raft = {"path": "data", "node_id": "n1"}
    text = json.dumps({"listener": [{"tcp": tcp}] if listed else {"tcp": tcp}, "storage": {"raft": raft}})
    config = read(text, "vault.json")
    assert (config.node_id, config.data_dir) == ("n1", "/etc/vault/data")
    assert [member.node_id for member in config.cluster.initial_members] == ["n1"]


def test_everything_that_is_not_taken_is_named_at_once_with_what_to_write_instead() -> None:
    text = HCL.replace("ui           = false", "ui = true").replace('= "vault-1"', '= "vault-1"\n max_entry_size = 5')
    text = text.replace('address       = "0.0.0.0:8200"', "tls_disable = true").replace("region ", "access_key")
    with pytest.raises(ConfigError) as refused:
        read(text)
    named = [line.split(": ")[:2] for line in str(refused.value).splitlines()[1:]]
    lines = {f"line {number}": line for number, line in enumerate(text.splitlines(), 1)}
    assert [name for _, name in named] == ["ui", "storage.max_entry_size", "listener.tls_disable", "seal.access_key"]
    assert all(name.rpartition(".")[2] in lines[line] for line, name in named)


@pytest.mark.parametrize(
    ("before", "after", "told"),
    [
        ('storage "raft"', 'storage "consul"', 'write storage "raft"'),
        ('seal "awskms"', 'seal "ocikms"', "the supported seals are"),
        ("https://vault-1.example:8200", "http://vault-1.example:8200", "https://HOST:PORT"),
        ('    leader_tls_servername   = "vault-3"\n', "", "leader_tls_servername"),
        ('  tls_key_file  = "/opt/vault/tls/key.pem"\n', "", "listener.tls_key_file: missing"),
        ('cluster_name = "prod"', "cluster_name = ", "line 4"),
        ('max_lease_ttl = "24h"', 'default_lease_ttl = "1h"', "default_lease_ttl"),
    ],
)
def test_what_cannot_be_meant_is_refused(before: str, after: str, told: str) -> None:
    assert before in HCL
    with pytest.raises(ConfigError, match=told):
        read(HCL.replace(before, after))


def with_multiplier(multiplier: str) -> str:
    return HCL.replace('storage "raft" {', f'storage "raft" {{\n  performance_multiplier = {multiplier}')


@pytest.mark.parametrize(
    ("multiplier", "timeout_s", "grace_s"), [("0", 2, 15), ("1", 1, 15), ('"5"', 5, 15), ("10", 10, 30)]
)
def test_the_performance_multiplier_sets_the_election_timeout(multiplier: str, timeout_s: int, grace_s: int) -> None:
    config = read(with_multiplier(multiplier))
    assert (election_timeout_s(config), config.seal.grace_s) == (timeout_s, grace_s)
    assert config.seal.on_quorum_return == "auto"


@pytest.mark.parametrize("multiplier", ["11", "-1", "1.5", '"fast"', "true"])
def test_an_invalid_performance_multiplier_is_rejected(multiplier: str) -> None:
    with pytest.raises(ConfigError, match="performance_multiplier: write an integer from 0 to 10"):
        read(with_multiplier(multiplier))
