"""Rejects data arguments in which the shell has split a base64 value, as it does with `key=$(base64 <file)`."""

import itertools
from collections.abc import Sequence

from holdfast.client.local_errors import LocalError
from holdfast.common.split_base64 import ADVICE, is_encoded, is_full_line


def check_not_split(arguments: Sequence[str]) -> None:
    """Raise LocalError if an argument is base64, and follows a value that is one full line of it."""
    for previous, argument in itertools.pairwise(arguments):
        if is_full_line(previous.partition("=")[2]) and is_encoded(argument):
            raise LocalError(f"the shell has split a base64 value at a line break: {ADVICE}.", field="data")
