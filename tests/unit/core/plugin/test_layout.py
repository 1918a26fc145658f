"""The layout of `core/plugin` shows which of its modules are released."""

import pkgutil

from support.released.surface import PLUGIN_API

from holdfast.core import plugin


def test_the_top_of_the_package_has_exactly_the_released_modules() -> None:
    modules = {f".{module.name}" for module in pkgutil.iter_modules(plugin.__path__)}
    assert modules - {".internal", ".helpers"} == PLUGIN_API.keys() - {""}
