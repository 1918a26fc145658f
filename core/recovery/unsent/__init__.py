"""Lists, reads and re-applies the data that a superseded cluster retained (`cluster/replication/unsent.py`)."""
