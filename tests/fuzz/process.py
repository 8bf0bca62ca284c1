"""The process in which libFuzzer runs one target: `python -m fuzz.process TARGET FOLDER ... -OPTION=...`.

Only the project's own modules are instrumented. libFuzzer therefore doesn't see the branches of protobuf and msgspec.
"""

import sys
from hashlib import sha1
from pathlib import Path

import atheris


def main() -> None:
    name, *arguments = sys.argv[1:]
    with atheris.instrument_imports(include=["ringhold"]):
        from .all_targets import TARGETS
    options = dict(each.split("=", 1) for each in arguments if "=" in each)

    def check(data: bytes) -> None:
        try:
            TARGETS[name](data)
        except BaseException:  # atheris may end without letting libFuzzer write the input, under this name
            digest = sha1(data, usedforsecurity=False).hexdigest()
            Path(f"{options.get('-artifact_prefix', '')}crash-{digest}").write_bytes(data)
            raise

    atheris.Setup([sys.argv[0], *arguments], check)
    atheris.Fuzz()


if __name__ == "__main__":
    main()
