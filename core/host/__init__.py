"""The local machine: its files, its operating system and the installed distribution."""
