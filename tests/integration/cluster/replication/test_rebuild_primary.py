"""docs/operations/rebuild-primary.md as an operator types it, against real nodes."""

import os
import re
import shutil
import subprocess
import sys
import textwrap
from pathlib import Path
from typing import Any

import pytest
from support.manual.administrator import log_in
from support.manual.logins import as_root
from support.processes.running import Running, eventually, running_cluster

from holdfast.client.replication import DR

pytestmark = pytest.mark.slow

PAGE = (Path(__file__).resolve().parents[4] / "docs/operations/rebuild-primary.md").read_text()


def block(name: str) -> str:
    [lines] = re.findall(rf"<!-- try: {name} -->\n *```sh\n(.*?) *```", PAGE, re.DOTALL)
    return textwrap.dedent(lines)


class Sites:
    """A primary and its DR secondary, and a directory with the files that the page assumes."""

    def __init__(self, folder: Path, london: Running, paris: Running) -> None:
        self.folder, self.london, self.paris = folder, london, paris
        london.token = log_in(london)
        with as_root("operations/replication", paris.token):
            self.run(
                "london operator replication enable-primary\n"
                "london operator replication secondary-token paris | paris operator replication enable-secondary -"
            )
        paris.token = london.token

    def run(self, lines: str) -> str:
        for name, running in (("london", self.london), ("paris", self.paris)):
            address, ca_file = running.cluster.nodes[0].api_address, running.cluster.ca_file
            settings = {"ADDR": address, "CACERT": ca_file, "TOKEN": running.token}
            exports = "".join(f"export HOLDFAST_{key}={value}\n" for key, value in settings.items())
            (self.folder / f"{name}.env").write_text(exports)
            (self.folder / f"{name}-keys.txt").write_text("\n".join(running.shares) + "\n")
        path = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
        done = subprocess.run(
            ["bash", "-e", "-o", "pipefail", "-c", block("setup") + lines],
            cwd=self.folder,
            env=os.environ | {"PATH": path, "HOME": str(self.folder)},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=300,
            check=False,
        )
        assert done.returncode == 0, done.stdout
        return done.stdout

    def put(self, name: str) -> None:
        with self.london.client() as client:
            client.kv.put(name, {"value": name})
        index = status(self.london)["last_index"]
        eventually(lambda: (now := status(self.paris))["whole"] and now["last_index"] >= index, "paris has the write")

    def lose_london(self) -> None:
        self.london.cluster.nodes[0].kill()
        shutil.rmtree(self.london.cluster.nodes[0].data_dir)

    def initialize_london(self) -> None:
        cluster = self.london.cluster
        cluster.start()
        cluster.wait_listening()
        made = cluster.initialize()
        self.london.shares, self.london.token = made.shares, made.root_token
        self.london.unseal(cluster.nodes[0])
        cluster.wait_serving()

    def rebuild_london_from_a_snapshot(self) -> None:
        """Lose the write `today` at london, and wait until paris has stopped."""
        london, file = self.london, self.folder / "night.hfsnap"
        with london.client() as client:
            client.snapshots.save(file)
        self.put("today")
        keys = london.shares, london.token
        self.lose_london()
        self.initialize_london()
        with london.client() as client:
            client.snapshots.restore(file, force=True)
        london.shares, london.token = keys
        london.unseal(london.cluster.nodes[0])
        london.cluster.wait_serving()
        eventually(lambda: status(self.paris)["forked"], "paris stops")


def status(running: Running) -> dict[str, Any]:
    with running.client() as client:
        return client.logical.read(f"{DR}/status").data


def value(running: Running, name: str) -> str:
    with running.client() as client:
        return client.kv.get(name).data["value"]


def test_rebuild_from_the_secondary_then_keep_its_data_after_a_restore(tmp_path: Path) -> None:
    with running_cluster(1) as london, running_cluster(1) as paris:
        sites = Sites(tmp_path, london, paris)
        sites.put("before")
        sites.lose_london()
        sites.run(block("promote"))
        sites.initialize_london()
        with as_root("operations/rebuild-primary", london.token):
            sites.run(block("follow"))
        london.token = paris.token
        sites.run(block("fail-back"))
        assert value(london, "before") == "before"

        sites.put("after")
        sites.rebuild_london_from_a_snapshot()
        with london.client() as client:
            client.kv.put("rebuilt", {"value": "rebuilt"})
        assert "stopped" in sites.run("paris operator replication status")
        assert "secret/rebuilt" in sites.run(block("keep-secondary"))
        assert value(paris, "today") == "today"


@pytest.mark.exhaustive
def test_keep_the_data_of_the_rebuilt_primary(tmp_path: Path) -> None:
    with running_cluster(1) as london, running_cluster(1) as paris:
        sites = Sites(tmp_path, london, paris)
        sites.put("before")
        sites.rebuild_london_from_a_snapshot()
        shown = sites.run(block("keep-primary"))
        assert "secret/today" in shown
        assert "secret/before" not in shown
        [copy_id] = set(re.findall(r"safety-copy delete (\w+)", shown))
        sites.run("paris operator replication unsent apply secret/")
        assert value(london, "today") == "today"
        assert "1 safety copy" in sites.run("paris status || true")
        commands = ("list", f"delete -yes {copy_id}", "list")
        listed = sites.run("\n".join(f"paris operator raft snapshot safety-copy {command}" for command in commands))
        assert re.search(rf"{copy_id} .*\.hfsnap.*No safety copies", listed, re.DOTALL)
