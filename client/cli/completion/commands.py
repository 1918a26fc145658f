"""Shell completion: `holdfast completion`, `-autocomplete-install`, and the answer to a shell that asks.

The shell's script hands over the line up to the cursor, in the environment, where no other user sees it. The answer is
`files`, for the shell to complete a file's name, or `names` and one name in each further line.
"""

from __future__ import annotations

import os
import re
import threading
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

import click
from click.shell_completion import CompletionItem, ShellComplete

from holdfast.client.cli.app import SETTINGS, App, Command
from holdfast.client.cli.argv import Vocabulary, normalize
from holdfast.client.cli.completion.scripts import PROGRAM, SCRIPTS, VARIABLE
from holdfast.client.local_errors import LocalError

# A command line as a shell reads it while it is being typed, and names as a shell wants them written. Pure.

BREAKS = " \t\n\"'@><=;|&(:"
"""The characters after which bash takes a new word to begin, unless COMP_WORDBREAKS says otherwise."""

_PLAIN = re.compile(r"[\w./@%+,:=-]")
_IN_DOUBLE_QUOTES = {'"': '\\"', "\\": "\\\\", "$": "\\$", "`": "\\`", "!": "\"'!'\""}


@dataclass(frozen=True)
class Typed:
    """A line up to the cursor. words: those before the last one, without quotes. word: the last one, maybe empty.

    quote: the quote that is open; else empty. settled: how many characters of `word` bash leaves alone when it puts a
    completion in.
    """

    words: tuple[str, ...]
    word: str = ""
    quote: str = ""
    settled: int = 0

    def in_bash(self, name: str) -> str:
        """`name`, which begins with `word`, as bash is to put it in: the rest of it, quoted as the person began."""
        rest = name[self.settled :]
        if self.quote == "'":
            return rest.replace("'", "'\\''")
        if self.quote:
            return "".join(_IN_DOUBLE_QUOTES.get(character, character) for character in rest)
        return "".join(character if _PLAIN.match(character) else f"\\{character}" for character in rest)


def read_typed(line: str, breaks: str = BREAKS) -> Typed:
    """The words of one command up to the cursor."""
    words: list[str] = []
    word, quote, opened, broken = "", "", 0, 0  # the last two: where the quote was opened, and after the last break
    begun = escaped = False
    for character in line:
        if escaped:
            word += character if not quote or character in '$`"\\' else f"\\{character}"
            escaped = False
        elif character == "\\" and quote != "'":
            begun = escaped = True
        elif quote and character != quote:
            word += character
        elif character in "\"'":
            begun, quote, opened = True, "" if quote else character, len(word)
        elif character.isspace():
            if begun:
                words.append(word)
            word, broken, begun = "", 0, False
        else:
            word, begun = word + character, True
            if character in breaks:
                broken = len(word) - (character == "@")  # which bash keeps, for names of hosts
    return Typed(tuple(words), word, quote, opened if quote else broken)


DEADLINE_S = 2.0
"""After this long a shell gets nothing: a person waits for the next letter."""


@click.command(cls=Command, context_settings=SETTINGS)
@click.argument("shell", type=click.Choice(list(SCRIPTS)))
def completion(shell: str) -> None:
    """Print the completion script of a shell. `holdfast -autocomplete-install` sets it up for good.

    \b
    Examples:
      source <(holdfast completion bash)
      holdfast completion fish > ~/.config/fish/completions/holdfast.fish
    """
    click.echo(SCRIPTS[shell], nl=False)


def answer_shell(command: click.Command, app: App) -> bool:
    """Answer the script of a shell, if it is one that asks. Returns whether it was."""
    shell = app.environment.get(VARIABLE, "")
    if not shell:
        return False
    timer = threading.Timer(DEADLINE_S, os._exit, (0,))  # whatever it is that hangs: a name server, a file system
    timer.daemon = True
    timer.start()
    typed = read_typed(app.environment.get("COMP_LINE", ""), app.environment.get("COMP_WORDBREAKS", BREAKS))
    print("\n".join(answer(shell, typed, command, app)), flush=True)
    return True  # the timer runs on: closing connections may hang too


def answer(shell: str, typed: Typed, command: click.Command, app: App) -> list[str]:
    """The lines for a shell's script. Names that would act on a terminal are left out."""
    found = completions(typed, command, app)
    if any(item.type in ("file", "dir") for item in found):
        return ["files"]
    shown = [item for item in found if item.value.isprintable()]
    if shell == "bash":
        names = [typed.in_bash(item.value) for item in shown]
        if typed.quote and len(names) == 1 and names[0].endswith("/"):
            names.append(f"{names[0]}...")  # bash closes the quote after an only name, and there is more to come
        return ["names", *names]
    return ["names", *(f"{item.value}\t{item.help or ''}".rstrip("\t") for item in shown)]


def completions(typed: Typed, command: click.Command, app: App) -> list[CompletionItem[str]]:
    """What the last word may become, in whole."""
    vocabulary = Vocabulary.of_line(command, typed.words[1:])
    arguments, word, before = normalize(typed.words[1:], vocabulary), typed.word, ""
    flag, equals, _ = word.partition("=")
    if flag.startswith("-") and equals:
        if flag.lstrip("-") not in vocabulary.valued:
            return []
        before, word = flag + equals, f"--{word.lstrip('-')}"
    try:
        found = ShellComplete(command, {"obj": app}, PROGRAM, VARIABLE).get_completions(arguments, word)
    except click.ClickException:
        return []
    return [CompletionItem(before + item.value, item.type, item.help) for item in found]


def install(environment: Mapping[str, str], home: Path) -> list[Path]:
    """Set completion up for the shells that the person uses; the files written. May be repeated.

    The script is a file of its own, which a line in the shell's start-up file reads: no program is run for it.
    """
    written = []
    for shell, (script, start_up) in _places(environment, home).items():
        if not (start_up.exists() or Path(environment.get("SHELL", "")).name == shell):
            continue
        script.parent.mkdir(parents=True, exist_ok=True)
        script.write_text(SCRIPTS[shell])
        written.append(script)
        if shell != "fish" and _line(script) not in (text := _text(start_up)):
            gap = "" if text.endswith("\n") or not text else "\n"
            with start_up.open("a") as file:
                file.write(f"{gap}{_line(script)}")
            written.append(start_up)
    return written


def uninstall(environment: Mapping[str, str], home: Path) -> list[Path]:
    """Take back what `install` did; the files removed or changed."""
    changed = []
    for shell, (script, start_up) in _places(environment, home).items():
        if script.exists():
            script.unlink()
            changed.append(script)
        if shell != "fish" and _line(script) in (text := _text(start_up)):
            start_up.write_text(text.replace(_line(script), ""))
            changed.append(start_up)
    return changed


def _places(environment: Mapping[str, str], home: Path) -> dict[str, tuple[Path, Path]]:
    """For each shell its script, and the file or folder that shows that the shell is used."""
    fish = Path(environment.get("XDG_CONFIG_HOME") or home / ".config") / "fish"
    zsh = Path(environment.get("ZDOTDIR") or home)
    return {
        "bash": (home / ".holdfast-completion.bash", home / ".bashrc"),
        "zsh": (home / ".holdfast-completion.zsh", zsh / ".zshrc"),
        "fish": (fish / "completions" / "holdfast.fish", fish),
    }


def _line(script: Path) -> str:
    return f"[ ! -r ~/{script.name} ] || . ~/{script.name}\n"


def _text(path: Path) -> str:
    return path.read_text() if path.exists() else ""


def set_up(app: App, *, installing: bool) -> None:
    """Install or uninstall, and say what was changed. Raises LocalError when no shell is set up here."""
    act, done = (install, "Written") if installing else (uninstall, "Removed from")
    changed = act(app.environment, app.home)
    if not changed and installing:
        raise LocalError("neither bash, zsh nor fish is set up here: see `holdfast completion -h`.")
    for path in changed:
        click.echo(f"{done}: {path}")
    click.echo("New shells complete `holdfast`." if installing else "New shells do not complete `holdfast`.")
