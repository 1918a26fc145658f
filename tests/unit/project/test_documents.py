"""Every page and section that a text, an error or a log line points to exists, and so does every command there."""

import re
import shlex
from collections import Counter
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import click
import pytest
from support.checkout import tracked

from holdfast.chaos.alert_rules import load_rules
from holdfast.client.cli.input.argv import Vocabulary, normalize
from holdfast.client.cli.main import cli as holdfast
from holdfast.server.main import cli as holdfastd

ROOT = Path(__file__).resolve().parents[3]
LINK = re.compile(r"\]\((?!https?:|mailto:)([^)#\s]*)(#[^)\s]*)?\)")
NAMED = re.compile(r"\b(docs/[\w/-]+\.md)(#[\w-]+)?")


@cache
def without_code_blocks(page: Path) -> str:
    return re.sub(r"^\s*```.*?^\s*```", "", page.read_text(), flags=re.MULTILINE | re.DOTALL)


@cache
def anchors(page: Path) -> set[str]:
    """The sections of a page, as GitHub links to them."""
    headings = re.findall(r"^#+ (.*)$", without_code_blocks(page), re.MULTILINE)
    return {"#" + re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}


def missing(page: Path, section: str) -> bool:
    return not page.exists() or bool(section and section not in anchors(page))


def test_links_between_pages_resolve() -> None:
    dead = [
        f"{page.relative_to(ROOT)}: {target}{section}"
        for page in tracked("*.md")
        for target, section in LINK.findall(page.read_text())
        if missing((page.parent / target).resolve() if target else page, section)
    ]
    assert not dead


def test_pages_that_the_product_names_exist() -> None:
    dead = [
        f"{path.relative_to(ROOT)}: {target}{section}"
        for path in tracked("*.py", "*.yaml", "Makefile", "*.md")
        for target, section in NAMED.findall(path.read_text())
        if missing(ROOT / target, section)
    ]
    assert not dead


def test_every_alert_links_to_an_existing_runbook() -> None:
    for name, rule in load_rules().items():
        page, separator, section = rule["annotations"]["runbook"].partition("#")
        assert not missing(ROOT / page, separator + section), name


def test_source_files_that_design_pages_name_exist() -> None:
    sources = [f"/{path.relative_to(ROOT)}" for path in tracked("*.py")]
    dead = [
        f"{page.relative_to(ROOT)}: {name}"
        for page in tracked("*DESIGN.md")
        for name in re.findall(r"`([\w/]+\.py)`", page.read_text())
        if name != "syncobj.py" and not any(source.endswith(f"/{name}") for source in sources)  # pysyncobj's own
    ]
    assert not dead


def repeated(lines: list[str]) -> list[str]:
    return [line for line, count in Counter(lines).items() if count > 1]


def test_no_list_or_table_repeats_a_line() -> None:
    repeats = [
        f"{page.relative_to(ROOT)}: {line}"
        for page in tracked("*.md")
        for block in re.split(r"\n\n|\n#", without_code_blocks(page))
        for line in repeated(re.findall(r"(?m)^[-|] .*", block))
    ]
    assert not repeats


def test_change_log_names_each_change_of_a_release_once() -> None:
    """A merge can keep two versions of a line under different headings, so compare how the lines begin and end."""
    for release in (ROOT / "CHANGELOG.md").read_text().split("\n## "):
        changes = re.findall(r"(?m)^- (.*(?:\n  .*)*)", release)
        assert not repeated(re.findall(r"(?m)^### .*", release))
        assert not repeated([change[:50] for change in changes])
        assert not repeated([change[-80:] for change in changes])


def command_lines(page: Path) -> Iterator[tuple[list[str], bool]]:
    """A page's `holdfast` and `holdfastd` commands without shell syntax, and whether each is in a code block.

    Outside a code block, a command may omit its arguments.
    """
    text = page.read_text()
    blocks = re.findall(r"^\s*```sh\n(.*?)^\s*```", text, re.MULTILINE | re.DOTALL)
    prose = without_code_blocks(page)
    lines = [(line, True) for block in blocks for line in block.replace("\\\n", " ").splitlines()]
    lines += [(" ".join(code.split()), False) for code in re.findall(r"`([^`]+)`", prose)]
    for line, whole in lines:
        found = re.search(r"(?:^|(?<!-[ug])[\s/(])(holdfastd?) (.*)", line)
        if found and not re.match(r"\s*(#|docker (run|build)|podman|sudo chown|useradd|systemctl|install|pip)", line):
            words = re.sub(r"\$\([^)]*\)", "x", found[2])
            words = re.sub(
                r"""'[^']*'|"(?:\\.|[^"\\])*\"""", lambda quoted: re.sub(r"[#|;)<>&]", "x", quoted[0]), words
            )
            words = re.sub(r"\s#.*|[|;)<>].*|\s&&.*", "", words)
            yield [found[1], *shlex.split(words.replace("…", "x"))], whole


def parse(words: list[str]) -> None:
    """Parse the command's arguments without running it."""
    program, *arguments = words
    command: click.Command = holdfast if program == "holdfast" else holdfastd
    if program == "holdfast":
        arguments = normalize(arguments, Vocabulary.of_line(command, arguments))
    context = command.make_context(program, arguments, obj=None)
    while isinstance(command, click.Group) and (rest := [*context._protected_args, *context.args]):
        name, below, arguments = command.resolve_command(context, rest)
        assert below is not None
        command, context = below, below.make_context(name, arguments, parent=context)


def test_every_documented_command_parses(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for variable in ("HOME", "XDG_CONFIG_HOME", "ZDOTDIR"):  # parsing -autocomplete-install writes to these
        monkeypatch.setenv(variable, str(tmp_path))
    (tmp_path / ".bashrc").touch()
    wrong, tried = [], 0
    for page in [ROOT / "README.md", *sorted((ROOT / "docs").rglob("*.md"))]:
        for words, whole in command_lines(page):
            tried += 1
            try:
                parse(words)
            except click.exceptions.Exit, click.exceptions.NoArgsIsHelpError:
                pass  # help was requested, or only a command group is named
            except click.ClickException as problem:
                named = isinstance(problem, click.MissingParameter) and not whole
                if not named and "does not exist" not in problem.format_message():  # a file that the reader supplies
                    wrong.append(f"{page.name}: {shlex.join(words)}: {problem.format_message()}")
    assert not wrong, "\n".join(wrong)
    assert tried > 150
