"""Runs the matrix as root, and prints each cell's result. The arguments select rows by prefix."""

import asyncio
import contextlib
import os
import resource
import socket
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from enum import StrEnum
from pathlib import Path

from support.network_matrix.cells import Call, Cell, Row, World
from support.network_matrix.network import DEAD, DEAD_IPV6, DIRECT, FORGET_S, PROXIED, Host, Network
from support.network_matrix.node_rows import NODE_ROWS
from support.network_matrix.nodes import HOLDFAST, VAULT, CallFailed, retry
from support.network_matrix.plugin_rows import PLUGIN_ROWS
from support.network_matrix.web import LOG_PORT, Web

from holdfast.server.certificates.pki import create_ca

ROWS = NODE_ROWS | PLUGIN_ROWS

RECOVERY_S = 45
"""How long a product may take to follow a name, or to replace a permanent connection."""

_ROWS_AT_ONCE = 12
_STAGGER_S = 6
"""Nodes that start together would starve each other."""


class Condition(StrEnum):
    """A column. The slowest come first."""

    HEALTHY = "healthy"
    FORGETFUL_FIREWALL = "forgetful firewall"
    MOVED_NAME = "moved name"
    DEAD_NAME_SERVER = "dead name server"
    DEAD_FIRST_ADDRESS = "dead first address"
    DROPPED_IPV6 = "dropped IPv6"
    PROXY = "proxy"
    PRIVATE_CA = "private CA"
    DNS_OUTAGE = "DNS outage"


_DEAD_ADDRESSES = {Condition.DEAD_FIRST_ADDRESS: DEAD, Condition.DROPPED_IPV6: DEAD_IPV6}


def is_acceptable(row: Row, condition: Condition, failures: dict[str, str]) -> bool:
    """Judge a cell by each product's failure, which is empty if it survived."""
    if condition is Condition.HEALTHY:
        return not any(failures.values())  # or the comparison would mean nothing
    is_undetectable = row.is_udp and condition in _DEAD_ADDRESSES
    return not failures[HOLDFAST] or (is_undetectable and bool(failures.get(VAULT)))


async def _impair(row: Row, condition: Condition, host: Host) -> None:
    host.repair()
    host.has_dead_name_server = condition is Condition.DEAD_NAME_SERVER
    if condition in _DEAD_ADDRESSES:
        host.addresses = [_DEAD_ADDRESSES[condition], host.usual]
        found = await asyncio.to_thread(socket.getaddrinfo, host.name, None)
        assert found[0][4][0] == host.addresses[0], "the C library prefers the dead address"
    elif condition is Condition.FORGETFUL_FIREWALL:
        host.addresses = [host.firewalled]
    elif condition is Condition.PROXY and row.uses_proxy:
        host.addresses = [DEAD]
        host.is_behind_proxy = True
    host.disconnect()


async def _run_cell(world: World, name: str, product: str, condition: Condition) -> None:
    row = ROWS[name]
    needs_proxy = condition is Condition.PROXY and row.uses_proxy
    domain = PROXIED if needs_proxy or not row.uses_proxy else DIRECT  # the proxy rejects what must not use it

    async def set_up() -> tuple[Cell, Call]:
        host = world.network.add_host(domain)
        await _impair(row, condition, host)
        uses_tls = needs_proxy or row.is_permanent or condition is Condition.PRIVATE_CA
        cell = Cell(world=world, product=product, host=host, uses_tls=uses_tls)
        return cell, await row.set_up(cell)

    async def reach(address: str) -> None:
        before = host.received[address]
        await call()
        if host.received[address] == before:
            if row.is_permanent:
                host.disconnect()
            raise CallFailed("the expected address received nothing")

    cell, call = await (world.once(f"{name} {product} {domain}", set_up) if row.is_permanent else set_up())
    host = cell.host
    if row.is_permanent:
        await _impair(row, condition, host)
    address = host.firewalled if condition is Condition.FORGETFUL_FIREWALL else host.usual
    await retry(lambda: reach(address), RECOVERY_S if row.is_permanent else 0, 2)
    if condition is Condition.FORGETFUL_FIREWALL:
        await asyncio.sleep(FORGET_S + 3)
        await reach(address)
    elif condition is Condition.MOVED_NAME:
        host.addresses = [host.new]  # the old server keeps running, and the calls keep a pool busy
        await retry(lambda: reach(host.new), RECOVERY_S, 3)
    elif condition is Condition.DNS_OUTAGE:
        host.has_dns_outage = True
        host.disconnect()
        if cell.dialer is not None:
            await cell.dialer.restart()
        await retry(lambda: reach(address), RECOVERY_S if row.is_permanent else 0, 2)


async def _run_row(world: World, name: str) -> bool:
    row = ROWS[name]
    applies = {Condition.PRIVATE_CA: row.has_tls, Condition.DNS_OUTAGE: row.remembers_addresses}
    conditions = [each for each in Condition if applies.get(each, True)]
    failures: dict[Condition, dict[str, str]] = {condition: {} for condition in conditions}

    async def run_cell(product: str, condition: Condition, turn: asyncio.Semaphore) -> None:
        async with turn:
            try:
                if failures[Condition.HEALTHY].get(product):
                    raise CallFailed("not run")
                await _run_cell(world, name, product, condition)
                failures[condition][product] = ""
            except CallFailed as error:
                failures[condition][product] = f"failed: {' '.join(str(error).split())[:300]}"

    async with asyncio.TaskGroup() as cells:
        for product in (HOLDFAST, VAULT) if row.is_in_vault else (HOLDFAST,):
            turn = asyncio.Semaphore(1 if row.is_sequential else 4)
            for condition in conditions:
                if product == HOLDFAST or condition is not Condition.DNS_OUTAGE:  # Vault remembers no address
                    cells.create_task(run_cell(product, condition, turn))
    for condition, results in failures.items():
        verdict = "ok" if is_acceptable(row, condition, results) else "WRONG"
        summary = "; ".join(f"{product} {failure or 'survived'}" for product, failure in sorted(results.items()))
        print(f"{verdict:6}{name:28}{condition:20}{summary}", flush=True)
    return all(is_acceptable(row, *cell) for cell in failures.items())


async def _check_firewall(world: World) -> None:
    """A connection without keepalive must be forgotten, or that column could not fail."""
    host = world.network.add_host(DIRECT)
    await host.expose(LOG_PORT)
    _, writer = await asyncio.open_connection(host.firewalled, LOG_PORT)
    for pause_s in (FORGET_S + 3, 3):
        writer.write(b"\n")
        await asyncio.sleep(pause_s)
    assert host.received[host.firewalled] == 1, "the firewall forgets an idle connection"


async def _run(directory: Path, names: list[str]) -> bool:
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(256))
    create_ca(directory / "cluster-ca", "matrix")
    world = World(directory, Network(directory), Web(), contextlib.ExitStack())
    await world.network.start()
    await world.web.start(world.network.private_ca)
    slots = asyncio.Semaphore(_ROWS_AT_ONCE)

    async def run_row(number: int, name: str) -> bool:
        await asyncio.sleep(number * _STAGGER_S)
        async with slots:
            try:
                return await _run_row(world, name)
            except ExceptionGroup as errors:
                print(f"WRONG {name:28}the row did not run: {errors.exceptions[0]!r}", flush=True)
                return False

    # Each call to a seal starts a process within a time limit, so those rows get the processors to themselves.
    seals = [name for name in names if name.startswith("seal/")]
    control = asyncio.create_task(_check_firewall(world))
    results: list[bool] = []
    for group in ([name for name in names if name not in seals], seals):
        results += await asyncio.gather(*(run_row(*each) for each in enumerate(group)))
    await control
    print(f"{sum(results)} of {len(results)} rows hold", flush=True)
    return bool(results) and all(results)


def _raise_priority() -> None:
    """This process is the network and its name servers. If it waited for a processor, healthy cells would fail."""
    os.setsid()  # so that no other process is affected
    with contextlib.suppress(OSError):  # not every kernel schedules by session
        Path("/proc/self/autogroup").write_text("-10")


def main() -> None:
    """The namespaces end with their first process, which also ends all servers."""
    if not (directory := os.environ.get("HOLDFAST_MATRIX_DIRECTORY")):
        with tempfile.TemporaryDirectory(prefix="holdfast-matrix-") as directory:
            Path(directory).chmod(0o711)  # PostgreSQL runs as its own user
            command = ["unshare", "--net", "--mount", "--pid", "--kill-child", "--mount-proc", *sys.orig_argv]
            environment = os.environ | {"HOLDFAST_MATRIX_DIRECTORY": directory, "TMPDIR": directory}
            sys.exit(subprocess.run(command, env=environment, check=False).returncode)
    assert os.getpid() == 1
    _raise_priority()
    _, descriptors_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (descriptors_max, descriptors_max))
    names = [name for name in ROWS if name.startswith(tuple(sys.argv[1:]) or "")]
    os._exit(not asyncio.new_event_loop().run_until_complete(_run(Path(directory), names)))


if __name__ == "__main__":
    main()
