"""Samba as an Active Directory domain controller.

Samba's LDAP ports are fixed, so it runs in a network namespace of its own. This module, run as a program in that
namespace, starts Samba and relays to it from a listening socket that it inherits.
"""

import asyncio
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

DOMAIN = "example.test"
USERS = "CN=Users,DC=example,DC=test"
PASSWORD = "Start-password-1"
"""The password of Administrator. It meets the domain's complexity rules."""

_LDAPS = ("127.0.0.1", 636)


@dataclass(frozen=True)
class Samba:
    """A running domain controller. certificate: its TLS certificate, in PEM."""

    url: str
    certificate: str


@contextmanager
def samba(folder: Path) -> Iterator[Samba]:
    """Provision a domain, which takes about ten seconds, and serve it until the block ends."""
    from support.pytest_plugins.prerequisites import require
    from support.servers.slapd import self_signed

    require("root")
    program, tool, unshare, ip = map(require, ("samba", "samba-tool", "unshare", "ip"))
    certificate, key = self_signed(folder, "IP:127.0.0.1")
    settings = {
        "tls keyfile": key, "tls certfile": certificate, "tls cafile": certificate, "pid directory": folder,
        "ncalrpc dir": folder / "rpc", "log file": folder / "samba.log", "interfaces": "127.0.0.1",
        "bind interfaces only": "yes", "old password allowed period": 0, "server services": "ldap",
    }  # fmt: skip
    options = [f"--option={name}={value}" for name, value in settings.items()]
    (config := folder / "smb.conf").touch()
    provisioned = subprocess.run(
        [unshare, "--net", tool, "domain", "provision", "-s", config, f"--targetdir={folder}/domain",
         f"--realm={DOMAIN}", "--domain=EXAMPLE", "--host-name=dc", "--dns-backend=NONE", f"--adminpass={PASSWORD}",
         *options],
        capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert provisioned.returncode == 0, provisioned.stderr
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        subprocess.Popen(
            [unshare, "--net", "--pid", "--fork", "--kill-child", sys.executable, "-P", __file__,
             str(listener.fileno()), ip, program, "--foreground", "--no-process-group", "--model=single",
             "-s", folder / "domain/etc/smb.conf", *options],
            pass_fds=[listener.fileno()], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
        ) as server,
    ):  # fmt: skip
        try:
            assert server.stdout is not None
            assert server.stdout.readline() == b"ready\n", f"Samba did not start: see the logs in {folder}"
            yield Samba(f"ldaps://127.0.0.1:{listener.getsockname()[1]}", certificate.read_text())
        finally:
            server.kill()


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with suppress(OSError):
        while data := await reader.read(65536):
            writer.write(data)
    writer.close()


async def _relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    samba_reader, samba_writer = await asyncio.open_connection(*_LDAPS)
    await asyncio.gather(_copy(reader, samba_writer), _copy(samba_reader, writer))


async def _serve(descriptor: str, ip: str, *command: str) -> None:
    await (await asyncio.create_subprocess_exec(ip, "link", "set", "lo", "up")).wait()
    process = await asyncio.create_subprocess_exec(*command, stdout=sys.stderr)
    while process.returncode is None:
        try:
            socket.create_connection(_LDAPS).close()
        except OSError:
            await asyncio.sleep(0.05)
            continue
        async with await asyncio.start_server(_relay, sock=socket.socket(fileno=int(descriptor))):
            print("ready", flush=True)
            await process.wait()


if __name__ == "__main__":
    asyncio.run(_serve(*sys.argv[1:]))
