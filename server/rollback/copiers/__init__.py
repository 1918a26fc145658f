"""Each module copies one kind of object back to Vault, or helps one that does. `runner.py` calls them in order."""
