"""The local machine: its files, its operating system and the installed distribution.

Start at system.py, which has what differs between operating systems. forks.py keeps clients working across forks.
"""
