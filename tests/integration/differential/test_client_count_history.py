"""Reports of earlier months. Vault's clock cannot be set, so the same history is written to its storage."""

import base64
import csv
import itertools
import json
import random
import re
from datetime import UTC, datetime
from typing import Any

import pytest
from support.node.client_count import CountingNode
from support.processes.running import eventually
from support.servers.vault_server import vault_command
from support.vault.vault_snapshots import RaftVault, raft_vault

from holdfast.core.client_count.settings import format_time, month_of, start_of

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive]

COUNTERS = "sys/internal/counters"
METHODS = ("first", "second", "deleted")

History = dict[int, dict[str, str]]
"""The auth method of each client's first request, by month and client."""


async def live_through(node: CountingNode, months: range) -> History:
    """Have random clients send requests in each month."""
    generator, history = random.Random(1), History()
    await node.ask("update", f"{COUNTERS}/config", {"enabled": "enable"})
    entities = [(await node.ask("update", "identity/entity", {"name": name}))["id"] for name in "abcdef"]
    for method in METHODS:
        await node.ask("update", f"sys/auth/{method}", {"type": "userpass"})
        accessor = (await node.ask("read", "sys/auth"))[f"{method}/"]["accessor"]
        for entity in entities:
            await node.ask("update", f"auth/{method}/users/{entity}", {"password": "p"})
            alias = {"name": entity, "mount_accessor": accessor, "canonical_id": entity}
            await node.ask("update", "identity/entity-alias", alias)
    for month in months:
        node.time = start_of(month).timestamp()
        for client in generator.choices([*entities, "x", "y", "z"], k=5):
            if client in entities:
                method = generator.choice(METHODS)
                token = await node.token_by(f"auth/{method}/login/{client}", {"password": "p"}, token="")
            else:
                method, token = "token", await node.token_by("auth/token/create", {"policies": [client]})
            await node.ask("read", "auth/token/lookup-self", token=token)
            history.setdefault(month, {}).setdefault(client, method)
        await node.clients.flush()
    await node.ask("delete", "sys/auth/deleted")
    return history


def store_history(vault: RaftVault, history: History) -> None:
    """Write the segments of Vault's activity log, and restart Vault as if the last month had just begun."""
    config = {"enabled": "enable", "retention_months": 48}  # through the API, it would start another segment
    vault.write("sys/raw/sys/counters/activity/config", value=json.dumps(config))
    for method in METHODS:
        vault.write(f"sys/auth/{method}", type="userpass")
    accessors = {path[:-1]: mount["accessor"] for path, mount in vault.read("sys/auth").items()}
    vault.call("DELETE", "sys/auth/deleted")
    starts = [int(start_of(month).timestamp()) for month in history]
    for start, clients in zip(starts, history.values(), strict=True):
        segment = b""
        for client, method in clients.items():
            kind = "non-entity-token" if method == "token" else "entity"
            fields = {1: client, 2: "root", 5: accessors[method], 6: kind}
            record = b"".join(_field(number, text.encode()) for number, text in fields.items())
            segment += _field(1, record + bytes([7 << 3, 1]))  # the time of first use, which must not be 0
        value = base64.b64encode(segment).decode()
        vault.write(f"sys/raw/sys/counters/activity/log/entity/{start}/0", value=value, encoding="base64")
    intent = {"previous_month": starts[-2], "next_month": starts[-1]}
    vault.write("sys/raw/sys/counters/activity/endofmonth", value=json.dumps(intent))
    vault.stop()
    vault.start(vault_command())
    intent_path = "sys/raw/sys/counters/activity/endofmonth"
    eventually(lambda: not vault.request("GET", intent_path).ok, "Vault has computed its reports", 30)


def _field(number: int, value: bytes) -> bytes:
    """Encode a protobuf field of less than 128 bytes."""
    return bytes([number << 3 | 2, len(value)]) + value


def normalized(value: Any) -> Any:
    """Remove the random accessors, and the order of mounts, which is random among equal counts.

    Remove the mounts of new clients too: Vault lists a returning client there if it used another mount before, although
    its totals do not count it as new.
    """
    if isinstance(value, dict):
        for namespace in (value.get("new_clients") or {}).get("namespaces") or ():
            del namespace["mounts"]
        value = {name: normalized(item) for name, item in value.items()}
        return value | (
            {"mounts": sorted(value["mounts"], key=lambda one: one["mount_path"])} if "mounts" in value else {}
        )
    if isinstance(value, list):
        return [normalized(item) for item in value]
    return re.sub("auth_userpass_[0-9a-f]+", "", value) if isinstance(value, str) else value


async def test_reports_of_earlier_months() -> None:
    now, node = month_of(datetime.now(UTC)), await CountingNode().bootstrap()
    history = await live_through(node, range(now - 4, now + 1))
    with raft_vault() as vault:
        store_history(vault, history)
        for path in ("config", "activity/monthly", "activity"):
            assert normalized(await node.ask("read", f"{COUNTERS}/{path}")) == normalized(
                vault.read(f"{COUNTERS}/{path}")
            )
        for first, last in itertools.combinations_with_replacement(range(now - 6, now + 1), 2):
            period = {"start_time": format_time(start_of(first)), "end_time": format_time(start_of(last))}
            query = "&".join(f"{name}={value}" for name, value in period.items())
            if last >= now - 1:  # Vault has computed only the periods that end with the previous month
                ours = await node.ask("read", f"{COUNTERS}/activity", period)
                assert normalized(ours) == normalized(vault.read(f"{COUNTERS}/activity?{query}")), period
            for format_ in ("json", "csv"):
                theirs = vault.request("GET", f"{COUNTERS}/activity/export?format={format_}&{query}")
                request = node.request("read", f"{COUNTERS}/activity/export", {**period, "format": format_})
                raw = (await node.core.handle(request)).raw
                assert raw is not None
                assert raw.status == theirs.status_code, period
                assert _exported(raw.body.decode(), format_) == _exported(theirs.text, format_), period


def _exported(text: str, format_: str) -> list[tuple[Any, ...]]:
    """Return each record's field names, and the values that do not depend on IDs or on Vault's missing entities."""
    lines = text.splitlines()
    records = csv.DictReader(lines) if format_ == "csv" else map(json.loads, lines)
    return [
        (
            *(name for name in record if "." not in name),
            record["client_type"],
            record["mount_path"],
            record["mount_type"],
        )
        for record in records
    ]
