"""Shared definitions for the script commands."""

from support.golden.stage import Actor, Stage


class ScriptError(AssertionError):
    """An invalid command or a failed expectation."""


def options(words: list[str]) -> tuple[list[str], dict[str, str]]:
    """Split arguments into positional words and key=value options."""
    plain = [word for word in words if "=" not in word]
    return plain, dict(word.split("=", 1) for word in words if "=" in word)


class Commands:
    """The base class of the commands that act on a Stage."""

    def __init__(self) -> None:
        self.stage = Stage()

    def _actor(self, node_id: str) -> Actor:
        actor = self.stage.actors.get(node_id)
        if actor is None:
            raise ScriptError(f"{node_id} is not running")
        return actor
