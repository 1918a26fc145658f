"""Subscriptions on the clusters of `simulated_sites`. Only the HTTPS exchange is replaced, by an `Inbox`."""

import asyncio
import json
from collections import defaultdict
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any, NamedTuple
from unittest import mock

from support.virtual.replication_sim.cluster import Cluster
from support.virtual.replication_sim.environment import CLUSTER_NAME
from support.virtual.simulated_sites import Receiver, Site, create_members, run_sites

from holdfast.auth.approle import ApproleMethod
from holdfast.core.notifications import transport
from holdfast.core.notifications.records import Destinations, Subscription
from holdfast.core.notifications.retries import Result
from holdfast.core.outbound.breaker import Breaker
from holdfast.engines.kv import KvEngine
from holdfast.engines.pki import PkiEngine

SUBSCRIPTIONS = "sys/notifications/subscriptions"
HOST = "receiver.test"
URL = f"https://{HOST}/hook-credential"

MANAGE = f'path "{SUBSCRIPTIONS}/*" {{ capabilities = ["create", "read", "update", "delete", "list"] }}\n'
ATTENTION = 'path "sys/attention" { capabilities = ["read"] }\n'


class Attempt(NamedTuple):
    sender: str
    time_s: float
    url: str
    headers: Mapping[str, str]
    body: bytes
    is_accepted: bool

    @property
    def message(self) -> dict[str, Any]:
        return json.loads(self.body)


class Inbox:
    """The receivers of all subscriptions. failing, hanging: the names of the subscriptions whose receivers do so."""

    def __init__(self) -> None:
        self.attempts: list[Attempt] = []
        self.failing: set[str] = set()
        self.hanging: set[str] = set()
        self.rejected: set[bytes] = set()
        """Every receiver rejects a body that contains one of these."""
        self.stalling: set[bytes] = set()
        """Every receiver hangs at a body that contains one of these."""
        self.failure = transport.read_response(500)
        """The result of an attempt that is not accepted, unless it hangs."""
        self._breakers = defaultdict[tuple[str, str], Breaker](Breaker)
        self._taken = 0

    async def exchange(
        self, subscription: Subscription, _allowed: Destinations, headers: Mapping[str, str], body: bytes, wait_s: float
    ) -> Result:
        hangs = subscription.name in self.hanging or any(text in body for text in self.stalling)
        is_accepted = not (hangs or subscription.name in self.failing or any(text in body for text in self.rejected))
        now_s = asyncio.get_running_loop().time()
        breaker = self._breakers[CLUSTER_NAME.get(), subscription.id]
        if not breaker.admit(now_s):
            return Result("the breaker is open")
        self.attempts.append(Attempt(CLUSTER_NAME.get(), now_s, subscription.url, headers, body, is_accepted))
        if hangs:
            await asyncio.sleep(wait_s)
            breaker.record_failure(now_s, now_s + wait_s, is_slow=True)
            return Result(transport.TIMED_OUT, was_sent=True)
        breaker.record_response(now_s)
        return transport.read_response(200) if is_accepted else self.failure

    async def take(self, after_s: float = 4) -> list[str]:
        """Wait, and return the messages that were accepted since the last call, as "SUBSCRIPTION TYPE SUBJECT"."""
        await asyncio.sleep(after_s)
        messages = [attempt.message for attempt in self.attempts[self._taken :] if attempt.is_accepted]
        self._taken = len(self.attempts)
        return [
            f"{one['data']['subscription']} {one['type']} {one['data'].get('path', one['data'].get('reason'))}"
            for one in messages
        ]


async def allow(site: Site) -> None:
    await site.write("sys/notifications/config", allowed_hosts=[HOST])


async def subscribe(site: Site, name: str = "app", namespace: str = "", **settings: Any) -> str:
    """Create a subscription, and return its signing secret."""
    return (await site.write(f"{namespace}{SUBSCRIPTIONS}/{name}", url=URL, **settings))["signing_secret"]


async def ask(site: Site, operation: str, path: str, **data: Any) -> Any:
    return (await site.cluster.request(operation, path, data, token=site.token)).data


async def put(site: Site, *names: str, mount: str = "secret") -> None:
    for name in names:
        await site.write(f"{mount}/data/{name}", data={"password": "the-value"})


async def create_user(site: Site, name: str, policy: str, **settings: Any) -> Site:
    """Return the view of a token with one policy of this name."""
    await site.write(f"sys/policies/acl/{name}", policy=policy)
    created = await site.cluster.request(
        "update", "auth/token/create", {"policies": [name], **settings}, token=site.token
    )
    return Site(site.cluster, created.auth["client_token"], site.receivers)


async def add_expiring_issuer(site: Site, mount: str = "pki", **options: Any) -> str:
    """Create a CA that expires in ten days, and return its path."""
    await site.write(f"sys/mounts/{mount}", type="pki", **options)
    await site.write(f"{mount}/root/generate/internal", common_name="ca", key_type="ec", ttl="240h")
    (item,) = (await ask(site, "read", "sys/attention", prefix=f"{mount}/"))["items"]
    return item["path"]


def run_notified(
    test: Callable[..., Awaitable[None]], count: int = 1, *, as_members: bool = False, method: type = ApproleMethod
) -> None:
    """Call `test` with an inbox and `count` clusters, or members of one cluster. The first allows the inbox."""
    inbox = Inbox()

    async def create(nodes: Sequence[Cluster], receivers: dict[str, Receiver]) -> list[Site]:
        for node in nodes:
            node.engines = (KvEngine, PkiEngine, method)
            node.probes_readiness = False
        if as_members:
            return await create_members(nodes, receivers)
        return [Site(node, await node.initialize(), receivers) for node in nodes]

    async def start(*sites: Site) -> None:
        await allow(sites[0])
        await test(inbox, *sites)

    with mock.patch.object(transport, "exchange", inbox.exchange):
        run_sites(start, count, create=create)


def notified(
    count: int = 1, *, as_members: bool = False
) -> Callable[[Callable[..., Awaitable[None]]], Callable[[], None]]:
    """Decorate a test without fixtures for `run_notified`."""

    def decorate(test: Callable[..., Awaitable[None]]) -> Callable[[], None]:
        return lambda: run_notified(test, count, as_members=as_members)

    return decorate
