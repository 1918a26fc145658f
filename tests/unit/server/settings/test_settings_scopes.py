"""The declared scopes, and the copies and digests that follow from them."""

import json
from pathlib import Path
from typing import Any

import pytest
import yaml
from reference.settings import list_keys, scopes_of

from holdfast.server.audit import settings as audit_settings
from holdfast.server.config import ConfigError, NodeConfig
from holdfast.server.config_file import parse
from holdfast.server.settings.copies import NOT_SENT, apply_settings, export_settings
from holdfast.server.settings.scopes import CLUSTER_SETTINGS, compute_digests, find_differing, read_values

FILE = Path("/etc/holdfast/node.yaml")

OWN = """
node_id: new
data_dir: /data
api: {bind: "127.0.0.1:1", tls: &tls {cert_file: c, key_file: k, ca_file: ca}}
cluster: {bind: "127.0.0.1:2", tls: *tls}
"""

FOUNDER = """
node_id: founder
data_dir: /other
cluster_name: london
api:
  bind: "127.0.0.1:3"
  tls: &tls {cert_file: c, key_file: k, ca_file: ca}
  tls_max_version: tls12
  tls_cipher_suites: [TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384]
  tls_require_and_verify_client_cert: true
  tls_client_ca_file: clients.crt
  x_forwarded_for_authorized_addrs: [10.0.0.0/8]
  x_forwarded_for_hop_skips: 1
  x_forwarded_for_reject_not_authorized: true
  x_forwarded_for_reject_not_present: true
  proxy_protocol_behavior: allow_authorized
  proxy_protocol_authorized_addrs: [10.0.0.1]
  max_request_size: 1MiB
  max_request_duration: 9s
  http_idle_timeout: null
  custom_response_headers: {default: {X-Site: [london]}}
  unauthenticated_metrics_access: true
cluster: {bind: "127.0.0.1:4", tls: *tls, join_ids: [node-*]}
ui: false
telemetry: {vault_aliases: false, usage_interval: 0}
seal:
  quorum_loss_grace: 1m
  on_quorum_return: auto
  seal_on_quorum_loss: false
  share_with_peers: true
  providers:
    a: {type: transit, token: CREDENTIAL}
    b: {type: awskms, access_key: CREDENTIAL, secret_key: CREDENTIAL, session_token: CREDENTIAL}
raft: {election_timeout: 3s, leader_lease: false}
snapshots:
  target: s3://backups/london
  interval: 1h
  keep: 3
  keep_for: 7d
  s3: {endpoint: "https://user:CREDENTIAL@s3.test", region: r, path_style: true, ca_file: s3.crt,
       server_side_encryption: "aws:kms", kms_key_id: key}
audit:
  devices:
    - {type: file, options: {file_path: "/logs/{node_id}.log", sync: true}}
    - {type: http, options: {uri: "https://logs.test/CREDENTIAL?key=CREDENTIAL", authorization_file: /keys/logs}}
  allowed_destinations: []
  allow_api_creation: false
leases: {revocations_per_s: 5}
max_lease_ttl: 1h
default_lease_ttl: 10m
vault_mode: true
strict_rules: true
outbound_proxy: {url: "http://user:CREDENTIAL@proxy.test:3128"}
plugins: ["module:attribute"]
plugin_directory: /plugins
plugin_user: plugins
plugin_allowed_env: [NAME]
plugin_allow_args: true
hsm: {module: hsm.so, token: label, pin: CREDENTIAL}
azure: {secrets: a, keys: b, certificates: c, approle: d, jwt: e, domain: vaults.test}
aws: {secrets: a, keys: b, region: eu-west-1, account: "111111111111", replicas_only: true, key_aliases: {alias/a: a}}
"""

OTHER_FOUNDER = (
    OWN.replace("api: {", "api: {tls_min_version: tls13, tls_disable_client_certs: true, ")
    + """
insecure_settings: forbid
cloud_identity_namespaces: [team]
plugin_allow_node_user: true
seal: {on_quorum_return: peers}
"""
)
"""Has the values that `FOUNDER` excludes."""


def join(founder: NodeConfig, client_ca_file: str = "clients.crt") -> tuple[NodeConfig, set[str]]:
    """Return the configuration of a joined node, and the keys for which the operator must supply something."""
    document = yaml.safe_load(OWN)
    needs = apply_settings(export_settings(founder), document)
    if client_ca_file and document["api"].get("tls_require_and_verify_client_cert"):
        document["api"]["tls_client_ca_file"] = client_ca_file
    return parse(yaml.safe_dump(document), FILE), {need.partition(":")[0] for need in needs}


def compare(first: str, second: str) -> list[str]:
    return find_differing(compute_digests(parse(first, FILE)), compute_digests(parse(second, FILE)))


def test_each_setting_declares_one_scope() -> None:
    assert [key for key in list_keys() if len(scopes_of(key)) != 1] == [], "see server/settings/scopes.py"


def test_change_of_each_cluster_setting_is_detected() -> None:
    defaults = OWN + "snapshots: {target: /backups}"
    assert {*compare(defaults, FOUNDER), *compare(defaults, OTHER_FOUNDER)} == set(CLUSTER_SETTINGS)


@pytest.mark.parametrize("text", [FOUNDER, OTHER_FOUNDER, OWN], ids=["most", "others", "defaults"])
def test_join_copies_each_setting_or_names_it(text: str) -> None:
    founder = parse(text, FILE)
    joined, needs = join(founder)
    assert set(find_differing(compute_digests(founder), compute_digests(joined))) <= needs
    assert needs <= {key for key, _, is_default in read_values(founder) if not is_default}
    assert (joined.node_id, joined.data_dir, joined.api.bind) == ("new", "/data", "127.0.0.1:1")


def test_credentials_enter_no_copy_and_no_digest() -> None:
    assert "CREDENTIAL" not in export_settings(parse(FOUNDER, FILE))
    assert compare(FOUNDER, FOUNDER.replace("CREDENTIAL", "other")) == []


def test_node_does_not_start_until_the_ca_of_required_client_certificates_is_supplied() -> None:
    with pytest.raises(ConfigError, match="needs tls_client_ca_file"):
        join(parse(FOUNDER, FILE), client_ca_file="")
    joined, needs = join(parse(FOUNDER, FILE))
    assert joined.api.tls_require_and_verify_client_cert
    assert "api.tls_require_and_verify_client_cert" in needs


def test_node_does_not_start_until_withheld_audit_uri_is_supplied() -> None:
    joined, _ = join(parse(FOUNDER, FILE))
    with pytest.raises(ConfigError, match=r"audit.devices\[1\]: uri"):
        audit_settings.check(joined, FILE)


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ("max_lease_ttl: 1h", "max_lease_ttl: 3600"),
        ("raft: {election_timeout: 2}", ""),
        ("seal: {share_with_peers: false}", ""),
        ("plugins: ['a:a', 'b:b']", "plugins: ['b:b', 'a:a']"),
        ("cache_size: 1GiB", "log: {level: debug}"),
        (
            "audit: {devices: [{type: file, options: {file_path: /a.log, sync: true}}]}",
            "audit: {devices: [{type: file, path: file/, options: {sync: 'true', path: /b.log}}]}",
        ),
    ],
)
def test_equivalent_configurations_do_not_differ(first: str, second: str) -> None:
    assert compare(OWN + first, OWN + second) == []


def test_differing_leader_lease_is_reported() -> None:
    assert compare(OWN, OWN + "raft: {leader_lease: false}") == ["raft.leader_lease"]


def test_absent_section_is_one_difference() -> None:
    assert compare(OWN, OWN + "snapshots: {target: /backups}") == ["snapshots.target"]


def test_join_says_that_an_earlier_release_sent_nothing() -> None:
    assert apply_settings("", {}) == [NOT_SENT]


def test_join_accepts_only_known_cluster_settings() -> None:
    document: dict[str, Any] = {}
    needs = apply_settings(json.dumps({"values": {"data_dir": "/", "later": 1, "ui": False}, "needs": {}}), document)
    assert (document, len(needs)) == ({"ui": False}, 2)
