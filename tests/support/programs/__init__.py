"""Tests of third-party programs against real nodes, and their recorded results."""
