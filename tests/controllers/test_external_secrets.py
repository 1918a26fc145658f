"""The External Secrets Operator, set up by the manual's commands. The Kubernetes Secrets are the judge."""

import contextlib
import json
import socket
import threading
import uuid
from collections.abc import Callable, Iterator
from typing import Any

import psycopg
import pytest
from support.processes.helm import NAMESPACE
from support.processes.pods import GATEWAY
from support.servers.postgres import CREATION, postgres

from controllers.installation import Installation
from controllers.network import Relay
from controllers.rig import SERVICE, Rig, wait_for

PAGE = "operations/kubernetes-external-secrets"


@pytest.fixture(scope="module", autouse=True)
def _store(running_rig: Rig) -> None:
    running_rig.follow(PAGE, "Connect a namespace")


def test_keys_and_folders_are_synced(rig: Rig) -> None:
    rig.follow(PAGE, "Sync a secret into a Kubernetes Secret")
    rig.follow(PAGE, "Sync a folder")
    assert rig.read_secret("db") == {
        "username": "shop",
        "password": "correct-horse",
        "PAYMENTS_TOKEN": "battery-staple",
    }
    assert rig.read_secret("api") == {"shop_api_payments": '{"token":"battery-staple"}'}
    rig.run("kubectl -n shop delete externalsecret db api")


def test_a_pushed_secret_is_written_updated_and_destroyed(rig: Rig) -> None:
    def read_pushed() -> dict[str, str]:
        return rig.holdfast.call("GET", "secret/data/shop/pushed/session")["data"]["data"]

    rig.follow(PAGE, "Push a Kubernetes Secret to Holdfast")
    assert read_pushed() == {"key": "tr0ub4dor"}

    rig.patch("secrets", "session", {"stringData": {"key": "two\nlines"}})
    rig.run("""kubectl -n shop patch pushsecret session --type=merge -p '{"spec": {"deletionPolicy": "Delete"}}'""")
    wait_for(lambda: read_pushed() == {"key": "two\nlines"}, "the change is pushed")

    rig.run("kubectl -n shop delete pushsecret session --timeout=5m")
    assert rig.holdfast.request(rig.holdfast.pods[0], "GET", "secret/metadata/shop/pushed/session").status == 404


def test_a_dynamic_database_user_lasts_beyond_a_refresh_and_ends_with_its_login(rig: Rig) -> None:
    with postgres() as database, contextlib.ExitStack() as stack:
        listener = socket.create_server((GATEWAY, database.port))
        stack.callback(Relay(listener, lambda: socket.create_connection(("127.0.0.1", database.port))).close)
        config = database.config | {"connection_url": database.url.replace("127.0.0.1", GATEWAY)}
        role = {"db_name": "postgresql", "default_ttl": "1h", "max_ttl": "24h", "creation_statements": CREATION}
        rig.holdfast.call("PUT", "sys/mounts/database", {"type": "database"})
        rig.holdfast.call("PUT", "database/config/postgresql", config)
        rig.holdfast.call("PUT", "database/roles/readonly", role)

        def can_log_in(secret: dict[str, str]) -> bool:
            try:
                return database.sql("SELECT 1", user=secret["username"], password=secret["password"]) == [(1,)]
            except psycopg.OperationalError:
                return False

        rig.follow(PAGE, "Get a dynamic database user")
        first = rig.read_secret("readonly")
        assert can_log_in(first)

        rig.holdfast.call("PUT", "auth/kubernetes/role/web-database", {"token_ttl": "20s"})
        rig.patch("externalsecrets", "readonly", {"metadata": {"annotations": {"force-sync": "1"}}})
        wait_for(lambda: rig.read_secret("readonly") != first, "the refresh creates a user")
        wait_for(lambda: rig.read_secret("readonly")["username"] not in database.users(), "the login's user is dropped")
        assert can_log_in(first)

        rig.run("kubectl -n shop delete externalsecret readonly && holdfast secrets disable database")
        assert not database.users()


class Synced:
    """A folder in Holdfast, and an ExternalSecret for each way to read it. They refresh often, and delete."""

    def __init__(self, rig: Rig) -> None:
        self._rig = rig
        self._id = uuid.uuid4().hex[:8]
        self.folder = f"shop/{self._id}"
        self.write("first")
        self._sources = {
            "data": {"data": [{"secretKey": "value", "remoteRef": {"key": f"{self.folder}/a", "property": "value"}}]},
            "extract": {"dataFrom": [{"extract": {"key": f"{self.folder}/a"}}]},
            "find": {"dataFrom": [{"find": {"path": self.folder, "name": {"regexp": ".*"}}}]},
        }
        self.names = {way: f"{way}-{self._id}" for way in self._sources}

    def create(self) -> None:
        common = {"secretStoreRef": {"name": "vault"}, "refreshInterval": "2s", "target": {"deletionPolicy": "Delete"}}
        kind = {"apiVersion": "external-secrets.io/v1", "kind": "ExternalSecret"}
        items = [
            kind | {"metadata": {"name": self.names[way]}, "spec": common | source}
            for way, source in self._sources.items()
        ]
        self._rig.apply({"apiVersion": "v1", "kind": "List", "items": items})
        self.wait_for_value("first")

    def write(self, value: str, holdfast: Installation | None = None) -> None:
        for name in ("a", "nested/b"):
            (holdfast or self._rig.holdfast).call(
                "PUT", f"secret/data/{self.folder}/{name}", {"data": {"value": value}}
            )

    def read(self) -> dict[str, dict[str, str]]:
        return {way: self._rig.read_secret(name) for way, name in self.names.items()}

    def wait_for_value(self, value: str) -> None:
        encoded = json.dumps({"value": value}, separators=(",", ":"))
        found = {f"shop_{self._id}_{name}": encoded for name in ("a", "nested_b")}
        expected = {"data": {"value": value}, "extract": {"value": value}, "find": found}
        wait_for(lambda: self.read() == expected, f"the Secrets have {value!r}")

    def wait_for_failure(self, *ways: str) -> None:
        self._wait_for_reason("SecretSyncedError", ways or tuple(self.names))

    def wait_for_refresh(self) -> None:
        """Wait until a refresh that began after this call has succeeded."""
        for _ in range(2):
            before = self._list_refresh_times()
            wait_for(lambda before=before: not before & self._list_refresh_times(), "a refresh")
        self._wait_for_reason("SecretSynced", tuple(self.names))

    def list_versions(self) -> list[str]:
        """Return the Secrets' versions, which differ after any change, even one that was undone."""
        secrets = [self._rig.get("secrets", name) for name in self.names.values()]
        return [secret.get("metadata", {}).get("resourceVersion") for secret in secrets]

    def close(self) -> None:
        self._rig.run(f"kubectl -n shop delete externalsecret {' '.join(self.names.values())}")

    def _status(self, way: str) -> dict[str, Any]:
        return self._rig.get("externalsecrets", self.names[way])["status"]

    def _list_refresh_times(self) -> set[tuple[str, str]]:
        return {(way, self._status(way)["refreshTime"]) for way in self.names}

    def _wait_for_reason(self, reason: str, ways: tuple[str, ...]) -> None:
        for way in ways:
            wait_for(lambda way=way: self._status(way)["conditions"][0]["reason"] == reason, f"{reason} of {way}")


@pytest.fixture
def synced(rig: Rig) -> Iterator[Synced]:
    with contextlib.closing(Synced(rig)) as synced:
        synced.create()
        yield synced


@contextlib.contextmanager
def never_missing(synced: Synced, *installations: Installation) -> Iterator[None]:
    """Fail if the Secrets change, or if any pod responds with 404 to the operator's reads.

    The operator logs in first, so an outage usually stops it before it reads. The direct reads cover the other case.
    """
    paths = [f"secret/data/{synced.folder}/a", f"secret/metadata/{synced.folder}/?list=true"]
    missing: list[object] = []
    done = threading.Event()

    def read_from(installation: Installation, ordinal: int) -> None:
        while not done.wait(0.1):
            if pod := installation.pods.get(ordinal):
                responses = [installation.request(pod, "GET", path) for path in paths]
                missing.extend((pod.name, response) for response in responses if response.status == 404)

    readers = [threading.Thread(target=read_from, args=(one, n)) for one in installations for n in one.pods]
    versions = synced.list_versions()
    for reader in readers:
        reader.start()
    try:
        yield
        synced.wait_for_refresh()
    finally:
        done.set()
        for reader in readers:
            reader.join()
    assert not missing, "a pod responded with 404"
    assert synced.list_versions() == versions, "a Secret changed"


def test_a_change_reaches_the_secrets_through_a_leader_kill(rig: Rig, synced: Synced) -> None:
    with never_missing(synced, rig.holdfast):
        rig.holdfast.kill_leader()
    synced.write("second")
    synced.wait_for_value("second")


def seal(rig: Rig, synced: Synced) -> None:
    rig.holdfast.seal()
    synced.wait_for_failure()
    rig.holdfast.repair()


def lose_quorum_and_restart(rig: Rig, synced: Synced) -> None:
    rig.holdfast.kill_leader()
    rig.holdfast.stateful_set.kill(min(rig.holdfast.pods))
    synced.wait_for_failure()
    rig.holdfast.repair()


def replace_volume(rig: Rig, _: Synced) -> None:
    rig.holdfast.stateful_set.delete_volume(rig.holdfast.kill_leader())
    rig.holdfast.repair()


def restore_snapshot(rig: Rig, _: Synced) -> None:
    rig.run(
        "holdfast operator raft snapshot save same.hfsnap && holdfast operator raft snapshot restore -yes same.hfsnap"
    )


@pytest.mark.parametrize("outage", [seal, lose_quorum_and_restart, replace_volume, restore_snapshot])
def test_an_outage_changes_no_secret(rig: Rig, synced: Synced, outage: Callable[[Rig, Synced], None]) -> None:
    with never_missing(synced, rig.holdfast):
        outage(rig, synced)


@contextlib.contextmanager
def changed_role(rig: Rig, **changes: object) -> Iterator[None]:
    path = "auth/kubernetes/role/web"
    role = rig.holdfast.call("GET", path)["data"]
    rig.holdfast.call("PUT", path, changes)
    try:
        yield
    finally:
        rig.holdfast.call("PUT", path, {name: role[name] for name in changes})


def with_rules(rig: Rig, rules: str) -> contextlib.AbstractContextManager[None]:
    rig.holdfast.call("PUT", "sys/policies/acl/further", {"policy": rules})
    return changed_role(rig, token_policies=["shop", "further"])


@pytest.mark.parametrize(
    "changes", [{"bound_service_account_names": ["other"]}, {"token_policies": ["default"]}], ids=["login", "policy"]
)
def test_a_denial_changes_no_secret(rig: Rig, synced: Synced, changes: dict[str, object]) -> None:
    with never_missing(synced), changed_role(rig, **changes):
        synced.wait_for_failure()


@pytest.mark.parametrize("path", ["data/{}/nested/b", "metadata/{}/nested/*"], ids=["one secret", "one subfolder"])
def test_a_partial_denial_drops_no_key(rig: Rig, synced: Synced, path: str) -> None:
    rules = f'path "secret/{path.format(synced.folder)}" {{ capabilities = ["deny"] }}'
    with never_missing(synced), with_rules(rig, rules):
        synced.wait_for_failure("find")


def test_a_rate_limit_changes_no_secret(rig: Rig, synced: Synced) -> None:
    quota = "sys/quotas/rate-limit/secrets"
    with never_missing(synced):
        rig.holdfast.call("PUT", quota, {"path": "secret/", "rate": 1, "interval": "1h"})
        try:
            synced.wait_for_failure()
        finally:
            rig.holdfast.call("DELETE", quota)


_PROMOTE_OR_DEMOTE = """
otp=$(holdfast operator generate-root -dr-token -generate-otp)
holdfast operator generate-root -dr-token -init -otp="$otp"
encoded=$(echo {key} | holdfast operator generate-root -dr-token - | sed -n 's/^Encoded Token: //p')
holdfast operator generate-root -decode="$encoded" -otp="$otp" |
  holdfast operator replication {command} -dr-operation-token=-
"""


def change_replication(installation: Installation, command: str) -> None:
    installation.run(_PROMOTE_OR_DEMOTE.format(key=installation.unseal_key, command=command))


def wait_until_following(secondary: Installation) -> None:
    def is_following() -> bool:
        return secondary.call("GET", "sys/replication/dr/status")["data"].get("state") == "stream-wals"

    wait_for(is_following, f"{secondary.namespace} follows")


@pytest.fixture
def secondary(rig: Rig) -> Iterator[Installation]:
    """A DR secondary, whose certificate has the primary's name and CA."""
    with contextlib.closing(rig.add_installation("standby")) as secondary:
        rig.run("kubectl create namespace standby")
        ca = {"metadata": {"name": "ca"}, "stringData": rig.read_secret("vault-tls-ca", NAMESPACE)}
        rig.api.ask("/api/v1/namespaces/standby/secrets", ca)
        issuer = {"apiVersion": "cert-manager.io/v1", "kind": "Issuer", "metadata": {"name": "ca"}}
        rig.apply(issuer | {"spec": {"ca": {"secretName": "ca"}}}, "standby")
        secondary.install(replicas=1, tls={"issuerRef": {"name": "ca"}, "extraDnsNames": [SERVICE]})
        wait_for(lambda: rig.read_secret("vault-issued-tls", "standby"), "the secondary's certificate")
        secondary.initialize()
        rig.run("holdfast operator replication enable-primary")
        activation = rig.run("holdfast operator replication secondary-token standby").strip()
        secondary.run(f"echo {activation} | holdfast operator replication enable-secondary -")
        secondary.token = rig.holdfast.token
        yield secondary


def test_a_failover_and_a_failback_change_no_secret(rig: Rig, synced: Synced, secondary: Installation) -> None:
    primary = rig.holdfast
    wait_until_following(secondary)
    with never_missing(synced, primary, secondary):
        for ordinal in list(primary.pods):
            primary.stateful_set.kill(ordinal)
        rig.service.connect = secondary.connect
        synced.wait_for_failure()
        change_replication(secondary, "promote")
    synced.write("second", secondary)
    synced.wait_for_value("second")

    primary.start_and_unseal()
    wait_until_following(primary)
    with never_missing(synced, primary, secondary):
        change_replication(secondary, "demote -yes")
        synced.wait_for_failure()
        rig.service.connect = primary.connect
        change_replication(primary, "promote")


def test_refreshes_leave_no_tokens(rig: Rig) -> None:
    before = rig.count_tokens()
    with contextlib.closing(Synced(rig)) as synced:
        synced.create()
        for _ in range(3):
            synced.wait_for_refresh()
    wait_for(lambda: rig.count_tokens() <= before, "the operator's tokens are revoked")


def test_a_deletion_in_holdfast_deletes_the_secrets(rig: Rig, synced: Synced) -> None:
    """This test also shows that `never_missing` can fail."""

    def delete_and_wait() -> None:
        rig.holdfast.call("DELETE", f"secret/data/{synced.folder}/a")
        expected = {"data": 0, "extract": 0, "find": 1}
        wait_for(lambda: {way: len(keys) for way, keys in synced.read().items()} == expected, "the keys are deleted")

    with pytest.raises(AssertionError, match="a pod responded with 404"), never_missing(synced, rig.holdfast):
        delete_and_wait()


def test_a_moved_mount_keeps_the_secrets(rig: Rig, synced: Synced) -> None:
    with never_missing(synced, rig.holdfast):
        rig.run("holdfast secrets move secret moved")
        try:
            synced.wait_for_failure()
        finally:
            rig.run("holdfast secrets move moved secret")
    synced.wait_for_value("first")


def test_a_list_filter_drops_the_hidden_keys(rig: Rig, synced: Synced) -> None:
    rules = f"""path "secret/metadata/{synced.folder}/*" {{
        capabilities = ["list"]
        list_scan_response_keys_filter_path = "unreadable/{{{{ .key }}}}"
    }}"""
    with pytest.raises(AssertionError, match="a Secret changed"), never_missing(synced), with_rules(rig, rules):
        wait_for(lambda: not synced.read()["find"], "the hidden keys are dropped")


def test_find_selects_by_custom_metadata(rig: Rig, synced: Synced) -> None:
    rig.holdfast.call("PUT", f"secret/metadata/{synced.folder}/a", {"custom_metadata": {"sync": "yes"}})
    find = {"path": synced.folder, "tags": {"sync": "yes"}}
    rig.patch("externalsecrets", synced.names["find"], {"spec": {"dataFrom": [{"find": find}]}})
    wait_for(lambda: list(synced.read()["find"]) == [f"{synced.folder}/a".replace("/", "_")], "one key remains")
