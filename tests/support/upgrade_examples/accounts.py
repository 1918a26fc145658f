"""Both checks need logins, so `test_account_upgrade.py` has their examples."""

OBJECTS: dict[str, dict[str, object]] = {}
AFFECTED: dict[str, list[str]] = {"deleted users": [], "subscription owners": []}
