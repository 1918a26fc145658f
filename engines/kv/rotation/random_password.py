"""Random password generation with the rules of AWS Secrets Manager, for clients and for rotation."""

import string
from collections.abc import Callable, Mapping
from typing import Any

from holdfast.core.plugin import Boolean, Field, HandlerContext, Integer, Response, StorageView, Text
from holdfast.proto.errors import InvalidArgument

LENGTH_DEFAULT, LENGTH_MAX = 32, 4096

_CHARACTER_CLASSES = {
    "lowercase": string.ascii_lowercase,
    "uppercase": string.ascii_uppercase,
    "numbers": string.digits,
    "punctuation": string.punctuation,
}

RULES: Mapping[str, Field] = {
    "length": Integer(
        "The length of the password in characters.", minimum=1, maximum=LENGTH_MAX, default=LENGTH_DEFAULT
    ),
    "exclude_characters": Text("Characters to exclude from the password.", bytes_max=4 * LENGTH_MAX),
    **{f"exclude_{kind}": Boolean(f"Exclude {kind} from the password.", default=False) for kind in _CHARACTER_CLASSES},
    "include_space": Boolean("Allow spaces in the password.", default=False),
    "require_each_included_type": Boolean(
        "Require at least one character of each class that is not excluded.", default=True
    ),
}


async def random_password(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001  (the contract's form)
    """Generate a password without storing it."""
    return Response(data={"password": generate_password(ctx.random_bytes, ctx.data)})


def generate_password(random_bytes: Callable[[int], bytes], rules: Mapping[str, Any]) -> str:
    """Generate a password that satisfies `rules`. Raise InvalidArgument if no password can."""
    excluded = set(rules["exclude_characters"])
    kinds = [
        "".join(letter for letter in letters if letter not in excluded)
        for kind, letters in _CHARACTER_CLASSES.items()
        if not rules[f"exclude_{kind}"]
    ]
    kinds = [letters for letters in kinds if letters]
    space = " " if rules["include_space"] and " " not in excluded else ""
    letters = "".join(kinds) + space
    if not letters:
        raise InvalidArgument("all characters are excluded: exclude fewer", field="exclude_characters")
    required = kinds if rules["require_each_included_type"] else []
    if len(required) > rules["length"]:
        raise InvalidArgument(
            f"the password is too short for {len(required)} required character classes: increase length, or"
            " exclude a class",
            field="length",
        )
    below = _UniformRandom(random_bytes)
    password = [letters[below(len(letters))] for _ in range(rules["length"] - len(required))]
    for kind in required:  # insert at a random position, so that no position has a predictable class
        password.insert(below(len(password) + 1), kind[below(len(kind))])
    return "".join(password)


class _UniformRandom:
    """A generator of uniformly distributed integers below a bound."""

    def __init__(self, random_bytes: Callable[[int], bytes]) -> None:
        self._random_bytes = random_bytes
        self._held = b""

    def __call__(self, bound: int) -> int:
        limit = 2**32 - 2**32 % bound
        while True:
            if not self._held:
                self._held = self._random_bytes(1024)
            drawn, self._held = int.from_bytes(self._held[:4]), self._held[4:]
            if drawn < limit:
                return drawn % bound
