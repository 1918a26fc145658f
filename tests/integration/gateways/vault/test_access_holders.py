"""After each change of access, a watch, an event stream, `CachedKv` and `vault proxy` agree with a direct read.

Two tokens lose access, and a third keeps it unless the change affects everyone. The first holds every secret.
"""

import http.client
import json
import ssl
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from itertools import islice
from typing import Any

import pytest
from support.clients.websocket_client import open_websocket
from support.node.subscriptions import SUBSCRIBE, grant
from support.processes.fork_server import extend_election_timeouts
from support.processes.running import Running, configure, eventually, running_cluster
from support.processes.vault_process import run_vault

from holdfast.client import CachedKv
from holdfast.client.cache.entries import Key
from holdfast.client.local import LocalCluster, free_ports
from holdfast.client.local.node import LocalNode
from holdfast.proto.errors import HoldfastError

pytestmark = pytest.mark.slow

PROXY = """
auto_auth { method "token_file" { config = { token_file_path = "token" } } }
vault { retry { num_retries = -1 } }
cache {
  cache_static_secrets = true
  static_secret_token_capability_refresh_interval = "INTERVAL"
}
listener "tcp" {
  address = "127.0.0.1:PORT"
  tls_disable = true
}
"""

CONNECTIONS = 16
"""Concurrent reads share their read barriers, and so cost much less."""

ENCRYPTED = "0"
PLAIN = "1"
ADMIN_HOST = "127.0.0.2"
DECRYPT = 'path "team/transit/decrypt/app" { capabilities = ["update"] }'
BASE = SUBSCRIBE + grant("secret/*") + '\npath "auth/token/create" { capabilities = ["update"] }'
DENIAL = {"Effect": "Deny", "Principal": {"AWS": "arn:aws:iam::1:role/app"}, "Action": "secretsmanager:GetSecretValue"}

Write = tuple[str, dict[str, Any] | None]
"""A path with its data, or with None to delete it. ACCESSOR and ENTITY stand for those of the first token."""

PASSWORD = {"password": "correct horse battery"}
USER: Write = ("auth/userpass/users/app", {**PASSWORD, "token_bound_cidrs": "127.0.0.0/8", "token_policies": "base"})


def policy(condition: str = "", other_rule: str = DECRYPT, name: str = "app") -> Write:
    grants = 'capabilities = ["read", "list", "subscribe"]\nsubscribe_event_types = ["*"]'
    return f"sys/policies/acl/{name}", {"policy": f'path "team/secret/*" {{\n{grants}\n{condition}\n}}\n{other_rule}'}


def toggle(path: str, change: dict[str, Any], undo: dict[str, Any] | None = None) -> tuple[Write, Write]:
    return (path, change), (path, undo)


def move(source: str) -> tuple[Write, Write]:
    return ("team/sys/remount", {"from": source, "to": "moved"}), ("team/sys/remount", {"from": "moved", "to": source})


CONDITIONS = {
    "time window": f'allowed_times = ["{datetime.now(UTC) + timedelta(days=3):%a} 08:00-09:00"]',
    "address": 'bound_cidrs = ["192.0.2.0/24"]',
    "MFA": 'mfa_methods = ["phone"]',
    "approval": 'control_group = { factor "ops" { identity { group_names = ["app"] approvals = 1 } } }',
    "wrapping": 'min_wrapping_ttl = "10s"',
}
CHANGES: dict[str, tuple[Write, ...]] = {  # the change, and then what undoes it
    "deleted policy": (("sys/policies/acl/app", None), policy()),
    "one denied path": (policy(other_rule=DECRYPT + '\npath "team/secret/data/1" {capabilities = ["deny"]}'), policy()),
    **{name: (policy(condition), policy()) for name, condition in CONDITIONS.items()},
    "right to decrypt": (policy(other_rule=""), policy()),
    "disabled key": toggle("team/transit/versions/app/1", {"enabled": False}, {"enabled": True}),
    "moved key": move("transit"),
    "resource policy": toggle(
        f"team/secret/resource-policy/{ENCRYPTED}", {"policy": json.dumps({"Statement": DENIAL})}
    ),
    "revoked token": (("auth/token/revoke-accessor", {"accessor": "ACCESSOR"}),),
    "expired token": (("auth/token/renew-accessor", {"accessor": "ACCESSOR", "increment": 1}),),
    "revoked prefix": (("sys/leases/revoke-prefix/auth/userpass", {}),),
    "disabled entity": toggle("identity/entity/id/ENTITY", {"disabled": True}, {"disabled": False}),
    "deleted user": ((USER[0], None), USER),
    "deleted entity": (("identity/entity/id/ENTITY", None),),
    "removed person": tuple((f"sys/person-removal/{step}", {"person": "ENTITY"}) for step in ("start", "restore")),
    "left group": (("identity/group/name/app", {"member_entity_ids": []}),),
    "network rule": toggle(
        "team/sys/network-rules/rule/office", {"path": "secret", "cidrs": f"{ADMIN_HOST}/32", "mode": "enforced"}
    ),
    "moved mount": move("secret"),
    "locked namespace": (("sys/namespaces/api-lock/lock/team", {}), ("sys/namespaces/api-lock/unlock/team", {})),
}


def send(connection: http.client.HTTPConnection, method: str, path: str, token: str, data: Any = None) -> Any:
    connection.request(method, f"/v1/{path}", None if data is None else json.dumps(data), {"X-Vault-Token": token})
    response = connection.getresponse()
    return json.loads(response.read() or "{}") | {"is_hit": response.getheader("X-Cache") == "HIT"}


def value_of(response: Any) -> Any:
    return (response.get("data") or {}).get("data")


def read_all(connect: Callable[[], http.client.HTTPConnection], token: str, names: list[str]) -> dict[str, Any]:
    """Return the response for each secret."""

    def read_share(first: int) -> dict[str, Any]:
        with closing(connect()) as connection:
            return {
                name: send(connection, "GET", f"team/secret/data/{name}", token) for name in names[first::CONNECTIONS]
            }

    with ThreadPoolExecutor(CONNECTIONS) as pool:
        return {
            name: response for share in pool.map(read_share, range(CONNECTIONS)) for name, response in share.items()
        }


def await_each(names: list[str], find_remaining: Callable[[list[str]], list[str]], what: str) -> None:
    """Wait for the first two secrets and then for the others, asking again only about those that remain."""

    def is_done() -> bool:
        remaining[:] = find_remaining(remaining)
        return not remaining

    for part in (names[:2], names[2:]):
        remaining = list(part)
        eventually(is_done, what, every_s=0.3)


@dataclass
class Site:
    running: Running
    names: list[str]
    proxy_port: int

    def __post_init__(self) -> None:
        self.tls = ssl.create_default_context(cafile=self.running.cluster.ca_file)

    def connect(self, host: str = "127.0.0.1") -> http.client.HTTPConnection:
        address = self.running.cluster.nodes[0].api_address
        return http.client.HTTPSConnection(address, context=self.tls, timeout=60, source_address=(host, 0))

    def connect_to_proxy(self) -> http.client.HTTPConnection:
        return http.client.HTTPConnection("127.0.0.1", self.proxy_port, timeout=90)

    def send(self, method: str, path: str, token: str, data: Any = None, host: str = "127.0.0.1") -> Any:
        with closing(self.connect(host)) as connection:
            return send(connection, method, path, token, data)

    def try_write(self, path: str, data: Any) -> Any:
        return self.send("DELETE" if data is None else "POST", path, self.running.token, data, ADMIN_HOST)

    def write(self, path: str, data: Any) -> Any:
        response = self.try_write(path, data)
        assert "errors" not in response, path
        return response


@pytest.fixture(scope="module", params=[3, pytest.param(1000, marks=pytest.mark.exhaustive)])
def site(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    """Three nodes with some number of secrets, and a proxy of the second node, which is a follower with a worker."""

    def prepare(cluster: LocalCluster) -> None:
        configure(cluster.nodes[1], workers=1)
        extend_election_timeouts(cluster.nodes)

    with running_cluster(3, prepare) as running:
        site = Site(running, [str(number) for number in range(request.param)], *free_ports(1))
        for path, data in (
            ("sys/namespaces/team", {}),
            ("team/sys/mounts/secret", {"type": "kv-v2"}),
            ("team/sys/mounts/transit", {"type": "transit"}),
            ("team/transit/keys/app", {}),
            *((f"team/secret/metadata/{name}", {"key": "transit/app"}) for name in site.names[::50]),
            ("sys/auth/userpass", {"type": "userpass"}),
            USER,
            ("sys/policies/acl/base", {"policy": BASE}),
            policy(),
            policy(name="other"),
        ):
            site.write(path, data)
        with running.client(namespace="team") as client, ThreadPoolExecutor(CONNECTIONS) as pool:
            list(pool.map(lambda name: client.kv.put(name, {"password": name}), site.names))
        home = tmp_path_factory.mktemp("proxy")
        (home / "token").write_text(running.token)
        interval = f"{2 + len(site.names) // 300}s"  # or the node does nothing but check
        (home / "proxy.hcl").write_text(PROXY.replace("PORT", str(site.proxy_port)).replace("INTERVAL", interval))
        arguments = "proxy", "-config=proxy.hcl", "-log-level=debug"
        with run_vault(running, running.cluster.nodes[1], home, "", *arguments) as output:
            eventually(lambda: "finished pre-event stream update" in output.read_text(), "the proxy subscribes")
            yield site


class Holders:
    """One token's holders of some secrets."""

    def __init__(self, site: Site, node: LocalNode, token: str, names: list[str], stack: ExitStack) -> None:
        self.site = site
        self.token = token
        self.names = names
        client = stack.enter_context(site.running.client(node.api_address, token=token, namespace="team"))
        self.cache = stack.enter_context(CachedKv(client, max_age_s=2))
        self.watch = stack.enter_context(client.kv.watch(names[:100], heartbeat_s=1)).events()
        next(self.watch)
        url = f"wss://{node.api_address}/v1/sys/events/subscribe/kv*?json=true&namespaces=team"
        self.events = stack.enter_context(open_websocket(url, token, site.tls))
        self.fill_cache(names)
        # A token's first read creates the proxy's list of paths to check. Concurrent ones could overwrite each other's.
        self.fill_proxy(names[:1])
        await_each(names, self.fill_proxy, "the proxy has the secrets")

    def read_directly(self, name: str) -> Any:
        return value_of(self.site.send("GET", f"team/secret/data/{name}", self.token))

    def read_cache(self, name: str) -> Any:
        try:
            return self.cache.get(name).data
        except HoldfastError:
            return None

    def fill_cache(self, names: list[str]) -> list[str]:
        """Return the secrets that `CachedKv` would not yet keep for as long as nothing changes."""

        def is_watched(name: str) -> bool:
            entry = self.cache._entries._kept.get(Key("secret", name, 0))
            return entry is not None and entry.watched

        remaining = [name for name in names if not is_watched(name)]
        with ThreadPoolExecutor(CONNECTIONS) as pool:
            assert all(pool.map(self.read_cache, remaining))
        return remaining

    def fill_proxy(self, names: list[str]) -> list[str]:
        responses = read_all(self.site.connect_to_proxy, self.token, names)
        return [name for name in names if not responses[name]["is_hit"]]

    def await_caches(self, names: list[str]) -> None:
        direct = read_all(self.site.connect, self.token, names)

        def compare_cache(names: list[str]) -> list[str]:
            with ThreadPoolExecutor(CONNECTIONS) as pool:
                values = dict(zip(names, pool.map(self.read_cache, names), strict=True))
            return [name for name in names if values[name] != value_of(direct[name])]

        def compare_proxy(names: list[str]) -> list[str]:
            responses = read_all(self.site.connect_to_proxy, self.token, names)
            return [name for name in names if value_of(responses[name]) != value_of(direct[name])]

        await_each(names, compare_cache, "CachedKv agrees")
        await_each(names, compare_proxy, "the proxy agrees")

    def watch_reports_write(self) -> bool:
        try:
            assert any(event.path == PLAIN for event in islice(self.watch, 180)), "the watch is open and silent"
        except HoldfastError:
            return False
        return True

    def stream_reports_write(self) -> bool:
        for message in self.events.messages():
            path = json.loads(message)["data"]["event"]["metadata"]["path"]
            if path in (f"secret/data/{PLAIN}", "secret/data/last"):
                return path != "secret/data/last"
        return False


@pytest.mark.parametrize(
    "change",
    [pytest.param(change, marks=() if change == "right to decrypt" else pytest.mark.exhaustive) for change in CHANGES],
)
def test_every_holder_agrees_with_a_direct_read(site: Site, change: str) -> None:
    login = site.write("auth/userpass/login/app", PASSWORD)["auth"]
    site.write("identity/group/name/app", {"policies": ["app"], "member_entity_ids": [login["entity_id"]]})
    child = site.send("POST", "auth/token/create", login["client_token"], {"type": "batch"})["auth"]
    other = site.write("auth/token/create", {"policies": ["base", "other"]})["auth"]
    steps = json.dumps(CHANGES[change]).replace("ACCESSOR", login["accessor"]).replace("ENTITY", login["entity_id"])
    restriction, *undo = json.loads(steps)
    first, second, third = site.running.cluster.nodes
    with ExitStack() as stack:
        for auth in (login, other):
            stack.callback(site.try_write, "auth/token/revoke", {"token": auth["client_token"]})
        holders = [
            Holders(site, second, login["client_token"], site.names, stack),
            Holders(site, first, child["client_token"], site.names[:3], stack),
            Holders(site, third, other["client_token"], site.names[:3], stack),
        ]
        for holder in holders:
            await_each(holder.names, holder.fill_cache, "CachedKv watches the secrets")
        site.write(*restriction)
        for step in undo:
            stack.callback(site.write, *step)
        eventually(lambda: not all(map(holders[0].read_directly, (ENCRYPTED, PLAIN))), "a read fails", every_s=0.3)
        for holder in holders:
            holder.await_caches(holder.names)
        site.try_write(f"team/secret/data/{PLAIN}", {"data": {"password": change}})
        site.write("secret/data/last", {"data": {}})
        for holder in holders:
            assert holder.watch_reports_write() == all(map(holder.read_directly, (ENCRYPTED, PLAIN)))
            assert holder.stream_reports_write() == bool(holder.read_directly(PLAIN))
            holder.await_caches([ENCRYPTED, PLAIN])
