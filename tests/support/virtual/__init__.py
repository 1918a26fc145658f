"""Clusters on virtual time: the simulators, and the rigs for scripted tests that share their parts."""
