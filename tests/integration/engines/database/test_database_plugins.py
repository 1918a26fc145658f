"""Binary database plugins on a cluster, compared with the same programs in Vault."""

import re
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
from cryptography import x509
from support.processes.command import Holdfast
from support.processes.running import configured, eventually, read_files, running_cluster
from support.sample_plugins import binary as plugins
from support.sample_plugins.binary import DATABASE, FileDatabase
from support.vault.vault_snapshots import Api, raft_vault

from holdfast.engines.database.credentials import public_key

pytestmark = pytest.mark.requires("vault-test-plugin")

SINGLE, VERSIONED = "single-database", "versioned-database"
ENTRIES = ((DATABASE, ""), (SINGLE, ""), (VERSIONED, "v1.0.0"), (VERSIONED, "v1.1.0"))


@pytest.fixture(scope="module")
def directory(tmp_path_factory):
    return tmp_path_factory.mktemp("plugins")


@pytest.fixture(scope="module")
def register(directory):
    (checksum,) = {plugins.install(directory, name + version) for name, version in ENTRIES}

    def register(api):
        for name, version in ENTRIES:
            api.write(f"sys/plugins/catalog/database/{name}", command=name + version, version=version, sha256=checksum)
        return api

    return register


@pytest.fixture(scope="module")
def running(directory):
    settings = {"plugin_allow_node_user": True, "cloud_identity_namespaces": ["listed", "removed"], "workers": 1}
    with running_cluster(1, configured(plugin_directory=str(directory), **settings)) as running:
        yield running


@pytest.fixture(scope="module")
def api(running, register):
    with closing(Api.of_cluster(running)) as api:
        api.write("sys/config/vault-mode", enabled=True)
        yield register(api)


@pytest.fixture(scope="module")
def vault(directory, register):
    with raft_vault(settings=f'plugin_directory = "{directory}"') as vault:
        yield register(vault)


def mount(api, path, file, plugin=DATABASE, **details):
    """Enable the engine with the connection "c" and the role "r"."""
    database = FileDatabase(file)
    api.write(f"sys/mounts/{path}", type="database")
    api.write(f"{path}/config/c", plugin_name=plugin, allowed_roles="*", **database.details, **details)
    statements = {f"{kind}_statements": [f"{kind} {{{{name}}}}"] for kind in ("creation", "rollback", "renew")}
    api.write(f"{path}/roles/r", db_name="c", default_ttl="1h", **statements)
    return database


def observe_passwords(api, file, plugin=DATABASE):
    path = plugin
    database = mount(api, path, file, plugin, port=1433, nested={"a": [1.5, 2]}, tls=False, auth_type="other")
    change = {"port": "1434", "username_template": "{{own}}"}
    yield "update the connection", api.request("POST", f"{path}/config/c", change).status_code
    yield "read the connection", api.read(f"{path}/config/c")
    for invalid in ({"password": "wrong"}, {"file": "", "verify_connection": False}, {"plugin_name": "unknown"}):
        yield f"write {invalid}", api.request("POST", f"{path}/config/c", invalid).status_code
    lease = api.call("GET", f"{path}/creds/r")
    name = lease["data"]["username"]
    assert database.users[name]["password"] == lease["data"]["password"]
    yield "issue", name[:-8], sorted(lease["data"]), lease["lease_duration"], database.users[name]["statements"]
    api.write(f"{path}/rotate-root/c")
    assert database.users["admin"]["password"] != database.ROOT_PASSWORD
    api.write("sys/leases/renew", lease_id=lease["lease_id"], increment="3h")
    yield "renew", database.users[name]["statements"], round((database.users[name]["expiration"] - time.time()) / 3600)
    static = {"db_name": "c", "rotation_period": "1h", "rotation_statements": "rotate"}
    yield (
        "static role of a missing user",
        api.request("POST", f"{path}/static-roles/s", {**static, "username": "missing"}).ok,
    )
    api.write(f"{path}/static-roles/s", **static, username="static")
    first = api.read(f"{path}/static-creds/s")["password"]
    yield "reset and reload", api.write(f"{path}/reset/c"), api.write(f"{path}/reload/{plugin}")["data"]
    api.write(f"{path}/rotate-role/s")
    assert first != api.read(f"{path}/static-creds/s")["password"] == database.users["static"]["password"]
    yield "rotate the static role", database.users["static"]["statements"]
    api.write(f"{path}/roles/key", db_name="c", credential_type="rsa_private_key")
    yield "unsupported credential type", api.request("GET", f"{path}/creds/key").status_code
    api.write(f"{path}/roles/r", revocation_statements="disable")
    api.write("sys/leases/revoke", lease_id=lease["lease_id"], sync=True)
    yield "revoke", database.users[name]


def observe_without_multiplexing(api, file):
    return observe_passwords(api, file, SINGLE)


def observe_keys(api, file):
    database = mount(api, "keys", file, all_types=True)
    yield api.read("keys/config/c")
    api.write("keys/roles/key", db_name="c", credential_type="rsa_private_key")
    api.write(
        "keys/static-roles/s", db_name="c", credential_type="rsa_private_key", username="keyed", rotation_period=99
    )
    yield api.read("keys/static-roles/s") | {"last_vault_rotation": ""}
    for data in (api.read("keys/creds/key"), api.read("keys/static-creds/s")):
        user = database.users[data["username"]]
        assert user["public_key"] == public_key(data["rsa_private_key"])
        yield sorted(data), data["rsa_private_key"][:28], user["type"], user["password"]
    api.write("sys/mounts/ca", type="pki")
    ca = api.write("ca/root/generate/exported", common_name="ca", key_type="ec", ttl="24h")["data"]
    options = {
        "ca_cert": ca["certificate"],
        "ca_private_key": ca["private_key"],
        "common_name_template": "{{.RoleName}}",
    }
    for key_type in ("rsa", "ec", "ed25519"):
        role = {"credential_type": "client_certificate", "credential_config": options | {"key_type": key_type}}
        api.write("keys/roles/cert", db_name="c", default_ttl="2h", **role)
        data = api.read("keys/creds/cert")
        certificate = x509.load_pem_x509_certificate(data["client_certificate"].encode())
        certificate.verify_directly_issued_by(x509.load_pem_x509_certificate(ca["certificate"].encode()))
        user, hours = (
            database.users[data["username"]],
            (certificate.not_valid_after_utc.timestamp() - time.time()) / 3600,
        )
        yield sorted(data), data["private_key_type"], data["private_key"].splitlines()[0], user["type"], user["subject"]
        usages = [certificate.extensions.get_extension_for_class(one) for one in (x509.KeyUsage, x509.ExtendedKeyUsage)]
        yield certificate.subject, round(hours), usages


def observe_versions(api, file):
    database, pin = mount(api, "versions", file, VERSIONED), f"sys/plugins/pins/database/{VERSIONED}"
    for method, path, data in (
        ("POST", "versions/config/c", {"plugin_version": "v9.0.0"}),
        ("POST", "versions/config/c", {"plugin_version": "1.0.0"}),
        ("POST", pin, {"version": "v1.1.0"}),
        ("POST", f"sys/plugins/reload/database/{VERSIONED}", {}),
        ("POST", "versions/config/c", {"plugin_version": "v1.0.0"}),
        ("DELETE", pin, None),
        ("POST", "versions/reset/c", {}),
    ):
        is_accepted, name = api.request(method, path, data).ok, api.read("versions/creds/r")["username"]
        yield path, is_accepted, database.users[name]["version"], api.read("versions/config/c")["plugin_version"]


@pytest.mark.requires("vault")
@pytest.mark.parametrize(
    "observe",
    [
        observe_passwords,
        observe_keys,
        pytest.param(observe_without_multiplexing, marks=pytest.mark.exhaustive),
        observe_versions,
    ],
)
def test_plugin_behaves_as_in_vault(api, vault, tmp_path, observe):
    expected, actual = (list(observe(server, tmp_path / "users")) for server in (vault, api))
    assert not [pair for pair in zip(expected, actual, strict=True) if pair[0] != pair[1]]


def test_secret_details_are_not_returned_logged_or_stored_in_clear(api, running, tmp_path):
    secrets = {"api_token": "hidden-1", "connection_url": "sa/hidden-2@host", "more": {"secret": "hidden-3"}}
    database = mount(api, "hidden", tmp_path / "users", **secrets)
    with database.failing("new initialize"):
        texts = [api.request("GET", "hidden/creds/r").text, api.request("POST", "hidden/reset/c").text]
    assert all("failed with the password *****" in text for text in texts), texts
    texts += [str(api.read("hidden/config/c")), *map(str, read_files(running.cluster.directory).values())]
    assert not re.search(r"hidden-\d|r00t\+phrase", "".join(texts))


def test_command_line_sends_plugin_details(api, running, tmp_path):
    api.write("sys/mounts/cli", type="database")
    ended = Holdfast(running).run("write cli/config/c", f"plugin_name={DATABASE}", f"file={tmp_path / 'users'}")
    assert (ended.code, "ignored" in ended.err + ended.out) == (0, False), ended


def test_user_is_deleted_if_its_lease_cannot_be_confirmed(api, running, tmp_path):
    database, token = mount(api, "late", tmp_path / "users"), api.write("auth/token/create")["auth"]["client_token"]
    with closing(Api.of_cluster(running)) as other, ThreadPoolExecutor() as pool, database.failing("pause-new"):
        response = pool.submit(other.request, "GET", "late/creds/r", token=token)
        eventually(lambda: database.dynamic_users, "the user exists")
        api.write("auth/token/revoke", token=token)
    assert not response.result().ok
    eventually(lambda: not database.dynamic_users, "the user is deleted")


def test_reload_of_a_busy_connection_runs_the_pinned_version(api, running, tmp_path):
    pin = f"sys/plugins/pins/database/{VERSIONED}"
    database = mount(api, "busy", tmp_path / "users", VERSIONED, plugin_version="v1.0.0")

    def create_user():
        with closing(Api.of_cluster(running)) as other:
            return other.read("busy/creds/r")["username"]

    try:
        with ThreadPoolExecutor() as pool, database.failing("pause-new"):
            pool.submit(create_user)
            eventually(lambda: database.dynamic_users, "the first call is in progress")
            api.write(pin, version="v1.1.0")
            api.write(f"busy/reload/{VERSIONED}")
            after = pool.submit(create_user)
            eventually(lambda: len(database.dynamic_users) == 2, "another process runs the second call")
    finally:
        api.call("DELETE", pin)
    name = after.result()
    assert database.users[name]["version"] == "v1.1.0"


def test_crash_during_creation_is_logged_and_the_plugin_restarts(api, running, tmp_path):
    database = mount(api, "crash", tmp_path / "users")
    with database.failing("crash-new"):
        assert "did not respond" in api.request("GET", "crash/creds/r").text
    eventually(lambda: "database_user_unknown" in running.cluster.nodes[0].log_file.read_text(), "it is logged")
    assert api.read("crash/creds/r")["username"] in database.users


@pytest.mark.parametrize("failure", ["update", "after-update"])
def test_connection_works_after_a_root_rotation_with_unknown_outcome(api, tmp_path, failure):
    database = mount(api, failure, tmp_path / "users")
    with database.failing(failure):
        assert not api.request("POST", f"{failure}/rotate-root/c").ok
    assert api.read(f"{failure}/creds/r")["username"] in database.users


@pytest.mark.parametrize(("namespace", "removed"), [("listed", "{}/sys/mounts/db"), ("removed", "sys/namespaces/{}")])
def test_removing_a_mount_or_its_namespace_deletes_its_users(api, tmp_path, namespace, removed):
    database = FileDatabase(tmp_path / "users")
    api.write(f"sys/namespaces/{namespace}")
    api.write(f"{namespace}/sys/mounts/db", type="database")
    api.write(f"{namespace}/db/config/c", plugin_name=DATABASE, allowed_roles="*", **database.details)
    api.write(f"{namespace}/db/roles/r", db_name="c")
    assert {api.read(f"{namespace}/db/creds/r")["username"]} == database.dynamic_users
    api.call("DELETE", removed.format(namespace))
    eventually(lambda: not database.dynamic_users, "the user is deleted")
