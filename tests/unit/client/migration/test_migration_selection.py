"""Which of a source's paths are copied, and where they go."""

import pytest

from holdfast.client.migration.selection import Selection


@pytest.mark.parametrize(
    ("selection", "path", "target"),
    [
        (Selection(), "secret/a", "secret/a"),
        (Selection("secret"), "secret/a", "secret/a"),
        (Selection("/secret/"), "secret/a", "secret/a"),
        (Selection("secret"), "secrets/a", None),
        (Selection("secret/a"), "secret/a", "secret/a"),
        (Selection("secret/a"), "secret/ab", None),
        (Selection("secret/a", "kv/x"), "secret/a/b", "kv/x/b"),
        (Selection("secret/a", "kv/x"), "secret/a", "kv/x"),
        (Selection("", "from-vault"), "secret/a", "from-vault/secret/a"),
        (Selection(exclude=("secret/old",)), "secret/old/a", None),
        (Selection(exclude=("secret/old/",)), "secret/old/a/b", None),
        (Selection(exclude=("secret/old",)), "secret/older", "secret/older"),
        (Selection(exclude=("*/tmp-?",)), "secret/a/tmp-1", None),
    ],
)
def test_a_path_is_selected_and_mapped(selection: Selection, path: str, target: str | None) -> None:
    assert (selection.target(path) if selection.has(path) else None) == target


@pytest.mark.parametrize(
    ("selection", "single", "made"),
    [
        (Selection(), False, "secret/"),
        (Selection("secret", "kv/old"), False, "kv/old/"),
        (Selection("secret/team"), False, "secret/"),
        (Selection("secret/team", "team/kv"), False, "team/kv/"),
        (Selection("secret/team/db", "team/kv/db"), True, "team/kv/"),
    ],
)
def test_destination_mount_is_created(selection: Selection, single: bool, made: str) -> None:
    assert selection.mount("secret/", single=single) == made


def test_only_selectable_folders_are_listed() -> None:
    selection = Selection("secret/team/web", exclude=("secret/team/web/old",))
    looked = ["secret/", "secret/team/", "secret/team/web/", "secret/team/web/new/"]
    assert [
        folder for folder in [*looked, "secret/teams/", "kv/", "secret/team/web/old/"] if selection.touches(folder)
    ] == looked
