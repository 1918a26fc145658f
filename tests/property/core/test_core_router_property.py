"""The router agrees with a reference that compares each request's path with every mount path."""

from typing import Any

from hypothesis import example, given, settings
from hypothesis import strategies as st
from support.pytest_plugins.examples import examples

from holdfast.core.mounts.router import Router, SystemMount
from holdfast.core.mounts.scope import ROOT, Scope
from holdfast.core.mounts.table import Mount, MountTable
from holdfast.core.plugin import HandlerContext, OperationSpec, PathSpec, Response, StorageView
from holdfast.core.request import Operation, Request
from holdfast.proto.errors import NotFound

SEGMENTS = st.sampled_from(["a", "a", "b", "ab", "a.b", "ä", "sys", "auth"])
PATHS = st.lists(SEGMENTS, min_size=1, max_size=5).map("/".join)
SCOPES = st.sampled_from([ROOT, Scope("abcdef", "1-2", "team/")])


async def _serve(ctx: HandlerContext, view: StorageView) -> Response:
    return Response()


class Everything:
    """Serves every path there is."""

    type = "everything"
    help = "Everything."

    def paths(self) -> list[PathSpec]:
        serving = {operation: OperationSpec(_serve, "Serve.") for operation in Operation}
        return [PathSpec("", serving), PathSpec("{path...}", serving)]


def naive(mounts: dict[str, str], path: str) -> tuple[str, str] | None:
    """Return the storage location and the remaining path, by the longest matching mount prefix."""
    fitting = [at for at in mounts if f"{path}/".startswith(at)]
    if not fitting:
        return None
    at = max(fitting, key=len)
    return mounts[at], f"{path}/".removeprefix(at).removesuffix("/")


@settings(deadline=None, max_examples=examples(400))
@given(
    st.lists(PATHS, max_size=8, unique=True),
    st.lists(PATHS, max_size=3, unique=True),
    st.lists(PATHS, min_size=1, max_size=8),
    st.sampled_from(list(Operation)),
    SCOPES,
)
@example(["a", "a/b", "ab"], [], ["a", "a/b/c", "a/bc", "ab/c", "abc"], Operation.READ, ROOT)
@example(["a", "a/b/c"], ["a/b"], ["a/b/c/d", "a/b", "a/c"], Operation.LIST, ROOT)
def test_longest_mount_prefix_wins_and_core_mounts_take_precedence(
    stored: list[str], fixed: list[str], asked: list[str], operation: Operation, scope: Scope
) -> None:
    engine: Any = Everything()
    system = [
        SystemMount(f"{path}/", engine, lambda scope, at=at: scope.shared(f"core-{at}"))
        for at, path in enumerate(fixed)
    ]
    router = Router({engine.type: engine}, system)
    table = MountTable(
        {f"{path}/": Mount(type=engine.type, uuid=f"u{at}", created="") for at, path in enumerate(stored)}
    )
    own = {f"{path}/": scope.shared(f"core-{at}") for at, path in enumerate(fixed)}
    others = {f"{path}/": scope.mount(f"u{at}") for at, path in enumerate(stored)}
    for path in asked:
        expected = naive(own, path) or naive(others, path)
        try:
            route = router.route(table, Request(operation=operation, path=path), scope)
        except NotFound:
            found = None
        else:
            found = route.view_prefix, route.path
        assert found == expected
