"""One three-node cluster and one Chromium for all browser tests. They test the built bundle: run `make ui` first.

Tests share the cluster, so each uses its own mounts and names. A test that stops or seals a node restores the node.
"""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from playwright.sync_api import BrowserContext, Page, expect, sync_playwright
from support.clients.browser import CHROMIUM_FLAGS, DESKTOP, KEEP_ANNOUNCEMENTS, Api, Ui
from support.processes.fork_server import ForkServer, extend_election_timeouts
from support.processes.running import DEADLINE_S, Running, running_cluster
from support.pytest_plugins.prerequisites import require
from xdist.scheduler import LoadFileScheduling

_FOLDER = f"tests/{Path(__file__).parent.name}/"


class _OneWorkerScheduling(LoadFileScheduling):
    def _split_scope(self, nodeid: str) -> str:
        return _FOLDER if nodeid.startswith(_FOLDER) else super()._split_scope(nodeid)


def pytest_xdist_make_scheduler(config: pytest.Config, log: Any) -> LoadFileScheduling | None:
    """Send all browser tests to one worker, because each worker would start its own cluster and browser."""
    return _OneWorkerScheduling(config, log) if config.getvalue("dist") == "loadfile" else None


@pytest.fixture(scope="package")
def browser() -> Iterator[BrowserContext]:
    chromium = require("chromium-headless-shell")
    require("axe-core")
    expect.set_options(timeout=DEADLINE_S * 1000)
    with sync_playwright() as playwright:
        launched = playwright.chromium.launch(executable_path=chromium, args=CHROMIUM_FLAGS)
        context = launched.new_context(
            ignore_https_errors=True,
            viewport=DESKTOP,
            locale="en-US",
            timezone_id="UTC",
            reduced_motion="reduce",
            permissions=["clipboard-read", "clipboard-write"],
        )
        context.set_default_timeout(DEADLINE_S * 1000)
        context.add_init_script(KEEP_ANNOUNCEMENTS)
        yield context
        launched.close()


@pytest.fixture(scope="package")
def running(browser: BrowserContext) -> Iterator[Running]:
    """The cluster. It depends on the browser so that it does not start if the tests are skipped."""
    with ForkServer() as server, pytest.MonkeyPatch.context() as patch:
        patch.setattr("holdfast.client.local.node._spawn", server.spawn)
        patch.setattr("holdfast.client.local.cluster._run_daemon", server.run)
        with running_cluster(prepare=lambda cluster: extend_election_timeouts(cluster.nodes)) as cluster:
            yield cluster


@pytest.fixture(scope="package")
def api(running: Running) -> Iterator[Api]:
    with closing(Api(running)) as client:
        yield client


@pytest.fixture(scope="package")
def shared_page(browser: BrowserContext) -> Page:
    """One tab for all tests. A new tab would start a new renderer process."""
    return browser.new_page()


@pytest.fixture
def ui(shared_page: Page, running: Running) -> Iterator[Ui]:
    """The tab. The test fails if the tab recorded a problem; see `Ui`."""
    tab = Ui(shared_page, running)
    yield tab
    tab.reset()
    assert not tab.problems
