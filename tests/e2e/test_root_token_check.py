"""A test of the manual cannot start a process with a root token, wherever the token is."""

import subprocess
from pathlib import Path

import pytest
from support.manual.administrator import log_in
from support.manual.logins import as_root
from support.processes.running import Running, own_cluster

pytestmark = pytest.mark.exhaustive

running = own_cluster(1)


@pytest.mark.parametrize("place", ["HOLDFAST_TOKEN", "VAULT_TOKEN", "script", "london.env", ".holdfast-token"])
def test_root_token_needs_a_page_that_explains_it(running: Running, tmp_path: Path, place: str) -> None:
    def start(token: str, address: str = running.cluster.addresses[0]) -> None:
        environment = {"HOME": str(tmp_path), "HOLDFAST_ADDR": address, "HOLDFAST_CACERT": str(running.cluster.ca_file)}
        assignment = f"export HOLDFAST_TOKEN={token}"
        if place.endswith("_TOKEN"):
            environment[place] = token
        elif place != "script":
            (tmp_path / place).write_text(assignment if place.endswith(".env") else token)
        script = assignment if place == "script" else "true"
        subprocess.run(["/bin/sh", "-c", script], cwd=tmp_path, env=environment, check=True)

    with running.client() as root:
        child, limited = (
            root.logical.write("auth/token/create", options).auth["client_token"]
            for options in ({}, {"policies": ["default"]})
        )
    start(log_in(running))
    start(limited)
    with as_root("recipes/create-an-administrator", running.token):
        start(running.token)
    for token in (running.token, child):
        with pytest.raises(AssertionError, match="has a root token"):
            start(token)
    with pytest.raises(AssertionError, match="no node could look up"):
        start(child, address="127.0.0.1:1")
    with pytest.raises(AssertionError, match="does not mention"), as_root("recipes/curl", running.token):
        pass
