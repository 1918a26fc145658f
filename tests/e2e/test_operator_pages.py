"""Runs the manual's blocks that are marked `<!-- try: demo -->` against a cluster."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
from support.manual.administrator import administrator
from support.manual.logins import ADMINISTRATOR
from support.processes.running import configured, running_cluster

DOCS = Path(__file__).resolve().parents[2] / "docs"
PAGES = (
    "kv", "kv-search-and-move", "kv-restore", "kv-folders", "tokens", "policies",
    "audit", "namespaces", "quotas", "network-rules", "members", "keys", "backup", "restore",  # restore follows backup
)  # fmt: skip
BLOCK = re.compile(r"<!-- try: demo -->\n```sh\n(.*?)```", re.DOTALL)


@pytest.mark.exhaustive
@pytest.mark.slow
def test_operator_page_examples_succeed(tmp_path: Path) -> None:
    marked = {page.stem for page in DOCS.rglob("*.md") if BLOCK.search(page.read_text())}
    assert marked == set(PAGES)
    (tmp_path / "admin.hcl").write_text(ADMINISTRATOR["admin"])
    strict = configured(strict_rules=True)
    with running_cluster(1, strict) as running, administrator(running) as token:
        environment = os.environ | {
            "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
            "HOME": str(tmp_path),
            "HOLDFAST_ADDR": running.cluster.nodes[0].api_address,
            "HOLDFAST_CACERT": str(running.cluster.ca_file),
            "HOLDFAST_TOKEN": token,
        }
        for page in PAGES:
            for block in BLOCK.findall(next(DOCS.rglob(f"{page}.md")).read_text()):
                script = re.sub(r"/backups|/var/log/holdfast", str(tmp_path), block)
                script = re.sub(r"holdfast-\d{4}-\d\d-\d\d\.", "holdfast-$(date +%F).", script)
                result = subprocess.run(
                    ["bash", "-e", "-o", "pipefail", "-c", script],
                    cwd=tmp_path,
                    env=environment,
                    capture_output=True,
                    text=True,
                    timeout=120,
                    check=False,
                )
                assert result.returncode == 0, f"{page}.md:\n{script}\n{result.stdout}\n{result.stderr}"
