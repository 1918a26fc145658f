"""A plain `unsent apply` gives nobody access, and ends only what someone deliberately ended."""

from typing import Any

import pytest
from support.node.core_node import CoreNode
from support.node.failover import Failover
from support.node.jobs import LeaderJobs

from holdfast.core.leases import store as leases
from holdfast.core.leases.entries import LeaseEntry, LeaseState
from holdfast.proto.errors import FailedPrecondition, HoldfastError, InvalidArgument
from holdfast.storage.transaction import Transaction

ACCESS_KEY = {"policies": ["default"], "ttl": "1h", "all_regions": True, "no_parent": True}
DENY = 'path "secret/data/x" { capabilities = ["deny"] }'


async def write(node: CoreNode, path: str, /, **data: Any) -> Any:
    node.time += 0.01
    return await node.ask("update", path, data)


async def succeeds(node: CoreNode, operation: str, path: str, /, **data: Any) -> bool:
    try:
        await node.ask(operation, path, data)
    except HoldfastError:
        return False
    return True


async def is_valid(node: CoreNode, token: dict[str, Any]) -> bool:
    return await succeeds(node, "update", "auth/token/lookup-accessor", accessor=token["accessor"])


async def list_rows(sites: Failover, path: str = "") -> list[dict[str, Any]]:
    return (await sites.unsent.list_changes(path)).changes


async def start_with_leased_certificates() -> Failover:
    sites = await Failover.start()
    await write(sites.london, "sys/mounts/pki", type="pki")
    await write(sites.london, "pki/root/generate/internal", common_name="ca", key_type="ec", ttl="72h")
    await write(sites.london, "pki/roles/web", allow_any_name=True, key_type="ec", ttl="24h", generate_lease=True)
    return sites


async def test_expiry_is_never_repeated() -> None:
    sites = await Failover.start()
    token = await sites.london.auth("auth/token/create", {"ttl": "1m"})
    await sites.promote()
    await write(sites.paris, "auth/token/renew-accessor", accessor=token["accessor"], increment="1h")
    sites.london.time += 60
    await write(sites.london, "auth/token/tidy")
    assert await sites.listed() == {}
    await sites.unsent.apply(force=True)
    assert await is_valid(sites.paris, token)


@pytest.mark.parametrize("is_marked", [False, True])
async def test_expired_lease_is_not_revoked(is_marked: bool) -> None:
    async def change(*steps: tuple[Any, LeaseState]) -> None:
        txn = Transaction(sites.london.consensus, sites.london.barrier)
        mount = dict.fromkeys(("mount", "mount_type", "mount_path", "mount_view", "tokens"), "db")
        for step, state in steps:
            lease = LeaseEntry(
                id="db/a", issued=now, due=now, ttl_s=1, first_ttl_s=1, max_ttl_s=9, state=state, **mount
            )
            step(txn.view(leases.LEASES_PREFIX), lease)
        await sites.london.consensus.propose(txn.batch(), timeout_s=1)

    sites = await Failover.start()
    now = sites.london.runtime.now()
    await change((leases.add, LeaseState.HELD))
    await sites.promote()
    await change((leases.add if is_marked else leases.remove, LeaseState.REVOKING))
    assert await sites.listed() == {}


@pytest.mark.parametrize("is_revoked", [False, True])
async def test_leased_certificate_is_not_revoked_because_its_token_expired(is_revoked: bool) -> None:
    sites = await start_with_leased_certificates()
    london, paris = sites.london, sites.paris
    token = await london.auth("auth/token/create", {"ttl": "1m"})
    issued = await london.ask("update", "pki/issue/web", {"common_name": "web"}, token=token["client_token"])
    await sites.promote()
    await write(paris, "auth/token/renew-accessor", accessor=token["accessor"], increment="1h")
    if is_revoked:
        await write(london, "sys/leases/revoke-prefix/pki")
    jobs = LeaderJobs(london, london.engines)
    await jobs.expire_leases()
    jobs.advance(70)
    await jobs.expire_leases()
    path = f"pki/cert/{issued['serial_number']}"
    assert (await london.ask("read", path))["revocation_time"]
    await sites.unsent.apply()
    assert bool((await paris.ask("read", path))["revocation_time"]) == is_revoked


async def test_lease_is_not_listed_again_once_the_primary_has_revoked_it() -> None:
    sites = await start_with_leased_certificates()
    await write(sites.london, "pki/issue/web", common_name="web")
    await sites.promote()
    [name] = (await sites.london.ask("list", "sys/leases/lookup/pki/issue/web"))["keys"]
    await write(sites.london, "sys/leases/revoke", lease_id=f"pki/issue/web/{name}", sync=False)
    assert [row["kind"] for row in (await sites.unsent.apply()).applied] == ["lease"]
    await LeaderJobs(sites.paris, sites.paris.engines).expire_leases()
    assert not await succeeds(sites.paris, "list", "sys/leases/lookup/pki/issue/web")
    assert await sites.listed() == {}


@pytest.mark.parametrize("knows_endings", [True, False])
async def test_revocations_are_repeated_only_if_their_kind_is_known(knows_endings: bool) -> None:
    sites = await Failover.start()
    london, paris = sites.london, sites.paris
    token = await london.auth("auth/token/create", {"ttl": "1h"})
    key, kept_key = [await write(london, "auth/token/access-key", **ACCESS_KEY) for _ in range(2)]
    await write(london, "sys/auth/approle", type="approle")
    await write(london, "auth/approle/role/web", role_id="web")
    secret_id = (await write(london, "auth/approle/role/web/secret-id"))["secret_id"]
    await sites.promote()
    for revoked in (token, key):
        await write(london, "auth/token/revoke-accessor", accessor=revoked["accessor"])
    await write(london, "auth/approle/role/web/secret-id/destroy", secret_id=secret_id)
    await write(paris, "auth/token/renew-accessor", accessor=token["accessor"])

    async def probe() -> list[bool]:
        logs_in = await succeeds(paris, "update", "auth/approle/login", role_id="web", secret_id=secret_id)
        return [await is_valid(paris, token), await is_valid(paris, key), logs_in]

    sites.knows_endings = knows_endings
    result = await sites.unsent.apply()
    assert await probe() == [not knows_endings] * 3
    assert [row["reason"].startswith("undecided") for row in result.skipped] == [True] * (0 if knows_endings else 3)
    assert not (await sites.unsent.apply(force=True)).remaining
    assert await probe() == [False] * 3
    assert await is_valid(paris, kept_key)


@pytest.mark.parametrize("knows_endings", [True, False])
async def test_children_are_detached_even_if_the_primary_renewed_or_created_them(knows_endings: bool) -> None:
    sites = await Failover.start()
    parent = await sites.london.auth("auth/token/create")
    renewed = await sites.london.auth("auth/token/create", {"ttl": "1h"}, token=parent["client_token"])
    await sites.promote()
    await write(sites.london, "auth/token/revoke-orphan", token=parent["client_token"])
    await write(sites.paris, "auth/token/renew-accessor", accessor=renewed["accessor"])
    created = await sites.paris.auth("auth/token/create", token=parent["client_token"])
    sites.knows_endings = knows_endings
    await sites.unsent.apply(f"auth/token/accessors/{parent['accessor']}", force=not knows_endings)
    assert [await is_valid(sites.paris, token) for token in (parent, renewed, created)] == [False, True, True]


@pytest.mark.parametrize("decision", ["force", "skip"])
async def test_secret_waits_for_an_undecided_change_of_access(decision: str) -> None:
    sites = await Failover.start()
    london = sites.london
    for namespace in ("team", "other"):
        await write(london, f"sys/namespaces/{namespace}")
        await write(london, f"{namespace}/sys/mounts/kv", type="kv", options={"version": "2"})
    await sites.promote()
    await london.auth("auth/token/create")
    for namespace in ("team", "other"):
        await write(london, f"{namespace}/kv/data/x", data={"v": "1"})
    await write(london, "team/sys/policies/acl/staff", policy=DENY)
    result = await sites.unsent.apply()
    assert ([row["path"] for row in result.applied], result.remaining) == (["other/kv/x"], 3)

    ids = [row["id"] for row in result.skipped if row["kind"] != "secret"]
    await (sites.unsent.apply(ids=ids, force=True) if decision == "force" else sites.unsent.apply(skip=ids))
    assert not (await sites.unsent.apply()).remaining
    assert await succeeds(sites.paris, "read", "team/kv/data/x")
    assert await succeeds(sites.paris, "read", "team/sys/policies/acl/staff") == (decision == "force")


async def test_selected_secret_waits_for_a_revocation_that_is_not_selected() -> None:
    sites = await Failover.start()
    leaked = await sites.london.auth("auth/token/create")
    await sites.promote()
    await write(sites.london, "auth/token/revoke-accessor", accessor=leaked["accessor"])
    await write(sites.london, "secret/data/x", data={"v": "1"})
    assert [row["status"] for row in await list_rows(sites)] == ["pending", "pending"]
    assert not (await sites.unsent.apply("secret")).applied
    assert not (await sites.unsent.apply()).remaining


@pytest.mark.parametrize("version", ["1", "2"])
async def test_applied_secret_that_the_primary_deletes_stays_deleted(version: str) -> None:
    sites = await Failover.start()
    await write(sites.london, "sys/mounts/kv", type="kv", options={"version": version})
    data, metadata = ("kv/x", "kv/x") if version == "1" else ("kv/data/x", "kv/metadata/x")
    await sites.promote()
    await write(sites.london, data, data={"v": "1"})
    assert (await sites.unsent.apply()).applied
    await sites.paris.ask("delete", metadata)
    await sites.unsent.apply()
    assert not await succeeds(sites.paris, "read", data)


async def test_skipped_row_is_selected_only_by_its_id_until_the_decisions_are_pruned() -> None:
    sites = await Failover.start()
    await sites.promote()
    for name in "ab":
        await write(sites.london, f"sys/policies/acl/{name}", policy=DENY)
    ids = [row["id"] for row in await list_rows(sites)]
    assert not (await sites.unsent.apply("sys/policies", force=True, skip=ids)).applied
    assert not (await sites.unsent.apply("sys/policies", force=True)).applied
    assert (await sites.unsent.apply(ids=ids[:1], force=True)).applied
    assert await sites.listed() == {"sys/policies/acl/b": "write skipped"}
    await sites.unsent.prune_decisions()
    assert await sites.listed() == {"sys/policies/acl/b": "write conflict"}


@pytest.mark.parametrize(
    ("path", "data", "action", "effect"),
    [
        ("destroy", {"versions": [1]}, "delete", "destroys version 1; adds version 2"),
        ("delete", {"versions": [1]}, "delete", "deletes version 1; adds version 2"),
        ("metadata", {"max_versions": 5}, "write", "changes its settings; adds version 2"),
    ],
)
async def test_secret_with_more_than_new_versions_is_a_conflict(path: str, data: Any, action: str, effect: str) -> None:
    sites = await Failover.start()
    await write(sites.london, "secret/data/x", data={"v": "1"})
    await sites.promote()
    await write(sites.london, "secret/data/x", data={"v": "2"})
    await write(sites.london, f"secret/{path}/x", **data)
    result = await sites.unsent.apply()
    assert not result.applied
    assert [(row["action"], row["effect"]) for row in result.skipped] == [(action, effect)]


@pytest.mark.parametrize("is_shared", [False, True])
async def test_key_version_is_added_only_for_decryption(is_shared: bool) -> None:
    sites = await Failover.start()
    await write(sites.london, "sys/mounts/transit", type="transit")
    if is_shared:
        await write(sites.london, "transit/keys/k")
    await sites.promote()
    await write(sites.london, "transit/keys/k/rotate" if is_shared else "transit/keys/k")
    unsent = await write(sites.london, "transit/encrypt/k", plaintext="aGk=")
    assert not (await sites.unsent.apply()).remaining
    assert (await write(sites.paris, "transit/decrypt/k", ciphertext=unsent["ciphertext"]))["plaintext"] == "aGk="
    assert (await write(sites.paris, "transit/encrypt/k", plaintext="aGk="))["key_version"] > unsent["key_version"]
    with pytest.raises((FailedPrecondition, InvalidArgument)):
        await write(sites.paris, "transit/encrypt/k", plaintext="aGk=", key_version=unsent["key_version"])
