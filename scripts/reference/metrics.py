"""The metrics, from the calls that create them."""

import re
from collections.abc import Iterable

from . import Undescribed
from .calls import calls_in, last_name
from .markdown import code_list, table


def metrics_table(sources: Iterable[str]) -> str:
    rows = {}
    for call in calls_in(source for source in sources if "ringhold_" in source):
        kind = re.search("gauge|counter|histogram", last_name(call.node.func))
        if kind is None:
            continue
        for name in call.texts(call.node.args[:1]):
            if not name.startswith("ringhold_"):
                continue
            if not (meaning := " ".join(call.texts(call.node.args[1:2]))):
                raise Undescribed(f"the metric {name} needs a help text: a literal, or a variable of the same function")
            labels = call.texts(keyword.value for keyword in call.node.keywords if keyword.arg == "labels")
            served = name + ("_total" if kind.group() == "counter" else "")
            rows[served] = (f"`{served}`" + (f" by {code_list(labels)}" if labels else ""), kind[0], meaning)
    return table(("metric", "type", "meaning"), (rows[name] for name in sorted(rows)))
