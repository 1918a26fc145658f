"""A pytest plugin for a release's own tests: they keep the release's client, but start nodes of the current build."""

import os
import sys
from collections.abc import Iterator
from typing import Any

import pytest


@pytest.fixture(scope="session", autouse=True)
def _current_nodes(pytestconfig: pytest.Config) -> Iterator[None]:
    import holdfast
    from holdfast.client.local.node import LocalNode

    assert holdfast.__file__.startswith(str(pytestconfig.rootpath)), "the tests must use the release's client"
    python = ["env", f"PYTHONPATH={os.environ['CURRENT_PYTHONPATH']}", sys.executable, "-P"]
    start = LocalNode.start
    started = []

    def start_current(node: LocalNode, *arguments: Any, **options: Any) -> None:
        node.daemon = [*python, "-m", "holdfast.server.main"]
        started.append(node)
        start(node, *arguments, **options)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(LocalNode, "start", start_current)
        yield
    assert started, "the tests started no node of the current build"
