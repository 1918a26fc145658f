"""Takes random steps, and compares after each who can log in, renew, read and reach PostgreSQL with the model."""

import asyncio
import random
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from typing import Any
from unittest import mock

from support.account_histories.deployments import MANAGED, PASSWORD, Deployment
from support.account_histories.model import Alias, Entity, Model, Name, Token
from support.virtual.owner_logins import METHODS, Method

from holdfast.auth import kerberos, ldap
from holdfast.auth.common import ldap_renewal
from holdfast.auth.common.ldap_search import Person
from holdfast.core.plugin.internal.provider_accounts import ProviderAccount, ReportedAccount
from holdfast.proto.errors import FailedPrecondition, PermissionDenied, Unauthenticated

_TOKENS_MAX = 9
_SETTLE_S = 60
_REJECTIONS = (FailedPrecondition, PermissionDenied, Unauthenticated)

_POLICIES = {
    "login": """
        path "secret/data/handbook" { capabilities = ["read"] }
        path "database/creds/app" { capabilities = ["read"] }
        path "auth/token/create" { capabilities = ["update"] }
    """,
    "payroll": 'path "secret/data/payroll" { capabilities = ["read"] }',
}

(_USERPASS,) = (method for method in METHODS if method.name == "userpass")


class NotApplicable(Exception):
    """A step has nothing to work on."""


def _user(name: str) -> Method:
    return replace(_USERPASS, account=f"users/{name}", login=f"login/{name}", credentials=PASSWORD, settings=PASSWORD)


class History:
    """One history of an auth method's `ada`, the user `bob`, and a user whom Terraform manages."""

    def __init__(self, deployment: Deployment, method: Method, seed: int) -> None:
        self.counts = Counter[str]()
        self._deployment = deployment
        self._rng = random.Random(f"{method.name} {seed}")
        self._managed = Name(_user(MANAGED), is_managed=True, alias_name=MANAGED)
        self._model = Model([Name(method), Name(_user("bob")), self._managed])
        self._accessors: dict[str, str] = {}
        self._log: list[str] = []
        self._site = 0
        """The cluster that receives the operator's requests in this step."""

    async def run(self, steps: Sequence[Step] | int) -> None:
        """Take the given steps, or a number of random ones."""
        if isinstance(steps, int):
            weights = STEPS | ({History.reuse_name: 4} if self._model.names[0].is_in_directory else {})
            steps = self._rng.choices(list(weights), list(weights.values()), k=steps)
        with (
            mock.patch.object(ldap, "authenticate_user", self._look_up),
            mock.patch.object(kerberos, "look_up", self._look_up),
            mock.patch.object(ldap_renewal, "look_up", self._look_up),
        ):
            await self._take(steps)

    def _look_up(self, *_: object) -> Person:
        """Return the directory's `ada`, whose entry is newer than any removal."""
        account = ProviderAccount(id=str(self._model.names[0].holder), source="directory")
        return Person(
            "cn=ada", ("ops",), account=ReportedAccount(account=account, created=2**40, oldest_peer_created=1)
        )

    async def _take(self, steps: Sequence[Step]) -> None:
        await self._set_up()
        for step in steps:
            self._site = self._rng.randrange(self._deployment.sites)
            self._log.append(f"{step.__name__} at site {self._site}")
            try:
                await step(self)
            except NotApplicable:
                self._log.pop()
                continue
            self.counts[step.__name__] += 1
            await self._judge()

    async def _set_up(self) -> None:
        for name, policy in _POLICIES.items():
            await self._write(f"sys/policies/acl/{name}", policy=policy)
        for secret in ("handbook", "payroll"):
            await self._write(f"secret/data/{secret}", data={"value": "x"})
        for mount, method in {name.method.name: name.method for name in self._model.names}.items():
            await self._write(f"sys/auth/{mount}", type=mount)
            if mount in ("userpass", "ldap", "radius"):  # rejected logins would lock the user
                await self._write(f"sys/auth/{mount}/tune", user_lockout_config={"lockout_disable": True})
            for path, config in method.configs.items():
                has_policies = method.is_mapping and path == next(reversed(method.configs))
                await self._write(
                    f"auth/{mount}/{path}", **config, **{"token_policies": "login"} if has_policies else {}
                )
            if mount == "aws":  # by default, the alias is the role's random ID
                await self._write("auth/aws/config/identity", ec2_alias="instance_id")
            self._accessors[mount] = (await self._ask("read", f"sys/auth/{mount}"))["accessor"]
        for name in self._model.names:
            name.credentials = dict(name.method.credentials)
            if not name.is_managed:
                await self._write_account(name)
        await self._judge(login_chance=1)

    # --- the judge

    async def _judge(self, login_chance: float = 0.7) -> None:
        """A login creates an alias, so it is sometimes omitted: the next step then meets an account without one."""
        tokens = self._model.tokens
        for token in tokens:
            if token.site == self._site:  # the cluster that answered must not need any time
                await self._judge_reads(token)
        await self._wait_for_replication()
        for token in tokens:
            await self._judge_reads(token)
            self._expect(await self._renews(token), token.is_renewable, f"{token} renews")
        await self._judge_database()
        for name in self._model.names:
            if self._rng.random() < login_chance:
                await self._judge_login(name, self._rng.randrange(self._deployment.sites))
        while len(tokens) > _TOKENS_MAX:
            tokens.remove(self._rng.choice(tokens))

    async def _judge_reads(self, token: Token) -> None:
        for secret, is_granted in (("handbook", True), ("payroll", token.entity.is_privileged)):
            reads = await _succeeds(self._ask_as(token, "read", f"secret/data/{secret}"))
            self._expect(reads, token.is_valid and is_granted, f"{token} reads the {secret}")

    async def _renews(self, token: Token) -> bool:
        return await _succeeds(self._ask_as(token, "update", "auth/token/renew-self"))

    async def _judge_database(self) -> None:
        """Leases are revoked in the background."""
        for token in self._model.tokens:
            for _ in range(_SETTLE_S * 4):
                reaches = self._deployment.reaches_database(*token.database_user)
                if token.is_valid or not reaches:
                    break
                await asyncio.sleep(0.25)
            self._expect(reaches, token.is_valid, f"the lease of {token} reaches PostgreSQL")

    async def _judge_login(self, name: Name, site: int) -> None:
        path = f"auth/{name.method.name}/{name.method.login}"
        self._log.append(f"  login of {name.path} #{name.account} at site {site}")
        try:
            auth = (await self._deployment.request(site, "update", path, name.credentials, token="")).auth
        except _REJECTIONS:
            auth = None
        self._expect(auth is not None, self._model.can_log_in(name), f"{name.path} logs in")
        if auth is None:
            return
        if (entity := name.entity) is None:
            self._expect(auth["entity_id"] in self._model.seen_entity_ids, False, f"{name.path} inherits an entity")
            await self._wait_for_replication()
            entity = self._model.add_entity(auth["entity_id"])
            (alias,) = (await self._ask("read", f"identity/entity/id/{entity.id}"))["aliases"]
            name.alias, name.alias_name = (
                Alias(alias["id"], entity, name.identity),
                alias["name"],
            )
        self._expect(auth["entity_id"] == entity.id, True, f"{name.path} gets the entity of its alias")
        name.alias.last_holder = name.holder
        token = Token(auth["client_token"], site, name, name.account, entity, auth["token_type"], ("", ""), name.holder)
        if token.kind == "service" and self._rng.random() < 0.25:
            child = (await self._ask_as(token, "update", "auth/token/create")).auth
            token = replace(token, value=child["client_token"], kind="child")
        lease = (await self._ask_as(token, "read", "database/creds/app")).data
        token.database_user = lease["username"], lease["password"]
        await self._judge_reads(token)
        self._model.tokens.append(token)

    async def _wait_for_replication(self) -> None:
        if self._deployment.sites == 1:
            return
        marker = {"value": str(len(self._log))}
        await self._deployment.request(0, "update", "secret/data/marker", {"data": marker})
        async with asyncio.timeout(_SETTLE_S):
            while (await self._deployment.request(1, "read", "secret/data/marker")).data["data"] != marker:  # noqa: ASYNC110
                await asyncio.sleep(0.05)

    def _expect(self, observed: bool, expected: bool, claim: str) -> None:
        self.counts[f"judged {expected}"] += 1
        assert observed == expected, "\n".join((f"expected {expected}: {claim}. The history:", *self._log))

    # --- requests

    async def _ask(self, operation: str, path: str, /, **data: Any) -> Any:
        return (await self._deployment.request(self._site, operation, path, data)).data

    async def _write(self, path: str, /, **data: Any) -> Any:
        return await self._ask("update", path, **data)

    async def _ask_as(self, token: Token, operation: str, path: str) -> Any:
        return await self._deployment.request(token.site, operation, path, token=token.value)

    def _choose[T](self, candidates: Sequence[T], describe: Callable[[T], str]) -> T:
        if not candidates:
            raise NotApplicable
        chosen = self._rng.choice(candidates)
        self._log[-1] += f", {describe(chosen)}"
        return chosen

    def _choose_name(self, is_suitable: Callable[[Name], object]) -> Name:
        return self._choose([name for name in self._model.names if is_suitable(name)], lambda name: name.path)

    def _choose_entity(self, is_suitable: Callable[[Entity], object], *, or_deleted: bool = False) -> Entity:
        entities = self._model.entities if or_deleted else self._model.existing_entities
        suitable = [entity for entity in entities if is_suitable(entity)]
        in_use = [entity for entity in suitable if self._model.names_of(entity)]
        return self._choose(suitable + in_use * 3, lambda entity: f"entity {entity.id}")

    def _is_unmanaged(self, entity: Entity) -> bool:
        return self._managed not in self._model.names_of(entity)

    async def _write_account(self, name: Name) -> None:
        method = name.method
        settings = {**method.settings, method.policies_field: "login"}
        if method.name == "cert":
            settings["certificate"] = self._deployment.authority
        if name.is_user:
            name.credentials["password"] = settings["password"] = f"password {len(self._log)}"
        if not method.is_mapping:
            settings["token_type"] = self._rng.choice(("service", "service", "batch"))
        await self._write(name.path, **settings)
        if method.name == "approle":
            name.credentials["secret_id"] = (await self._write(f"{name.path}/secret-id"))["secret_id"]
        self._model.create_account(name)

    async def _delete_account(self, name: Name) -> None:
        await self._ask("delete", name.path)
        name.account = None

    # --- the steps

    async def create_or_update_account(self) -> None:
        """An update sets a new password, or issues a new secret ID."""
        await self._write_account(self._choose_name(lambda name: not name.is_managed))

    async def delete_account(self) -> None:
        await self._delete_account(self._choose_name(lambda name: name.account))

    async def recreate_account(self) -> None:
        name = self._choose_name(lambda name: not name.is_managed)
        await self._delete_account(name)
        await self._write_account(name)

    async def reuse_name(self) -> None:
        """The directory gives the name to another person."""
        self._choose_name(lambda name: name.is_in_directory).holder += 1

    async def grant_payroll(self) -> None:
        entity = self._choose_entity(lambda entity: not entity.is_privileged)
        if self._rng.random() < 0.5:
            await self._write(f"identity/entity/id/{entity.id}", policies=["payroll"])
        else:
            await self._write("identity/group", policies=["payroll"], member_entity_ids=[entity.id])
        entity.is_privileged = True

    async def rename_entity(self) -> None:
        entity = self._choose_entity(lambda _: True)
        await self._write(f"identity/entity/id/{entity.id}", name=f"renamed-{len(self._log)}")

    async def delete_entity(self) -> None:
        entity = self._choose_entity(self._is_unmanaged)
        await self._ask("delete", f"identity/entity/id/{entity.id}")
        self._model.delete_entity(entity)

    async def merge_entities(self) -> None:
        source = self._choose_entity(self._is_unmanaged)
        mounts = self._model.mounts_of(source)
        target = self._choose_entity(lambda other: other is not source and not mounts & self._model.mounts_of(other))
        try:
            await self._write("identity/entity/merge", from_entity_ids=[source.id], to_entity_id=target.id)
        except FailedPrecondition:
            self._expect(source.is_removed or target.is_removed, True, "a removal prevents the merge")
        else:
            self._expect(source.is_removed or target.is_removed, False, "a removal prevents the merge")
            self._model.merge(source, target)

    async def link_alias(self) -> None:
        name = self._choose_name(lambda name: name.alias_name and not name.is_managed)
        own = name.alias and name.alias.entity
        entity = self._choose_entity(lambda one: one is own or name.method.name not in self._model.mounts_of(one))
        place = {"name": name.alias_name, "mount_accessor": self._accessors[name.method.name]}
        written = await self._write("identity/entity-alias", canonical_id=entity.id, **place)
        name.alias = Alias(
            written["id"] if written else name.alias.id, entity, None, name.alias and name.alias.last_holder
        )

    async def rename_alias(self) -> None:
        name = self._choose_name(lambda name: name.alias and not name.is_managed)
        await self._write(f"identity/entity-alias/id/{name.alias.id}", name=f"nobody-{len(self._log)}")
        name.alias.entity.mounts_of_unused_aliases.add(name.method.name)
        name.alias = None

    async def delete_alias(self) -> None:
        name = self._choose_name(lambda name: name.alias and not name.is_managed)
        await self._ask("delete", f"identity/entity-alias/id/{name.alias.id}")
        name.alias = None

    async def remove_person(self) -> None:
        await self._remove(self._choose_entity(lambda entity: not entity.is_removed, or_deleted=True))

    async def remove_managed_person(self) -> None:
        await self._remove(self._choose_entity(lambda entity: not self._is_unmanaged(entity)))

    async def _remove(self, entity: Entity) -> None:
        await self._write("sys/person-removal/start", person=entity.id)
        self._model.remove(entity)

    async def restore_person(self) -> None:
        entity = self._choose_entity(lambda entity: entity.is_removed, or_deleted=True)
        await self._write("sys/person-removal/restore", person=entity.id)
        self._model.restore(entity)

    async def terraform_apply(self, *, replaces_user: bool = False) -> None:
        managed = self._managed
        terraform = self._deployment.terraform
        entity_id, alias_id = await terraform.apply(
            self._site, self._accessors["userpass"], replaces_user=replaces_user
        )
        if replaces_user:
            managed.account = None
        self._model.create_account(managed)
        if managed.alias is None:
            managed.alias = Alias(alias_id, self._model.add_entity(entity_id), None)
            managed.alias.entity.is_privileged = True
        self._expect(entity_id == managed.alias.entity.id, True, "Terraform keeps the entity")

    async def terraform_replace_user(self) -> None:
        await self.terraform_apply(replaces_user=True)

    async def terraform_destroy(self) -> None:
        if self._managed.alias is None:
            raise NotApplicable
        await self._deployment.terraform.destroy(self._site)
        self._managed.account = None
        entity, self._managed.alias = self._managed.alias.entity, None  # Terraform deletes the alias first
        self._model.delete_entity(entity)


async def _succeeds(request: Awaitable[object]) -> bool:
    try:
        await request
    except _REJECTIONS:
        return False
    return True


type Step = Callable[[History], Awaitable[None]]

STEPS: dict[Step, int] = {
    History.create_or_update_account: 3,
    History.delete_account: 2,
    History.recreate_account: 4,
    History.grant_payroll: 3,
    History.rename_entity: 1,
    History.delete_entity: 1,
    History.merge_entities: 2,
    History.link_alias: 2,
    History.rename_alias: 1,
    History.delete_alias: 1,
    History.remove_person: 2,
    History.remove_managed_person: 2,
    History.restore_person: 3,
    History.terraform_apply: 4,
    History.terraform_replace_user: 1,
    History.terraform_destroy: 1,
}
"""The steps and their weights."""
