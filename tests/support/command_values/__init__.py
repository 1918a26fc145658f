"""Gives each flag, argument and variable of each command an empty, a blank and a repeated value."""
