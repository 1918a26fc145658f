"""Bugs that turn a slip into another value. The generated tests of slips must find them."""

from mutants.edit import Edit
from mutants.mutant import Mutant

_PARAMETERS = "tests/unit/core/plugin/test_parameter_slips.py"

MUTANTS = (
    Mutant(
        "slips_duration_rounds_to_zero",
        "ttl=500ms gives a token with the default TTL, and a secret ID that never expires",
        Edit(
            "core/plugin/fields.py",
            "Duration.read",
            "float(given) if self.exact else whole_seconds(given)",
            "float(given) if self.exact else int(given)",
        ),
        (f"{_PARAMETERS}::test_duration_is_the_meant_one_or_an_error",),
    ),
    Mutant(
        "slips_invalid_text_is_replaced",
        "a password in Latin-1 is stored changed, with status 200",
        Edit("common/json_codec.py", "parse_object", 'data.decode("utf-8")', 'data.decode("utf-8", "replace")'),
        (f"{_PARAMETERS}::test_text_in_latin_1_is_the_meant_one_or_an_error",),
    ),
    Mutant(
        "slips_time_of_day_is_a_number",
        "interval: 23:00 in node.yaml is 1,380 seconds, so the retained snapshots cover five hours",
        Edit("server/config_file.py", "_StrictLoader.construct_object", "node.tag in _NUMBER_TAGS", "False"),
        ("tests/unit/server/configuration/test_setting_slips.py::test_integer_is_the_meant_one_or_an_error",),
    ),
)
