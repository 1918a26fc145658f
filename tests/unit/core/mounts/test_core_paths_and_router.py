"""Path validation, patterns, the mount table and routing."""

from typing import Any

import pytest

from holdfast.core.mounts.paths import Pattern, split
from holdfast.core.mounts.router import Router, SystemMount
from holdfast.core.mounts.table import Mount, MountTable
from holdfast.core.plugin import HandlerContext, Json, Operation, OperationSpec, PathSpec, Response, StorageView
from holdfast.core.request import PATH_BYTES_MAX, Request
from holdfast.core.sys.system import system_mounts
from holdfast.core.tokens.batch import BatchTokens
from holdfast.proto.errors import Corruption, InvalidArgument, NotFound, Unimplemented


@pytest.mark.parametrize(
    "path",
    [
        "", "/", "/a", "a/", "a//b", "a/./b", "a/../b", "..", "a/b\x00", "a\n", "a\x7f", "a\x85b", "\ud800",
        "a" * 513, "/".join(["a" * 100] * 11),
    ],
)  # fmt: skip
def test_malformed_paths_are_rejected_without_echo(path: str) -> None:
    with pytest.raises(InvalidArgument) as refusal:
        split(path, Operation.READ)
    assert refusal.value.field == "path"
    assert len(path) < 3 or path not in str(refusal.value)


def test_path_at_length_limit_is_accepted() -> None:
    path = "/".join(["a" * 127] * 8) + "a"
    assert len(path) == PATH_BYTES_MAX
    assert len(split(path, Operation.READ)) == 8


def test_only_a_list_may_end_in_a_slash() -> None:
    assert split("a/b/", Operation.LIST) == ("a", "b")
    with pytest.raises(InvalidArgument):
        split("a/b//", Operation.LIST)


def test_patterns_capture_segments_and_remainder() -> None:
    pattern = Pattern.compile("roles/{name}/keys/{path...}")
    assert pattern.match(["roles", "r", "keys", "a", "b"], Operation.READ) == {"name": "r", "path": "a/b"}
    assert pattern.match(["roles", "r", "keys"], Operation.READ) is None
    assert pattern.match(["roles", "r", "keys"], Operation.LIST) == {"name": "r", "path": ""}
    assert pattern.match(["roles", "r"], Operation.LIST) is None
    assert pattern.match(["other", "r", "keys", "a"], Operation.READ) is None
    assert Pattern.compile("config").match(["config"], Operation.READ) == {}
    assert Pattern.compile("config").match(["config", "x"], Operation.READ) is None


def test_literals_may_follow_a_capture_of_several_segments() -> None:
    pattern = Pattern.compile("sets/{name...}/status")
    assert pattern.match(["sets", "a", "status", "status"], Operation.READ) == {"name": "a/status"}
    for path in ("status", "sets/status", "sets/a/b", "other/a/status"):
        assert pattern.match(path.split("/"), Operation.LIST) is None
    assert pattern.matches_beside(["sets", "a", "b"])
    assert not pattern.matches_beside(["sets", "a"])


@pytest.mark.parametrize("pattern", ["a//b", "{a...}/{b}", "a{b}", "{A}", "{a}/{a}", "{a}/{a...}", "{}"])
def test_malformed_patterns_are_rejected_at_startup(pattern: str) -> None:
    with pytest.raises(ValueError, match="pattern"):
        Pattern.compile(pattern)


def mount(uuid: str, engine: str = "probe") -> Mount:
    return Mount(type=engine, uuid=uuid, created="2027-01-15T08:00:00.000000000Z")


def test_the_longest_mount_wins_by_whole_segments() -> None:
    table = MountTable({"a/": mount("1"), "a/b/": mount("2")})
    assert table.lookup(["a", "b", "c"])[1].uuid == "2"
    assert table.lookup(["a", "bc"])[1].uuid == "1"
    assert table.lookup(["a", "b"])[2] == []
    with pytest.raises(NotFound):
        table.lookup(["ab"])


def test_mount_table_round_trips_and_detects_corruption() -> None:
    table = MountTable({"a/": Mount(type="kv", uuid="1", created="x", options={"version": "2"}, description="d")})
    assert MountTable.decode(table.encode()).mounts == table.mounts
    for record in (b"", b"\xc1", table.encode()[:-1]):
        with pytest.raises(Corruption):
            MountTable.decode(record)


async def handler(ctx: HandlerContext, view: StorageView) -> Response:
    return Response()


class Probe:
    type = "probe"

    def paths(self) -> list[PathSpec]:
        taken = OperationSpec(handler, "", {"a": Json("help")})
        return [
            PathSpec("only-update/{name}", {Operation.UPDATE: taken}),
            PathSpec("only-create/{name}", {Operation.CREATE: taken}),
            PathSpec("free", {Operation.UPDATE: OperationSpec(handler, "", free_form=True)}),
            PathSpec("{name}", {Operation.READ: taken}),
        ]


def route(operation: str, path: str, data: dict[str, Any] | None = None) -> Any:
    router = Router({"probe": Probe()}, system_mounts({}, {}, BatchTokens(lambda: pytest.fail("no barrier"))))
    table = MountTable({"p/": mount("1"), "q/r/": mount("2", "unknown"), "sys/x/": mount("3")})
    return router.route(table, Request(operation=Operation(operation), path=path, data=data or {}))


def test_create_and_update_fall_back_to_each_other() -> None:
    assert route("create", "p/only-update/x").fields == {"name": "x"}
    assert route("update", "p/only-create/x").fields == {"name": "x"}
    with pytest.raises(Unimplemented, match="it supports create"):
        route("delete", "p/only-create/x")


def test_first_matching_route_serves_with_its_storage_prefix() -> None:
    found = route("read", "p/x")
    assert (found.view_prefix, found.path, found.object_key) == ("shared/mount/1", "x", "shared/mount/1/x")
    assert route("read", "sys/mounts").view_prefix == "shared/core"
    assert route("read", "auth/token/lookup-self").view_prefix == "local/token"


def test_siblings_share_route_unless_another_pattern_matches_one() -> None:
    class Folders:
        type = "folders"

        def paths(self) -> list[PathSpec]:
            read = {Operation.READ: OperationSpec(handler, "")}
            return [PathSpec(pattern, read) for pattern in ("data/own/x", "{a}/one", "data/{rest...}", "{a}/{b}/{c}")]

    router = Router({"folders": Folders()}, [])
    table = MountTable({"p/": mount("1", "folders")})

    def same_beside(path: str) -> bool:
        return router.same_for_siblings(router.route(table, Request(operation=Operation.READ, path=path)))

    assert same_beside("p/data/b/c")
    assert not same_beside("p/data/c"), "data/one is another path"
    assert not same_beside("p/data/own/y"), "data/own/x is another path"
    assert not same_beside("p/a/b/c"), "the name is captured by itself"


def test_system_mount_is_compiled_once_when_a_request_names_it() -> None:
    compiled = []

    class Checker:
        type = "checker"

        def paths(self) -> list[PathSpec]:
            compiled.append(self)
            reads, writes = OperationSpec(handler, "", reads=True), OperationSpec(handler, "")
            return [PathSpec("", {Operation.UPDATE: reads}), PathSpec("set", {Operation.UPDATE: writes})]

    first, second = Checker(), Checker()
    router = Router({}, [SystemMount("sys/first/", first, "a"), SystemMount("sys/second/", second, "b")])
    assert compiled == []
    for path, may_read in (("team/sys/first", True), ("sys/first/set", False), ("sys/first", True), ("sys/x", False)):
        assert router.may_read(Request(operation=Operation.UPDATE, path=path)) is may_read
    router.route(MountTable({}), Request(operation=Operation.UPDATE, path="sys/first/set"))
    assert compiled == [first]


def test_unrouted_path_is_rejected() -> None:
    for path in ("nothing", "p", "p/a/b", "sys/x/y", "auth/token", "q"):
        with pytest.raises(NotFound):
            route("read", path)
    with pytest.raises(Unimplemented):
        route("read", "q/r/x")


def test_undeclared_parameters_are_rejected_without_echo() -> None:
    assert route("update", "p/only-update/x", {"a": 1}).spec.handler is handler
    assert route("update", "p/free", {"anything": 1}).spec.handler is handler
    with pytest.raises(InvalidArgument, match=r"the operation takes: a$") as refusal:
        route("update", "p/only-update/x", {"a": 1, "hunter2": 1})
    assert refusal.value.field == "data"
    assert "hunter2" not in str(refusal.value)
