"""The checks against a release follow a class to its new module, and find the loggers' names."""

from pathlib import Path

from support.released.source_names import find_moved_classes


def write_source(source: Path, modules: dict[str, str]) -> Path:
    for name, text in modules.items():
        file = source / "holdfast" / f"{name}.py"
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
    return source


def find_moves(root: Path, before: list[str], after: list[str]) -> dict[str, str]:
    """Each listed module defines a class `Role`."""
    older = write_source(root / "older", dict.fromkeys(before, "class Role: ..."))
    newer = write_source(root / "newer", dict.fromkeys(after, "class Role: ..."))
    return dict(find_moved_classes(older, newer))


def test_class_that_left_one_module_for_another_has_moved(tmp_path: Path) -> None:
    assert find_moves(tmp_path, ["pki", "ssh"], ["pki", "hosts/roles"]) == {"hosts.roles:Role": "ssh:Role"}


def test_new_class_with_the_name_of_a_remaining_one_has_not_moved(tmp_path: Path) -> None:
    assert find_moves(tmp_path, ["pki"], ["pki", "ssh"]) == {}


def test_moved_classes_with_one_name_are_matched_by_their_files(tmp_path: Path) -> None:
    moves = find_moves(tmp_path, ["pki", "ssh"], ["engines/pki", "engines/ssh"])
    assert moves == {"engines.pki:Role": "pki:Role", "engines.ssh:Role": "ssh:Role"}


def test_ambiguous_move_is_omitted(tmp_path: Path) -> None:
    assert find_moves(tmp_path, ["pki"], ["first", "second"]) == {}
