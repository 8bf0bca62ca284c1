"""The command `ringhold`, also as `python -m ringhold`.

Signal handling is set up first, because importing the rest takes most of the start-up time.
"""

import sys
from typing import NoReturn

if sys.version_info >= (3, 15):  # under PYTHON_LAZY_IMPORTS=all, a node would import on its event loop while it serves
    sys.set_lazy_imports("normal")

try:
    from .node.base.runtime.garbage_collector import collect_rarely, skip_final_collections
    from .node.base.runtime.signals import prepare_for_signals
except ModuleNotFoundError as missing:  # in ringhold-client, whose error says what to install
    from .core.host.installation import version_conflict

    sys.exit(f"ringhold: {version_conflict() or missing}")


def run() -> NoReturn:
    """Run the command line of this process and exit."""
    prepare_for_signals(sys.argv[1:])
    collect_rarely()
    from .core.host.installation import version_conflict

    if conflict := version_conflict():
        sys.exit(f"ringhold: {conflict}")
    from .node.cli.app import run as run_command

    try:
        run_command()
    finally:
        skip_final_collections()


if __name__ == "__main__":
    run()
