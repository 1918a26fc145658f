"""A batched read shows the same response, audit entries and metrics as full evaluation, whatever has changed."""

import asyncio
import contextlib
import itertools
import json

import hypothesis.strategies as st
import pytest
from hypothesis import given, settings
from support.node.read_front import PROTOCOLS, read_front, without_caches
from support.pytest_plugins.examples import examples

from holdfast.engines.transit import TransitEngine
from holdfast.proto.errors import HoldfastError

READ = 'path "secret/data/*" {\n capabilities = ["read"]\n%s}\n'
DENY = 'path "secret/data/%s" {\n capabilities = ["deny"]\n}\n'
STATEMENT = {"Effect": "Deny", "Principal": "*", "Action": "secretsmanager:GetSecretValue", "Resource": "*"}
INSIDE, OUTSIDE = "10.0.0.1", "192.0.2.1"
HOUR = ("wait", "", {})


def write(path, /, **data):
    return "update", path, data


def policy(text):
    return write("sys/policies/acl/app", policy=text)


def network_rule(path, mode="enforced"):
    return write("sys/network-rules/rule/one", path=path, cidrs=["10.0.0.0/24"], mode=mode)


PUT = write("secret/data/f/a", data={"n": 1.50, "s": "é", "l": [None, True, ""], "o": {"k": 3}})
MOUNT = write("sys/mounts/secret", type="kv", options={"version": "2"})

CHANGES = {
    "new_version": [PUT],
    "custom_metadata": [write("secret/metadata/f/a", custom_metadata={"of": "app"})],
    "version_expires": [write("secret/metadata/f/a", delete_version_after="30m"), PUT, HOUR],
    "version_deleted": [("delete", "secret/data/f/a", {}), write("secret/undelete/f/a", versions=[2])],
    "version_destroyed": [write("secret/destroy/f/a", versions=[1, 2])],
    "version_disabled": [write("secret/attributes/f/a", enabled=False)],
    "secret_deleted": [("delete", "secret/metadata/f/a", {"recoverable": True})],
    "secret_recreated": [("delete", "secret/metadata/f/a", {}), PUT],
    "text_and_bytes": [write("secret/data/f/a", text="12"), write("secret/data/f/a", binary="AP8=")],
    "large": [write("secret/data/f/a", data={"k": "x" * size}) for size in (20_000, 40_000)],
    "resource_policy": [write("secret/resource-policy/f/a", policy=json.dumps({"Statement": STATEMENT}))],
    "transit_key": [
        write("sys/mounts/transit", type="transit"),
        write("transit/keys/k"),
        write("secret/metadata/f/a", key="transit/k"),
        write("secret/data/f/a", text="12"),
    ],
    "recovery_window": [write("secret/config", recovery_window="240h")],
    "policy_denies_all": [policy(DENY % "*"), policy(READ % "")],
    "policy_denies_sibling": [policy(READ % "" + DENY % "f/b")],
    "policy_denies_parameter": [policy(READ % ' denied_parameters = {\n  "version" = []\n }\n')],
    "policy_needs_wrapping": [policy(READ % ' min_wrapping_ttl = "1m"\n')],
    "token_revoked": [write("auth/token/revoke", token="")],
    "token_expires": [HOUR, HOUR],
    "entity_policy": [write("sys/policies/acl/no", policy=DENY % "*"), write("identity/entity/id/", policies=["no"])],
    "entity_disabled": [write("identity/entity/id/", disabled=True)],
    "mount_tuned": [
        write(
            "sys/mounts/secret/tune", audit_non_hmac_response_keys=["metadata"], audit_non_hmac_request_keys=["version"]
        )
    ],
    "mount_recreated": [("delete", "sys/mounts/secret", {}), MOUNT, PUT],
    "mount_moved": [write("sys/remount", **{"from": "secret", "to": "moved"})],
    "network_rule": [network_rule("secret/*"), ("delete", "sys/network-rules/rule/one", {})],
    "network_rule_for_sibling": [network_rule("secret/f/b")],
    "network_rule_staged": [network_rule("secret/*", "staged")],
    "rate_limit": [write("sys/quotas/rate-limit/all", rate=100_000)],
    "vault_mode": [write("/sys/config/vault-mode", enabled=enabled) for enabled in (True, False)],
    "audited_header": [write("/sys/config/auditing/request-headers/x-trace", hmac=True)],
    "cors": [write("/sys/config/cors", allowed_origins=["https://other.test"])],
    "namespace_locked": [write("/sys/namespaces/api-lock/lock/team")],
}
"""The requests of each change. A path that begins with "/" is in the root namespace."""

USUAL_READS = [
    ("f/a", {}),
    ("f/b", {"origin": "https://app.test", "x-trace": "t"}),
    *((name, {"x-forwarded-for": OUTSIDE}) for name in ("f/a", "f/a", "f/b")),
    ("f/a?version=1", {}),
]

ODD_READS = [
    *(
        (name, {})
        for name in ("f/none", "f/", "f/a/", "f//a", "f/..", "f/%61", "f%2Fa", "f/é", "f/a?list=1", "f/a?x=1")
    ),
    ("f/" + "x" * 600, {}),
    ("auth/token/lookup", {}),
    ("f/a", {"token": ""}),
    ("f/a", {"token": "unknown"}),
    ("f/a", {"token": "two words"}),
    ("f/a", {"x-vault-no-request-forwarding": "true"}),
    ("f/a", {"x-holdfast-consistency": "stale"}),
    ("f/a", {"x-holdfast-consistency": "any"}),
    ("f/a", {"x-holdfast-request-id": "0" * 32 + "-1", "x-holdfast-request-age-ms": "99999999"}),
    ("f/a", {"x-vault-namespace": "none"}),
    ("f/a", {"x-forwarded-for": "no address"}),
    ("f/a", {"content-type": "application/ocsp-request"}),
    ("f/login", {"authorization": "Negotiate x"}),
]

DETAILS = [{"details": True, "accessed": True}, {"details": True, "stage": "AWSPREVIOUS"}]


class World:
    def __init__(self, front, namespace):
        self.front = front
        self.node = front.node
        self.namespace = namespace

    async def apply(self, operation, path, data):
        if operation == "wait":
            self.node.time += 3600
            return None
        if "token" in data:
            data = {"token": self.auth["client_token"]}
        if path.endswith("/id/"):
            path += self.auth["entity_id"]
        namespace = "" if path.startswith("/") else self.namespace
        return await self.node.respond(
            operation, path.lstrip("/"), data, namespace=namespace, remote_address=f"{INSIDE}:1"
        )

    async def populate(self):
        await self.apply(*write("/sys/namespaces/team"))
        steps = [MOUNT] if self.namespace else []
        steps += [
            write(f"secret/data/{name}", data={"is": name})
            for name in ("f/a", "f/b", "f/é", "f/login", "auth/token/lookup")
        ]
        for step in (*steps, PUT, policy(READ % ""), write("auth/token/roles/app", allowed_entity_aliases=["app"])):
            await self.apply(*step)
        self.auth = (
            await self.apply(*write("auth/token/create/app", policies=["app"], ttl="90m", entity_alias="app"))
        ).auth

    def headers(self, **own):
        return {
            "token": self.auth["client_token"],
            "x-vault-namespace": self.namespace,
            "x-forwarded-for": INSIDE,
            **own,
        }

    async def compare(self, protocol, name, headers):
        """The first read meets what was cached before the change, and the second what the first has cached."""
        expected = await self.front.read_uncached(protocol, name, self.headers(**headers))
        for _ in range(2):
            assert await self.front.read(protocol, name, self.headers(**headers)) == expected

    async def read_details(self, data):
        self.front.device.entries.clear()
        more = {"token": self.auth["client_token"], "namespace": self.namespace, "remote_address": f"{INSIDE}:1"}
        try:
            outcome = await self.node.ask("read", "secret/data/f/a", data, **more)
        except HoldfastError as error:
            outcome = error.reason, error.message
        return outcome, self.front.device.entries[:]

    async def compare_all(self, protocols):
        for (name, headers), protocol in zip(USUAL_READS, itertools.cycle(protocols)):
            await self.compare(protocol, name, headers)
        for data in DETAILS:
            results = [await self.read_details(data) for _ in range(2)]
            with without_caches():
                assert results == [await self.read_details(data)] * 2


@contextlib.asynccontextmanager
async def create_world(namespace):
    async with read_front(
        [TransitEngine()],
        x_forwarded_for_authorized_addrs=("127.0.0.1",),
        custom_response_headers={"2xx": {"X-Custom": ("yes",)}},
    ) as front:
        world = World(front, namespace)
        await world.populate()
        await world.compare_all(PROTOCOLS)
        yield world


@pytest.mark.parametrize("change", CHANGES)
async def test_each_change(change):
    async with create_world("team") as world:
        for step in CHANGES[change]:
            await world.apply(*step)
            await world.compare_all(PROTOCOLS)


@settings(max_examples=examples(8), deadline=None)
@given(
    changes=st.lists(st.sampled_from(sorted(CHANGES)), min_size=2, max_size=5),
    namespace=st.sampled_from(["", "team"]),
    protocols=st.permutations(PROTOCOLS),
    vault_mode=st.booleans(),
    random=st.randoms(use_true_random=False),
)
def test_any_sequence_of_changes(changes, namespace, protocols, vault_mode, random):
    steps = [step for change in changes for step in CHANGES[change]]
    random.shuffle(steps)

    async def run():
        async with create_world(namespace) as world:
            await world.apply(*CHANGES["vault_mode"][not vault_mode])
            for step in steps:
                with contextlib.suppress(HoldfastError):  # such as a write to a mount that is gone
                    await world.apply(*step)
                await world.compare_all(protocols)

    asyncio.run(run())


@pytest.mark.parametrize("vault_mode", [False, True])
@pytest.mark.parametrize("protocol", PROTOCOLS)
async def test_unusual_requests(protocol, vault_mode):
    async with create_world("") as world:
        await world.apply(*CHANGES["vault_mode"][not vault_mode])
        for name, headers in ODD_READS:
            await world.compare(protocol, name, headers)


@pytest.mark.parametrize("change", ["vault_mode", "rate_limit", "network_rule", "audited_header", "cors"])
async def test_reads_stay_batched(change):
    async with create_world("team") as world:
        await world.apply(*CHANGES[change][0])
        for protocol in PROTOCOLS:
            await world.compare(protocol, "f/a", {})
            world.front.general_calls = 0
            assert (await world.front.read(protocol, "f/b", world.headers())).succeeded
            assert not world.front.general_calls
