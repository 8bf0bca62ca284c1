"""The node of a local directory, which clients launch as `python -m ringhold.node.local DIRECTORY [--upgrade]`."""

import gc
import os
import sys
import traceback
from pathlib import Path
from typing import NoReturn

from .lifetime import Lifetime


def main(directory: Path, *, upgrade: bool) -> NoReturn:
    if sys.version_info >= (3, 15):  # as in ringhold/__main__.py
        sys.set_lazy_imports("normal")
    lifetime = Lifetime(directory)
    with open(os.devnull) as nothing:
        os.dup2(nothing.fileno(), 0)  # stdin was the client's lock on the gate (see lifetime.py)
    # The node may outlive the client, which should not have to reap it. There are no threads and no gRPC yet.
    if os.fork():
        os._exit(0)
    lifetime.start()
    gc.disable()  # imports leave hardly any garbage
    # None makes their imports fail. structlog would load them, for colored tracebacks that nodes never print.
    sys.modules.update(dict.fromkeys(("rich", "better_exceptions")))  # type: ignore[arg-type]
    code = 1
    try:
        from .serving import serve_directory

        gc.freeze()
        gc.enable()
        code = serve_directory(directory, lifetime, upgrade=upgrade)
    finally:
        if sys.exception():
            traceback.print_exc()
        lifetime.exit(code)


if __name__ == "__main__":
    main(Path(sys.argv[1]), upgrade="--upgrade" in sys.argv[2:])
