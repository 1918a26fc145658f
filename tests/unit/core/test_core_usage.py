"""The survey behind the usage gauges: what it counts, when it runs, and that it leaves the event loop to requests."""

from collections.abc import AsyncIterator
from typing import Any
from unittest.mock import AsyncMock, Mock

import msgspec
import pytest
from support.node.core_node import CoreNode

from holdfast.core.background import record_counts, token_groups
from holdfast.core.background import usage as survey_module
from holdfast.core.background.mount_index import MountIndex
from holdfast.core.background.usage import KEYS_PER_PAUSE, Usage, UsageSurvey
from holdfast.core.mounts.scope import ROOT
from holdfast.core.mounts.table import Kind, mount_table
from holdfast.core.plugin import records
from holdfast.core.plugin.conformance.leasing import LeaseEngine
from holdfast.core.plugin.usage import Measure
from holdfast.engines.aws.engine import AwsEngine
from holdfast.engines.aws.obligations import OBLIGATIONS, rotation_name, rotation_obligation
from holdfast.engines.aws.records import RootConfig as AwsRoot
from holdfast.engines.aws.records import StaticRole as AwsRole
from holdfast.engines.database.engine import DatabaseEngine
from holdfast.engines.database.records import Config as DatabaseRoot
from holdfast.engines.kv.engine import KvEngine
from holdfast.engines.ldap.engine import LdapEngine
from holdfast.engines.ldap.records import Config as LdapRoot
from holdfast.engines.pki.engine import PkiEngine
from holdfast.engines.pki.managed import store
from holdfast.engines.transit.engine import TransitEngine
from holdfast.storage.transaction import Transaction

DAY_S = 86_400
DIRECTORY = {"binddn": "cn=a", "bindpass": "s", "url": "ldaps://127.0.0.1"}
DATABASE = {
    "plugin_name": "postgresql-database-plugin",
    "connection_url": "postgresql://127.0.0.1/db?sslmode=verify-full",
    "verify_connection": False,
}


class Rig:
    def __init__(self, *engines: Any, interval_s: float = 600) -> None:
        self.node = node = CoreNode(engines=engines)
        self.index = MountIndex(node.consensus, node.open_barrier)
        self.survey = UsageSurvey(
            node.consensus,
            engines={engine.type: engine for engine in (KvEngine(), *engines)},
            barrier=node.open_barrier,
            index=self.index,
            runtime=node.runtime,
            interval_s=interval_s,
        )

    async def usage(self, after_s: float = 600) -> Usage:
        self.node.time += after_s
        await self.survey.turn()
        assert self.survey.latest is not None
        return self.survey.latest

    async def open_mount(self, path: str) -> tuple[Transaction, Any]:
        txn = Transaction(self.node.consensus, self.node.barrier)
        return txn, txn.view((await mount_table(txn, ROOT)).mounts[path].records(ROOT))

    async def commit(self, txn: Transaction) -> None:
        await self.node.consensus.propose(txn.batch(), timeout_s=1)


async def test_all_namespaces_are_counted() -> None:
    rig = Rig(LeaseEngine())
    node = await rig.node.bootstrap()
    await node.ask("update", "sys/namespaces/team")
    for namespace in ("", "team"):
        for path, data in {
            "sys/mounts/v1": {"type": "kv", "options": {"version": "1"}},
            "sys/mounts/v2": {"type": "kv", "local": True},
            "sys/mounts/leasing": {"type": "leasing"},
            "sys/auth/userpass": {"type": "userpass"},
            "leasing/config/a": {},
            "v1/a": {"key": "value"},
            **{f"v2/data/{name}": {"data": {"key": "value"}} for name in ("a", "a/b", "c/d/e")},
            "identity/entity": {"name": "amy"},
            "auth/token/create": {},
        }.items():
            await node.ask("update", path, data, namespace=namespace)
        await node.ask("read", "leasing/creds/a", namespace=namespace)
    usage = await rig.usage()
    assert (usage.tokens, usage.leases, usage.entities, usage.namespaces) == (3, 2, 2, 2)
    assert (usage.reported[Measure.SECRETS, "kv"], usage.mounts[Kind.AUTH]) == (8, 2)

    await node.ask("delete", "sys/mounts/v2")
    assert await rig.usage(599) is usage, "not due yet"
    assert (await rig.usage(1)).reported[Measure.SECRETS, "kv"] == 5


async def test_tokens_are_grouped_by_method_and_initial_ttl() -> None:
    rig = Rig()
    node = await rig.node.bootstrap()
    await node.ask("update", "sys/auth/people", {"type": "userpass"})
    await node.ask("update", "auth/people/users/amy", {"password": "secret", "token_ttl": "90m"})
    await node.ask("update", "auth/people/login/amy", {"password": "secret"}, token="")
    created = [await node.token_by("auth/token/create", data) for data in ({}, {"ttl": "1h"}, {"ttl": "31d"})]
    groups = (await rig.usage()).token_groups
    assert groups.by_method == {("root", "token"): 3, ("root", "userpass"): 1}
    assert groups.by_ttl == {("root", "1h"): 1, ("root", "2h"): 1, ("root", "+Inf"): 2}

    await node.ask("update", "auth/token/revoke", {"token": created[1]})
    await node.ask("update", "auth/token/create", {"ttl": "20m"})
    await node.ask("delete", "sys/auth/people")
    assert (await rig.usage()).token_groups.by_ttl == {("root", "20m"): 1, ("root", "+Inf"): 2}


@pytest.mark.parametrize("changed_max", [1, 100], ids=["listed again", "updated"])
async def test_a_later_survey_decodes_only_new_tokens(monkeypatch: pytest.MonkeyPatch, changed_max: int) -> None:
    monkeypatch.setattr(record_counts, "CHANGED_MAX", changed_max)
    decode = Mock(wraps=token_groups.decode)
    monkeypatch.setattr(token_groups, "decode", decode)
    rig = Rig()
    node = await rig.node.bootstrap()
    created = [await node.token_by("auth/token/create", {"ttl": "1h"}) for _ in range(5)]
    await rig.usage()
    decode.reset_mock()
    await node.ask("update", "auth/token/revoke", {"token": created[0]})
    for _ in range(2):
        await node.ask("update", "auth/token/create", {"ttl": "2h"})
    assert (await rig.usage()).token_groups.by_ttl == {("root", "1h"): 4, ("root", "2h"): 2}
    assert decode.call_count == 2


async def test_usage_is_reported_only_by_unsealed_leader(monkeypatch: pytest.MonkeyPatch) -> None:
    rig, disabled = Rig(), Rig(interval_s=0)
    for each in (rig, disabled):
        await each.node.bootstrap()
        await each.survey.turn()
    assert (rig.survey.latest is not None, disabled.survey.latest) == (True, None)
    rig.index.clear()  # as when the node is sealed
    assert rig.survey.latest is None
    await rig.usage(0)
    monkeypatch.setattr(rig.node.consensus, "leader_term", lambda: 0)
    await rig.survey.turn()
    assert rig.survey.latest is None


async def test_certificates_that_need_attention_are_counted() -> None:
    rig = Rig(PkiEngine())
    node = await rig.node.bootstrap()
    await node.ask("update", "sys/mounts/pki", {"type": "pki", "config": {"max_lease_ttl": "87600h"}})
    await node.ask("update", "pki/root/generate/internal", {"common_name": "ca", "key_type": "ec", "ttl": "2400h"})
    for name, renewal in (("manual", {"renewed_at_percent": 0}), ("automatic", {"renewed_days_before": 1})):
        policy = {"subject": "CN=a", "issuer": "self", "key_type": "ec", "months": 2, **renewal}
        await node.ask("update", f"pki/managed/certificates/{name}", policy)

    async def counts(after_days: int) -> list[int]:
        reported = (await rig.usage(after_days * DAY_S + 600)).reported
        measures = Measure.EXPIRING_CERTIFICATES, Measure.EXPIRED_CERTIFICATES, Measure.FAILING_ROTATIONS
        return [reported[measure, "pki"] for measure in measures]

    assert await counts(0) == [0, 0, 0]
    assert await counts(40) == [1, 0, 0]
    txn, view = await rig.open_mount("pki/")
    before = await store.find(view, "automatic")
    await store.save(view, "automatic", before, msgspec.structs.replace(before, failed="the role was deleted"))
    await rig.commit(txn)
    assert await counts(0) == [2, 0, 1]
    assert await counts(40) == [1, 2, 1]


async def test_failing_rotations_are_counted() -> None:
    rig = Rig(AwsEngine())
    node = await rig.node.bootstrap()
    await node.ask("update", "sys/mounts/aws", {"type": "aws"})
    await node.ask("update", "secret/rotators/default", {"type": "password"})
    await node.ask("update", "secret/data/a", {"data": {"key": "value"}})
    await node.ask("update", "secret/rotation/a")
    txn, view = await rig.open_mount("aws/")
    for name, problem in (("healthy", ""), ("failing", "no such user")):
        records.save(view, f"static-roles/{name}", AwsRole(username="amy", due=node.time + DAY_S, problem=problem))
    await rig.commit(txn)
    usage = await rig.usage()
    assert [usage.reported[Measure.FAILING_ROTATIONS, engine] for engine in ("kv", "aws")] == [1, 1]
    assert usage.attention_items == {("secret", "not_rotated"): 1, ("static_role", "not_rotated"): 1}


@pytest.mark.parametrize(
    ("engine", "settings", "path", "kind", "unfinished"),
    [
        (AwsEngine, {"access_key": "AKIA" + "A" * 16, "secret_key": "s"}, "config/root", AwsRoot, "retired"),
        (DatabaseEngine, DATABASE, "config/db", DatabaseRoot, "next_password"),
        (
            LdapEngine,
            DIRECTORY,
            "config",
            LdapRoot,
            "next_password",
        ),
    ],
)
async def test_an_unfinished_root_rotation_is_counted(
    engine: Any, settings: dict[str, Any], path: str, kind: Any, unfinished: str
) -> None:
    rig = Rig(engine())
    node = await rig.node.bootstrap()
    await node.ask("update", "sys/mounts/m", {"type": engine.type})
    await node.ask("update", f"m/{path}", settings)
    assert (await rig.usage()).reported[Measure.FAILING_ROTATIONS, engine.type] == 0
    txn, view = await rig.open_mount("m/")
    record = f"config/{(await view.list('config', limit=1))[0]}"
    root = msgspec.structs.replace(await records.find(view, record, kind), **{unfinished: "x"})
    records.save(view, record, root)
    if engine is AwsEngine:  # its rotation stores both in one write
        await OBLIGATIONS.save(view, rotation_name(root), rotation_obligation(root, node.time))
    await rig.commit(txn)
    assert (await rig.usage()).reported[Measure.FAILING_ROTATIONS, engine.type] == 1


async def test_an_overdue_rotation_of_a_transit_key_is_counted() -> None:
    rig = Rig(TransitEngine(), interval_s=1)
    node = await rig.node.bootstrap()
    await node.ask("update", "sys/mounts/transit", {"type": "transit"})
    for name, period in (("hourly", "1h"), ("daily", "24h"), ("manual", "0")):
        await node.ask("update", f"transit/keys/{name}", {"auto_rotate_period": period})
    counts = [(await rig.usage(after_s)).reported[Measure.FAILING_ROTATIONS, "transit"] for after_s in (3660, 600)]
    await node.ask("update", "transit/keys/hourly/rotate")
    assert [*counts, (await rig.usage()).reported[Measure.FAILING_ROTATIONS, "transit"]] == [0, 1, 0]


async def test_an_unreadable_mount_does_not_hide_the_others() -> None:
    class Broken(LeaseEngine):
        async def usage(self, context: Any, view: Any) -> AsyncIterator[tuple[Measure, int]]:
            yield "not a measure", 1

    rig = Rig(Broken())
    node = await rig.node.bootstrap()
    await node.ask("update", "sys/mounts/broken", {"type": "leasing"})
    await node.ask("update", "secret/data/a", {"data": {"key": "value"}})
    txn, view = await rig.open_mount("secret/")
    view.put("rotation/damaged", b"\xc1")
    await rig.commit(txn)
    usage = await rig.usage()
    assert (usage.incomplete_mounts, usage.reported[Measure.SECRETS, "kv"]) == (2, 1)


async def test_secrets_are_counted_in_short_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    rig = Rig()
    node = await rig.node.bootstrap()
    txn, view = await rig.open_mount("secret/")
    for number in range(1500):
        view.put(f"meta/flat/{number}" if number % 5 else f"meta/{number}/nested", b"not readable as a secret")
    await rig.commit(txn)
    await rig.index.tables()
    steps, children = [0], node.consensus.children

    async def counting(*arguments: Any) -> Any:
        page = await children(*arguments)
        steps[-1] += 1 + len(page)
        return page

    async def pause(_seconds: float) -> None:
        steps.append(0)

    monkeypatch.setattr(node.consensus, "children", counting)
    monkeypatch.setattr(survey_module, "asyncio", type("Asyncio", (), {"sleep": staticmethod(pause)}))
    assert (await rig.usage()).reported[Measure.SECRETS, "kv"] == 1500
    assert max(steps) <= 1.25 * KEYS_PER_PAUSE < sum(steps) / 2


async def test_unchanged_secrets_are_not_read_again(monkeypatch: pytest.MonkeyPatch) -> None:
    rig = Rig()
    node = await rig.node.bootstrap()
    for number in range(50):
        await node.ask("update", f"secret/data/{number}/app", {"text": "one"})
    await rig.usage()
    spies = {name: AsyncMock(wraps=getattr(node.consensus, name)) for name in ("get", "children")}
    for name, spy in spies.items():
        monkeypatch.setattr(node.consensus, name, spy)
    assert (await rig.usage()).reported[Measure.SECRETS, "kv"] == 50
    assert sum(spy.call_count for spy in spies.values()) < 25


async def test_survey_notices_a_write_and_then_the_passage_of_time() -> None:
    rig = Rig()
    node = await rig.node.bootstrap()
    await rig.usage()
    await node.ask("update", "secret/metadata/team/app", {"delete_version_after": 90 * DAY_S})
    await node.ask("update", "secret/data/team/app", {"text": "one"})
    usage = await rig.usage()
    assert usage.reported[Measure.SECRETS, "kv"] == 1
    assert not usage.attention_items
    assert (await rig.usage(70 * DAY_S)).attention_items == {("secret", "expiring"): 1}
