"""What applies to every test: the plugins and settings that `tests/conftest.py` loads."""
