"""Runs the Python blocks of the pages that are its arguments. Each `print` in them has its output as a comment."""

import io
import os
import re
import sys
from contextlib import redirect_stdout
from pathlib import Path

endpoint = os.environ["RINGHOLD_ENDPOINTS"].split(",")[0]
for page in sys.argv[1:]:
    blocks = re.findall(r"^```python\n(.*?)^```", Path(page).read_text(), re.DOTALL | re.MULTILINE)
    programs = [block for block in blocks if "from ringhold" in block]  # the others quote examples/patterns
    assert programs, page
    for program in programs:
        with redirect_stdout(io.StringIO()) as printed:
            exec(program.replace("127.0.0.1:50051", endpoint), {})
        assert printed.getvalue().splitlines() == re.findall(r"print\(.*  # (.*)", program), (page, printed.getvalue())
