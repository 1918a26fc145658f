"""Shell completion: `holdfast completion`, `-autocomplete-install`, and the handling of completion requests.

The shell script passes the line up to the cursor in the environment, where other users cannot see it. The output is
`files`, to have the shell complete a file name, or `names` followed by one candidate per line.
"""

import os
import re
import threading
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

import click
from click.shell_completion import CompletionItem, ShellComplete

from holdfast.client.cli.app import App
from holdfast.client.cli.completion.scripts import PROGRAM, SCRIPTS, VARIABLE
from holdfast.client.cli.groups import SETTINGS, Command
from holdfast.client.cli.input.argv import Vocabulary, normalize
from holdfast.client.local_errors import LocalError
from holdfast.client.system import require_unix
from holdfast.common.file_kinds import exists

# Parsing of a partial command line, and shell quoting of candidates.

BREAKS = " \t\n\"'@><=;|&(:"
"""The default of COMP_WORDBREAKS: the characters after which bash starts a new word."""

_PLAIN = re.compile(r"[\w./@%+,:=-]")
_IN_DOUBLE_QUOTES = {'"': '\\"', "\\": "\\\\", "$": "\\$", "`": "\\`", "!": "\"'!'\""}


@dataclass(frozen=True)
class Typed:
    """A command line up to the cursor.

    words: the complete words, unquoted.
    word: the word being completed, possibly empty.
    quote: the open quote character, if any.
    prefix_length: the number of characters of `word` that bash keeps when it inserts a completion.
    """

    words: tuple[str, ...]
    word: str = ""
    quote: str = ""
    prefix_length: int = 0

    def in_bash(self, name: str) -> str:
        """Return the part of `name` that bash must insert, in the quoting style that the user started."""
        rest = name[self.prefix_length :]
        if self.quote == "'":
            return rest.replace("'", "'\\''")
        if self.quote:
            return "".join(_IN_DOUBLE_QUOTES.get(character, character) for character in rest)
        return "".join(character if _PLAIN.match(character) else f"\\{character}" for character in rest)


def read_typed(line: str, breaks: str = BREAKS) -> Typed:
    """Split a command line, up to the cursor, into words. `breaks` is bash's COMP_WORDBREAKS."""
    words: list[str] = []
    word, quote, opened, broken = "", "", 0, 0  # offsets: the open quote, and the last word break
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
                broken = len(word) - (character == "@")  # bash keeps "@" for host name completion
    return Typed(tuple(words), word, quote, opened if quote else broken)


DEADLINE_S = 2.0
"""Completion gives up after this many seconds, because the user is waiting."""


@click.command(cls=Command, context_settings=SETTINGS)
@click.argument("shell", type=click.Choice(list(SCRIPTS)))
def completion(shell: str) -> None:
    """Print a shell completion script.

    To install completion permanently, run `holdfast -autocomplete-install`.

    \b
    Examples:
      source <(holdfast completion bash)
      holdfast completion fish > ~/.config/fish/completions/holdfast.fish
    """
    click.echo(SCRIPTS[shell], nl=False)


def handle_shell_request(command: click.Command, app: App) -> bool:
    """Handle a completion request from a shell script. Return whether this invocation was one."""
    shell = app.environment.get(VARIABLE, "")
    if not shell:
        return False
    timer = threading.Timer(DEADLINE_S, os._exit, (0,))  # covers any hang, such as DNS or a file system
    timer.daemon = True
    timer.start()
    typed = read_typed(app.environment.get("COMP_LINE", ""), app.environment.get("COMP_WORDBREAKS", BREAKS))
    print("\n".join(completion_lines(shell, typed, command, app)), flush=True)
    return True  # the timer keeps running: closing connections can hang too


def completion_lines(shell: str, typed: Typed, command: click.Command, app: App) -> list[str]:
    """Return the output lines for the shell script. Names with control characters are omitted."""
    candidates = completions(typed, command, app)
    if any(item.type in ("file", "dir") for item in candidates):
        return ["files"]
    printable = [item for item in candidates if item.value.isprintable()]
    if shell == "bash":
        names = [typed.in_bash(item.value) for item in printable]
        if typed.quote and len(names) == 1 and names[0].endswith("/"):
            names.append(f"{names[0]}...")  # a single candidate would make bash close the quote
        return ["names", *names]
    return ["names", *(f"{item.value}\t{item.help or ''}".rstrip("\t") for item in printable)]


def completions(typed: Typed, command: click.Command, app: App) -> list[CompletionItem[str]]:
    """Return the full candidates for the last word."""
    vocabulary = Vocabulary.of_line(command, typed.words[1:])
    arguments, word, before = normalize(typed.words[1:], vocabulary), typed.word, ""
    flag, equals, _ = word.partition("=")
    if flag.startswith("-") and equals:
        if flag.lstrip("-") not in vocabulary.valued:
            return []
        before, word = flag + equals, f"--{word.lstrip('-')}"
    try:
        candidates = ShellComplete(command, {"obj": app}, PROGRAM, VARIABLE).get_completions(arguments, word)
    except click.ClickException:
        return []
    return [CompletionItem(before + item.value, item.type, item.help) for item in candidates]


def install(environment: Mapping[str, str], home: Path) -> list[Path]:
    """Install completion for the user's shells, idempotently, and return the files written.

    The script is a separate file that the shell's startup file sources, so shell startup runs no program.
    """
    written = []
    for shell, (script, start_up) in _shell_files(environment, home).items():
        if not (exists(start_up) or Path(environment.get("SHELL", "")).name == shell):
            continue
        script.parent.mkdir(parents=True, exist_ok=True)
        script.write_text(SCRIPTS[shell])
        written.append(script)
        if shell != "fish" and _line(script) not in (text := _read(start_up)):
            gap = b"" if text.endswith(b"\n") or not text else b"\n"
            with start_up.open("ab") as file:
                file.write(gap + _line(script))
            written.append(start_up)
    return written


def uninstall(environment: Mapping[str, str], home: Path) -> list[Path]:
    """Undo `install`, and return the files removed or changed."""
    changed = []
    for shell, (script, start_up) in _shell_files(environment, home).items():
        if exists(script):
            script.unlink()
            changed.append(script)
        if shell != "fish" and _line(script) in (text := _read(start_up)):
            start_up.write_bytes(text.replace(_line(script), b""))
            changed.append(start_up)
    return changed


def _shell_files(environment: Mapping[str, str], home: Path) -> dict[str, tuple[Path, Path]]:
    """Return, for each shell, its script path and the file or directory that indicates the shell is in use."""
    fish = Path(environment.get("XDG_CONFIG_HOME") or home / ".config") / "fish"
    zsh = Path(environment.get("ZDOTDIR") or home)
    return {
        "bash": (home / ".holdfast-completion.bash", home / ".bashrc"),
        "zsh": (home / ".holdfast-completion.zsh", zsh / ".zshrc"),
        "fish": (fish / "completions" / "holdfast.fish", fish),
    }


def _line(script: Path) -> bytes:
    return f"[ ! -r ~/{script.name} ] || . ~/{script.name}\n".encode()


def _read(path: Path) -> bytes:
    """Return a startup file undecoded, so that its other lines keep their bytes."""
    return path.read_bytes() if exists(path) else b""


def set_up(app: App, *, installing: bool) -> None:
    """Install or uninstall completion and print the changed files. Raises LocalError if no shell is found."""
    require_unix("installing shell completion")
    action, done = (install, "Written") if installing else (uninstall, "Removed from")
    changed = action(app.environment, app.home)
    if not changed and installing:
        raise LocalError("found no bash, zsh or fish configuration. See `holdfast completion -h`.")
    for path in changed:
        click.echo(f"{done}: {path}")
    click.echo("Completion is enabled in new shells." if installing else "Completion is disabled in new shells.")
