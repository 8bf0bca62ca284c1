"""`python -m scripts.reference [PAGE…]` rewrites the named pages, such as `cli.md`, or all of them."""

import sys

from .pages import GENERATORS, PAGES, fresh_page

for page in sys.argv[1:] or GENERATORS:
    (PAGES / page).write_text(fresh_page(page))
