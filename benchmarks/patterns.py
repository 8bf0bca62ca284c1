"""The CPU time of `$regex` on a string of 100 KB, and its longest step without a pause. It starts no node.

python -m benchmarks.patterns
"""

import argparse
import json
import random
import string
from itertools import pairwise
from time import process_time

from ringhold import InvalidRequest
from ringhold.api._internal.filters.parsing import parse_filter
from ringhold.api._internal.slicing import WORK_PER_STEP

TEXT_BYTES = 100_000


def cases() -> dict[str, tuple[str, str]]:
    """A pattern and a text for each name. Each text has the pattern's literals, unless its name says otherwise."""
    dice = random.Random(0)
    words = ["".join(dice.choices(string.ascii_lowercase[:13], k=dice.randint(2, 9))) for _ in range(2_000)]
    prose = ("ing @ . http :// milk " + " ".join(dice.choices(words, k=TEXT_BYTES)))[:TEXT_BYTES]
    coins = "c" + "".join(dice.choices("ab", k=TEXT_BYTES))
    han = [chr(0x4E00 + each) for each in range(4_000)]
    chinese = "ing" + "".join(dice.choices(han, k=TEXT_BYTES // 3))
    return {
        "absent literal": ("tea.*sugar", prose),
        "word at the end": (r"(?i)\bsugar\b", prose + " Sugar"),
        "three words": ("tea|coffee|juice", prose),
        "letters": (r"\pL+ing", prose),
        "letters, Chinese": (r"\pL+ing", chinese),
        "e-mail": (r"(?#python)[\w.+-]{1,64}@[\w-]+\.\w{2,}", prose),
        "URL": (r"https?://[^\s/]+(/\S*)?", prose),
        "nearby words": ("a.{0,200}milk!?z", prose),
        "300 words": (rf"(?i)\b({'|'.join(each + 'z' for each in words[:300])})\b", prose),
        "hostile: states": ("a[ab]{1000}c", coins),
        "hostile: groups": ("a(a|b){500}c", coins),
        "hostile: unlimited": ("a.{40}(a?b?){240}c", coins),
        "hostile: links": ("a.{1000}(a?b?){1000}c", coins),
        "hostile: assertions": (r"(\B|a){1000}(\B|b){1000}c", coins),
        "hostile: classes": ("(?i)" + "".join(han), chinese),
        "hostile: escapes": (r"\W" * 2_000, prose),
        "hostile: nesting": ("(" * 1_300 + "a.{999}" + ")+" * 1_300 + "c", coins),
        "first script": (r"\p{Greek}", prose),
    }


def step_seconds(pattern: str, text: str) -> tuple[list[float], str]:
    """The duration of each step, starting with parsing, and the outcome."""
    times = [process_time()]
    wanted = parse_filter(json.dumps({"a": {"$regex": pattern}}))
    times.append(process_time())
    outcome = "answered"
    work = 0
    try:
        for step in wanted.test({"a": text}):
            work += step
            if work >= WORK_PER_STEP or not step:  # where a node reads its clock
                times.append(process_time())
                work = 0
    except InvalidRequest:
        outcome = "refused"
    times.append(process_time())
    return [end - start for start, end in pairwise(times)], outcome


def main() -> None:
    argparse.ArgumentParser(description=__doc__).parse_args()
    print(f"{'ms':20} {'first':>8} {'again':>8} {'step':>8}")
    for name, (pattern, text) in cases().items():
        first, outcome = step_seconds(pattern, text)
        again, _ = step_seconds(pattern, text)
        print(f"{name:20} {sum(first) * 1e3:8.1f} {sum(again) * 1e3:8.1f} {max(first + again) * 1e3:8.1f}  {outcome}")


if __name__ == "__main__":
    main()
