"""The protocols of four other programs, one subpackage each. Only wiring and the command import them."""
