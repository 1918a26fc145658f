"""Generates a write for each parameter of each stored object, for a release's node and for one upgraded from it.

The values are those of the comparison with Vault (`differential/read_back.py`).
"""

import contextlib
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import NamedTuple

import requests
from support.differential import read_back
from support.processes.running import eventually, running_cluster
from support.pytest_plugins.modes import SETTING
from support.released import install
from support.vault.openapi import CAPTURE, Json, Operation, operations, simplify_schema
from support.vault.vault_snapshots import Api


class Parameter(NamedTuple):
    """A parameter of a write. The route has `read_back.NAME` for its captures."""

    route: str
    name: str


@dataclass(frozen=True)
class Write:
    """The requests that test one parameter."""

    parameter: Parameter
    path: str
    read_path: str
    bodies: tuple[Json, Json, Json]
    """They set, omit and clear the parameter."""


class Routes:
    """The routes that a node declares."""

    def __init__(self, api: Api) -> None:
        self.writes: dict[str, Operation] = {}
        self.readable: set[str] = set()
        for operation in operations(api.call("GET", "sys/internal/specs/openapi")):
            route = CAPTURE.sub(read_back.NAME, operation.path)
            if operation.verb == "post":
                self.writes[route] = operation
            elif operation.verb == "get" and not (operation.lists_only or operation.is_public):
                self.readable.add(route)
        self.parameters = {Parameter(route, name) for route, write in self.writes.items() for name in write.parameters}


class NodePair:
    """A release's node, and a current node at that release's feature level. Both have every mount type."""

    def __init__(self, released: Api, current: Api) -> None:
        self.released = released
        self.current = current
        self.send("DELETE", "sys/mounts/secret")
        catalog = released.read("sys/plugins/catalog")
        for api in (released, current):
            for name in {*catalog["secret"], "kv-v2"}:
                api.write(f"sys/mounts/{name}", type=name)
            for name in set(catalog["auth"]) - {"token", "oidc"}:  # oidc is another name of jwt
                api.write(f"sys/auth/{name}", type=name)
        self._released_routes = Routes(released)
        self._routes = Routes(current)

    def send(self, method: str, path: str, body: Json | None = None) -> tuple[requests.Response, requests.Response]:
        """Return the responses of the released and the current node."""
        return self.released.request(method, path, body), self.current.request(method, path, body)

    def new_parameters(self) -> set[Parameter]:
        """Return the parameters that the release lacks, on its own routes and on new ones that can be read back."""
        routes = self._released_routes.writes.keys() | self._routes.readable
        return {new for new in self._routes.parameters - self._released_routes.parameters if new.route in routes}

    def writes(self, is_selected: Callable[[Parameter], bool]) -> Iterator[Write]:
        """Prepare both nodes for the write of each selected parameter, and yield it."""
        stored = {
            route: write
            for route, write in sorted(self._routes.writes.items())
            if route != SETTING and not read_back.is_action(route)
        }
        for file in sorted(read_back.FOLDER.glob("*.yaml")):
            listed = read_back.list_parameters(read_back.parse_cases(file.stem), stored, self._routes.readable)
            if selected := {
                Parameter(route, name) for route, _, name, _ in listed if is_selected(Parameter(route, name))
            }:
                with read_back.load_cases(file.stem) as cases:
                    yield from self._prepare(cases, selected)

    def _prepare(self, cases: read_back.MountCases, parameters: set[Parameter]) -> Iterator[Write]:
        previous_route = ""
        for route, name in sorted(parameters):
            if route != previous_route:
                for prerequisite, body in cases.setup.items():
                    self.send("POST", f"{cases.mount}/{prerequisite}", body)
            previous_route = route
            own = cases.of(route)
            path = f"{cases.mount}/{own.path}" if own.path else route
            if not own.keep:
                self.send("DELETE", path)
            bodies = read_back.sample_writes(own, name, simplify_schema(self._routes.writes[route].parameters[name]))
            yield Write(Parameter(route, name), path, f"{cases.mount}/{own.read}" if own.read else path, bodies)


@contextlib.contextmanager
def node_pair(release: str) -> Iterator[NodePair]:
    """Initialize two clusters with a release's code, and upgrade one of them."""
    with contextlib.ExitStack() as stack:
        released, current = (
            stack.enter_context(running_cluster(1, lambda cluster: install(cluster.nodes[0], release)))
            for _ in range(2)
        )
        (node,) = current.cluster.nodes
        install(node, None)
        current.kill_and_start()
        eventually(lambda: current.unseal(node) or True, "the node is unsealed")
        current.cluster.wait_serving()
        yield NodePair(*(stack.enter_context(contextlib.closing(Api.of_cluster(one))) for one in (released, current)))
