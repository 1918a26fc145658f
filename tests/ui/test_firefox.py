"""The everyday tasks in Firefox, with the mouse and the keyboard."""

from pathlib import Path

import pytest
from support.clients.browser import Api
from support.clients.firefox import ENTER, ESCAPE, firefox
from support.processes.running import Running, eventually


@pytest.mark.exhaustive
def test_login_reveal_dialog_and_edit(running: Running, api: Api, tmp_path: Path) -> None:
    api.write("secret/data/firefox/db", {"data": {"pin": "4711"}})
    with firefox(tmp_path) as tab:
        tab.open(f"https://{running.cluster.nodes[0].api_address}/ui/secrets/secret/firefox/db")
        tab.click("Token")
        tab.type(running.token + ENTER)
        tab.click("Reveal pin")
        tab.expect_text("4711")

        tab.click("Share")
        tab.wait_for("document.querySelector('dialog[open]')")
        tab.type(ESCAPE)
        tab.wait_for("!document.querySelector('dialog[open]')")

        tab.click("Edit")
        tab.click("Value of pin")
        tab.type("0")
        tab.click("Save")
        eventually(lambda: api.read("secret/data/firefox/db")["data"] == {"pin": "47110"}, "the edit is saved")

        tab.click("Cluster")
        tab.wait_for("document.querySelectorAll('.topology-node').length === 3")
        assert not tab.errors
