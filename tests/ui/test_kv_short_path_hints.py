"""The policy screens explain a KV secret's short path."""

import pytest
from playwright.sync_api import expect
from support.clients.browser import Ui


@pytest.mark.exhaustive
def test_policy_editor_warns_of_short_path_while_typing(ui: Ui) -> None:
    page = ui.open("/policies/new")
    ui.fill("Policy", 'path "secret/team/*" { capabilities = ["read"] }')
    expect(page.get_by_role("button", name="Warning on line 1")).to_contain_text('"secret/data/team/*"')
    ui.check("policy-short-path", dark=True)
