"""`python -m scripts.reference [PAGE…]` rewrites the named pages, such as `cli.md`.

Without names, it rewrites all pages and the settings of the Helm chart.
"""

import sys

from .chart_settings import CHART_SETTINGS, chart_settings
from .pages import GENERATORS, PAGES, fresh_page

for page in sys.argv[1:] or GENERATORS:
    (PAGES / page).write_text(fresh_page(page))
if not sys.argv[1:]:
    CHART_SETTINGS.write_text(chart_settings())
