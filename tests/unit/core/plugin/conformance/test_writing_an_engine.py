"""The example in docs/development/writing-an-engine.md conforms, loads and mounts as written."""

import re
import sys
import types
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from support.node.core_node import CoreNode

from holdfast.core import plugin
from holdfast.core.plugin.conformance import Conformance, Sample
from holdfast.server.plugins import load

DOCUMENT = Path(__file__).parents[5] / "docs/development/writing-an-engine.md"
ENGINE, ACTING, TESTS = re.findall(r"```python\n(.*?)```", DOCUMENT.read_text(), re.DOTALL)


class Users:
    """A fake external system."""

    def __init__(self) -> None:
        self.there: dict[str, str] = {}

    async def add_user(self, name: str, password: str, *, timeout_s: float) -> None:
        assert timeout_s > 0
        self.there[name] = password

    async def remove_user_if_there(self, name: str) -> None:
        self.there.pop(name, None)


def made() -> types.ModuleType:
    module = types.ModuleType("visitors")
    sys.modules["visitors"] = module
    exec(compile(ENGINE, "visitors.py", "exec"), module.__dict__)
    return module


@pytest.fixture
def visitors() -> Iterator[types.ModuleType]:
    yield made()
    del sys.modules["visitors"]


def checks() -> list[Callable[[], None]]:
    module = made()
    scope = dict(module.__dict__)
    exec(compile(TESTS, "test_visitors.py", "exec"), scope)
    return list(scope["KIT"].checks)


@pytest.mark.parametrize("check", checks(), ids=lambda check: check.__name__)
def test_documented_example_engine_conforms(check: Callable[[], None]) -> None:
    check()


async def test_documented_example_engine_loads_and_serves(visitors: types.ModuleType) -> None:
    assert re.search(r"plugins:\n  - (\S+)", DOCUMENT.read_text())[1] == "visitors:VisitorsEngine"
    loaded = load(["visitors:VisitorsEngine"])[-1]
    assert loaded.version == visitors.__version__
    node = await CoreNode(engines=[loaded.engine]).bootstrap()
    await node.ask("update", "sys/mounts/visitors")
    assert await node.ask("update", "visitors/books/opening", {"visitor": "Ada Lovelace"}) == {"number": 1}


def test_documented_side_effect_is_rolled_back_on_any_outcome() -> None:
    scope = {**vars(plugin), **vars(plugin.side_effects), "LeaseContext": plugin.leasing.LeaseContext}
    exec(ACTING, scope)

    class Engine:
        type, help, system = "users", "Users.", Users()
        creds, revoke = scope["creds"], scope["revoke"]

        def paths(self) -> list[plugin.PathSpec]:
            read = plugin.OperationSpec(self.creds, "Have a user.", writes=True)
            return [plugin.PathSpec("creds", {plugin.Operation.READ: read}, "Users.")]

    kit = Conformance(Engine, [Sample("read", "creds")], outside=lambda: dict(Engine.system.there))
    kit.check()
