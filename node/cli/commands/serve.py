"""`serve`: runs one node in this process, or supervises several, until it is stopped."""

from collections.abc import Coroutine
from contextlib import suppress
from typing import Annotated, Any, NoReturn

import typer

from ringhold.api.cli.declarations import Commands
from ringhold.api.views.errors import CommandFailed, check_nodes_run_here
from ringhold.core.text.wording import IS_COMMAND_LINE

from ...base.runtime.signals import exit_on_signals, interrupt_at_end_of_stdin
from ..setting_flags import CommandWithSettings, ConfigFile, given_flags

app = Commands("Nodes")


@app.subcommand(
    "serve",
    "ringhold serve --data-dir /var/lib/ringhold",
    "ringhold serve --data-dir /var/lib/ringhold --processes auto",
    "ringhold serve --config /etc/ringhold.toml --log-format json",
    "ringhold serve --data-dir d --grpc b:50051 --http b:50052 --seeds a:50052 --insecure",
    cls=CommandWithSettings,
)
def serve(
    context: typer.Context,
    config_file: ConfigFile = None,
    stop_with_stdin: Annotated[bool, typer.Option(hidden=True)] = False,
    supervised: Annotated[bool, typer.Option(hidden=True)] = False,
) -> None:
    """Run a node.

    The node runs until SIGTERM, Ctrl-C or the end of its terminal, and finishes running requests before it exits. It
    uses one core; `--processes` runs several nodes.

    Every option can also be set by an environment variable (`RINGHOLD_DATA_DIR`) or in the config file (`data_dir`).
    Options take precedence over variables, and variables over the file.

    The exit code is 0 if a signal stopped the nodes or the cluster removed all of them, and 2 if a setting is invalid.
    It is 1 if no node could start, a node failed, or `--processes` omits a process that has replicas.
    """
    check_nodes_run_here()
    IS_COMMAND_LINE.set(False)  # a node's messages go to every interface; its tasks inherit this value
    if stop_with_stdin:  # so that the node does not outlive the process that started it
        interrupt_at_end_of_stdin()
    if supervised:
        serve_for_supervisor()
    from ...state.datadir.mix_ups import refusal_for_serve
    from ..settings import given_settings, make_config

    given = given_settings(given_flags(context), config_file)
    config = make_config(given)  # before the slow imports, so that a wrong setting is reported at once
    if refusal := refusal_for_serve(config.data_dir, seeds=config.seeds, bootstrap_expect=config.bootstrap_expect):
        raise CommandFailed(refusal)
    from ringhold.core.local.locks import wait_for_unused_node

    from ...logs import configure_logs
    from ...process.supervision import run_machine

    configure_logs(config.log_level, config.log_format)
    with suppress(OSError):  # opening the directory then reports what is wrong
        wait_for_unused_node(config.data_dir, keep_alive_s=0)  # a node of `Client.local` may still hold the directory
    run_and_exit(run_machine(config, tuple(given)))


def serve_for_supervisor() -> NoReturn:
    """Run one of the nodes of `--processes`. Its settings come from the supervisor, through stdin."""
    from ...logs import configure_logs
    from ...process.lifetime import run_node
    from ...process.supervisor_link import SupervisorLink

    link = SupervisorLink()
    configure_logs(link.config.log_level, link.config.log_format, process=link.number)
    run_and_exit(run_node(link.config, link))


def run_and_exit(run: Coroutine[Any, Any, int]) -> NoReturn:
    import asyncio

    from ...base.runtime.event_loop import NodeEventLoop
    from ...process.startup import StartupError

    try:
        with asyncio.Runner(loop_factory=NodeEventLoop) as runner:
            code = runner.run(run)
    except StartupError as error:
        raise CommandFailed(str(error)) from error
    exit_on_signals(code)  # everything is synced and closed, so a late signal must not change the exit code
    raise typer.Exit(code)
