"""Faults, one module per family. A scenario declares a fault as data; injecting it returns a way to heal it."""
