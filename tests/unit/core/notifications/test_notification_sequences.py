"""After generated changes of users, roles, aliases, entities and policies, a real login judges whether messages flow.

They must flow exactly if that login has the owner's entity and could subscribe, and nothing final has happened.
"""

import random
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Any

import pytest
from support.node.subscriptions import SUBSCRIBE, grant
from support.virtual.notified_sites import MANAGE, SUBSCRIPTIONS, URL, Inbox, ask, put, run_notified
from support.virtual.owner_logins import METHODS, Holder, Method, below_level_8, replace_providers
from support.virtual.simulated_sites import Site

from holdfast.proto.errors import NotFound, PermissionDenied, Unauthenticated
from holdfast.server import plugins

APP = f"{SUBSCRIPTIONS}/app"
POLICIES = {"routes": MANAGE + SUBSCRIBE, "secrets": grant("secret/*")}
"""The first is the login's, and the second the entity's."""


class Owner:
    """One owner, the changes that can happen to it, and what they should mean."""

    def __init__(self, inbox: Inbox, site: Site, method: Method, count_provider_calls: Callable[[], int]) -> None:
        self.history: list[str] = []
        self._inbox = inbox
        self._site = site
        self._method = method
        self._count_provider_calls = count_provider_calls
        self._holder = Holder(site, method)
        self._has_ended = False
        self._owes_gap = False
        self._entity = ""
        self._alias: dict[str, Any] = {}

    async def start(self) -> None:
        await self._holder.enable()
        await self.subscribe_again()

    async def judge(self) -> None:
        calls = self._count_provider_calls()
        name = f"db-{len(self.history)}"
        await put(self._site, name)
        received = await self._inbox.take(1.5)
        is_sent = f"app kv-v2/data-write secret/data/{name}" in received
        assert self._count_provider_calls() == calls, "an outage of the provider must change nothing"
        assert is_sent == (await self._could_login_subscribe() and not self._has_ended), self.history
        has_gap = "app gap access" in received
        assert has_gap or not (is_sent and self._owes_gap), self.history
        self._owes_gap = not is_sent
        warnings = (await ask(self._site, "read", APP))["warnings"]
        assert bool(warnings) != is_sent, (warnings, self.history)
        assert any("have ended" in one for one in warnings) == self._has_ended, (warnings, self.history)

    async def _could_login_subscribe(self) -> bool:
        try:
            auth = await self._holder.log_in()
        except Unauthenticated, PermissionDenied:
            return False
        paths = ["sys/events/subscribe/kv-v2/data-write", "secret/data/db"]
        found = await Site(self._site.cluster, auth["client_token"], {}).write("sys/capabilities-self", paths=paths)
        return auth["entity_id"] == self._entity and "read" in found[paths[0]] and "subscribe" in found[paths[1]]

    async def subscribe_again(self) -> None:
        """Restore all access, and set the URL with a new login."""
        await self.write_policies()
        await self.write_account()
        for entity in await self._list_entities():
            await self._site.write(f"identity/entity/id/{entity}", disabled=False)
        auth = await self._holder.log_in()
        self._entity = auth["entity_id"]
        await self._write_entity(policies=["secrets"])
        (self._alias,) = (await ask(self._site, "read", f"identity/entity/id/{self._entity}"))["aliases"]
        owner = Site(self._site.cluster, auth["client_token"], {})
        await owner.write(APP, url=URL, types=["kv-v2/data-write"])
        await owner.write("auth/token/revoke-self")
        self._owes_gap &= self._has_ended  # otherwise, a gap was sent when a part of the access was lost
        self._has_ended = False

    async def subscribe_below_level_8(self) -> None:
        """Start again with a new auth mount, whose account, alias and subscription have no times."""
        await ask(self._site, "delete", f"sys/auth/{self._method.name}")
        self._has_ended = True
        with below_level_8():
            await self.start()

    async def _list_entities(self) -> Sequence[str]:
        return (await ask(self._site, "list", "identity/entity/id"))["keys"] if self._entity else ()

    async def write_policies(self) -> None:
        for name, text in POLICIES.items():
            await self._site.write(f"sys/policies/acl/{name}", policy=text)

    async def delete_logins_policy(self) -> None:
        await ask(self._site, "delete", "sys/policies/acl/routes")

    async def delete_entitys_policy(self) -> None:
        await ask(self._site, "delete", "sys/policies/acl/secrets")

    async def write_account(self) -> None:
        await self._holder.write_account("routes")

    async def narrow_account(self) -> None:
        await self._holder.write_account("other")

    async def delete_account(self) -> None:
        await ask(self._site, "delete", self._holder.account)
        self._has_ended |= not self._method.is_mapping

    async def recreate_account(self) -> None:
        await self.delete_account()
        await self.write_account()

    async def replace_credential(self) -> None:
        credentials = self._holder.credentials
        if self._method.name == "userpass":
            credentials["password"] += "!"
        await self.write_account()

    async def disable_entity(self) -> None:
        await self._write_entity(disabled=True)

    async def enable_entity(self) -> None:
        await self._write_entity(disabled=False)

    async def merge_entity(self) -> None:
        with suppress(NotFound):
            entity = await ask(self._site, "read", f"identity/entity/id/{self._entity}")
            survivor = (await self._site.write("identity/entity", disabled=entity["disabled"]))["id"]
            await self._site.write("identity/entity/merge", from_entity_ids=[self._entity], to_entity_id=survivor)
            self._entity = survivor

    async def describe_alias(self) -> None:
        await self._write_alias(custom_metadata={"step": str(len(self.history))}, canonical_id=self._entity)

    async def delete_entity(self) -> None:
        await ask(self._site, "delete", f"identity/entity/id/{self._entity}")
        self._has_ended = True

    async def delete_alias(self) -> None:
        await ask(self._site, "delete", f"identity/entity-alias/id/{self._alias['id']}")
        self._has_ended = True

    async def recreate_alias(self) -> None:
        if not self._has_ended:
            await self.delete_alias()
            place = {key: self._alias[key] for key in ("name", "mount_accessor")}
            await self._site.write("identity/entity-alias", canonical_id=self._entity, **place)

    async def move_alias_and_back(self) -> None:
        await self._write_alias(canonical_id=(await self._site.write("identity/entity"))["id"])
        await self._write_alias(canonical_id=self._entity)
        self._has_ended = True

    async def rename_alias_and_back(self) -> None:
        await self._write_alias(name="someone-else")
        await self._write_alias(name=self._alias["name"])
        self._has_ended = True

    async def _write_alias(self, **changes: Any) -> None:
        if not self._has_ended:
            await self._site.write(f"identity/entity-alias/id/{self._alias['id']}", **changes)

    async def _write_entity(self, **changes: Any) -> None:
        with suppress(NotFound):
            await self._site.write(f"identity/entity/id/{self._entity}", **changes)

    async def apply(self, change: Change) -> None:
        self.history.append(change.__name__)
        await change(self)


Change = Callable[[Owner], Awaitable[None]]

HARMLESS = (Owner.replace_credential, Owner.merge_entity, Owner.describe_alias)
SUSPENDING = (
    Owner.delete_logins_policy,
    Owner.delete_entitys_policy,
    Owner.narrow_account,
    Owner.disable_entity,
)
RESTORING = (Owner.write_policies, Owner.write_account, Owner.enable_entity)
FINAL = (
    Owner.recreate_account,
    Owner.delete_account,
    Owner.delete_entity,
    Owner.delete_alias,
    Owner.recreate_alias,
    Owner.move_alias_and_back,
    Owner.rename_alias_and_back,
)


def run_sequence(method: Method, changes: Sequence[Change]) -> None:
    async def test(inbox: Inbox, site: Site) -> None:
        owner = Owner(inbox, site, method, count_calls)
        await owner.start()
        await owner.judge()
        for change in changes:
            await owner.apply(change)
            await owner.judge()

    with replace_providers() as count_calls:
        run_notified(test, method=method.engine)


def generate(seed: str, subscribe: Change) -> list[Change]:
    """Each round has a new owner, some reversible changes, a final one, and attempts to revive the subscription."""
    rng = random.Random(seed)
    changes: list[Change] = []
    for final in rng.sample(FINAL, len(FINAL)):
        changes.append(subscribe)
        changes += rng.choices((*HARMLESS, *SUSPENDING, *RESTORING), k=rng.randrange(5))
        changes += [*rng.sample(RESTORING, rng.randrange(4)), final]
        changes += rng.choices((*RESTORING, *FINAL, *HARMLESS), k=rng.randrange(4))
    return changes


def by_name(methods: Sequence[Method]) -> Any:
    return pytest.mark.parametrize("method", methods, ids=lambda method: method.name)


def test_every_built_in_method_is_tested() -> None:
    assert {one.name for one in METHODS} == {plugin.type for plugin in plugins.load(()) if plugin.kind == "auth"}


@by_name(METHODS)
def test_subscription_from_below_level_8_works_until_its_account_is_recreated(method: Method) -> None:
    changes = [Owner.subscribe_below_level_8, Owner.replace_credential, Owner.recreate_account]
    run_sequence(method, [*changes, Owner.subscribe_again, Owner.recreate_account])


def test_every_change_has_its_result() -> None:
    changes: list[Change] = [*HARMLESS]
    for change in SUSPENDING:
        changes += [change, *RESTORING]
    for change in FINAL:
        changes += [change, Owner.write_account, Owner.subscribe_again]
    run_sequence(METHODS[1], changes)


@pytest.mark.exhaustive
@pytest.mark.parametrize("subscribe", [Owner.subscribe_again, Owner.subscribe_below_level_8])
@by_name(METHODS)
def test_generated_changes(method: Method, subscribe: Change) -> None:
    run_sequence(method, generate(f"{method.name} {subscribe.__name__}", subscribe))
