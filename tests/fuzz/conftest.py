"""How many inputs each fuzz target gets, and from which seed."""

import pytest


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--fuzz-cases", type=int, default=300, help="mutated inputs for each fuzz target")
    parser.addoption("--fuzz-seed", type=int, default=1, help="the same seed gives the same inputs")
