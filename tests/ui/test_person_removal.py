"""The removal of a person from their entity's page."""

import re
from typing import Any

import psycopg
import pytest
from playwright.sync_api import expect
from support.clients.browser import Api, Ui
from support.servers.postgres import CREATION, postgres

CREATE = 'path "auth/token/create-orphan" { capabilities = ["update", "sudo"] }'


def test_button_previews_removes_and_revokes_creations_only_on_request(ui: Ui, api: Api) -> None:
    api.write("sys/policies/acl/leaver", {"policy": CREATE})
    api.write("sys/auth/leavers", {"type": "userpass"})
    api.write("auth/leavers/users/annika", {"password": "a-long-password", "token_policies": "leaver"})
    login = api.request("POST", "auth/leavers/login/annika", {"password": "a-long-password"})["auth"]
    similar = api.request("POST", "identity/entity", {"name": "annika@leavers.example.com"})["data"]["id"]
    with ui.running.client(token=login["client_token"]) as ann:
        orphan = ann.logical.write("auth/token/create-orphan").auth["accessor"]

    def accessors() -> set[str]:
        return set(api.request("LIST", "auth/token/accessors")["data"]["keys"])

    page = ui.open(f"/identity/entities/{login['entity_id']}")
    ui.click("Remove person")
    expect(page.get_by_role("table", name="What they hold")).to_contain_text("auth/leavers/login/annika")
    expect(page.get_by_role("table", name="What they created")).to_contain_text(orphan)
    expect(page.get_by_text(similar)).to_be_visible()
    ui.check("removal-preview")
    assert {login["accessor"], orphan} <= accessors()

    ui.click("Remove")
    ui.click("Remove")
    ui.expect_text("some access may still be theirs")
    ui.expect_text("No token, lease or subscription was found")
    ui.check("removal")
    assert {login["accessor"], orphan} & accessors() == {orphan}

    ui.click("Remove")
    page.get_by_label("Also revoke what they created").check()
    ui.click("Remove")
    ui.expect_text("Created objects")
    ui.expect_text("Nothing was found")
    assert orphan not in accessors()

    ui.click("Keep annika@leavers.example.com")
    page.get_by_role("dialog").get_by_role("button", name="Keep").click()
    ui.expect_text("The removal is complete")
    page = ui.open("/identity/entities")
    expect(page.get_by_role("row").filter(has_text=login["entity_id"])).to_contain_text("removed")

    page = ui.open(f"/identity/entities/{login['entity_id']}/removal")
    ui.click("Restore person")
    ui.click("Restore person")
    ui.expect_text("The person was restored")
    api.request("POST", "auth/leavers/login/annika", {"password": "a-long-password"})


def test_removed_person_is_marked_in_their_group_and_on_their_held_request(ui: Ui, api: Api) -> None:
    group = 'control_group = { factor "leads" { identity { group_names = ["parting"] approvals = 1 } } }'
    rules = {
        "ottilie": f'path "sys/mounts" {{ capabilities = ["read"] {group} }}',
        "severin": 'path "sys/control-group/*" { capabilities = ["update", "list"] }',
    }
    api.write("sys/auth/parting", {"type": "userpass"})
    logins = []
    for name, policy in rules.items():
        api.write(f"sys/policies/acl/parting-{name}", {"policy": policy})
        api.write(f"auth/parting/users/{name}", {"password": "a-long-password", "token_policies": f"parting-{name}"})
        logins.append(api.request("POST", f"auth/parting/login/{name}", {"password": "a-long-password"})["auth"])
    leaver, approver = logins
    members = {"name": "parting", "member_entity_ids": [one["entity_id"] for one in logins]}
    group_id = api.request("POST", "identity/group", members)["data"]["id"]
    api.request("GET", "sys/mounts", token=leaver["client_token"])
    api.write("sys/person-removal/start", {"person": leaver["entity_id"]})

    page = ui.open(f"/identity/groups/{group_id}")
    marked = page.get_by_role("row").filter(has_text="removed")
    expect(marked).to_have_count(1)
    expect(marked.get_by_role("link")).to_have_attribute("href", re.compile(leaver["entity_id"]))

    ui.open("/approvals", token=approver["client_token"])
    ui.expect_text("This person has been removed")


def log_in(api: Api, name: str, policy: str) -> Any:
    """Log a new user in, through an auth method of their own."""
    api.write(f"sys/policies/acl/{name}", {"policy": policy})
    api.write(f"sys/auth/{name}s", {"type": "userpass"})
    api.write(f"auth/{name}s/users/{name}", {"password": "a-long-password", "token_policies": name})
    return api.request("POST", f"auth/{name}s/login/{name}", {"password": "a-long-password"})["auth"]


def test_removal_drops_database_users_and_outlasts_the_alias(ui: Ui, api: Api) -> None:
    login = log_in(api, "analyst", 'path "leaver-db/creds/reader" { capabilities = ["read"] }')
    with postgres() as database:
        api.write("sys/mounts/leaver-db", {"type": "database"})
        api.write("leaver-db/config/main", database.config)
        api.write("leaver-db/roles/reader", {"db_name": "main", "creation_statements": CREATION})
        user = api.read("leaver-db/creds/reader", token=login["client_token"])
        database.connect(user["username"], user["password"]).close()

        page = ui.open(f"/identity/entities/{login['entity_id']}/removal")
        expect(page.get_by_role("table", name="What they hold")).to_contain_text("leaver-db/creds/reader")
        ui.click("Remove")
        ui.click("Remove")
        ui.expect_text("The removal is complete")
        with pytest.raises(psycopg.OperationalError, match="authentication failed"):
            database.connect(user["username"], user["password"])

    ui.open(f"/identity/entities/{login['entity_id']}")
    ui.click("Remove the alias analyst")
    with page.expect_response("**/identity/entity-alias/id/*"):
        ui.click("Remove")
    assert api.send("POST", "auth/analysts/login/analyst", {"password": "a-long-password"}).status in (400, 403)


def test_administrator_is_not_offered_her_own_removal(ui: Ui, api: Api) -> None:
    login = log_in(api, "steward", 'path "*" { capabilities = ["read", "list", "update", "sudo"] }')
    path = f"/identity/entities/{login['entity_id']}"
    page = ui.open(path, token="")
    ui.enter_token(login["client_token"])
    expect(page.get_by_role("button", name="Add alias")).to_be_visible()
    expect(page.get_by_role("link", name="Remove person")).to_have_count(0)
    page.goto(f"{page.url}/removal")
    ui.expect_text("This is your own entity")
    expect(page.get_by_role("table", name="What they hold")).to_be_visible()
    expect(page.get_by_role("button", name="Remove", exact=True)).to_have_count(0)
