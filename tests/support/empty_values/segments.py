"""Empties each path segment of each route that changes something, also of those that no scenario reaches."""

from collections.abc import Iterator, Sequence

from support.empty_values.judge import Api
from support.empty_values.routes import Routes, everything_mounted
from support.empty_values.scenarios import Step
from support.empty_values.servers import Server
from support.vault.openapi import CAPTURE


def _list_requests(routes: Routes) -> Iterator[tuple[str, Step]]:
    for route in routes.all:
        for capture in CAPTURE.findall(route.path) if route.verb != "get" else ():
            path = CAPTURE.sub("sample", route.path.replace(capture, ""))
            yield f"{route.verb.upper()} {route.path} {capture}", Step(path, method=route.verb.upper())


def find_served_without_segment(apis: Sequence[Api], vault: Server, routes: Routes) -> set[str]:
    """Return the routes and captures that succeed with an empty segment, but not on Vault."""
    served = set()
    for node in dict.fromkeys(api.node for api in apis):
        with everything_mounted(node, vault):
            for text, step in _list_requests(routes):
                succeeds = any(api.send(step).status < 300 for api in apis if api.node is node)
                if succeeds and vault.send(step).status >= 300:
                    served.add(text)
    return served
