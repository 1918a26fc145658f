"""`holdfast migrate preflight` with a real Vault, database, directory and plugin."""

import hashlib
import shutil
import socket
import uuid
from collections import Counter, defaultdict
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace

import pytest
from support.fakes.issuer import issuer
from support.network.relay import RecordingRelay
from support.processes.command import Holdfast
from support.processes.running import configured, running_cluster
from support.sample_plugins import binary as plugins
from support.servers import rabbitmq, slapd
from support.servers.postgres import PASSWORD, postgres
from support.vault.vault_snapshots import RaftVault, raft_vault

from holdfast.client.local import free_ports
from holdfast.proto.errors import FailedPrecondition, PermissionDenied

pytestmark = [pytest.mark.slow, pytest.mark.requires("vault", "vault-test-plugin")]

PASSED = ["passed"] * 3
WRONG = "a-stale-password"
CONNECTION = "sys/import/preflight/connection"
CONDITIONS = {
    "good": "true",
    "needy": '[ -n "$PATH_OF_VENDOR" ]',
    "old": '[ -n "$PATH_OF_VENDOR$VAULT_PLUGIN_METADATA_MODE" ]',
}
"""When each plugin starts. Only Vault has PATH_OF_VENDOR."""


def mount_plugins(vault: RaftVault, directory: Path) -> None:
    for name, condition in CONDITIONS.items():
        script = f"#!/bin/sh\n. {directory}/variables\n{condition} && exec {directory}/{plugins.SECRETS}\n"
        (directory / name).write_text(script)
        (directory / name).chmod(0o755)
        (directory / "variables").write_text("PATH_OF_VENDOR=set")
        checksum = hashlib.sha256(script.encode()).hexdigest()
        vault.write(f"sys/plugins/catalog/secret/{name}", command=name, sha256=checksum)
        vault.write(f"sys/mounts/{name}", type=name)
    (directory / "variables").write_text("")


def mount_databases(vault: RaftVault, config: dict[str, object]) -> None:
    closed = f"postgresql://{{{{username}}}}:{{{{password}}}}@127.0.0.1:{free_ports(1)[0]}/postgres"
    stale = {"username": "stale", "password": WRONG}
    changes = {
        "a/config/down": {"connection_url": closed},
        "a/config/good": {},
        "a/config/stale": stale,
        "b/config/stale": stale | {"connection_url": str(config["connection_url"]).replace("127.0.0.1", "localhost")},
    }
    for mount in "ab":
        vault.write(f"sys/mounts/{mount}", type="database")
    for path, change in changes.items():
        vault.write(path, **config | change, verify_connection=False)


def mount_directories(vault: RaftVault, url: str) -> None:
    good = {"url": url, "binddn": slapd.SEARCHER, "bindpass": slapd.PASSWORDS["searcher"], "userdn": slapd.BASE}
    stale = good | {"url": f"{url},{url}", "binddn": f"uid=bob,ou=people,{slapd.BASE}", "bindpass": WRONG}
    for name, config in (("ldap", good), ("stale", stale)):
        vault.write(f"sys/mounts/{name}", type="ldap")
        vault.write(f"{name}/config", **config)
        vault.write(f"sys/auth/{name}", type="ldap")
        vault.write(f"auth/{name}/config", **config)
    vault.write("sys/auth/kerberos", type="kerberos")
    vault.write("auth/kerberos/config/ldap", **good)


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SimpleNamespace]:
    root = tmp_path_factory.mktemp("preflight")
    directory = root / "plugins"
    plugins.install(directory, plugins.SECRETS)
    with (
        postgres(tls=True) as database,
        slapd.slapd(tmp_path_factory.mktemp("slapd")) as ldap,
        issuer() as provider,
        raft_vault(settings=f'plugin_directory = "{directory}"') as vault,
        running_cluster(3, configured(plugin_directory=str(directory), plugin_allow_node_user=True)) as running,
    ):
        holdfast = Holdfast(running, VAULT_ADDR=vault.url, VAULT_TOKEN=vault.token)
        keys = "\n".join(vault.keys[:2])
        with closing(RecordingRelay(int(ldap.plain.rpartition(":")[2]), root / "binds")) as relay:
            mount_plugins(vault, directory)
            mount_databases(vault, database.config)
            mount_directories(vault, f"ldap://127.0.0.1:{relay.port}")
            for method in ("oidc", "kubernetes", "radius"):
                vault.write(f"sys/auth/{method}", type=method)
            vault.write("auth/oidc/config", oidc_discovery_url=provider.url)
            vault.write("auth/kubernetes/config", kubernetes_host=provider.url, kubernetes_ca_cert=ldap.certificate)
            snapshot = str(vault.save_snapshot(root / "vault.snap"))
            ended = holdfast.run("-format=json migrate preflight", snapshot, stdin=keys)
        assert ended.code == 3, ended
        print(ended.json["findings"])
        outcomes = defaultdict(list)
        for attempt in ended.json["attempts"]:
            outcomes[attempt["name"]].append(attempt["outcome"])
        yield SimpleNamespace(
            holdfast=holdfast,
            running=running,
            vault=vault,
            database=database,
            provider=provider,
            keys=keys,
            snapshot=snapshot,
            ended=ended,
            outcomes=outcomes,
            binds=(root / "binds").read_bytes(),
            logins=database.log(),
        )


def test_each_node_reaches_each_system(site: SimpleNamespace) -> None:
    methods = (f"auth/{name}/config" for name in ("ldap", "oidc", "kubernetes"))
    names = ("a/config/good", "ldap/config", "auth/kerberos/config/ldap", "secret/good", *methods)
    assert {name: site.outcomes[name] for name in names} == dict.fromkeys(names, PASSED)
    assert site.outcomes["a/config/down"] == ["failed"] * 3
    assert site.provider.asked == 6
    assert [item["name"] for item in site.ended.json["skipped"]] == ["auth/radius/"]
    assert not [secret for secret in (PASSWORD, WRONG) if secret in site.ended.out + site.ended.err]


def test_comparison_needs_no_plugin_files_and_no_external_system(site: SimpleNamespace) -> None:
    assert {item["name"] for item in site.ended.json["findings"]} <= site.outcomes.keys()
    assert {item["kind"] for item in site.ended.json["findings"]} == {"database", "directory", "plugin"}
    assert site.ended.json["rollback"]["obstacle"] == ""


def test_rejected_account_is_tried_once_across_nodes_mounts_and_urls(site: SimpleNamespace) -> None:
    for first, second in (("a/config/stale", "b/config/stale"), ("stale/config", "auth/stale/config")):
        assert site.outcomes[first] + site.outcomes[second] == ["rejected"] + ["not_tried"] * 5
    assert site.logins.count('authentication failed for user "stale"') == 1
    assert site.binds.count(WRONG.encode()) == 1


def test_repeated_request_does_not_repeat_the_login(site: SimpleNamespace) -> None:
    config = site.database.config | {"username": "repeated", "next_password": WRONG}
    data = {"node_id": "node-2", "attempt_id": "a", "kind": "secret", "name": "database", "config": config}
    with site.running.client() as client:
        assert [client.logical.write(CONNECTION, data).data["outcome"] for _ in range(2)] == ["rejected"] * 2
    assert site.database.log().count('authentication failed for user "repeated"') == 1


def try_database(site: SimpleNamespace, config: dict[str, object]) -> str:
    data = {"node_id": "node-1", "attempt_id": uuid.uuid4().hex, "kind": "secret", "name": "database", "config": config}
    with site.running.client() as client:
        return client.logical.write(CONNECTION, data).data["outcome"]


@pytest.mark.parametrize("option", ["", "sslmode=allow", "sslmode=require", "target_session_attrs=prefer-standby"])
def test_rejected_password_is_sent_once_across_hosts_and_tls_modes(site: SimpleNamespace, option: str) -> None:
    hosts = ",".join(f"127.0.0.1:{port}" for port in (*free_ports(1), site.database.port, site.database.port))
    url = "postgresql://{{username}}:{{password}}@" + f"{hosts}/postgres?{option}"
    config = site.database.config | {"connection_url": url}
    username = uuid.uuid4().hex
    assert try_database(site, config) == "passed"
    assert try_database(site, config | {"username": username}) == "rejected"
    assert site.database.log().count(f'authentication failed for user "{username}"') == 1


@pytest.mark.exhaustive
def test_default_sslmode_reaches_a_server_without_tls(site: SimpleNamespace) -> None:
    with postgres() as plain:
        assert try_database(site, plain.config | {"connection_url": plain.url.partition("?")[0]}) == "passed"


@pytest.mark.exhaustive
@pytest.mark.parametrize(
    ("plugin", "url"), [("postgresql", "postgresql://a:b@127.0.0.1:{}/c"), ("mysql", "a:b@tcp(127.0.0.1:{})/")]
)
def test_login_without_a_response_has_an_unknown_outcome(site: SimpleNamespace, plugin: str, url: str) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        config = {"plugin_name": f"{plugin}-database-plugin", "connection_url": url.format(silent.getsockname()[1])}
        assert try_database(site, config) == "unknown"


def test_plugin_that_cannot_start_and_older_protocol_are_named(site: SimpleNamespace) -> None:
    reasons = {item["name"]: item["reason"] for item in site.ended.json["findings"]}
    assert "did not complete its handshake" in reasons["secret/needy"]
    assert "the plugin old uses Vault's older plugin protocol" in reasons["secret/old"]


@pytest.mark.parametrize(
    ("option", "message"),
    [
        ("-accepted=missing", "cannot read"),
        ("-seal-config=vault.hcl", "omit -seal-config"),
        ("-skip=a", "correct -skip"),
    ],
)
def test_wrong_argument_is_rejected(site: SimpleNamespace, option: str, message: str) -> None:
    assert message in site.holdfast("migrate preflight", option, site.snapshot, stdin=site.keys, code=1)


def test_skipped_targets_are_not_tried(site: SimpleNamespace, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("holdfast.installation.has_node", lambda: False)  # the fixture has run the comparison
    options = [f"-skip={name}" for name in site.outcomes if name != "a/config/good"]
    assert "passed on 3 of 3 nodes" in site.holdfast("migrate preflight", *options, site.snapshot, stdin=site.keys)


def test_root_token_and_empty_cluster_are_required(site: SimpleNamespace) -> None:
    with site.running.client() as client:
        client.logical.write("sys/policies/acl/all", {"policy": 'path "*" { capabilities = ["read", "sudo"] }'})
        token = client.logical.write("auth/token/create", {"policies": ["all"]}).auth["client_token"]
        with site.running.client(token=token) as other, pytest.raises(PermissionDenied, match="root token"):
            other.logical.read("sys/import/preflight")
        assert "needs an empty cluster" in site.holdfast("migrate preflight", site.snapshot, code=2)
        client.logical.write("auth/token/revoke", {"token": token})
        client.logical.delete("sys/policies/acl/all")


@pytest.mark.exhaustive
def test_broker_login_is_tried(site: SimpleNamespace, tmp_path: Path) -> None:
    with rabbitmq.rabbitmq(tmp_path) as broker, site.running.client() as client:
        for password, outcome in ((rabbitmq.PASSWORD, "passed"), (WRONG, "rejected")):
            config = {"connection_uri": broker.url, "username": rabbitmq.ADMIN, "password": password}
            data = {"node_id": "node-1", "attempt_id": outcome, "kind": "secret", "name": "rabbitmq", "config": config}
            assert client.logical.write(CONNECTION, data).data["outcome"] == outcome


def test_audit_devices_are_opened_but_not_written(
    site: SimpleNamespace, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("holdfast.installation.has_node", lambda: False)
    logs = tmp_path / "logs"
    (logs / "gone").mkdir(parents=True)
    files = {"own": "{node_id}.log", "shared": "shared.log", "missing": "gone/audit.log"}
    devices = {name: ("file", {"file_path": str(logs / file)}) for name, file in files.items()}
    with socket.create_server(("127.0.0.1", 0)) as up, socket.create_server(("127.0.0.1", 0)) as down:
        for name, server in {"up": up, "down": down}.items():
            devices[name] = ("socket", {"address": f"127.0.0.1:{server.getsockname()[1]}"})
        for name, (kind, options) in devices.items():
            site.vault.write(f"sys/audit/{name}", type=kind, options=options)
        snapshot = str(site.vault.save_snapshot(tmp_path / "vault.snap"))
        for name in devices:
            site.vault.call("DELETE", f"sys/audit/{name}")
        down.close()
        shutil.rmtree(logs / "gone")
        with (logs / "shared.log").open("a") as log:
            log.write('{"time":')  # Vault is in the middle of an entry
        before = {file.name: file.read_bytes() for file in logs.iterdir()}
        skipped = [f"-skip={name}" for name in site.outcomes]
        ended = site.holdfast.run("-format=json migrate preflight", *skipped, snapshot, stdin=site.keys)
    assert ended.code == 3, ended
    failures = Counter(attempt["name"] for attempt in ended.json["attempts"] if attempt["outcome"] != "passed")
    assert (len(ended.json["attempts"]), failures) == (15, {"missing/": 3, "down/": 3, "shared/": 2})
    assert {file.name: file.read_bytes() for file in logs.iterdir()} == before


def test_cutover_follows_on_the_same_cluster_and_reports_the_plugins(site: SimpleNamespace) -> None:
    ended = site.holdfast.run("-format=json migrate vault-snapshot -verify", site.snapshot, stdin=site.keys)
    assert ended.code == 5, ended
    differences = ended.json["verification"]["differences"]
    assert [item["name"] for item in differences if item["kind"] == "plugin"] == ["secret/needy", "secret/old"]
    site.holdfast("migrate activate -yes")
    with site.running.client() as client, pytest.raises(FailedPrecondition, match="past its cutover"):
        client.logical.read("sys/import/preflight")
