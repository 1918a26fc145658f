"""The built-in audit devices, one module each (layer 4 of the architecture)."""
