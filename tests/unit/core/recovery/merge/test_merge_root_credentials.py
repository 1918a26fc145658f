"""Whichever cluster rotated a root credential, `unsent apply` does not lose it."""

from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from support.node.failover import Failover
from support.samples.database import FakeDriver
from support.samples.gcp import credentials

from holdfast.core.plugin.side_effects import NothingDone
from holdfast.engines.aws import AwsEngine
from holdfast.engines.database import DatabaseEngine
from holdfast.engines.database.drivers import Connections
from holdfast.engines.gcp import GcpEngine
from holdfast.engines.ldap import LdapEngine
from holdfast.engines.rabbitmq import RabbitmqEngine
from holdfast.proto.errors import FailedPrecondition, HoldfastError

CONNECTION = "database/config/db"
ROTATE = "database/rotate-root/db"


class CheckingDriver(FakeDriver):
    async def run(self, target: Any, texts: Any, until: Any) -> None:
        if self.users["root"] not in target.passwords:
            raise NothingDone(FailedPrecondition("the password is wrong"))
        await super().run(target, texts, until)


async def start() -> Failover:
    driver = CheckingDriver()
    driver.users["root"] = "first"
    sites = await Failover.start(DatabaseEngine(Connections({"fake-database-plugin": driver})))
    await sites.london.ask("update", "sys/mounts/database", {"type": "database"})
    login = {"connection_url": "{{username}}:{{password}}@db", "username": "root", "password": "first"}
    await sites.london.ask("update", CONNECTION, {"plugin_name": "fake-database-plugin", **login})
    await sites.promote()
    return sites


async def logs_in(sites: Failover) -> bool:
    try:
        await sites.paris.ask("update", CONNECTION, {"verify_connection": True})
    except HoldfastError:
        return False
    return True


async def test_password_that_the_primary_rotated_survives_force_and_a_wrong_choice() -> None:
    sites = await start()
    await sites.london.ask("update", CONNECTION, {"allowed_roles": "*"})
    await sites.paris.ask("update", ROTATE)
    for path in ("", "database", CONNECTION):
        await sites.unsent.apply(path, force=True)
    assert await logs_in(sites)
    assert await sites.listed() == {CONNECTION: "write blocked"}
    for _ in range(2):
        await sites.unsent.apply(f"{CONNECTION}/use-unsent", force=True)
    assert not await logs_in(sites)
    await sites.unsent.apply(f"{CONNECTION}/use-primary", force=True)
    assert await logs_in(sites)


async def test_unsent_password_is_chosen_and_no_choice_undoes_its_next_rotation() -> None:
    sites = await start()
    await sites.london.ask("update", ROTATE)
    await sites.unsent.apply(f"{CONNECTION}/use-unsent")
    assert not await logs_in(sites)
    await sites.unsent.apply(f"{CONNECTION}/use-unsent", force=True)
    assert await logs_in(sites)
    await sites.paris.ask("update", ROTATE)
    for path in ("", f"{CONNECTION}/use-unsent", f"{CONNECTION}/use-primary"):
        await sites.unsent.apply(path, force=True)
        assert await logs_in(sites)
    assert await sites.listed() == {}


async def test_settings_with_the_same_password_are_forced() -> None:
    sites = await start()
    await sites.london.ask("update", CONNECTION, {"allowed_roles": "*"})
    await sites.unsent.apply(force=True)
    assert list((await sites.paris.ask("read", CONNECTION))["allowed_roles"]) == ["*"]


@pytest.mark.parametrize(
    ("mount", "path", "field", "settings"),
    [
        ("mounts/aws", "aws/config/root", "access_key", {"secret_key": "secret"}),
        ("auth/aws", "auth/aws/config/client", "access_key", {"secret_key": "secret"}),
    ],
)
async def test_mounts_own_credential_is_not_forced(mount: str, path: str, field: str, settings: dict[str, Any]) -> None:
    sites = await Failover.start(AwsEngine())
    await sites.london.ask("update", f"sys/{mount}", {"type": mount.partition("/")[2]})
    await sites.promote()
    await sites.london.ask("update", path, {field: "LONDON", **settings})
    await sites.paris.ask("update", path, {field: "PARIS", **settings})
    await sites.unsent.apply(force=True)
    assert await sites.listed() == {path: "write blocked"}


async def test_password_that_holdfast_cannot_rotate_is_forced_like_any_setting() -> None:
    sites = await Failover.start(RabbitmqEngine())
    path = "rabbitmq/config/connection"
    settings = {"connection_uri": "https://127.0.0.1:1", "username": "root", "verify_connection": False}
    await sites.london.ask("update", "sys/mounts/rabbitmq", {"type": "rabbitmq"})
    await sites.london.ask("update", path, {"password": "first", **settings})
    await sites.promote()
    await sites.london.ask("update", path, {"password": "second", **settings})
    assert await sites.listed() == {path: "write conflict"}
    await sites.unsent.apply(force=True)
    assert await sites.listed() == {}


def ldap_login(name: str) -> dict[str, Any]:
    return {"url": "ldaps://127.0.0.1:1", "binddn": "cn=root", "bindpass": name, "userdn": "dc=example"}


def azure_login(name: str) -> dict[str, Any]:
    return {"tenant_id": "tenant", "resource": "https://127.0.0.1:1", "client_id": "client", "client_secret": name}


def google_login(name: str) -> dict[str, Any]:
    key = rsa.generate_private_key(65537, 2048).private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    return {"credentials": credentials(token_uri="https://127.0.0.1:1", private_key_id=name, private_key=key.decode())}


@pytest.mark.parametrize(
    ("mount", "login"),
    [
        ("mounts/ldap", ldap_login),
        ("auth/ldap", ldap_login),
        ("mounts/gcp", google_login),
        ("auth/gcp", google_login),
        ("auth/azure", azure_login),
    ],
)
async def test_untested_credential_needs_a_choice_that_can_be_undone(mount: str, login: Any) -> None:
    sites = await Failover.start(LdapEngine(), GcpEngine())
    path = f"{mount.removeprefix('mounts/')}/config"
    await sites.london.ask("update", f"sys/{mount}", {"type": mount.partition("/")[2]})
    await sites.promote()
    await sites.london.ask("update", path, login("london"))
    await sites.paris.ask("update", path, login("paris"))
    await sites.unsent.apply(force=True)
    assert await sites.listed() == {path: "write blocked"}
    await sites.unsent.apply(f"{path}/use-unsent", force=True)
    assert await sites.listed() == {}
    await sites.unsent.apply(f"{path}/use-primary", force=True)
    assert await sites.listed() == {path: "write blocked"}
