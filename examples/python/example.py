"""Writes each line of standard input to a secret, reads it back, and watches the secret.

The client library stays logged in, fails over between nodes, retries writes idempotently, and resumes a broken watch.
"""

import asyncio
import os
import sys

from holdfast.client import AppRole, AsyncClient
from holdfast.client.results import KvEventKind


async def watch(client: AsyncClient, path: str) -> None:
    has_started = False
    async with client.kv.watch([path]) as changes:
        async for event in changes.events():
            if event.kind is KvEventKind.STANDING and not has_started:
                has_started = True
                report(f"watch started at version {(await client.kv.get(path)).version}")
            elif event.kind not in (KvEventKind.STANDING, KvEventKind.HEARTBEAT):
                report(f"watch reloaded version {(await client.kv.get(path)).version}")


async def main(path: str) -> None:
    auth = AppRole(require_env("ROLE_ID"), require_env("SECRET_ID"))
    async with AsyncClient(auth=auth) as client, asyncio.TaskGroup() as tasks:
        await client.kv.get(path)  # logs in, so that wrong credentials end the program before it waits for input
        watching = tasks.create_task(watch(client, path))
        while line := await asyncio.to_thread(sys.stdin.readline):
            written = await client.kv.put(path, {"value": line.removesuffix("\n")})
            report(f"wrote version {written.version}")
            secret = await client.kv.get(path)  # secret.data is the secret, as a dict
            report(f"read version {secret.version}")
        watching.cancel()


def report(line: str) -> None:
    sys.stdout.write(f"{line}\n")
    sys.stdout.flush()


def require_env(name: str) -> str:
    return os.environ.get(name) or sys.exit(f"set the environment variable {name}")


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit("usage: example.py PATH")
    asyncio.run(main(sys.argv[1]))
