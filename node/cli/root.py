"""The one `ringhold` program: the commands of a client, and those that run a node or work on its files."""

from ...api.cli.command_line import CommandLine

NODE_COMMANDS = ("serve", "config", "doctor", "certs", "dev", "recover", "upgrade")
"""Each has a module of its name in commands/."""

PROGRAM = CommandLine({f"{__package__}.commands.{name}": (name,) for name in NODE_COMMANDS})
