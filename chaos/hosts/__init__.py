"""Hosts: the environments that nodes run in, and the network faults that each can inject."""
