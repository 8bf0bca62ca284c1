"""Builds the wheel `ringhold-client`: the files of `ringhold` without its nodes and commands.

Everything that is not named here comes from ../setup.cfg. A file that both wheels have is the same in both, so that
installing one over the other does no harm. See docs/reference/python.md, "Installing only the client".
"""

import configparser
import re
import sys
import tempfile
from pathlib import Path

from setuptools import setup
from setuptools.command.build_py import build_py
from setuptools.command.sdist import sdist

LEFT_OUT = {
    "ringhold.node": "nodes and commands",
    "ringhold.gossip": "nodes",
    "ringhold.api.cli": "commands",
    "ringhold.api.views": "commands",
}
EXTRAS_LEFT_OUT = {"rocksdb", "demo"}
RING_MODULES = {"__init__", "access", "feature_levels", "hashing", "node", "topology"}
"""The other modules of `ringhold.ring` place replicas."""

SAME_REQUIREMENTS = {"cryptography", "msgspec", "regex", "typing-extensions", "tzdata", "xxhash"}
WIDER_REQUIREMENTS = [
    "googleapis-common-protos>=1.70",
    "grpcio>=1.75.1",
    "grpcio-status>=1.75.1",
    "protobuf>=6.31.1,<8",
]
"""The lower bounds are the versions of the generator in scripts/proto.py. `make dist-test` runs both ends."""

PLACEHOLDER = '''"""Stands for a package that ringhold-client lacks. If that is installed too, Python prefers it."""

raise ModuleNotFoundError(
    "ringhold-client has no {what}: uninstall it, and run `pip install .` in a clone of Ringhold {version}",
    name=__name__,
)
'''


class BuildClient(build_py):
    """Also writes a module in the place of each package that is left out, which says what to install."""

    def find_package_modules(self, package: str, package_dir: str) -> list[tuple[str, str, str]]:
        found = super().find_package_modules(package, package_dir)
        return [each for each in found if package != "ringhold.ring" or each[1] in RING_MODULES]

    def run(self) -> None:
        super().run()
        for package, what in LEFT_OUT.items():
            text = PLACEHOLDER.format(what=what, version=self.distribution.get_version())
            Path(self.build_lib, *package.split(".")).with_suffix(".py").write_text(text, encoding="utf-8")


class RefuseSdist(sdist):
    """The sources are outside of this folder, so the archive would be empty."""

    def run(self) -> None:
        sys.exit("ringhold-client has no sdist of its own: build its wheel from a clone or from the sdist of ringhold")


def is_shipped(name: str) -> bool:
    return not any(f"{name}.".startswith(f"{package}.") for package in LEFT_OUT)


def lines(text: str) -> list[str]:
    return text.strip().splitlines()


whole = configparser.ConfigParser()
whole.read_string(Path("../setup.cfg").read_text(encoding="utf-8"))
metadata, options = whole["metadata"], whole["options"]

# A new folder for each build: setuptools would ship what an earlier one has left.
with tempfile.TemporaryDirectory() as build_folder:
    setup(
        name="ringhold-client",
        version=metadata["version"],
        description="The Python client of Ringhold, without its nodes and commands",
        long_description=Path("README.md").read_text(encoding="utf-8"),
        long_description_content_type="text/markdown",
        license=metadata["license"],
        keywords=metadata["keywords"],
        classifiers=lines(metadata["classifiers"]),
        python_requires=options["python_requires"],
        package_dir={"ringhold": ".."},
        packages=list(filter(is_shipped, lines(options["packages"]))),
        package_data={
            "ringhold": [
                pattern
                for pattern in lines(whole["options.package_data"]["ringhold"])
                if is_shipped(f"ringhold.{pattern.replace('/', '.')}")
            ]
        },
        include_package_data=False,
        install_requires=[
            *WIDER_REQUIREMENTS,
            *(line for line in lines(options["install_requires"]) if re.split("[<>=]", line)[0] in SAME_REQUIREMENTS),
        ],
        extras_require={
            extra: lines(text)
            for extra, text in whole["options.extras_require"].items()
            if extra not in EXTRAS_LEFT_OUT
        },
        entry_points={group: lines(text) for group, text in whole["options.entry_points"].items()},
        cmdclass={"build_py": BuildClient, "sdist": RefuseSdist},
        options={"build": {"build_base": build_folder}, "egg_info": {"egg_base": build_folder}},
    )
