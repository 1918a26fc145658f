"""Whom `sys/person-removal` finds, and who may use it."""

from typing import Any

import pytest
from support.node.removals import REMOVAL, Company

from holdfast.core.identity import identity_prefix
from holdfast.core.mounts.scope import ROOT
from holdfast.core.removal import people
from holdfast.core.removal.scanning import Scanner
from holdfast.proto.errors import FailedPrecondition, Inconsistent, InvalidArgument, NotFound, PermissionDenied
from holdfast.storage.inconsistency import Inconsistency
from holdfast.storage.transaction import Transaction

ROUTES = ("search", "preview", "start", "restore")


async def matching_ids(company: Company, person: str, **more: str) -> list[str]:
    return [match["id"] for match in (await company.send("search", person, **more))["matches"]]


async def token_with(company: Company, policy: str) -> str:
    await company.node.ask("update", "sys/policies/acl/limited", {"policy": policy})
    return await company.node.token_by("auth/token/create", {"policies": ["limited"]})


async def test_person_is_found_by_each_whole_name_in_any_case() -> None:
    company = await Company.create()
    ann = (await company.hire("ann"))["entity_id"]
    await company.hire("anna")
    path = f"identity/entity/id/{ann}"
    await company.node.ask("update", path, {"name": "Ann Lee", "metadata": {"email": "a@example.com", "team": "shop"}})
    (alias,) = (await company.node.ask("read", path))["aliases"]
    for name in ("ann", " ANN\n", "ann lee", "A@Example.com", ann, alias["id"]):
        assert await matching_ids(company, name) == [ann]
    for name in ("an", "ann*", "shop", "example.com", ann[:8]):
        assert await matching_ids(company, name) == []
        with pytest.raises(NotFound):
            await company.send("start", name)


async def test_empty_name_matches_nobody() -> None:
    company = await Company.create()
    ann = await company.hire("ann")
    await company.node.ask("update", f"identity/entity/id/{ann['entity_id']}", {"metadata": {"email": "", "name": " "}})
    for route in ROUTES:
        for name in ("", " ", "\t\n", "\u00a0", None, []):
            with pytest.raises(InvalidArgument):
                await company.send(route, name)
    assert await company.accepts(ann["client_token"])


async def test_several_matches_are_listed_and_nothing_changes() -> None:
    company = await Company.create()
    await company.node.ask("update", "sys/auth/other", {"type": "userpass"})
    logins = [await company.hire("ann"), await company.hire("ann", "other")]
    matches = (await company.send("search", "ann"))["matches"]
    assert sorted(match["auth_methods"] for match in matches) == [["auth/other/"], ["auth/userpass/"]]
    with pytest.raises(FailedPrecondition, match="2 entities match") as rejected:
        await company.send("start", "ann")
    await company.run_jobs()
    for login in logins:
        assert login["entity_id"] in rejected.value.message
        assert await company.accepts(login["client_token"])


@pytest.mark.parametrize("route", ["preview", "start"])
async def test_name_that_moves_after_the_search_finds_its_new_entity(
    route: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    company = await Company.create()
    old = (await company.hire("ann"))["entity_id"]
    new = (await company.node.ask("update", "identity/entity", {"name": "other"}))["id"]
    (alias,) = (await company.node.ask("read", f"identity/entity/id/{old}"))["aliases"]

    async def search_then_move(*arguments: Any) -> people.Found:
        monkeypatch.undo()
        matches = await people.find_people(*arguments)
        await company.node.ask("update", f"identity/entity-alias/id/{alias['id']}", {"canonical_id": new})
        return matches

    monkeypatch.setattr(people, "find_people", search_then_move)
    assert (await company.send(route, "ann"))["person"]["id"] == new
    assert not (await company.node.ask("read", f"identity/entity/id/{old}"))["removed"]


async def test_large_entity_is_removed_and_keeps_its_separately_stored_groups() -> None:
    company = await Company.create()
    ann = (await company.hire("ann"))["entity_id"]
    path = f"identity/entity/id/{ann}"
    await company.node.ask("update", path, {"metadata": {f"note{number}": "x" * 500 for number in range(3)}})
    group = await company.node.ask("update", "identity/group", {"name": "shop", "member_entity_ids": [ann]})
    await company.send("start", "ann")
    entity = await company.node.ask("read", path)
    assert (entity["removed"], entity["group_ids"]) == (True, [group["id"]])


async def test_preview_lists_enabled_entities_with_a_similar_name_and_none_is_removed() -> None:
    company = await Company.create()
    await company.node.ask("update", "sys/auth/other", {"type": "userpass"})
    plain, by_email = await company.hire("ann"), await company.hire("u1", "other")
    first, second = plain["entity_id"], by_email["entity_id"]
    anna = (await company.hire("anna"))["entity_id"]
    for entity_id, email in ((second, "Ann@example.com"), (anna, "anna@example.com")):
        metadata = {"email": email, "name": ""}
        await company.node.ask("update", f"identity/entity/id/{entity_id}", {"metadata": metadata})

    async def similar_ids(person: str) -> list[str]:
        return [one["id"] for one in (await company.send("preview", person))["similar_entities"]]

    assert [await similar_ids(person) for person in (first, second, anna)] == [[second], [first], []]
    await company.remove("ann@example.com")
    assert await company.accepts(plain["client_token"])
    assert [await similar_ids(person) for person in (first, second)] == [[], [first]]


async def test_name_that_equals_an_id_does_not_block_that_entitys_removal() -> None:
    company = await Company.create()
    ann = (await company.hire("ann"))["entity_id"]
    await company.hire(ann)
    assert await matching_ids(company, ann) == [ann]


async def test_each_route_needs_sudo() -> None:
    company = await Company.create()
    ann = await company.hire("ann")
    token = await token_with(company, 'path "*" { capabilities = ["create", "read", "update", "list"] }')
    for route in ROUTES:
        with pytest.raises(PermissionDenied):
            await company.send(route, "ann", token=token)
    with pytest.raises(PermissionDenied):
        await company.status(ann["entity_id"], token=token)
    token = await token_with(company, f'path "{REMOVAL}/*" {{ capabilities = ["read", "update", "sudo"] }}')
    await company.send("preview", "ann", token=token)
    assert (await company.remove("ann", token=token))["state"] == "complete"


@pytest.mark.parametrize("rule", ["id/{id}", "name/{name}"])
async def test_rule_that_protects_an_entity_prevents_its_removal(rule: str) -> None:
    company = await Company.create()
    ann = await company.hire("ann")
    entity = await company.node.ask("read", f"identity/entity/id/{ann['entity_id']}")
    token = await token_with(
        company,
        f'path "{REMOVAL}/*" {{ capabilities = ["update", "sudo"] }}\n'
        f'path "identity/entity/{rule.format_map(entity)}" {{ capabilities = ["deny"] }}',
    )
    for route in ("preview", "start", "restore"):
        with pytest.raises(PermissionDenied):
            await company.send(route, "ann", token=token)
    assert await company.accepts(ann["client_token"])


async def test_caller_cannot_revoke_their_own_token() -> None:
    company = await Company.create()
    node = company.node
    ann = (await company.hire("ann"))["client_token"]
    await node.ask("update", "auth/token/roles/as", {"allowed_entity_aliases": "bot"})
    child = await node.token_by("auth/token/create", {"type": "batch"}, token=ann)
    as_another = await node.token_by("auth/token/create/as", {"entity_alias": "bot"}, token=ann)
    orphan = await node.token_by("auth/token/create-orphan", token=ann)
    for token in (ann, child, as_another):
        with pytest.raises(FailedPrecondition, match="yourself"):
            await company.send("start", "ann", token=token)
    with pytest.raises(FailedPrecondition, match="created your token"):
        await company.send("start", "ann", {"revoke_created": True}, token=orphan)
    assert await company.accepts(ann)


async def test_administrator_of_a_namespace_reaches_only_it_and_its_children() -> None:
    company = await Company.create()
    logins = {"": await company.hire("ann")}
    for parent, name in (("", "team"), ("team", "web"), ("", "team2")):
        await company.node.ask("update", f"sys/namespaces/{name}", namespace=parent)
        namespace = f"{parent}/{name}".strip("/")
        await company.set_up_logins(namespace=namespace)
        if name != "team":
            logins[namespace] = await company.hire("ann", namespace=namespace)
    boss = (await company.hire("boss", namespace="team"))["client_token"]
    assert len(await matching_ids(company, "ann")) == 3
    assert await matching_ids(company, "ann", token=boss, namespace="team") == [logins["team/web"]["entity_id"]]
    for outside in ("", "team2"):
        with pytest.raises(NotFound):
            await company.send("start", logins[outside]["entity_id"], token=boss, namespace="team")
        with pytest.raises(PermissionDenied):
            await company.send("start", "ann", token=boss, namespace=outside)
    with pytest.raises(FailedPrecondition, match="child namespace"):
        await company.send("start", "ann", token=boss, namespace="team")
    assert (await company.remove("ann", token=boss, namespace="team/web"))["revoked"]["tokens"] == 1
    valid = {name: await company.accepts(login["client_token"], namespace=name) for name, login in logins.items()}
    assert valid == {"": True, "team/web": False, "team2": True}


async def replace_record(company: Company, path: str, record: bytes | None) -> bytes | None:
    """Write or delete a stored record, and return the previous one."""
    txn = Transaction(company.node.consensus, company.node.barrier)
    previous = await txn.get(path)
    if record is None:
        txn.delete(path)
    else:
        txn.put(path, record)
    await company.node.consensus.propose(txn.batch(), timeout_s=1)
    return previous


def record_reports(company: Company, monkeypatch: pytest.MonkeyPatch) -> list[Inconsistency]:
    reports: list[Inconsistency] = []
    monkeypatch.setitem(vars(company.node.runtime), "on_inconsistent", reports.append)
    return reports


async def test_search_reports_a_damaged_entity(monkeypatch: pytest.MonkeyPatch) -> None:
    company = await Company.create()
    reports = record_reports(company, monkeypatch)
    path = f"{identity_prefix(ROOT)}/entity/{(await company.hire('bob'))['entity_id']}"
    await replace_record(company, path, b"damaged")
    with pytest.raises(Inconsistent, match="entity ID"):
        await company.send("search", "ann")
    assert [found.unusable for found in reports] == [path]


@pytest.mark.parametrize("is_deleted", [False, True])
async def test_entity_that_is_repaired_during_a_search_is_not_reported(
    is_deleted: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    company = await Company.create()
    ann = (await company.hire("ann"))["entity_id"]
    path = f"{identity_prefix(ROOT)}/entity/{(await company.hire('bob'))['entity_id']}"
    reports = record_reports(company, monkeypatch)
    intact = await replace_record(company, path, b"damaged")

    async def repair_after_the_page(scanner: Scanner, _records: int) -> None:
        if scanner.unreadable:
            await replace_record(company, path, None if is_deleted else intact)

    monkeypatch.setattr(Scanner, "count", repair_after_the_page)
    assert await matching_ids(company, "ann") == [ann]
    assert reports == []
