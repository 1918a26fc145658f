"""Requests that need approval: asking on any page, reviewing, and completing."""

import re
import uuid
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import expect
from support.clients.browser import Api, Ui


class Team:
    """Ada needs Bob's approval for a KV mount and for the users of an auth method. Bob may read the secrets."""

    def __init__(self, api: Api) -> None:
        self.api = api
        self.name = name = f"held{uuid.uuid4().hex[:8]}"
        api.write(f"sys/mounts/{name}", {"type": "kv", "options": {"version": "2"}})
        api.write(f"{name}/data/db", {"data": {"pin": "1357", "host": "db"}})
        api.write(f"sys/mounts/{name}-v1", {"type": "kv", "options": {"version": "1"}})
        api.write(f"{name}-v1/db", {"pin": "1357"})
        api.write(f"sys/auth/{name}", {"type": "userpass"})
        group = f'control_group = {{ factor "f" {{ identity {{ group_names = ["{name}"] approvals = 1 }} }} }}'
        held = f'{{ capabilities = ["read", "update"] {group} }}'
        policies = {
            "ada": f'path "{name}/*" {held}\npath "{name}-v1/*" {held}\npath "auth/{name}/users/*" {held}',
            "bob": f'path "{name}/*" {{ capabilities = ["read"] }}\n'
            'path "sys/control-group/*" { capabilities = ["update", "list"] }',
        }
        logins = []
        for user, policy in policies.items():
            api.write(f"sys/policies/acl/{name}-{user}", {"policy": policy})
            api.write(f"auth/{name}/users/{user}", {"password": "a-long-password", "token_policies": f"{name}-{user}"})
            logins.append(api.request("POST", f"auth/{name}/login/{user}", {"password": "a-long-password"})["auth"])
        api.write("identity/group", {"name": name, "member_entity_ids": [one["entity_id"] for one in logins]})
        self.ada, self.bob = (one["client_token"] for one in logins)
        self.adas_id = logins[0]["entity_id"]

    def list_ids(self) -> list[str]:
        listed = self.api.send("GET", "sys/control-group/pending?list=true", token=self.bob)
        return listed.json().get("data", {}).get("keys", [])

    def approve(self) -> None:
        [accessor] = self.list_ids()
        self.api.write("sys/control-group/authorize", {"accessor": accessor}, token=self.bob)

    def request_write(self) -> None:
        self.api.request("POST", f"{self.name}/data/db", {"data": {"pin": "2468", "host": "db"}}, token=self.ada)


@pytest.fixture
def team(api: Api) -> Team:
    return Team(api)


def test_secret_page_makes_one_request_and_only_when_asked(ui: Ui, team: Team) -> None:
    ui.open(f"/secrets/{team.name}/db", token=team.ada)
    ui.click("Reveal all")
    ui.fill("Reason", "incident 7")
    assert team.list_ids() == []
    ui.click("Request approval")
    ui.expect_text(f"approvals from {team.name}")
    ui.click("Close")
    ui.click("Reveal all")
    ui.expect_text("has not run yet")
    [accessor] = team.list_ids()
    assert team.api.write("sys/control-group/request", {"accessor": accessor})["reason"] == "incident 7"
    team.approve()
    ui.click("Continue")
    ui.expect_text("1357")


def test_generated_page_opens_after_approval(ui: Ui, team: Team) -> None:
    ui.open(f"/auth-methods/{team.name}?item=bob", token=team.ada)
    ui.click("Request approval")
    ui.expect_text("They see your name")
    ui.click("Request approval")
    ui.expect_text("has not run yet")
    team.approve()
    ui.click("Continue")
    ui.expect_text(f"{team.name}-bob")
    assert team.list_ids() == []


def get_approval(ui: Ui, team: Team, operation: str) -> None:
    """Go through the dialog, for the only request that there is."""
    ui.expect_text("They see your name")
    ui.click("Request approval")
    ui.expect_text("has not run yet")
    [accessor] = team.list_ids()
    assert team.api.write("sys/control-group/request", {"accessor": accessor})["request_operation"] == operation
    team.approve()
    ui.click("Continue")


@pytest.mark.parametrize("mount", ["{}", "{}-v1"])
def test_saving_a_secret_makes_one_request(ui: Ui, api: Api, team: Team, mount: str) -> None:
    mount = mount.format(team.name)
    page = ui.open(f"/secrets/{mount}/db", token=team.ada, node=ui.running.cluster.nodes[1])
    ui.click("Edit")
    get_approval(ui, team, "read")
    page.get_by_label("Value of pin", exact=True).fill("2468")
    ui.click("Save")
    get_approval(ui, team, "update")
    ui.expect_text(f"Saved {mount}/db")
    assert "2468" in str(api.read(f"{mount}/db" if mount.endswith("-v1") else f"{mount}/data/db"))
    assert team.list_ids() == []


def test_saving_a_form_makes_one_request_and_overwrites_nothing(ui: Ui, api: Api, team: Team) -> None:
    path = f"auth/{team.name}/users/eve"
    api.write(path, {"password": "a-long-password", "token_bound_cidrs": ["10.0.0.0/8"]})
    page = ui.open(f"/auth-methods/{team.name}?item=eve&action=edit", token=team.ada)
    ui.click("Request approval")
    get_approval(ui, team, "read")
    page.get_by_label(re.compile("^(token )?bound CIDRs", re.IGNORECASE)).fill("10.1.0.0/16")
    api.write(path, {"token_bound_cidrs": ["10.2.0.0/16"]})
    ui.click("Save")
    get_approval(ui, team, "update")
    ui.expect_text("the object was changed after it was read")
    assert api.read(path)["token_bound_cidrs"] == ["10.2.0.0/16"]


def test_write_is_reviewed_by_name_and_completed_by_its_requester(ui: Ui, api: Api, team: Team) -> None:
    team.request_write()
    page = ui.open("/approvals", token=team.bob)
    ui.expect_text(re.compile(rf"^ada \(entity_\w+\) wants to update {team.name}/data/db"))
    ui.click("Show changes")
    expect(page.get_by_role("row").filter(has_text="changed")).to_have_text(re.compile("^pin"))
    assert "2468" not in page.content()
    ui.check("approval-changes")
    ui.click("Approve")
    ui.click("Approve")
    ui.expect_text("1 of 1")

    ui.open("/approvals", token=team.ada)
    ui.click("Complete")
    ui.expect_text("The request succeeded")
    assert api.read(f"{team.name}/data/db")["data"]["pin"] == "2468"


def test_requester_is_not_offered_approve_and_learns_of_a_denial(ui: Ui, api: Api, team: Team) -> None:
    api.write(f"identity/entity/id/{team.adas_id}", {"policies": [f"{team.name}-bob"]})
    team.request_write()
    page = ui.open("/approvals", token=team.ada)
    ui.expect_text("Withdraw")
    expect(page.get_by_role("button", name=re.compile("^(Approve|Deny)$"))).to_have_count(0)

    ui.open("/approvals", token=team.bob)
    ui.click("Deny")
    ui.fill("Reason", "not today")
    ui.click("Deny")
    ui.expect_text("The request was denied")
    ui.open("/approvals", token=team.ada)
    ui.expect_text("not today")


@pytest.fixture
def _audited(api: Api, tmp_path: Path) -> Iterator[None]:
    api.write("sys/audit/approvals", {"type": "file", "options": {"file_path": f"{tmp_path}/{{node_id}}.log"}})
    yield
    api.delete("sys/audit/approvals")


@pytest.mark.usefixtures("_audited")
def test_removal_lists_only_what_was_approved_and_read(ui: Ui, api: Api, team: Team) -> None:
    api.write(f"{team.name}/data/seen", {"data": {"pin": "1"}})
    held = api.request("GET", f"{team.name}/data/seen", token=team.ada)["wrap_info"]
    team.approve()
    api.write("sys/wrapping/unwrap", {"token": held["token"]}, token=team.ada)
    api.request("GET", f"{team.name}/data/db", token=team.ada)
    page = ui.open(f"/identity/entities/{team.adas_id}/removal")
    ui.expect_text(f"{team.name}/data/seen")
    assert f"{team.name}/data/db" not in page.content()

    api.write("sys/person-removal/start", {"person": team.adas_id})
    page = ui.open("/approvals", token=team.bob)
    ui.expect_text("This person has been removed")
    expect(page.get_by_role("button", name="Approve", exact=True)).to_have_count(0)
