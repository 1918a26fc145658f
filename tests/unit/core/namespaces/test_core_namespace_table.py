"""Namespace resolution and storage prefixes."""

import pytest

from holdfast.core.mounts.scope import ROOT, Scope
from holdfast.core.namespaces import Namespaces
from holdfast.core.namespaces.table import DEPTH_MAX, Namespace
from holdfast.proto.errors import Corruption, InvalidArgument

TABLE = Namespaces(
    {
        "a/": Namespace(id="aaaaaa", uuid="1"),
        "a/b/": Namespace(id="bbbbbb", uuid="2", lock=b"x"),
        "c/": Namespace(id="cccccc", uuid="3"),
    },
    dropping=("shared/ns/9",),
)


def test_root_storage_layout_is_unchanged_and_namespaces_use_two_prefixes() -> None:
    assert (ROOT.shared("policy"), ROOT.local("token"), ROOT.mount("m")) == (
        "shared/core/policy",
        "local/token",
        "shared/mount/m",
    )
    scope = Scope("aaaaaa", "1", "a/")
    for prefix in (scope.shared(), scope.shared("policy"), scope.local("token"), scope.mount("m")):
        assert prefix.startswith(tuple(f"{everything}/" for everything in scope.everything))


def test_namespace_contains_itself_and_descendants() -> None:
    a, b, c = (TABLE.scope(path) for path in ("a/", "a/b/", "c/"))
    assert a is not None
    assert b is not None
    assert c is not None
    assert a.contains(a)
    assert a.contains(b)
    assert ROOT.contains(c)
    assert not b.contains(a)
    assert not a.contains(c)
    assert not a.contains(ROOT)


@pytest.mark.parametrize(
    ("namespace", "path", "scope", "rest"),
    [
        ("", "secret/data/x", "", "secret/data/x"),
        ("root", "a/secret/data/x", "a/", "secret/data/x"),
        ("a", "b/secret/x", "a/b/", "secret/x"),
        ("/a/b/", "secret/x", "a/b/", "secret/x"),
        ("", "a/b/c/x", "a/b/", "c/x"),
        ("", "ab/b/x", "", "ab/b/x"),
        ("", "a", "", "a"),
        ("", "a/", "", "a/"),
        ("c", "a/x", "c/", "a/x"),
    ],
)
def test_request_resolves_to_deepest_namespace(namespace: str, path: str, scope: str, rest: str) -> None:
    place = TABLE.locate(namespace, path)
    assert (place.scope.path, place.path, place.missing) == (scope, rest, False)


def test_missing_namespace_is_reported_with_nearest_ancestor() -> None:
    for namespace, above, rest in (("x", "", "x/p"), ("a/x/y", "a/", "x/y/p"), ("a/b/x", "a/b/", "x/p")):
        place = TABLE.locate(namespace, "p")
        assert (place.scope.path, place.path, place.missing) == (above, rest, True)


@pytest.mark.parametrize("namespace", ["a//b", "../a", "a/./b", "a\n", "x" * 1000, "/".join("n" * (DEPTH_MAX + 1))])
def test_malformed_namespace_is_rejected_without_echo(namespace: str) -> None:
    with pytest.raises(InvalidArgument) as refused:
        TABLE.locate(namespace, "p")
    assert refused.value.field == "namespace"
    assert namespace not in str(refused.value)


def test_token_suffix_selects_namespace_and_defaults_to_root() -> None:
    assert TABLE.scope_of_token("hfs.xyz.bbbbbb").path == "a/b/"
    for token in ("", "hfs.xyz", "hfs.xyz.dddddd", "hfs.xyz.root", "bbbbbb."):
        assert TABLE.scope_of_token(token) == ROOT


def test_namespace_table_round_trips_and_detects_corruption() -> None:
    read = Namespaces.decode(TABLE.encode())
    assert (read.by_path, read.dropping) == (TABLE.by_path, TABLE.dropping)
    assert Namespaces.decode(None).by_path == {}
    for record in (b"", b"\xc1", TABLE.encode()[:-1]):
        with pytest.raises(Corruption):
            Namespaces.decode(record)
