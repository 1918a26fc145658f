"""Configured plug-ins are loaded and listed, and an invalid entry is named in the error."""

import pytest
from support.node.core_node import CoreNode

from holdfast.core.sys.catalog import catalog_mounts
from holdfast.proto.errors import NotFound
from holdfast.server.config import ConfigError
from holdfast.server.plugins import ENGINES, PLUGINS_MAX, load, served


@pytest.mark.parametrize("attribute", ["NotesEngine", "notes"])
def test_plugin_loads_from_class_or_instance(attribute: str) -> None:
    plugin = load([f"support.sample_plugins.other_engines:{attribute}"])[-1]
    assert (plugin.type, plugin.kind, plugin.builtin, plugin.version) == ("notes", "secret", False, "1.2.3")
    assert served([plugin], "secret") == {"notes": plugin.engine}
    assert served([plugin], "auth") == {}


@pytest.mark.parametrize(
    ("name", "message"),
    [
        ("support.sample_plugins.other_engines", 'write "module:attribute"'),
        (":NotesEngine", 'write "module:attribute"'),
        ("support.sample_plugins.other_engines:a b", 'write "module:attribute"'),
        ("support.no_such_module:Engine", "cannot be imported (ModuleNotFoundError"),
        ("support.sample_plugins.other_engines:NoSuch", "the module has no 'NoSuch'"),
        ("support.sample_plugins.other_engines:NOTHING", "cannot create the engine"),
        ("support.sample_plugins.other_engines:fails", "cannot create the engine (RuntimeError: no licence)"),
        ("support.sample_plugins.other_engines:Malformed", "two captures have the same name"),
        (
            "support.sample_plugins.other_engines:Untyped",
            "each parameter of an operation must be declared with a Field",
        ),
        ("support.sample_plugins.other_engines:Shouting", "a type is 1 to 64 lower-case letters"),
        ("support.sample_plugins.other_engines:AnotherKv", "the type 'kv' is already used by a built-in engine"),
    ],
)
def test_invalid_plugin_entry_is_rejected_by_index(name: str, message: str) -> None:
    with pytest.raises(ConfigError) as refused:
        load(["support.sample_plugins.other_engines:notes", name])
    assert str(refused.value).startswith(f"plugins[1]: {name!r}: ")
    assert message in str(refused.value)


def test_plugin_types_are_unique_and_count_is_limited() -> None:
    with pytest.raises(
        ConfigError, match=r"is already used by the plug-in 'support.sample_plugins.other_engines:notes'"
    ):
        load(["support.sample_plugins.other_engines:notes", "support.sample_plugins.other_engines:NotesEngine"])
    with pytest.raises(ConfigError, match="at most"):
        load(["x:y"] * (PLUGINS_MAX + 1))


async def test_catalog_lists_engines_and_loaded_engine_serves() -> None:
    plugins = load(["support.sample_plugins.other_engines:notes"])
    node = await CoreNode(engines=[plugins[-1].engine], system=catalog_mounts(plugins, ["file"])).bootstrap()
    listed = await node.ask("read", "sys/plugins/catalog")
    assert {"kv", "notes"} <= set(listed["secret"])
    assert listed["audit"] == ["file"]
    assert len(listed["detailed"]) == len(ENGINES) + 2
    assert await node.ask("read", "sys/plugins/catalog/secret/notes") == {
        "type": "secret",
        "name": "notes",
        "builtin": False,
        "origin": "support.sample_plugins.other_engines:notes",
        "version": "1.2.3",
    }
    assert (await node.ask("list", "sys/plugins/catalog/audit"))["keys"] == ["file"]
    for unknown in ("database", "secret/nothing"):
        with pytest.raises(NotFound):
            await node.ask("read", f"sys/plugins/catalog/{unknown}")
    await node.ask("update", "sys/mounts/notes")
    await node.ask("update", "notes/x", {"text": "remember"})
    assert await node.ask("read", "notes/x") == {"text": "remember"}
