"""The client commands of `ringhold`, and the framework that all commands share. They need no code of a node.

Start at command_line.py, which combines the commands of commands/. api/views/ formats their results, and node/cli/ adds
the commands that run or repair a node.
"""
