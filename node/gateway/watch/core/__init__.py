"""Decides what each watch receives, and when. It does no I/O and reads no clock: the time is an argument."""
