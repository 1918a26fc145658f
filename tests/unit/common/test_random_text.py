"""Generated identifiers can be passed to a command as they are."""

import random
import re
import string

from holdfast.common.random_text import random_text
from holdfast.core.tokens import new_accessor


def test_an_accessor_has_24_letters_and_digits_as_in_vault() -> None:
    random_bytes = random.Random(1).randbytes
    accessors = {new_accessor(random_bytes) for _ in range(1000)}
    assert len(accessors) == 1000
    assert all(re.fullmatch("[A-Za-z0-9]{24}", accessor) for accessor in accessors)


def test_every_character_occurs_at_every_position() -> None:
    random_bytes = random.Random(1).randbytes
    columns = [set(column) for column in zip(*(random_text(40, random_bytes) for _ in range(2000)), strict=True)]
    assert columns == [set(string.ascii_letters + string.digits)] * 40
