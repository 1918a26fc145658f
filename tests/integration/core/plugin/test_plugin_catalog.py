"""The catalog of binary plugins on a real node: its routes, commands, Terraform resources and diagnosis."""

import json
import time
from pathlib import Path

import pytest
import requests
from support.differential.session import Server
from support.processes.command import run_cli
from support.processes.running import configure, eventually, own_cluster
from support.sample_plugins import binary as plugins
from support.servers.vault_server import TOKEN, vault_server
from support.terraform.workspace import Workspace

from holdfast.client import errors
from holdfast.server.config_file import load
from holdfast.server.diagnose.finding import Context
from holdfast.server.diagnose.plugins import check_plugins

CATALOG = "sys/plugins/catalog"


def with_plugin_directory(cluster):
    for node in cluster.nodes:
        (node.directory / "plugins").mkdir(0o755)
        settings = {"plugin_allow_node_user": True, "plugin_allow_args": True, "plugin_allowed_env": ["A"]}
        configure(node, plugin_directory="plugins", **settings)


running = own_cluster(1, with_plugin_directory)


@pytest.fixture(scope="module")
def directory(running):
    return running.cluster.nodes[0].directory / "plugins"


@pytest.fixture(scope="module")
def entry(directory):
    return {"command": "true", "sha256": plugins.install(directory, "true", "true")}


def test_catalog_responses_match_vault(running, entry, tmp_path):
    path, pin = f"{CATALOG}/secret/same", "sys/plugins/pins/secret/same"
    cases = [
        ("PUT", path, {**entry, "args": ["-x", "-x"], "env": ["A=b"]}),
        ("GET", path, None),
        ("PUT", path, {"command": "true y z", "version": "1.0", "sha_256": entry["sha256"]}),
        ("GET", f"{path}?version=1.0.0", None),
        ("GET", f"{path}?version=2.0.0", None),
        ("PUT", path, {**entry, "command": "true y", "args": ["x"]}),
        ("PUT", path, {"command": "true"}),
        ("PUT", path, {**entry, "sha256": "zz"}),
        ("PUT", path, {**entry, "version": "x"}),
        ("PUT", path, {**entry, "version": "v1.0.0+builtin"}),
        ("PUT", pin, {"version": "2.0.0"}),
        ("PUT", pin, {"version": "1.0.0"}),
        ("GET", pin, None),
        ("GET", "sys/plugins/pins", None),
        ("DELETE", pin, None),
        ("GET", pin, None),
        ("DELETE", f"{path}?version=v1.0.0", None),
        ("GET", path, None),
        ("DELETE", path, None),
        ("DELETE", path, None),
        ("GET", path, None),
    ]
    with vault_server(plugin_directory=tmp_path.resolve()) as vault, requests.Session() as http:
        plugins.install(tmp_path, "true", "true")  # Vault would register a file that is there at its start
        http.trust_env, http.verify = False, str(running.cluster.ca_file)
        ours = Server(f"https://{running.cluster.nodes[0].api_address}", running.token, http)
        for case in cases:
            responses = [server.send(*case) for server in (ours, Server(vault.address, TOKEN, http))]
            actual, expected = ((one.status, (one.body or {}).get("data")) for one in responses)
            assert actual == expected, case


@pytest.mark.parametrize(
    ("name", "changes", "message"),
    [
        ("secret/bad", {"command": "../plugins/true"}, "file name"),
        ("secret/bad", {"command": "missing"}, "cannot open"),
        ("secret/bad", {"sha256": "0" * 64}, "registered SHA-256"),
        ("secret/bad", {"env": ["LD_PRELOAD=library"]}, "not allowed"),
        ("secret/bad", {"env": ["A"]}, "NAME=VALUE"),
        ("secret/bad", {"oci_image": "image"}, "containers"),
        ("secret/bad", {"download": True}, "do not download"),
        ("secret/kv", {}, "has this name"),
        ("audit/bad", {}, "type must be"),
    ],
)
def test_invalid_entry_changes_nothing(running, entry, name, changes, message):
    with running.client() as client:
        before = client.logical.read(CATALOG).data
        with pytest.raises(errors.HoldfastError, match=message):
            client.logical.write(f"{CATALOG}/{name}", entry | changes)
        assert client.logical.read(CATALOG).data == before


def test_changes_need_sudo_in_the_root_namespace(running, entry):
    path, policy = f"{CATALOG}/auth/guarded", 'path "sys/plugins/*" { capabilities = ["read", "update", "delete"] }'
    with running.client() as root:
        root.logical.write(path, entry)
        root.logical.write("sys/namespaces/team")
        root.logical.write("sys/policies/acl/no-sudo", {"policy": policy})
        token = root.logical.write("auth/token/create", {"policies": ["no-sudo"]}).auth["client_token"]
    for settings in ({"token": token}, {"namespace": "team"}):
        with running.client(**settings) as client:
            assert "guarded" in client.logical.read(CATALOG).data["auth"]
            with pytest.raises(errors.PermissionDenied):
                client.logical.write(path, entry)
            with pytest.raises(errors.PermissionDenied):
                client.logical.delete(path)


def test_audit_device_cannot_write_into_the_plugin_directory(running, directory):
    with running.client() as client, pytest.raises(errors.HoldfastError, match="node's own files"):
        client.logical.write("sys/audit/file", {"type": "file", "options": {"file_path": str(directory / "new")}})
    assert not (directory / "new").exists()


def test_plugin_cli_commands(running, entry, tmp_path):
    def run(*arguments):
        environment = {"HOLDFAST_ADDR": running.cluster.addresses[0], "HOLDFAST_TOKEN": running.token}
        environment["HOLDFAST_CACERT"] = str(running.cluster.ca_file)
        ended = run_cli(environment, tmp_path, "", "plugin", *arguments)
        assert ended.code == 0, ended.err
        return ended.out + ended.err

    run("register", f"-sha256={entry['sha256']}", "-args=a,b", "-env=A=1", "-version=1.2.3", "database", "true")
    assert json.loads(run("info", "-format=json", "-version=v1.2.3", "database", "true"))["args"] == ["a", "b"]
    assert entry["sha256"] in run("list", "-detailed", "database")
    assert "no plugins were reloaded" not in run("reload", "-plugin=true")
    run("deregister", "-version=v1.2.3", "database", "true")
    assert "no plugins were reloaded" in run("reload", "-plugin=true")


def test_diagnose_reports_an_altered_file(running, directory):
    node, sha256 = running.cluster.nodes[0], plugins.install(directory, "altered", "true")

    def results():
        findings = check_plugins(Context(load(node.config_file), now_s=time.time))
        return [finding.result for finding in findings if "plug-in altered" in finding.detail]

    with running.client() as client:
        data = {"command": "altered", "sha256": sha256, "env": ["A=hunter2"], "args": ["hunter2"]}
        client.logical.write(f"{CATALOG}/secret/altered", data)
        assert eventually(results, "the node copies the catalog") == ["pass"]
        assert "hunter2" not in (node.data_dir / "plugins.json").read_text()
        (directory / "altered").write_bytes(b"other")
        assert results() == ["fail"]
        findings = client.logical.read("sys/diagnostics", {"prefix": "sys/plugins/"}).data["findings"]
        assert [finding["path"] for finding in findings] == [f"{CATALOG}/secret/altered"]


@pytest.mark.slow
@pytest.mark.exhaustive
@pytest.mark.requires("terraform", "terraform-provider-vault")
def test_terraform_registers_pins_and_destroys(running, entry, tmp_path):
    environment = {"VAULT_ADDR": f"https://{running.cluster.addresses[0]}", "VAULT_TOKEN": running.token}
    workspace = Workspace(tmp_path, environment | {"VAULT_CACERT": str(running.cluster.ca_file)})
    plugin = {"type": "secret", "name": "managed", "version": "v1.0.0"}
    workspace.add("vault_plugin.one", {**plugin, **entry, "args": ["-x"], "env": ["A=b"]})
    workspace.add("vault_plugin_pinned_version.one", {**plugin, "depends_on": ["vault_plugin.one"]})
    assert not workspace.apply()
    assert not workspace.plan()
    assert not workspace.destroy()
    with running.client() as client:
        assert "managed" not in client.logical.read(CATALOG).data["secret"]


def is_running(pid):
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0] != "Z"
    except FileNotFoundError, ProcessLookupError:
        return False


def test_process_ends_on_reload_seal_and_node_kill_and_data_survives_an_altered_file(running, directory):
    node, sha256 = running.cluster.nodes[0], plugins.install(directory, plugins.SECRETS)

    def check_ends(action):
        pid = eventually(lambda: client.logical.read("life/process").data["pid"], "the plugin serves")
        assert is_running(pid)
        action()
        eventually(lambda: not is_running(pid), "the process ends")

    with running.client() as client:
        client.logical.write(f"{CATALOG}/secret/life", {"command": plugins.SECRETS, "sha256": sha256})
        client.logical.write("sys/mounts/life", {"type": "life"})
        client.logical.write("life/data/key", {"value": "kept"})
        stored = client.logical.read("life/data/key").data
        check_ends(lambda: client.logical.write("sys/plugins/reload/secret/life"))
        check_ends(lambda: client.logical.write("sys/plugins/reload/backend", {"mounts": "life", "scope": "global"}))
        check_ends(lambda: client.logical.write("sys/seal"))
        plugins.install(directory, plugins.SECRETS, "true")
        running.unseal(node)
        running.cluster.wait_serving()
        with pytest.raises(errors.FailedPrecondition, match="registered SHA-256"):
            client.logical.read("life/data/key")
        for path, data in (("secret/life", {}), ("backend", {"mounts": "life"})):
            (warning,) = client.logical.write(f"sys/plugins/reload/{path}", data).warnings
            assert "life/ is not running" in warning
        plugins.install(directory, plugins.SECRETS)
        check_ends(lambda: running.kill_and_start(node))
        running.unseal(node)
        assert eventually(lambda: client.logical.read("life/data/key").data, "the plugin serves") == stored
