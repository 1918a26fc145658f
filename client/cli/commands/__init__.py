"""The commands that fit in one module each, and the modules that only they use."""
