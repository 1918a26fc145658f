"""Which calls of `generate` and `compute` share a result."""

import ast
import itertools
from pathlib import Path

import pytest
from support.node.core_node import CoreNode
from support.node.engines import mounted_node
from support.pytest_plugins.prerequisites import ROOT

from holdfast.core.plugin import Operation, OperationSpec, PathSpec, Response


class Numbers:
    """An engine whose "secrets" count the calls of their generator."""

    type = "numbers"
    help = "Generates numbers."
    period_s = 10.0

    def __init__(self, method: str) -> None:
        self.method = method
        self.counter = itertools.count()
        self.results: list[list[int]] = []

    def paths(self):
        operations = {
            "pair": {Operation.UPDATE: OperationSpec(self.write_pair, self.help, serialize=False)},
            "conflict": {Operation.UPDATE: OperationSpec(self.conflict, self.help, serialize=False)},
            "one/{name}": {Operation.READ: OperationSpec(self.read_one, self.help)},
            "both": {Operation.READ: OperationSpec(self.read_both, self.help)},
        }
        return [PathSpec(pattern, specs, self.help) for pattern, specs in operations.items()]

    async def draw(self, context) -> int:
        return await getattr(context, self.method)(next, self.counter)

    async def write_pair(self, ctx, view):
        self.results.append([await self.draw(ctx), await self.draw(ctx)])
        view.put("pair", await view.get("other") or b"")
        return Response()

    async def conflict(self, ctx, view):
        view.put("other", b"changed")
        return Response()

    async def read_one(self, ctx, view):
        return Response(data={"number": await self.draw(ctx)})

    async def read_both(self, ctx, view):
        responses = [await ctx.subrequest(Operation.READ, f"numbers/one/{name}", {}) for name in "ab"]
        return Response(data={"numbers": [response["number"] for response in responses]})

    async def periodic(self, context, view):
        attempted = [await context.attempt(name, self.draw, context) for name in "ab"]
        self.results.append([*attempted, await self.draw(context), await self.draw(context)])
        return False


async def numbers(method: str) -> tuple[CoreNode, Numbers]:
    engine = Numbers(method)
    return await mounted_node(engine, {}), engine


@pytest.mark.parametrize(("method", "first", "second"), [("generate", [0, 1], [2, 3]), ("compute", [0, 0], [1, 1])])
async def test_retry_repeats_no_work_and_the_next_request_has_its_own(method: str, first: list, second: list) -> None:
    node, engine = await numbers(method)
    node.before_write(lambda: node.ask("update", "numbers/conflict"))
    await node.ask("update", "numbers/pair")
    await node.ask("update", "numbers/pair")
    assert engine.results == [first, first, second]


@pytest.mark.parametrize("method", ["generate", "compute"])
async def test_subrequests_share_no_result(method: str) -> None:
    node, _ = await numbers(method)
    assert (await node.ask("read", "numbers/both"))["numbers"] == [0, 1]


@pytest.mark.parametrize("method", ["generate", "compute"])
async def test_objects_of_a_periodic_step_share_no_result(method: str) -> None:
    node, engine = await numbers(method)
    await node.jobs.run_periodic()
    assert engine.results == [[0, 1, 2, 3]]


DISCARD_THEIR_SECRET = {"kill_sessions_as_user"}
"""These functions use a random value once, and neither return nor store it."""


def name_of(node: ast.AST) -> str:
    return (getattr(node, "attr", "") or getattr(node, "id", "")).lstrip("_")


def function_of(call: ast.Call) -> ast.AST:
    return next(argument for argument in call.args if name_of(argument) != "run_without_thread")


def find_memoized_generators(sources: dict[Path, str]) -> list[str]:
    """Return the calls of `compute` whose function reaches a source of randomness, judged by names."""
    nodes = [(path, node) for path, source in sources.items() for node in ast.walk(ast.parse(source))]
    callees = [
        (node.name.lstrip("_"), {name_of(call.func) for call in ast.walk(node) if isinstance(call, ast.Call)})
        for _, node in nodes
        if isinstance(node, ast.FunctionDef) and node.name not in DISCARD_THEIR_SECRET
    ]
    random = {"generate", "generate_key", "generate_private_key", "urandom", "token_bytes", "token_urlsafe"}
    while found := {name for name, called in callees if called & random} - random:
        random |= found
    return [
        f"{path}:{node.lineno}"
        for path, node in nodes
        if isinstance(node, ast.Call) and name_of(node.func) == "compute"
        if any(name_of(part) in random for part in ast.walk(function_of(node)))
    ]


def test_no_generator_is_passed_to_compute() -> None:
    paths = [path for package in ("auth", "engines", "core/identity") for path in (ROOT / package).rglob("*.py")]
    sources = {path: path.read_text() for path in paths}
    sources[Path("control")] = "ctx.compute(keys.new_key, 'rsa', 2048)"
    assert find_memoized_generators(sources) == ["control:1"], "use `generate`: equal calls would get the same secret"
