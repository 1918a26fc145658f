"""node.yaml: strict reading, and errors that name the file and the field."""

import datetime
import os
import shutil
import tempfile
from pathlib import Path
from typing import Any

import msgspec
import pytest
import yaml

from holdfast.cluster.raft.timing import Limits
from holdfast.cluster.seal.providers.credentials import Pkcs11Credentials
from holdfast.server.certificates.pki import create_ca, issue_node
from holdfast.server.config import Address, ConfigError, cache_bytes, disk_reserve_bytes, parse_address, raft_timing
from holdfast.server.config_file import load, parse
from holdfast.server.configuration.preflight import check
from holdfast.storage.cache import BUDGET_BYTES

NOW = datetime.datetime.now(datetime.UTC)
FILE = Path("/etc/holdfast/node.yaml")


def document() -> dict[str, Any]:
    tls = {"cert_file": "node-1.crt", "key_file": "node-1.key", "ca_file": "ca.crt"}
    return {
        "node_id": "node-1",
        "cluster_name": "demo",
        "data_dir": "data",
        "api": {"bind": "127.0.0.1:8200", "tls": dict(tls)},
        "cluster": {
            "bind": "127.0.0.1:8201",
            "tls": dict(tls),
            "initial_members": [
                {"node_id": f"node-{n}", "cluster_address": f"127.0.0.1:83{n}1", "api_address": f"127.0.0.1:83{n}0"}
                for n in (0, 1, 2)
            ],
        },
        "metrics": {"bind": "127.0.0.1:8202"},
        "log": {"level": "info", "format": "json"},
    }


def own_member(config: dict[str, Any]) -> dict[str, Any]:
    member: dict[str, Any] = config["cluster"]["initial_members"][1]
    member.update(cluster_address="127.0.0.1:8201", api_address="127.0.0.1:8200")
    return member


def good() -> dict[str, Any]:
    config = document()
    own_member(config)
    return config


def set_at(path: str, value: object) -> dict[str, Any]:
    config: Any = good()
    here = config
    *parents, last = path.split(".")
    for name in parents:
        here = here[int(name) if name.isdigit() else name]
    if value is None:
        del here[last]
    else:
        here[last] = value
    return config  # type: ignore[no-any-return]


def test_valid_config_gets_absolute_paths_and_advertised_addresses() -> None:
    config = parse(yaml.safe_dump(good()), FILE)
    assert config.api.advertise == "127.0.0.1:8200"
    assert config.cluster.tls.key_file == "/etc/holdfast/node-1.key"
    assert config.data_dir == "/etc/holdfast/data"
    assert [m.node_id for m in config.cluster.initial_members] == ["node-0", "node-1", "node-2"]


@pytest.mark.parametrize(
    ("path", "value", "expected"),
    [
        ("nod_id", "x", "nod_id: unknown field"),
        ("node_id", None, "node_id: missing"),
        ("node_id", 7, "node_id: Expected `str`, got `int`"),
        ("node_id", "Node_1", "node_id: lower-case letters"),
        ("cluster_name", "", "cluster_name: "),
        ("data_dir", "", "data_dir: must not be empty"),
        ("api.tls.cert_file", None, "api.tls.cert_file: missing"),
        ("api.tls.cert_file", "", "api.tls.cert_file: must not be empty"),
        ("api.tls.cert_fil", "x", "api.tls.cert_fil: unknown field"),
        ("api.bind", "127.0.0.1", "api.bind: '127.0.0.1' has no port"),
        ("api.bind", "127.0.0.1:99999", "api.bind: '99999' is not a port"),
        ("api.bind", "127.0.0.300:8200", "api.bind: '127.0.0.300' is not an IPv4 address"),
        ("api.bind", "::1:8200", "api.bind: '::1:8200' is ambiguous"),
        ("api.advertise", "https://node-1:8200", "api.advertise: 'https://node-1:8200' is a URL; write host:port"),
        ("api.advertise", "0.0.0.0:8200", "api.advertise: '0.0.0.0:8200' cannot be dialled"),
        ("cluster.bind", "127.0.0.1:8200", "cluster.bind: '127.0.0.1:8200' is already the address of api.bind"),
        ("metrics.bind", "bad host:1", "metrics.bind: 'bad host' is not a host name"),
        ("metrics.port", 1, "metrics.port: unknown field"),
        ("log.level", "loud", "log.level: must be one of debug, info, warning, error"),
        ("cluster.initial_members.0.api_address", None, "cluster.initial_members[0].api_address: missing"),
        ("cluster.initial_members.0.weight", 3, "cluster.initial_members[0].weight: unknown field"),
        ("cluster.initial_members.0.node_id", "node-2", "cluster.initial_members[2]: 'node-2' is given twice"),
        ("cluster.initial_members.1.node_id", "node-9", "cluster.initial_members: does not list this node, 'node-1'"),
        (
            "cluster.initial_members.1.cluster_address", "127.0.0.1:9999",
            "cluster.initial_members: gives this node as 127.0.0.1:9999, cluster.advertise as 127.0.0.1:8201",
        ),
        (
            "cluster.initial_members.1.api_address", "127.0.0.1:9999",
            "cluster.initial_members: gives this node as 127.0.0.1:9999, api.advertise as 127.0.0.1:8200",
        ),
    ],
)  # fmt: skip
def test_every_error_names_the_file_and_the_field(path: str, value: object, expected: str) -> None:
    with pytest.raises(ConfigError) as caught:
        parse(yaml.safe_dump(set_at(path, value)), FILE)
    assert str(caught.value).startswith(f"{FILE}: {expected}")


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("", "must be a mapping"),
        ("- a", "must be a mapping"),
        ("a: [", "not valid YAML"),
        ("node_id: a\nnode_id: b\n", "'node_id' is given twice (line 2, column 1)"),
        ("api:\n  bind: a\n  bind: b\n", "'bind' is given twice (line 3, column 3)"),
        ("<<: {ui: true, ui: false}", "'ui' is given twice"),
        ("<<: {ui: true}\n<<: {ui: false}", "'<<' is given twice"),
        ("a: !!python/object/apply:os.system [true]", "not valid YAML"),
    ],
)
def test_non_strict_yaml_mapping_is_rejected(text: str, expected: str) -> None:
    with pytest.raises(ConfigError) as caught:
        parse(text, FILE)
    assert expected in str(caught.value)
    assert str(FILE) in str(caught.value)


def test_a_missing_file_is_named(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match=r"absent\.yaml: cannot be read"):
        load(tmp_path / "absent.yaml")


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("127.0.0.1:1", Address("127.0.0.1", 1)),
        ("[::1]:8200", Address("::1", 8200)),
        ("node-1.example.net:65535", Address("node-1.example.net", 65535)),
        ("localhost:08200", Address("localhost", 8200)),
    ],
)
def test_addresses_parse(text: str, expected: Address) -> None:
    assert parse_address(text) == expected


@pytest.mark.parametrize(
    "text", ["", ":", "a:", ":1", "a:0", "a:65536", "[::1:1", "[x]:1", "a b:1", "a:\u0661", "1.2.3:4"]
)
def test_invalid_address_is_rejected(text: str) -> None:
    with pytest.raises(ValueError, match=r"."):
        parse_address(text)


@pytest.fixture
def node_files(tmp_path: Path) -> Path:
    create_ca(tmp_path / "certs", "test")
    for name in ("node-1", "node-2"):
        issue_node(tmp_path / "certs", name, [], ["127.0.0.1"])
    config = good()
    for section in ("api", "cluster"):
        config[section]["tls"] = {
            "cert_file": "certs/node-1.crt",
            "key_file": "certs/node-1.key",
            "ca_file": "certs/ca.crt",
        }
    (tmp_path / "node.yaml").write_text(yaml.safe_dump(config))
    return tmp_path


def preflight(folder: Path) -> None:
    file = folder / "node.yaml"
    check(load(file), file=file, now=NOW)


def test_valid_tls_files_are_accepted(node_files: Path) -> None:
    preflight(node_files)


def test_a_missing_certificate_is_named(node_files: Path) -> None:
    (node_files / "certs" / "node-1.crt").unlink()
    with pytest.raises(ConfigError, match=r"node\.yaml: api\.tls\.cert_file: .*cannot be read: No such file"):
        preflight(node_files)


def test_invalid_certificate_file_is_named(node_files: Path) -> None:
    (node_files / "certs" / "ca.crt").write_text("nonsense")
    with pytest.raises(ConfigError, match=r"api\.tls\.ca_file: not a PEM certificate"):
        preflight(node_files)


def test_world_readable_key_is_rejected(node_files: Path) -> None:
    key = node_files / "certs" / "node-1.key"
    key.chmod(0o644)
    preflight(node_files)  # the folder keeps other users out
    with tempfile.TemporaryDirectory(dir="/tmp") as name:
        volume = Path(name)
        version = volume / "..2026_01_01"
        version.mkdir()
        for folder in (volume, version):
            folder.chmod(0o755)
        shutil.move(key, version / "tls.key")
        key.symlink_to(version / "tls.key")
        with pytest.raises(
            ConfigError, match=r"api\.tls\.key_file: every user on this machine can access the key \(mode 0644\)"
        ):
            preflight(node_files)
        (volume / "..data").symlink_to(version.name)  # now it is laid out as a Kubernetes Secret volume
        preflight(node_files)


def test_another_nodes_key_is_rejected(node_files: Path) -> None:
    certs = node_files / "certs"
    (certs / "node-1.key").write_bytes((certs / "node-2.key").read_bytes())
    with pytest.raises(ConfigError, match=r"api\.tls\.key_file: does not belong to the certificate"):
        preflight(node_files)


def test_another_nodes_certificate_is_rejected_on_the_cluster_port(node_files: Path) -> None:
    file = node_files / "node.yaml"
    config = yaml.safe_load(file.read_text())
    config["cluster"]["tls"] = {
        "cert_file": "certs/node-2.crt",
        "key_file": "certs/node-2.key",
        "ca_file": "certs/ca.crt",
    }
    file.write_text(yaml.safe_dump(config))
    with pytest.raises(ConfigError, match=r"cluster\.tls\.cert_file: issued to node-2, but node_id is node-1"):
        preflight(node_files)


def test_certificate_of_another_ca_is_rejected_on_the_cluster_port(node_files: Path) -> None:
    create_ca(node_files / "other", "other")
    (node_files / "certs" / "ca.crt").write_bytes((node_files / "other" / "ca.crt").read_bytes())
    with pytest.raises(ConfigError, match=r"cluster\.tls\.cert_file: not signed by the CA in cluster\.tls\.ca_file"):
        preflight(node_files)


def test_expired_certificate_is_rejected(node_files: Path) -> None:
    file = node_files / "node.yaml"
    with pytest.raises(ConfigError, match=r"api\.tls\.cert_file: expired on"):
        check(load(file), file=file, now=NOW + datetime.timedelta(days=4000))


def test_data_folder_that_is_a_file_is_rejected(node_files: Path) -> None:
    (node_files / "data").write_text("")
    with pytest.raises(ConfigError, match=r"data_dir: .* is not a folder"):
        preflight(node_files)


def test_reading_the_configuration_changes_nothing(node_files: Path) -> None:
    before = sorted(os.listdir(node_files))
    preflight(node_files)
    assert sorted(os.listdir(node_files)) == before


@pytest.mark.parametrize(
    ("given", "grace_s"),
    [("15s", 15), ("2s", 2), (20, 20), (2.5, 2.5), ("1m30s", 90), ("1500ms", 1.5), ("30", 30), ("24h", 86400)],
)
def test_grace_period_accepts_duration_or_seconds(given: object, grace_s: float) -> None:
    config = good()
    config["seal"] = {"quorum_loss_grace": given}
    assert parse(yaml.safe_dump(config), FILE).seal.grace_s == grace_s


def test_default_seal_has_15_second_grace_and_manual_unseal() -> None:
    seal = parse(yaml.safe_dump(good()), FILE).seal
    assert (seal.grace_s, seal.on_quorum_return, seal.seal_on_quorum_loss) == (15, "manual", True)


@pytest.mark.parametrize(
    ("section", "field"),
    [
        ({"quorum_loss_grace": "soon"}, "seal.quorum_loss_grace"),
        ({"quorum_loss_grace": "-5s"}, "seal.quorum_loss_grace"),
        ({"quorum_loss_grace": 0}, "seal.quorum_loss_grace"),
        ({"quorum_loss_grace": "999ms"}, "seal.quorum_loss_grace"),
        ({"quorum_loss_grace": "25h"}, "seal.quorum_loss_grace"),
        ({"quorum_loss_grace": float("nan")}, "seal.quorum_loss_grace"),
        ({"quorum_loss_grace": float("inf")}, "seal.quorum_loss_grace"),
        ({"quorum_loss_grace": True}, "seal.quorum_loss_grace"),
        ({"quorum_loss_grace": None}, "seal.quorum_loss_grace"),
        ({"on_quorum_return": "auto"}, "seal.on_quorum_return: auto needs this node's credentials"),
        ({"provider_check_interval": "0s"}, "seal.provider_check_interval: must be from 1s to 1h"),
        ({"provider_check_interval": "soon"}, "seal.provider_check_interval"),
        ({"providers": {"kms": {"type": "gcp"}}}, "must be one of transit, awskms, "),
        ({"providers": {"kms": {"profile": "p"}}}, "type: missing"),
        ({"providers": {"kms": {"type": "awskms", "secret_key": "x"}}}, "secret_key: set both"),
        ({"providers": {"Kms": {"type": "awskms"}}}, "seal.providers: a provider's name is"),
        ({"providers": {"hsm": {"type": "pkcs11", "module": "m.so"}}}, "seal.providers.hsm.pin_file"),
        ({"providers": {"v": {"type": "transit", "token_file": ""}}}, "seal.providers.v.token_file: set exactly one"),
        (
            {"providers": {"v": {"type": "transit", "token_file": "t", "address": "ftp://v"}}},
            "seal.providers.v.address: must be https",
        ),
        ({"on_quorum_return": "never"}, "seal.on_quorum_return"),
        ({"seal_on_quorum_loss": "yes please"}, "seal.seal_on_quorum_loss"),
        ({"quorum_loss_gracee": 5}, "seal.quorum_loss_gracee: unknown field"),
        ({"share_with_peers": "some"}, "seal.share_with_peers"),
    ],
)
def test_invalid_seal_section_is_rejected_by_field(section: dict[str, Any], field: str) -> None:
    config = good()
    config["seal"] = section
    with pytest.raises(ConfigError) as refused:
        parse(yaml.safe_dump(config), FILE)
    assert field in str(refused.value)


@pytest.mark.parametrize(
    ("section", "shares"),
    [
        ({}, False),
        ({"on_quorum_return": "manual", "share_with_peers": True}, True),
        ({"on_quorum_return": "peers"}, True),
        ({"on_quorum_return": "peers", "share_with_peers": False}, False),
    ],
)
def test_key_sharing_is_enabled_by_peer_unseal_or_explicitly(section: dict[str, Any], shares: object) -> None:
    config = good()
    config["seal"] = section
    assert parse(yaml.safe_dump(config), FILE).seal.shares_with_peers is shares


@pytest.mark.parametrize(
    ("section", "field"),
    [
        ({"module": "m.so", "pin_env": "PIN"}, "hsm"),
        ({"module": "m.so", "pin_env": "PIN", "token": ""}, "hsm.token: must not be empty"),
        ({"module": "", "pin_env": "PIN", "token": "t"}, "hsm.module: must not be empty"),
        ({"module": "m.so", "token": "t"}, "hsm.pin_file"),
        ({"module": "m.so", "token": "t", "pin": "1234", "pin_env": "PIN"}, "hsm.pin_file: set exactly one"),
    ],
)
def test_invalid_hsm_section_is_rejected_by_field(section: dict[str, Any], field: str) -> None:
    with pytest.raises(ConfigError) as refused:
        parse(yaml.safe_dump({**good(), "hsm": section}), FILE)
    assert field in str(refused.value)
    assert "1234" not in str(refused.value)


def test_hsm_paths_are_relative_to_config() -> None:
    section = {"module": "/usr/lib/m.so", "token": "t", "pin_file": "hsm.pin"}
    hsm = parse(yaml.safe_dump({**good(), "hsm": section}), FILE).hsm
    assert hsm is not None
    assert (hsm.module, hsm.pin_file) == ("/usr/lib/m.so", "/etc/holdfast/hsm.pin")


@pytest.mark.parametrize(
    ("raft", "seal", "timeout_s"),
    [
        ({}, {}, 2.0),
        ({"election_timeout": "5s"}, {}, 5.0),
        ({"election_timeout": 0.3}, {}, 0.3),
        ({}, {"quorum_loss_grace": "3s"}, 1.0),
        ({"election_timeout": 10}, {"seal_on_quorum_loss": False}, 10.0),
    ],
)
def test_the_election_timeout_is_configured_and_never_changes_the_lease(
    raft: dict[str, Any], seal: dict[str, Any], timeout_s: float
) -> None:
    timing = raft_timing(parse(yaml.safe_dump({**good(), "raft": raft, "seal": seal}), FILE))
    assert timing.election_min_s + timing.silence_tolerance_s == pytest.approx(timeout_s)
    assert timing.election_min_s == 0.3


def test_log_tail_is_configurable_and_defaults_to_5000() -> None:
    assert parse(yaml.safe_dump(good()), FILE).raft.limits == Limits()
    config = good()
    config["raft"] = {"log_tail": 300}
    limits = parse(yaml.safe_dump(config), FILE).raft.limits
    assert (limits.log_tail, limits.trim_step) == (300, 300)


@pytest.mark.parametrize(
    ("section", "field"),
    [
        ({"election_timeout": 0.2}, "raft.election_timeout: must be from 0.3s to 10s"),
        ({"election_timeout": "11s"}, "raft.election_timeout: must be from 0.3s to 10s"),
        ({"election_timeout": "soon"}, "raft.election_timeout"),
        ({"election_timeout": "6s"}, "raise seal.quorum_loss_grace to 18s"),
        ({"log_tail": 99}, "raft.log_tail"),
        ({"log_tail": 1_000_001}, "raft.log_tail"),
        ({"log_tail": -1}, "raft.log_tail"),
        ({"log_tail": "5000"}, "raft.log_tail"),
        ({"log_tail": 500.5}, "raft.log_tail"),
        ({"log_tail": True}, "raft.log_tail"),
        ({"log_tails": 500}, "raft.log_tails: unknown field"),
    ],
)
def test_invalid_raft_section_is_rejected_by_field(section: dict[str, Any], field: str) -> None:
    config = good()
    config["raft"] = section
    with pytest.raises(ConfigError) as refused:
        parse(yaml.safe_dump(config), FILE)
    assert field in str(refused.value)


@pytest.mark.parametrize(
    ("given", "reserve_bytes"), [("auto", None), ("1GiB", 1 << 30), (0, 0), ("0", 0), (5000, 5000)]
)
def test_disk_reserve_is_explicit_size_or_automatic(given: str | int, reserve_bytes: int | None) -> None:
    assert disk_reserve_bytes(parse(yaml.safe_dump(good()), FILE)) is None
    assert disk_reserve_bytes(parse(yaml.safe_dump({**good(), "disk_reserve": given}), FILE)) == reserve_bytes


@pytest.mark.parametrize("given", ["soon", -1, "6m"])
def test_an_invalid_shutdown_delay_is_rejected(given: str | int) -> None:
    with pytest.raises(ConfigError, match="shutdown_delay"):
        parse(yaml.safe_dump({**good(), "shutdown_delay": given}), FILE)


def test_the_cache_size_has_a_default_and_a_minimum() -> None:
    assert cache_bytes(parse(yaml.safe_dump(good()), FILE)) == BUDGET_BYTES
    assert cache_bytes(parse(yaml.safe_dump({**good(), "cache_size": "1GiB"}), FILE)) == 1 << 30
    for given in ("much", "1MiB", 0):
        with pytest.raises(ConfigError, match="cache_size"):
            parse(yaml.safe_dump({**good(), "cache_size": given}), FILE)


@pytest.mark.parametrize("given", ["much", "-1GiB", -1, 1.5, "", "5 parsecs", True])
def test_invalid_disk_reserve_is_rejected(given: object) -> None:
    with pytest.raises(ConfigError, match="disk_reserve"):
        parse(yaml.safe_dump({**good(), "disk_reserve": given}), FILE)


@pytest.mark.parametrize("given", [{"url": "proxy:3128"}, {"url": "http://proxy:3128", "no_proxy": ["a,b"]}, {}])
def test_an_invalid_outbound_proxy_is_rejected(given: object) -> None:
    with pytest.raises(ConfigError, match="outbound_proxy"):
        parse(yaml.safe_dump({**good(), "outbound_proxy": given}), FILE)


def test_auto_unseal_provider_paths_are_relative_to_config() -> None:
    config = good()
    config["seal"] = {
        "on_quorum_return": "auto",
        "provider_check_interval": "5s",
        "providers": {
            "hsm": {"type": "pkcs11", "module": "/usr/lib/hsm.so", "pin_file": "pin"},
            "kms": {"type": "awskms"},
        },
    }
    seal = parse(yaml.safe_dump(config), FILE).seal
    assert seal.providers["hsm"] == Pkcs11Credentials(module="/usr/lib/hsm.so", pin_file=str(FILE.parent / "pin"))
    assert seal.check_interval_s == 5
    assert not seal.unseals_from_peers
    shares = msgspec.structs.replace(seal, share_with_peers=True)
    assert shares.unseals_from_peers
