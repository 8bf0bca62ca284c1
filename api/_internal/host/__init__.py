"""The machine that a program runs on: its files, its operating system and the installed distribution."""
