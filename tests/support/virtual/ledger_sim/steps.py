"""What clients and operators do between the runbooks."""

import asyncio
from contextlib import suppress

from cryptography import x509
from support.virtual.ledger_sim.ledger import REJECTIONS, Entry, World
from support.virtual.replication_sim.database import PLUGIN
from support.virtual.replication_sim.world import NotApplicable
from support.virtual.restored_sites import read
from support.virtual.simulated_sites import Site

TEXT = "aGk="
CARD = "4111-1111-1111-1111"
ACCOUNT = "db/static-roles/app"
KEY_TYPES = {"orders": "aes256-gcm96", "invoices": "chacha20-poly1305", "releases": "ed25519"}
ROTATING_KEY = "orders"
ROTATION_PERIOD_S = 3600
TRANSFORMATIONS = {
    "cards": {"type": "fpe", "template": "builtin/creditcardnumber", "tweak_source": "internal"},
    "vault": {"type": "tokenization"},
}


async def install(world: World, site: Site) -> None:
    for path, kind in (("transit", "transit"), ("transform", "transform"), ("pki", "pki"), ("db", "database")):
        await site.write(f"sys/mounts/{path}", type=kind)
    await site.write("pki/root/generate/internal", common_name="ca", key_type="ec", ttl="72h")
    await site.write("pki/roles/web", allow_any_name=True, key_type="ec", ttl="24h")
    for name in TRANSFORMATIONS:
        await site.write(f"transform/role/{name}", transformations=name)
    world.database.passwords["admin"] = "initial"
    login = {"username": "admin", "password": "initial", "connection_url": "{{username}}:{{password}}@db"}
    await site.write("db/config/main", plugin_name=PLUGIN, allowed_roles="*", **login)
    await site.write(ACCOUNT, db_name="main", username="app", rotation_period="720h")
    await read_password(world, site)
    await use_key(world, site, ROTATING_KEY)
    await site.write(f"transit/keys/{ROTATING_KEY}/config", auto_rotate_period=ROTATION_PERIOD_S)
    await world.access.install(site)


async def use_key(world: World, site: Site, name: str = "") -> Entry:
    name = name or world.rng.choices(list(KEY_TYPES), (3, 1, 1))[0]
    await site.write(f"transit/keys/{name}", type=KEY_TYPES[name])
    signs = name == "releases"
    if signs:
        output = await site.write(f"transit/sign/{name}", input=TEXT)
    else:
        output = await site.write(f"transit/encrypt/{name}", plaintext=TEXT)

    async def use(site: Site, name: str) -> bool:
        if signs:
            return (await site.write(f"transit/verify/{name}", input=TEXT, signature=output["signature"]))["valid"]
        return (await site.write(f"transit/decrypt/{name}", ciphertext=output["ciphertext"]))["plaintext"] == TEXT

    entry = Entry(
        kind="signature" if signs else "ciphertext",
        path=f"transit/keys/{name}",
        use=use,
        key=(await read(site, f"transit/versions/{name}/latest"))["id"][:24],
        version=output["key_version"],
        material=(await site.write(f"transit/hmac/{name}", input=TEXT))["hmac"],
    )
    return world.add(entry)


async def rotate_key(world: World, site: Site) -> Entry:
    path = (await use_key(world, site)).path
    await site.write(f"{path}/rotate")
    return await use_key(world, site, path.rpartition("/")[2])


async def let_time_pass(world: World, site: Site) -> None:
    """Move every clock past the period of the key that rotates by itself, and wait for the periodic task."""
    world.trace.add("an hour passes")
    world.counts["hours"] += 1
    for cluster in world.clusters:
        cluster.clock_error_s += ROTATION_PERIOD_S
    await asyncio.sleep(65)


async def retire_versions(world: World, site: Site) -> None:
    latest = await rotate_key(world, site)
    oldest = (await read(site, latest.path))["min_decryption_version"]
    number = world.rng.randint(oldest + 1, latest.version)
    way = world.rng.choice(("disable", "minimum", "trim"))
    world.trace.add(f"  {way}, before version {number}")
    async with world.retiring_versions(site, latest.path):
        if way == "disable":
            await site.write(f"{latest.path.replace('keys', 'versions')}/{number - 1}", enabled=False)
        else:
            await site.write(f"{latest.path}/config", min_decryption_version=number, min_encryption_version=number)
        if way == "trim":
            await site.write(f"{latest.path}/trim", min_available_version=number)


async def delete_key(world: World, site: Site) -> None:
    entry = await use_key(world, site)
    await site.write(f"{entry.path}/config", deletion_allowed=True)
    path = entry.path.replace("keys", "versions") if world.chance(0.3) else entry.path
    world.trace.add(f"  {path} is deleted")
    await site.cluster.request("delete", path, token=site.token)
    world.retired.add(entry.key)


async def encode(world: World, site: Site) -> None:
    name = world.rng.choice(list(TRANSFORMATIONS))
    path = f"transform/transformation/{name}"
    await site.write(path, allowed_roles="*", **TRANSFORMATIONS[name])
    encoded = (await site.write(f"transform/encode/{name}", value=CARD))["encoded_value"]

    async def use(site: Site, name: str) -> bool:
        return (await site.write(f"transform/decode/{name}", value=encoded))["decoded_value"] == CARD

    world.add(Entry(kind="encoded value", path=path, use=use))


async def issue_certificate(world: World, site: Site) -> None:
    issued = await site.write("pki/issue/web", common_name="web")
    certificate = x509.load_pem_x509_certificate(issued["certificate"].encode())

    async def use(site: Site, _name: str) -> bool:
        crl = x509.load_pem_x509_crl((await read(site, "pki/cert/crl"))["certificate"].encode())
        return crl.get_revoked_certificate_by_serial_number(certificate.serial_number) is None

    path = f"pki/cert/{issued['serial_number']}"
    world.add(Entry(kind="certificate", path=path, use=use, material=issued["certificate"]))


async def revoke_certificate(world: World, site: Site) -> None:
    entry = await world.choose(site, "certificate")
    await site.write("pki/revoke", certificate=entry.material)
    entry.is_retired = True


async def read_password(world: World, site: Site) -> None:
    password = (await read(site, "db/static-creds/app"))["password"]

    async def use(_site: Site, _name: str) -> bool:
        return world.database.passwords["app"] == password

    world.add(Entry(kind="password", path=ACCOUNT, use=use, material=password))


async def rotate_password(world: World, site: Site) -> None:
    world.retired.add(world.database.passwords["app"])
    await site.write("db/rotate-role/app")
    await read_password(world, site)


async def reset_leaked_password(world: World, site: Site) -> None:
    """An administrator replaces a rotated password in the database itself."""
    await rotate_password(world, site)
    world.retired.add(world.database.passwords["app"])
    world.database.passwords["app"] = world.unique("reset")


WEIGHTS = {
    use_key: 2,
    rotate_key: 4,
    retire_versions: 3,
    delete_key: 1,
    encode: 3,
    issue_certificate: 2,
    revoke_certificate: 2,
}


async def work(world: World, site: Site, count_max: int = 6) -> None:
    """Take random steps. A step with a disabled or deleted key is rejected."""
    for step in world.rng.choices(list(WEIGHTS), list(WEIGHTS.values()), k=world.rng.randint(1, count_max)):
        world.trace.add(f"{site.cluster}: {step.__name__}")
        with suppress(NotApplicable, *REJECTIONS):
            await step(world, site)
            world.counts[step.__name__] += 1
    await world.access.work(site)
