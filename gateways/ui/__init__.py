"""The web UI: `static/` is the bundle that `make ui` builds from ui/, and `gateway.py` serves it."""
