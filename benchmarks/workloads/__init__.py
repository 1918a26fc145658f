"""The workloads: one module for each kind of load, and a catalogue of all of them."""
