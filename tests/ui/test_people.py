"""A person has the same name in every list, picker, filter and export."""

import csv
import io
import re
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from playwright.sync_api import expect
from support.clients.browser import Api, Ui
from support.fakes.issuer import issuer

NAMESPACE = "named"
CAROL, CARL = "carol@example.com", "carl@example.com"

type Logins = dict[str, dict[str, Any]]


@pytest.fixture(scope="module")
def logins(api: Api) -> Iterator[Logins]:
    """The logins of a provider with opaque subjects, by subject. Two accounts have Carl's address."""
    api.write(f"sys/namespaces/{NAMESPACE}")
    api.write(f"{NAMESPACE}/sys/auth/sso", {"type": "jwt"})
    api.write(f"{NAMESPACE}/sys/policies/acl/staff", {"policy": 'path "sys/mounts" { capabilities = ["read"] }'})
    role = {"role_type": "jwt", "user_claim": "sub", "bound_audiences": "us", "claim_mappings": {"email": "email"}}
    with issuer() as provider:
        api.write(f"{NAMESPACE}/auth/sso/config", {"oidc_discovery_url": provider.url, "default_role": "staff"})
        api.write(f"{NAMESPACE}/auth/sso/role/staff", role | {"token_policies": "staff"})
        now = int(time.time())

        def log_in(subject: str, email: str) -> dict[str, Any]:
            jwt = provider.token(iss=provider.url, aud="us", sub=subject, email=email, iat=now, exp=now + 600)
            return api.request("POST", "auth/sso/login", {"jwt": jwt}, namespace=NAMESPACE, token="")["auth"]

        people = {"00u1": CAROL, "00u2": CARL, "00u3": CARL, "00u4": "dora@example.com"}
        found = {subject: log_in(subject, email) for subject, email in people.items()}
    api.write(f"{NAMESPACE}/sys/person-removal/start", {"person": found["00u4"]["entity_id"]})
    yield found
    api.delete(f"{NAMESPACE}/sys/auth/sso")


def test_group_member_is_picked_by_name_with_the_keyboard(ui: Ui, api: Api, logins: Logins) -> None:
    group = api.write(f"{NAMESPACE}/identity/group", {"name": "sales"})["id"]
    page = ui.open(f"/identity/groups/{group}?namespace={NAMESPACE}")
    page.get_by_role("button", name="Add entity").press("Enter")
    field, offered = page.get_by_label("Name of the entity"), page.get_by_role("dialog").locator(".chip")
    expect(field).to_be_focused()

    for typed, message in (("nobody", "at their first login"), ("00u4", "has been removed"), (CARL, "Select the")):
        field.fill(typed)
        page.keyboard.press("Enter")
        expect(page.get_by_role("alert")).to_contain_text(message)
    ui.expect_text("2 people have this name. Which one do you mean?")
    ui.check("person-picker")

    field.fill("dora")
    expect(offered).to_contain_text("removed")
    field.fill("caro")
    expect(offered).to_contain_text(CAROL)
    page.keyboard.press("Tab")
    page.keyboard.press("Enter")
    field.press("Enter")
    expect(page.get_by_role("table", name="Member entities")).to_contain_text(CAROL)
    assert api.read(f"{NAMESPACE}/identity/group/id/{group}")["member_entity_ids"] == [logins["00u1"]["entity_id"]]


@pytest.mark.usefixtures("logins")
def test_tokens_and_generated_forms_name_the_person(ui: Ui) -> None:
    page = ui.open(f"/tokens?namespace={NAMESPACE}")
    ui.click(f"{CAROL} (sso-00u1)")
    expect(page.get_by_role("dialog").get_by_role("link", name=CAROL)).to_be_visible()

    ui.open(f"/engines/identity?namespace={NAMESPACE}&view=mfa/login-enforcement&action=create")
    expect(page.get_by_role("button", name=CAROL)).to_be_visible()
    expect(page.get_by_role("button", name="dora@example.com")).to_contain_text("removed")


def test_questions_accept_a_displayed_name(ui: Ui, api: Api, logins: Logins, tmp_path: Path) -> None:
    api.write("sys/audit/named", {"type": "file", "options": {"file_path": f"{tmp_path}/{{node_id}}.log"}})
    try:
        for subject in ("00u1", "00u2"):
            api.read("sys/mounts", namespace=NAMESPACE, token=logins[subject]["client_token"])
        page = ui.open(f"/audit?namespace={NAMESPACE}")
        ui.fill("Path", "sys/mounts ")
        ui.fill("Person", CAROL)
        ui.click("Search")
        rows = page.get_by_role("table", name="Audit entries").locator("tbody tr")
        expect(rows).to_have_count(1)
        expect(rows).to_contain_text(CAROL)
        with page.expect_download() as download:
            ui.click("Export CSV")
        (exported,) = csv.DictReader(io.StringIO(download.value.path().read_text("utf-8-sig")))
        assert exported["readable_name"] == CAROL

        ui.fill("Person", CARL)
        ui.click("Search")
        expect(page.get_by_role("alert")).to_contain_text("Which one do you mean?")
        name = api.read(f"{NAMESPACE}/identity/entity/id/{logins['00u2']['entity_id']}")["name"]
        page.get_by_role("button", name=name).click()
        ui.click("Search")
        expect(rows).to_contain_text("sso-00u2")
        ui.check("audit-person")
    finally:
        api.delete("sys/audit/named")

    question = f"namespace={NAMESPACE}&path=sys/mounts&person={CAROL}"
    ui.open(f"/policies/why-denied?{question}")
    expect(page.get_by_text("Allowed", exact=True)).to_be_visible()
    ui.open(f"/policies/who?{question}")
    expect(page.get_by_role("table", name="Tokens").locator("tbody tr")).to_have_text(re.compile(CAROL))
