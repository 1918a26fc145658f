"""What the messages say, to a hook and to a chat."""

import asyncio
from collections import defaultdict
from collections.abc import Callable
from datetime import timedelta
from typing import Any, NamedTuple
from unittest import mock

import pytest
from support.samples.aws import FakeAws
from support.samples.database import FakeDriver
from support.samples.ldap import FakeDirectory
from support.virtual.notified_sites import (
    MANAGE,
    Inbox,
    allow,
    ask,
    create_user,
    notified,
    put,
    run_notified,
    subscribe,
)
from support.virtual.simulated_sites import PERFORMANCE, Site

from holdfast.core.notifications import transport
from holdfast.core.notifications.retries import Result
from holdfast.engines.aws import AwsEngine
from holdfast.engines.database import DatabaseEngine
from holdfast.engines.database.drivers import Connections
from holdfast.engines.ldap import LdapEngine

DAY_S = 86_400
SURVEY_S = 65
STREAM = 'path "sys/events/subscribe/*" { capabilities = ["read"] }\n'


async def take(inbox: Inbox, after_s: float = 4) -> dict[str, list[Any]]:
    """Wait, and remove the messages, by subscription. Those of chats are sentences, and are all under "chat"."""
    await asyncio.sleep(after_s)
    found = defaultdict[str, list[Any]](list)
    for message in (attempt.message for attempt in inbox.attempts):
        if "text" in message:
            found["chat"].append(message["text"].partition("): ")[2])
        else:
            found[message["data"]["subscription"]].append({"type": message["type"], **message["data"]})
    inbox.attempts.clear()
    return found


def pick(messages: list[dict[str, str]], *fields: str) -> list[str]:
    return [" ".join(message.get(field, "-") for field in fields) for message in messages]


async def add_issuer(site: Site, days: int, **names: str) -> None:
    await site.write("sys/mounts/pki", type="pki")
    await site.write("pki/root/generate/internal", common_name="Shop CA", key_type="ec", ttl=days * DAY_S, **names)


async def skip_days(inbox: Inbox, site: Site, days: float) -> dict[str, list[Any]]:
    """Move the clock, and return the messages besides those about the jump itself."""
    site.cluster.clock_error_s += days * DAY_S
    await asyncio.sleep(SURVEY_S)
    inbox.attempts[:] = [attempt for attempt in inbox.attempts if b"sys/purge-hold" not in attempt.body]
    return await take(inbox, 0)


def grant(pattern: str) -> str:
    return f'path "{pattern}" {{ capabilities = ["list", "subscribe"]  subscribe_event_types = ["*"] }}\n'


@notified()
async def test_every_message_names_its_cluster(inbox: Inbox, site: Site) -> None:
    await subscribe(site)
    await subscribe(site, "chat", format="slack")
    await put(site, "a")
    await asyncio.sleep(2)
    name = (await site.cluster.request("read", "sys/health")).data["cluster_name"]
    assert name != "holdfast"
    chat, hook = sorted((attempt.message for attempt in inbox.attempts), key=lambda message: "type" in message)
    assert hook["data"]["cluster"] == name
    assert chat["text"] == f"Holdfast ({name}): `secret/a` was written (version 1)."


@notified()
async def test_chat_gets_one_sentence_for_each_request(inbox: Inbox, site: Site) -> None:
    await site.write("sys/mounts/old", type="kv", options={"version": "1"})
    await subscribe(site, "chat", format="slack")
    value = {"data": {"a": "b"}}
    settings = {"max_versions": 2, "custom_metadata": {"a": "b"}}
    pending = {"text": "b", "stages": ["AWSPENDING"]}
    requests = [
        ("update", "secret/data/db", value, "`secret/db` was written (version 1)."),
        ("update", "secret/metadata/db", settings, "`secret/db` has new settings."),
        ("patch", "secret/data/db", value, "`secret/db` was patched (version 2)."),
        ("update", "secret/data/db", value, "`secret/db` was written (version 3)."),
        ("delete", "secret/data/db", {}, "version 3 of `secret/db` was deleted."),
        ("update", "secret/undelete/db", {"versions": [3]}, "version 3 of `secret/db` was undeleted."),
        ("update", "secret/destroy/db", {"versions": [2, 3]}, "versions 2, 3 of `secret/db` were destroyed."),
        ("update", "secret/data/db", value, "`secret/db` was written (version 4)."),
        ("update", "secret/data/db", pending, "`secret/db` was written (version 5; the served value is unchanged)."),
        ("delete", "secret/metadata/db", {}, "`secret/db` was deleted with all its versions."),
        ("update", "secret/config", {"max_versions": 5}, "`secret/` has new settings."),
        ("update", "old/a/b", {"a": "b"}, "`old/a/b` was written."),
        ("delete", "old/a/b", {}, "`old/a/b` was deleted."),
    ]  # fmt: skip
    for operation, path, data, sentence in requests:
        await ask(site, operation, path, **data)
        assert (await take(inbox, 1))["chat"] == [sentence]


@notified()
async def test_chat_gets_the_best_event_that_its_owner_may_see(inbox: Inbox, site: Site) -> None:
    await put(site, "db")
    await subscribe(await create_user(site, "ann", MANAGE + STREAM + grant("secret/data/*")), "chat", format="slack")
    await subscribe(site)
    await ask(site, "delete", "secret/metadata/db")
    found = await take(inbox)
    assert found["chat"] == ["`secret/db` has no readable current version any more."]
    assert pick(found["app"], "type") == ["kv-v2/destroy", "kv-v2/data-delete", "kv-v2/metadata-delete"]


@notified()
async def test_rotation_changes_the_served_value_once(inbox: Inbox, site: Site) -> None:
    await put(site, "db")
    await site.write("secret/rotators/default", type="password")
    await subscribe(site, types=["kv-v2/data-*"])
    await subscribe(site, "chat", types=["kv-v2/data-*"], format="slack")
    await site.write("secret/rotation/db", after_days=30)
    found = await take(inbox, 60)
    assert pick(found["app"], "value_changed", "current_version", "added_version") == ["false 1 2", "true 2 -"]
    assert found["chat"][1] == "`secret/db` now serves version 2."


@notified()
async def test_change_of_reason_is_one_sentence_with_the_issuers_name(inbox: Inbox, site: Site) -> None:
    await add_issuer(site, 20, issuer_name="shop-ca")
    await subscribe(site, types=["attention/*"])
    await subscribe(site, "chat", types=["attention/*"], format="slack")
    await take(inbox)
    found = await skip_days(inbox, site, 21)
    (sentence,) = found["chat"]
    assert sentence.startswith("`shop-ca` in `pki/` needs attention (issuer, expired, due ")
    expected = ["attention/removed expiring expired shop-ca", "attention/added expired - shop-ca"]
    assert pick(found["app"], "type", "reason", "remaining_reason", "name") == expected
    await ask(site, "delete", "pki/issuer/shop-ca")
    assert ["no longer" in sentence for sentence in (await skip_days(inbox, site, 0))["chat"]] == [True]


@notified()
async def test_reminders_arrive_once_and_only_where_they_are_named(inbox: Inbox, site: Site) -> None:
    await add_issuer(site, 20)
    await subscribe(site, types=["expiry/*"])
    await subscribe(site, "chat", types=["attention/*", "expiry/*"], format="slack")
    await subscribe(site, "all", types=["*"])
    await subscribe(site, "unfiltered")
    assert (await take(inbox)).keys() == {"chat", "all", "unfiltered"}
    assert await skip_days(inbox, site, 12.9) == {}
    found = await skip_days(inbox, site, 0.2)
    assert found.keys() == {"app", "chat"}
    assert pick(found["app"], "type", "days", "name") == ["expiry/reminder 7 Shop CA"]
    assert found["chat"][0].startswith("`Shop CA` in `pki/` expires within 7 days (issuer, due ")
    site.cluster.crash()
    await site.cluster.start()
    await site.cluster.unseal()
    assert await skip_days(inbox, site, 5.8) == {}
    assert pick((await skip_days(inbox, site, 0.2))["app"], "days") == ["1"]
    assert await skip_days(inbox, site, 0) == {}
    assert "app" not in await skip_days(inbox, site, 2)


@notified()
async def test_expiry_that_is_found_late_is_one_message(inbox: Inbox, site: Site) -> None:
    await add_issuer(site, 3)
    await subscribe(site, types=["expiry/*"])
    await subscribe(site, "both", types=["attention/*", "expiry/*"])
    found = await take(inbox, 2 * SURVEY_S)
    assert (pick(found["app"], "type"), pick(found["both"], "type")) == (["expiry/reminder"], ["attention/added"])


@notified()
async def test_postponed_expiry_has_its_own_reminders(inbox: Inbox, site: Site) -> None:
    async def expire_in(days: int) -> None:
        now = site.cluster.running_node().base.runtime.now()
        await site.write("secret/attributes/db", version=1, expires=(now + timedelta(days=days)).isoformat())

    await put(site, "db")
    await expire_in(3)
    await subscribe(site, types=["expiry/*"])
    assert pick((await take(inbox))["app"], "days") == ["7"]
    await expire_in(20)
    assert await skip_days(inbox, site, 2.5) == {}
    assert pick((await skip_days(inbox, site, 11))["app"], "days") == ["7"]


@notified()
async def test_managed_certificate_is_announced_with_each_version(inbox: Inbox, site: Site) -> None:
    await site.write("sys/mounts/pki", type="pki")
    await subscribe(site, types=["pki/*"])
    await subscribe(site, "unfiltered")
    await site.write("pki/managed/certificates/web", issuer="self", subject="CN=web", key_type="ec", months=3)
    await site.write("pki/managed/policies/web", renewed_days_before=40)
    assert pick((await take(inbox))["app"], "current_version") == ["1"]
    site.cluster.clock_error_s += 60 * DAY_S
    found = await take(inbox, 400)
    assert pick(found.pop("app"), "type", "path", "current_version") == ["pki/renew pki/managed/certificates/web 2"]
    assert not any(one["type"] == "pki/renew" for one in found["unfiltered"])
    await ask(site, "delete", "pki/managed/certificates/web")
    assert "app" not in await take(inbox)


class Engine(NamedTuple):
    create: Callable[[], Any]
    config_path: str
    config: dict[str, str]
    role_path: str
    role: dict[str, str]
    credentials_path: str


ENGINES = {
    "database": Engine(
        lambda: DatabaseEngine(Connections({"fake": FakeDriver()})),
        "config/db",
        {"plugin_name": "fake", "connection_url": "fake://db", "username": "admin", "allowed_roles": "*"},
        "static-roles/app",
        {"db_name": "db"},
        "static-creds/app",
    ),
    "ldap": Engine(
        lambda: LdapEngine(FakeDirectory()),
        "config",
        {"url": "ldaps://ldap.test", "binddn": "cn=admin", "bindpass": "first", "userattr": "uid"},
        "static-role/team/app",
        {},
        "static-cred/team/app",
    ),
    "aws": Engine(
        lambda: AwsEngine(FakeAws()),
        "config/root",
        {"access_key": "AKIAEXAMPLE", "secret_key": "first"},
        "static-roles/app",
        {},
        "static-creds/app",
    ),
}


@pytest.mark.parametrize("name", ENGINES)
def test_static_role_is_announced_with_each_new_password(name: str) -> None:
    engine = ENGINES[name]
    path = f"accounts/{engine.credentials_path}"

    async def check(inbox: Inbox, site: Site) -> None:
        await site.write("sys/mounts/accounts", type=name)
        await site.write(f"accounts/{engine.config_path}", **engine.config)
        await subscribe(
            await create_user(site, "ann", MANAGE + STREAM + grant(path)), types=[f"{name}/*"], paths=[path]
        )
        other = await create_user(site, "bob", MANAGE + STREAM + grant("accounts/roles/*"))
        await subscribe(other, "hidden", types=[f"{name}/*"])
        await subscribe(site, "secrets", types=["*e"], paths=["accounts/*"])
        await site.write(f"accounts/{engine.role_path}", username="app", rotation_period="2m", **engine.role)
        await site.write(f"accounts/{engine.role_path}", rotation_period="3m")
        assert pick((await take(inbox))["app"], "type", "path") == [f"{name}/rotate {path}"]
        found = await take(inbox, 300)
        assert pick(found["app"], "type", "value_changed") == [f"{name}/rotate true"]
        credentials = await ask(site, "read", path)
        assert (credentials.get("password") or credentials["secret_key"]) not in repr(found)
        assert found.keys() == {"app"}
        await ask(site, "delete", "sys/mounts/accounts")
        assert {name: pick(messages, "type") for name, messages in (await take(inbox)).items() if name != "hidden"} == {
            "app": ["gap"]
        }

    run_notified(check, method=engine.create)


def test_secondary_announces_a_rotation_once_it_serves_the_new_password() -> None:
    engine = ENGINES["database"]
    path = f"accounts/{engine.credentials_path}"

    async def check(inbox: Inbox, london: Site, paris: Site) -> None:
        async def redeploy(*arguments: Any) -> Result:
            deployed.append((await ask(paris, "read", path))["password"])
            return await inbox.exchange(*arguments)

        deployed: list[str] = []
        await london.write("sys/mounts/accounts", type="database")
        await london.write(f"accounts/{engine.config_path}", **engine.config)
        await london.write(f"accounts/{engine.role_path}", username="app", rotation_period="1h", **engine.role)
        await paris.follow(london, PERFORMANCE)
        await allow(paris)
        await subscribe(paris, types=["database/rotate"])
        with mock.patch.object(transport, "exchange", redeploy):
            await london.write("accounts/rotate-role/app")
            assert pick((await take(inbox))["app"], "type") == ["database/rotate"]
        assert deployed == [(await ask(london, "read", path))["password"]]

    run_notified(check, 2, method=engine.create)


@notified(3, as_members=True)
async def test_next_leader_sends_a_waiting_reminder_once(inbox: Inbox, leader: Site, *_others: Site) -> None:
    await add_issuer(leader, 3)
    inbox.failing.add("app")
    await subscribe(leader, types=["expiry/*"])
    await asyncio.sleep(5)
    leader.cluster.crash()
    inbox.failing.clear()
    assert await inbox.take(SURVEY_S) == [mock.ANY]
    assert len({attempt.headers["webhook-id"] for attempt in inbox.attempts}) == 1


@notified()
async def test_waiting_request_is_announced_once_to_those_who_name_its_type(inbox: Inbox, site: Site) -> None:
    group = 'control_group = { factor "ops" { identity { group_names = ["ops"] approvals = 1 } } }'
    await site.write("sys/policies/acl/ask", policy=f'path "secret/*" {{ capabilities = ["create"] {group} }}')
    await site.write("sys/auth/approle", type="approle")
    await site.write("auth/approle/role/ada", role_id="ada", token_policies="ask")
    login = {"role_id": "ada", "secret_id": (await site.write("auth/approle/role/ada/secret-id"))["secret_id"]}
    token = (await site.cluster.request("update", "auth/approle/login", login)).auth["client_token"]
    await subscribe(
        await create_user(site, "owner", MANAGE + STREAM + grant("secret/data/prod/*")), types=["approval/*"]
    )
    await subscribe(site, "chat", types=["approval/request"], paths=["secret/prod/*"], format="slack")
    await subscribe(site, "changes", types=["*"])

    await site.cluster.request("update", "sys/wrapping/wrap", {"a": "1"}, token=site.token, wrap_ttl_s=60)
    for name in ("other", "prod/db"):
        held = await site.cluster.request("update", f"secret/data/{name}", {"data": {"a": "1"}}, token=token)
    explanation = {"accessor": held.wrap_info["accessor"], "reason": "why"}
    await site.cluster.request("update", "sys/control-group/own/reason", explanation, token=token)

    found = await take(inbox)
    assert pick(found.pop("app"), "type", "path", "request_operation") == [
        "approval/request secret/data/prod/db update"
    ]
    assert found == {
        "chat": ["a request to update `secret/data/prod/db` waits for approval. See `holdfast request list`."]
    }
