"""Usernames, static roles and password rotation for the engines that manage external accounts."""
