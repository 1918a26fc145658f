"""Random policies and tokens, and the requests that test them against `models/naive_access.py`."""
