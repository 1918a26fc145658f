"""The node as an operating system process: its setup, event loop, exit codes and data folder."""
