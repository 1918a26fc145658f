"""A new address of a database on another machine names its TLS mode."""

import pytest
from support.node.engines import database_node, rotation_node

from holdfast.engines.database.postgresql import PostgresDriver
from holdfast.engines.database.redis import RedisDriver
from holdfast.proto.errors import InvalidArgument

POSTGRESQL = "postgresql://{{username}}:{{password}}@%s/app"


def config(plugin: str, url: str) -> dict[str, object]:
    login = {"username": "admin", "password": "secret", "verify_connection": False}
    return {"plugin_name": f"{plugin}-database-plugin", "connection_url": url, **login}


@pytest.mark.parametrize(
    ("plugin", "url", "mode"),
    [
        ("postgresql", POSTGRESQL, "?sslmode=disable"),
        ("postgresql", "host=127.0.0.1,%s user={{username}} password={{password}}", " sslmode=verify-full"),
        ("mysql", "{{username}}:{{password}}@tcp(%s:3306)/", "?tls=true"),
        ("mongodb", "mongodb://{{username}}:{{password}}@%s:27017/admin", "?tls=false"),
    ],
)
async def test_a_remote_address_needs_a_mode(plugin: str, url: str, mode: str) -> None:
    node = await database_node(local=config(plugin, url % "localhost"), main=config(plugin, url % "db.example" + mode))
    for name in ("new", "local", "main"):
        with pytest.raises(InvalidArgument, match="names no TLS mode"):
            await node.ask("update", f"database/config/{name}", config(plugin, url % "db.example"))


async def test_a_stored_connection_without_a_mode_can_be_written_until_its_address_changes() -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(PostgresDriver, "lacks_tls_mode", lambda _self, _target: False)
        node = await database_node(main=config("postgresql", POSTGRESQL % "db.example"))
    await node.ask("update", "database/config/main", config("postgresql", POSTGRESQL % "db.example"))
    with pytest.raises(InvalidArgument, match="names no TLS mode"):
        await node.ask("update", "database/config/main", config("postgresql", POSTGRESQL % "other.example"))


@pytest.mark.parametrize("address", [{"hosts": "127.0.0.1,db-*"}, {"connection_url": POSTGRESQL % "db.example"}])
async def test_a_rotator_for_a_remote_address_needs_a_mode(address: dict[str, str]) -> None:
    node = await rotation_node(type="postgresql", hosts=["127.0.0.1"])
    with pytest.raises(InvalidArgument, match="names no TLS mode"):
        await node.ask("update", "secret/rotators/default", {"type": "postgresql", **address})


@pytest.mark.parametrize("mode", [{"tls": False}, {"insecure_tls": True}])
async def test_a_remote_redis_needs_a_mode(mode: dict[str, bool]) -> None:
    local = {"plugin_name": "redis-database-plugin", "host": "127.0.0.1", "port": 6379}
    local |= {"username": "admin", "password": "secret", "verify_connection": False}
    remote = {**local, "host": "cache.example"}
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(RedisDriver, "lacks_tls_mode", lambda _self, _config: False)
        node = await database_node(stored=remote)
    for name, data in (("stored", remote), ("local", local), ("main", remote | mode)):
        await node.ask("update", f"database/config/{name}", data)
    for name in ("new", "local", "stored"):
        with pytest.raises(InvalidArgument, match="names no TLS mode"):
            await node.ask("update", f"database/config/{name}", {**local, "host": "other.example"})
    with pytest.raises(InvalidArgument, match="names no TLS mode"):
        await node.ask("update", "database/config/empty", {**remote, "tls": ""})
