"""One node. Start with node.py, which connects its parts, or with server/, where requests arrive.

`cli/`, `local/`, `upgrade/` and `process/` start a node, and `server/` has its interfaces. Below them are five groups,
each of which uses only those after it: `control/`, `requests/`, `cluster/`, `state/` and `base/`. docs/guarantees.md
lists the guarantees that comments cite as P1 to P25.

config.py has the settings of a node, and context.py the dependencies that the groups share.
"""
