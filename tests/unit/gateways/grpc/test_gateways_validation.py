"""Field validation in the typed gRPC services."""

from collections.abc import Callable

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from support.pytest_plugins.examples import examples

from holdfast.gateways.common import validation as v
from holdfast.proto.errors import InvalidArgument

BAD_PATHS = ["/a", "a/", "a//b", "a/../b", ".", "a/./b", "a\x00b", "a\nb", "a\x7f", "/"]


@pytest.mark.parametrize("path", [*BAD_PATHS, "", "p" * 1025, "é" * 513])
def test_invalid_paths_are_rejected_without_echo(path: str) -> None:
    with pytest.raises(InvalidArgument) as caught:
        v.check_path(path)
    assert caught.value.field == "path"
    assert len(path) < 3 or path not in caught.value.message


@pytest.mark.parametrize("path", ["a", "my app/db", "a.b/..c", "ключ", "p" * 1024])
def test_valid_paths_are_accepted_unchanged(path: str) -> None:
    assert v.check_path(path) == path


@pytest.mark.parametrize("mount", [*BAD_PATHS, "m" * 129])
def test_bad_mounts_are_rejected(mount: str) -> None:
    with pytest.raises(InvalidArgument) as caught:
        v.check_mount(mount)
    assert caught.value.field == "mount"


def test_mount_defaults_to_secret() -> None:
    assert v.check_mount("") == "secret"
    assert v.check_mount("team/kv") == "team/kv"


@pytest.mark.parametrize(("path", "folder"), [("", ""), ("a", "a"), ("a/", "a"), ("a/b/", "a/b")])
def test_a_folder_may_end_in_a_slash(path: str, folder: str) -> None:
    assert v.check_folder(path) == folder


@pytest.mark.parametrize("path", ["/", "//", "/a", "a//"])
def test_folder_is_validated_as_path(path: str) -> None:
    with pytest.raises(InvalidArgument):
        v.check_folder(path)


@pytest.mark.parametrize("versions", [[], [0], [1, 0], [2**63], list(range(1, 1002))])
def test_bad_versions_are_rejected(versions: list[int]) -> None:
    with pytest.raises(InvalidArgument) as caught:
        v.check_versions(versions)
    assert caught.value.field == "versions"


def test_versions_are_optional_where_they_default_to_current() -> None:
    assert v.check_versions([], empty_ok=True) == []
    assert v.check_versions([3, 1]) == [3, 1]


def test_page_size_is_validated() -> None:
    assert v.check_page_size(0) == 1000
    assert v.check_page_size(7) == 7
    with pytest.raises(InvalidArgument):
        v.check_page_size(1001)


@settings(deadline=None, max_examples=examples(200))
@given(st.text(st.characters(exclude_categories=("Cs", "Cc")), min_size=1, max_size=200))
def test_page_token_round_trips(name: str) -> None:
    name = name.replace("/", "") or "x"
    if name not in (".", ".."):
        assert v.decode_page_token(v.encode_page_token(name)) == name
        assert v.decode_page_token(v.encode_page_token(name + "/")) == name + "/"


@pytest.mark.parametrize("token", ["x", "====", "AA", "AQ", "!!", "Ag" * 3, "A" * 5000, "AWE vYg", "AWEvL2I", "AS4u"])
def test_invalid_page_tokens_are_rejected(token: str) -> None:
    with pytest.raises(InvalidArgument) as caught:
        v.decode_page_token(token)
    assert caught.value.field == "page_token"


@settings(deadline=None, max_examples=examples(200))
@given(st.text())
def test_validators_return_or_raise_invalid_argument(text: str) -> None:
    checks: list[Callable[[str], str]] = [
        v.check_mount,
        v.check_path,
        v.check_folder,
        v.check_logical_path,
        v.decode_page_token,
    ]
    for check in checks:
        try:
            check(text)
        except InvalidArgument as error:
            assert error.field  # noqa: PT017 - the refusal is what is looked at
