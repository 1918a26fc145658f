"""A node that is configured by a file written for Vault."""

import json
import os
from pathlib import Path

import msgspec
import pytest
from click.testing import CliRunner, Result

from holdfast.cluster.seal.providers.contract import ProviderError
from holdfast.cluster.seal.providers.references import with_references_resolved
from holdfast.common.proxy import Proxy
from holdfast.server.certificates.pki import create_ca, issue_node
from holdfast.server.config import ConfigError, NodeConfig, election_timeout_s, initial_mode, outbound_proxy
from holdfast.server.config_file import load, parse
from holdfast.server.configuration.convert import config_commands
from holdfast.server.process import identity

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


CHART = """
disable_mlock = true
ui = true
listener "tcp" {
  tls_disable = 1
  address = "[::]:8200"
  cluster_address = "[::]:8201"
}
storage "raft" {
  path = "/vault/data"
}
service_registration "kubernetes" {}
"""


@pytest.fixture(autouse=True)
def clean_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in [name for name in os.environ if name.startswith(("VAULT_", "BAO_", "HOLDFAST_", "AWS_"))]:
        monkeypatch.delenv(name)


def read(text: str, name: str = "vault.hcl") -> NodeConfig:
    return parse(text, Path("/etc/vault") / name)


def warnings_of(text: str) -> str:
    warnings: list[str] = []
    parse(text, Path("/etc/vault/vault.hcl"), warn=warnings.append)
    return "\n".join(warnings)


def with_listener(setting: str, text: str = HCL) -> str:
    return text.replace('listener "tcp" {', f'listener "tcp" {{\n{setting}')


@pytest.mark.parametrize(
    ("setting", "default"), [("", "768h"), ("default_lease_ttl = 0", "768h"), ('default_lease_ttl = "900h"', "900h")]
)
def test_higher_maximum_ttl_does_not_raise_the_default(setting: str, default: str) -> None:
    assert read(HCL.replace('"24h"', '"8760h"') + setting).default_lease_ttl == default


@pytest.mark.parametrize(
    ("setting", "mode"),
    [
        ("", (True, True)),
        ("vault_mode = true", (True, True)),
        ("strict_rules = false", (True, False)),
        ("vault_mode = false", (False, False)),
        ("vault_mode = false\nstrict_rules = true", (False, True)),
    ],
)
def test_new_cluster_has_both_settings_unless_the_file_turns_them_off(setting: str, mode: tuple[bool, bool]) -> None:
    assert initial_mode(read(HCL + setting)) == mode


def test_settings_with_an_equivalent_are_obeyed() -> None:
    config = read(HCL + 'default_lease_ttl = "1h"')
    assert (config.node_id, config.cluster_name, config.data_dir) == ("vault-1", "prod", "/opt/vault/data")
    assert (config.api.bind, config.api.advertise) == ("0.0.0.0:8200", "vault-1.example:8200")
    assert (config.cluster.bind, config.cluster.advertise) == ("0.0.0.0:8201", "vault-1.example:8201")
    assert (config.api.tls.cert_file, config.api.tls.ca_file) == ("/opt/vault/tls/cert.pem", "/opt/vault/tls/ca.pem")
    assert config.cluster.retry_join == ("vault-2.example:8201", "10.0.0.3:8201")
    assert not config.cluster.initial_members, "a node that is added later must not take itself for a founder"
    assert (config.default_lease_ttl, config.max_lease_ttl) == ("1h", "24h")
    assert (config.memory_lock, config.log.level, config.seal.on_quorum_return) == ("off", "warning", "auto")
    assert config.seal.provider_keys == {"awskms": {"key_id": "alias/vault", "region": "eu-central-1"}}


@pytest.mark.parametrize("issued_to", ["vault-1", "all-nodes"])
def test_the_listeners_certificate_authenticates_a_node_only_if_it_is_issued_to_that_node(
    tmp_path: Path, issued_to: str
) -> None:
    create_ca(tmp_path / "tls", "test")
    issue_node(tmp_path / "tls", issued_to, ["vault-1.example"], [])
    text = HCL.replace("/opt/vault/tls", str(tmp_path / "tls")).replace("ca.pem", "ca.crt")
    text = text.replace("cert.pem", f"{issued_to}.crt").replace("key.pem", f"{issued_to}.key")
    itself = 'retry_join { leader_api_addr = "https://vault-1.example:8200" }'
    config = read(text.replace('storage "raft" {', f'storage "raft" {{\n{itself}'))
    if issued_to == "vault-1":
        assert (config.cluster.tls, config.cluster.secret_file) == (config.api.tls, "")
        assert [member.node_id for member in config.cluster.initial_members] == ["vault-1", "vault-2", "vault-3"]
    else:
        assert config.cluster.secret_file == "/opt/vault/data/cluster-secret"
        assert config.cluster.tls.ca_file != config.api.tls.ca_file


def test_an_https_api_addr_in_front_of_a_plain_listener_stays_https() -> None:
    assert read(CHART + 'api_addr = "https://vault.example"').api.url == "https://vault.example:443"


@pytest.mark.parametrize(("period", "interval_s"), [("30m", 1800), ("none", 0)])
def test_usage_gauge_period_sets_the_usage_interval(period: str, interval_s: int) -> None:
    assert read(CHART + f'telemetry {{ usage_gauge_period = "{period}" }}').telemetry.usage_interval_s == interval_s


@pytest.mark.parametrize("prefix", ["VAULT", "BAO"])
def test_the_configuration_of_the_helm_charts_takes_its_addresses_from_the_environment(
    monkeypatch: pytest.MonkeyPatch, prefix: str
) -> None:
    monkeypatch.setenv(f"{prefix}_API_ADDR", "http://10.1.2.3:8200")
    monkeypatch.setenv(f"{prefix}_CLUSTER_ADDR", "https://vault-0.vault-internal:8201")
    assert read(CHART).node_id == "vault-0-vault-internal"
    monkeypatch.setenv(f"{prefix}_RAFT_NODE_ID", "vault-0")
    config = read(CHART + 'api_addr = "https://overridden:8200"')
    assert (config.node_id, config.api.url) == ("vault-0", "http://10.1.2.3:8200")
    assert config.cluster.advertise == "vault-0.vault-internal:8201"
    assert config.cluster.secret_file, "peers use mutual TLS, although clients use no TLS"
    warnings = warnings_of(CHART)
    assert all(text in warnings for text in ("12: service_registration: ignored", "does not use TLS"))


def test_the_web_ui_is_enabled_as_in_vault(monkeypatch: pytest.MonkeyPatch) -> None:
    without_setting = HCL.replace("ui           = false", "")
    assert [read(text).ui for text in (HCL, without_setting, f"ui = true\n{without_setting}")] == [False, False, True]
    monkeypatch.setenv("VAULT_UI", "true")
    assert read(HCL).ui


def test_a_node_without_a_configured_id_keeps_the_id_of_its_data_folder(tmp_path: Path) -> None:
    identity.claim(tmp_path, node_id="first-address", cluster_name="holdfast", throwaway=False)
    assert read(CHART.replace("/vault/data", str(tmp_path))).node_id == "first-address"


def test_listener_settings_are_converted_from_vaults_spellings() -> None:
    settings = """
        x_forwarded_for_authorized_addrs = "10.0.0.0/8, 192.0.2.1"
        x_forwarded_for_hop_skips = "1"
        x_forwarded_for_reject_not_present = "false"
        tls_min_version = "tls13"
        tls_require_and_verify_client_cert = "True"
        tls_client_ca_file = "clients.pem"
        custom_response_headers { "4xx" = { "X-Team" = ["a"] } }
    """
    more = 'listener unix { address = "/run/vault.sock" }\nlistener "tcp" { address = ":8300"\ntls_disable = true }\n'
    api = read(more + with_listener(settings)).api
    assert api.x_forwarded_for_authorized_addrs == ("10.0.0.0/8", "192.0.2.1")
    assert (api.x_forwarded_for_hop_skips, api.x_forwarded_for_reject_not_present) == (1, False)
    assert (api.tls_min_version, api.tls_require_and_verify_client_cert) == ("tls13", True)
    assert (api.tls_client_ca_file, api.custom_response_headers) == (
        "/etc/vault/clients.pem",
        {"4xx": {"X-Team": ("a",)}},
    )
    assert [listener.bind for listener in api.listeners] == ["unix:/run/vault.sock", "0.0.0.0:8300"]


@pytest.mark.parametrize("listed", [False, True])
def test_json_config_equals_hcl(listed: bool) -> None:
    tcp = {"address": "127.0.0.1:8200", **TLS}
    raft = {"path": "data", "node_id": "n1"}
    text = json.dumps({"listener": [{"tcp": tcp}] if listed else {"tcp": tcp}, "storage": {"raft": raft}})
    config = read(text, "vault.json")
    assert (config.node_id, config.data_dir) == ("n1", "/etc/vault/data")
    assert [member.node_id for member in config.cluster.initial_members] == ["n1"]


def test_the_files_of_a_folder_are_merged_in_alphabetical_order(tmp_path: Path) -> None:
    (tmp_path / "a.hcl").write_text(CHART + 'cluster_name = "first"')
    (tmp_path / "b.json").write_text('{"cluster_name": "second"}')
    (tmp_path / "vault.env").write_text("NOT=HCL")
    assert load(tmp_path).cluster_name == "second"


def test_all_problems_are_reported_together_with_their_lines() -> None:
    text = with_listener('chroot_namespace = "team"\nredact_version = true\nredact_addresses = false')
    text = text.replace('"24h"', '"soon"').replace('storage "raft"', 'storage "consul"') + 'user_lockout "all" {}'
    with pytest.raises(ConfigError) as rejected:
        read(text)
    *located, last = (line.split(": ")[1:3] for line in str(rejected.value).splitlines())
    names = ['storage "consul"', "listener.chroot_namespace", "listener.redact_version", "user_lockout"]
    assert ([name for _, name in located], last[0]) == (names, "max_lease_ttl")
    lines = {f"line {number}": line for number, line in enumerate(text.splitlines(), 1)}
    assert all(name.rpartition(".")[2] in lines[line] for line, name in located)


@pytest.mark.parametrize(
    ("before", "after", "expected"),
    [
        ('storage "raft"', 'storage "consul"', "holdfastd config convert"),
        ('seal "awskms"', 'seal "ocikms"', "the supported seals are"),
        ("https://vault-1.example:8200", "ftp://vault-1.example:8200", "https://HOST:PORT"),
        ('leader_api_addr     = "https://vault-2.example:8200"', 'auto_join = "provider=aws"', "not discovered"),
        ('  tls_key_file  = "/opt/vault/tls/key.pem"\n', "", "listener.tls_key_file: missing"),
        ('cluster_name = "prod"', "cluster_name = ", "line 4"),
        ('cluster_name = "prod"', 'default_lease_ttl = "25h"', "default_lease_ttl: must be from 0 to max_lease_ttl"),
        ("disable_mlock = true", 'disable_mlock = "perhaps"', "must be true or false"),
        ("disable_mlock = true", "require_something_new = true", "cannot enforce this restriction"),
    ],
)
def test_unenforceable_setting_is_rejected(before: str, after: str, expected: str) -> None:
    assert before in HCL
    with pytest.raises(ConfigError, match=expected):
        read(HCL.replace(before, after))


def test_insecure_settings_warn_without_showing_a_secret_and_can_be_forbidden() -> None:
    seal = (
        'seal "transit" {\naddress = "http://unsealer:8200"\nkey_name = "k"\ntoken = "s.hidden"\ntls_skip_verify = 1 }'
    )
    warnings = warnings_of(CHART + seal)
    with pytest.raises(ConfigError, match="insecure_settings: forbid") as rejected:
        read(CHART + seal + 'insecure_settings = "forbid"')
    for report in (warnings, str(rejected.value)):
        assert all(f"{name}: " in report for name in ("api.tls_disable", ".address", ".tls_skip_verify", ".token"))
        assert "s.hidden" not in report


def test_a_folder_with_vaults_data_is_not_used(tmp_path: Path) -> None:
    (tmp_path / "vault.db").touch()
    with pytest.raises(ConfigError, match="contains Vault's data"):
        read(CHART.replace("/vault/data", str(tmp_path)))


def convert(tmp_path: Path, text: str) -> Result:
    (tmp_path / "vault.hcl").write_text(text)
    arguments = ["convert", str(tmp_path / "vault.hcl"), "--output", str(tmp_path / "node.yaml")]
    return CliRunner().invoke(config_commands, arguments)


def test_the_conversion_advises_the_snapshot_import(tmp_path: Path) -> None:
    (tmp_path / "vault.db").touch()
    assert "holdfast migrate vault-snapshot" in convert(tmp_path, CHART.replace("/vault/data", str(tmp_path))).output


def test_converted_config_is_equivalent_to_source(tmp_path: Path) -> None:
    assert convert(tmp_path, with_listener('tls_min_version = "tls13"')).exit_code == 0
    source = load(tmp_path / "vault.hcl")
    assert source.vault_mode is None
    assert load(tmp_path / "node.yaml") == msgspec.structs.replace(source, vault_mode=True, strict_rules=False)


def test_converted_config_keeps_the_mode_that_its_source_chose(tmp_path: Path) -> None:
    assert convert(tmp_path, CHART + "vault_mode = false").exit_code == 0
    assert initial_mode(load(tmp_path / "node.yaml")) == (False, False)


def test_converting_replaces_other_storage_explains_the_changes_and_replaces_no_file(tmp_path: Path) -> None:
    text = CHART.replace('storage "raft"', 'storage "consul"')
    result, output = convert(tmp_path, text), tmp_path / "node.yaml"
    for report in (result.stderr, output.read_text()):
        assert all(word in report for word in ('"consul"', "migrate", "service_registration:", "memory_lock"))
    config = load(output)
    assert (config.data_dir, len(config.cluster.initial_members)) == ("/var/lib/holdfast", 1)
    assert output.stat().st_mode & 0o777 == 0o600
    assert "cannot be created" in str(convert(tmp_path, text).exception)


def test_converting_does_not_drop_a_restriction(tmp_path: Path) -> None:
    assert "chroot_namespace" in str(convert(tmp_path, with_listener('chroot_namespace = "a"')).exception)
    assert not (tmp_path / "node.yaml").exists()


def test_node_yaml_reports_all_problems_and_accepts_an_unquoted_off() -> None:
    text = "node_id: n1\ndata_dir: d\napi: {bind: 'a:1', tls_disable: true}\ncluster: {bind: 'a:2'}\nmemory_lock: off\n"
    assert read(text, "node.yaml").memory_lock == "off"
    with pytest.raises(ConfigError) as rejected:
        read(text.replace(", tls_disable: true", "") + "colour: red\nlog: {level: loud}\ncache_size: 1", "node.yaml")
    fields = {line.split(": ")[1] for line in str(rejected.value).splitlines()}
    assert fields == {"colour", "log.level", "api.tls", "cache_size"}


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


@pytest.mark.parametrize(
    ("written", "used"),
    [("https://lb/", "https://lb:443"), ("http://[::1]", "http://[::1]:80"), ("https://lb:8200", "https://lb:8200")],
)
def test_a_transit_address_without_a_port_has_the_port_of_its_scheme(written: str, used: str) -> None:
    config = read(CHART + f'seal "transit" {{ address = "{written}" key_name = "k" }}')
    assert config.seal.provider_keys["transit"]["address"] == used


@pytest.mark.parametrize(
    ("seal", "secret"),
    [
        ('"transit" { address = "https://a" key_name = "env://KEY"', "token"),
        ('"awskms" { kms_key_id = "env://KEY" access_key = "id"', "secret_key"),
        ('"azurekeyvault" { vault_name = "v" key_name = "env://KEY" tenant_id = "t" client_id = "c"', "client_secret"),
        ('"pkcs11" { lib = "/lib.so" token_label = "t" key_label = "env://KEY"', "pin"),
    ],
)
def test_references_in_a_seal_are_resolved_at_use_and_never_copied(
    seal: str, secret: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("KEY", "the-key")
    monkeypatch.setenv("SECRET", "hidden")
    (tmp_path / "secret").write_text("hidden\n")
    for reference in ("env://SECRET", f"file://{tmp_path}/secret"):
        text = f'{CHART}seal {seal} {secret} = "{reference}" }}'
        config = read(text)
        [(name, entry)] = config.seal.providers.items()
        assert "the-key" in config.seal.provider_keys[name].values()
        assert getattr(with_references_resolved(entry), secret) == "hidden"
        assert b"hidden" not in msgspec.json.encode(config)
        assert "is a secret" not in warnings_of(text)
    (tmp_path / "secret").unlink()
    with pytest.raises(ProviderError, match="cannot be read"):
        with_references_resolved(entry)


def test_proxy_variables_apply_only_with_vault_mode_and_yield_to_the_block(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("HTTPS_PROXY", "http://inherited:1")
    monkeypatch.setenv("OWN", "http://user:password@own:2")
    block = 'outbound_proxy { url = "env://OWN" no_proxy = ["corp.example"] }\n'
    assert outbound_proxy(read(CHART)) is None
    assert outbound_proxy(read(CHART + "vault_mode = true")) == Proxy("http://inherited:1", (), "")
    assert outbound_proxy(read(CHART + block + "vault_mode = true")) == Proxy(os.environ["OWN"], ("corp.example",))


def test_metrics_access_is_a_setting_of_one_listener() -> None:
    listener = (
        'listener "tcp" { address = "127.0.0.1:9" tls_disable = 1 telemetry { unauthenticated_metrics_access = 1 } }'
    )
    api = read(HCL + listener).api
    assert (api.unauthenticated_metrics_access, api.listeners[0].unauthenticated_metrics_access) == (False, True)


def test_quorum_loss_settings_take_effect() -> None:
    text = 'seal_on_quorum_loss = false\nquorum_loss_grace = "2m"\non_quorum_return = "peers"\nshare_with_peers = 0\n'
    seal = read(text + HCL).seal
    assert (seal.seal_on_quorum_loss, seal.grace_s) == (False, 120)
    assert (seal.on_quorum_return, seal.share_with_peers) == ("peers", False)


@pytest.mark.parametrize(
    "setting",
    [
        'on_quorum_return = "manuel"',
        "seal_on_quorum_loss = [false]",
        "seal_on_quorum_loss = false\nseal_on_quorum_loss = false",
        'quorum_loss_grace = "soon"',
        'quorum_loss_grace = "25h"',
        'quorum_loss_grace = "20s"',
        'on_quorum_return = "auto"',
    ],
)
def test_unusable_quorum_loss_setting_is_an_error(setting: str) -> None:
    text = CHART.replace('storage "raft" {', 'storage "raft" {\nperformance_multiplier = 8')
    with pytest.raises(ConfigError, match=setting.split()[0]):
        read(f"{setting}\n{text}")


def test_empty_quorum_loss_setting_keeps_the_default() -> None:
    text = f'seal_on_quorum_loss = ""\n{CHART}'
    assert read(text).seal == read(CHART).seal
    assert "seal_on_quorum_loss: is empty" in warnings_of(text)


@pytest.mark.parametrize("value", ["false", "0", '""', "[]"])
@pytest.mark.parametrize("name", ["colour", "disable_colour"])
def test_unknown_setting_warns_whatever_its_value(name: str, value: str) -> None:
    setting = f"{name} = {value}"
    for text in (f"{setting}\n{HCL}", with_listener(setting), f'{HCL}seal "shamir" {{\n{setting}\n}}'):
        assert f"{name}: ignored" in warnings_of(text)


@pytest.mark.parametrize(("text", "is_told"), [(CHART, True), (f"{CHART}seal_on_quorum_loss = 0", False), (HCL, False)])
def test_conversion_without_auto_unseal_says_that_nodes_seal_themselves(
    text: str, is_told: bool, tmp_path: Path
) -> None:
    (tmp_path / "vault.hcl").write_text(text)
    result = CliRunner().invoke(config_commands, ["convert", str(tmp_path / "vault.hcl"), "--output", "-"])
    assert result.exit_code == 0
    assert ("seals itself" in result.output) == is_told


def test_pkcs11_seal_needs_an_aes_mechanism() -> None:
    seal = 'seal "pkcs11" {{ lib = "/lib.so" token_label = "t" key_label = "k" pin = "1" mechanism = "{}" }}'
    for mechanism in ("0x1087", "0x1085", "CKM_AES_GCM"):
        assert read(CHART + seal.format(mechanism)).seal.provider_keys
    for mechanism in ("0x0009", "0x0001", "CKM_RSA_PKCS_OAEP"):
        with pytest.raises(ConfigError, match=r"mechanism.*AES key"):
            read(CHART + seal.format(mechanism))
