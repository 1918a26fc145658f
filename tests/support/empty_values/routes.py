"""The routes in a node's OpenAPI document, with every mount type at its default path."""

import contextlib
import functools
import itertools
import re
from collections.abc import Iterator

from support.empty_values.scenarios import Step, delete, mount, read
from support.empty_values.servers import Server
from support.vault.openapi import CAPTURE, NOT_IN_VAULT, Operation, operations


@contextlib.contextmanager
def everything_mounted(node: Server, vault: Server) -> Iterator[None]:
    """Enable each of the node's auth methods and secrets engines on both servers, until the block ends."""
    catalog = node.require(read("sys/plugins/catalog"))["data"]
    paths = sorted({"kv-v2", *catalog["secret"], *(f"auth/{name}" for name in catalog["auth"])} - {"auth/token"})
    with contextlib.ExitStack() as stack:
        for server, path in itertools.product((node, vault), paths):
            if server is node or path not in NOT_IN_VAULT:
                server.require(mount(path))
                stack.callback(server.require, delete(mount(path).path))
        yield


class Routes:
    """Finds the operation that serves a step. of_vault: Vault's operations."""

    def __init__(self, node: Server, vault: Server) -> None:
        with everything_mounted(node, vault):
            document, vault_document = (server.require(read("sys/internal/specs/openapi")) for server in (node, vault))
        self.of_vault = list(operations(vault_document))
        served = (operation for operation in operations(document) if not operation.path.startswith("secret/"))
        self.all = sorted(served, key=lambda operation: (operation.path, operation.verb))
        self._patterns = [(operation, _compile(operation)) for operation in self.all]
        self.find = functools.cache(self._find)

    def writes(self) -> Iterator[Operation]:
        return (operation for operation in self.all if operation.verb in ("post", "patch"))

    def of(self, step: Step) -> Operation:
        operation = self.find(step.method, step.path)
        assert operation is not None, f"no route serves {step.name}"
        return operation

    def _find(self, method: str, path: str) -> Operation | None:
        """Return the matching operation that has the most literal text."""
        path = path.replace("$n", "")
        verb = method.lower()
        matches = (route for route, pattern in self._patterns if route.verb == verb and pattern.fullmatch(path))
        return max(matches, key=lambda route: len(CAPTURE.sub("", route.path)), default=None)


def _compile(operation: Operation) -> re.Pattern[str]:
    return re.compile("[^/]+".join(map(re.escape, CAPTURE.split(operation.path))) + (".*" if operation.greedy else ""))
