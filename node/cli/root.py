"""The one `ringhold` program: the commands of a client, and those that run a node or work on its files."""

from ...api.cli.program import CommandLine
from .commands import certs, config, dev, doctor, recover, serve, upgrade

PROGRAM = CommandLine(serve.app, config.app, doctor.app, certs.app, dev.app, recover.app, upgrade.app)
