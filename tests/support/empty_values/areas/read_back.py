"""Each parameter of the objects that Vault also stores, with the samples of `differential/read_back.py`."""

import functools
from collections.abc import Iterator

from support.differential import read_back
from support.empty_values.areas.common import Surroundings, reading_back
from support.empty_values.exceptions import load_exceptions
from support.empty_values.routes import Routes
from support.empty_values.scenarios import Area, Scenario, Step, mount
from support.vault.openapi import CAPTURE, Operation, simplify_schema


def _path(route: Operation) -> str:
    return CAPTURE.sub(read_back.NAME, route.path)


def _list_scenarios(cases: read_back.MountCases, routes: Routes) -> Iterator[Scenario]:
    of_vault = {_path(route): route for route in routes.of_vault if route.verb == "post"}
    writes = {_path(route): route for route in routes.all if route.verb == "post" and _path(route) in of_vault}
    writes = {path: route for path, route in writes.items() if not read_back.is_action(path)}
    readable = {
        _path(route) for route in routes.all if route.verb == "get" and not (route.lists_only or route.is_public)
    }
    for path, own, name, schema in read_back.list_parameters(cases, writes, readable):
        is_part_of_role = path.rpartition("/")[0] in writes and path.startswith("auth/approle/")  # see local_logins.py
        if is_part_of_role or any(entry.find(writes[path], name) for entry in load_exceptions().unsampled):
            continue
        written = f"{cases.mount}/{own.path}" if own.path else path
        sampled = of_vault[path].parameters.get(name) or simplify_schema(schema)
        setting, _, clearing = read_back.sample_writes(own, name, sampled)
        is_deleted = routes.find("DELETE", path) and not own.keep
        step = Step(written, setting, undo=None if is_deleted else (Step(written, clearing),)).only(name)
        defaults = [schema[key] for key in ("default", "x-holdfast-initial") if key in schema]
        probe = reading_back(f"{cases.mount}/{own.read}" if own.read else written, [name], defaults)
        yield Scenario((step,), (probe,), in_vault=name in of_vault[path].parameters, is_read_back=True)


def _build(file: str, surroundings: Surroundings) -> Area:
    cases = surroundings.stack.enter_context(read_back.load_cases(file))
    enable = () if cases.mount in read_back.BUILT_IN else (mount(cases.mount),)
    setup = (Step(f"{cases.mount}/{path}", body) for path, body in cases.setup.items())
    return Area((*enable, *setup), tuple(_list_scenarios(cases, surroundings.routes)))


_FILES = sorted({file.stem for file in read_back.FOLDER.glob("*.yaml")} - {"cubbyhole", "kv", "kv-v2"})
"""The first two mounts declare no parameters, and `local_engines.py` has those of the third."""

AREAS = {f"read-back-{file}": functools.partial(_build, file) for file in _FILES}
