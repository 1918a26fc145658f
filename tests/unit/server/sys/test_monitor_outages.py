"""`sys/monitor` returns the lines that explain an outage to a reader with a valid token, and then ends."""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterator
from typing import Any

import pytest
from support.virtual.simulated_sites import Site, create_members, run_sites

from holdfast.core.audit.broker import DEVICE_DEADLINE_S, AuditBroker
from holdfast.proto.errors import AuditFailed, NoLeader, Sealed, Unauthenticated
from holdfast.server.sys.monitor import FINISH_S
from holdfast.server.telemetry.log_lines import LineHandler

log = logging.getLogger(__name__)


@pytest.fixture(autouse=True)
def _detach_monitors() -> Iterator[None]:
    yield
    for handler in [one for one in logging.getLogger().handlers if isinstance(one, LineHandler)]:
        handler.attach(is_attached=False)


class Reader:
    def __init__(self, site: Site, token: str = "") -> None:
        self._site = site
        self._token = token or site.token
        self.after: int | None = None

    async def read(self) -> dict[str, Any]:
        page = (await self._site.cluster.request("read", "sys/monitor", {"after": self.after}, token=self._token)).data
        self.after = page["after"]
        return page


async def create_token(site: Site) -> str:
    return (await site.cluster.request("update", "auth/token/create", token=site.token)).auth["client_token"]


async def seal(site: Site) -> None:
    await site.write("sys/seal")


async def lose_audit(site: Site) -> None:
    site.receivers["first"].lost = True


@pytest.mark.parametrize(("begin_outage", "error"), [(seal, Sealed), (lose_audit, AuditFailed)])
def test_only_a_current_reader_gets_the_last_lines(
    begin_outage: Callable[[Site], Awaitable[None]], error: type[Exception], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(AuditBroker.__init__.__kwdefaults__, "deadline_s", DEVICE_DEADLINE_S)

    async def check(site: Site) -> None:
        await site.enable_audit("first")
        reader = Reader(site)
        unauthorized = Reader(site, await create_token(site))
        late = Reader(site, await create_token(site))
        await late.read()
        await reader.read()
        unauthorized.after = reader.after
        await begin_outage(site)
        log.error("the cause")
        page = await reader.read()
        assert page["is_last"]
        assert any("the cause" in line for line in page["lines"])
        for denied in (unauthorized, Reader(site), reader):
            with pytest.raises(error):
                await denied.read()
        await asyncio.sleep(FINISH_S)
        with pytest.raises(error):
            await late.read()

    run_sites(check, 1)


def test_revoked_token_gets_no_last_lines() -> None:
    async def check(site: Site) -> None:
        token = await create_token(site)
        reader = Reader(site, token)
        await reader.read()
        await site.write("auth/token/revoke", token=token)
        with pytest.raises(Unauthenticated):
            await reader.read()
        await seal(site)
        with pytest.raises(Sealed):
            await reader.read()

    run_sites(check, 1)


@pytest.mark.parametrize("survivor", [0, 1], ids=["leader", "follower"])
def test_node_without_a_quorum_checks_tokens_itself_for_under_a_minute(survivor: int) -> None:
    async def check(*sites: Site) -> None:
        site = sites[survivor]
        revoked = await create_token(sites[0])
        await sites[0].write("auth/token/revoke", token=revoked)
        reader = Reader(site)
        await reader.read()
        for other in set(sites) - {site}:
            other.cluster.crash()
        loop = asyncio.get_running_loop()
        lost_s = loop.time()
        await asyncio.sleep(10)
        with pytest.raises(Unauthenticated):
            await Reader(site, revoked).read()
        await Reader(site).read()
        while "is_last" not in await reader.read():
            assert loop.time() - lost_s < 60
        assert loop.time() - lost_s > 40
        await asyncio.sleep(lost_s + 60 - loop.time())
        for late in (reader, Reader(site)):
            with pytest.raises(NoLeader):
                await late.read()

    run_sites(check, 3, create=create_members)
