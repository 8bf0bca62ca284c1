"""Takes pictures of the console's pages: `python -m external.console.pictures FOLDER [PAGE...]`, from tests/."""

import sys
import tempfile
from collections.abc import Collection
from dataclasses import replace
from pathlib import Path

from external.console.browser import NARROW, WIDE, chromium, sign_in
from external.console.shop import PAGES, Shop, running_shop
from PIL import Image
from playwright.sync_api import Page
from support.nodes import running_nodes
from support.ports import free_ports

CHARACTERS = 100_000
PLOTTED_MS = 16_000
README_COLOURS = 256


def take(page: Page, folder: Path, name: str) -> None:
    """Light, dark, and as narrow as a phone."""
    page.screenshot(path=folder / f"{name}.png", full_page=True)
    page.emulate_media(color_scheme="dark")
    page.screenshot(path=folder / f"{name}-dark.png", full_page=True)
    page.emulate_media(color_scheme="light")
    page.set_viewport_size(NARROW)
    page.screenshot(path=folder / f"{name}-narrow.png", full_page=True)
    page.set_viewport_size(WIDE)


def take_trouble(page: Page, shop: Shop, folder: Path) -> None:
    """A fourth node joins and is about to leave. Then another one dies, and at last the one that serves the page."""
    first = shop.nodes[0]
    grpc, http = (f"127.0.0.1:{port}" for port in free_ports(2))
    joining = ["--cluster", "shop", "--seeds", first.http]
    fourth = replace(
        first, name="node-4", grpc=grpc, http=http, data_dir=first.data_dir.with_name("node-4"), arguments=joining
    )
    fourth.process = None
    page.goto(shop.url("ring"))
    with running_nodes([fourth]):
        page.locator("#moves").wait_for()
        take(page, folder, "ring-moving")
        page.locator(".ring").get_by_text("settled").wait_for(timeout=120_000)
        page.goto(shop.url("plan?action=decommission&node=node-4"))
        take(page, folder, "plan-decommission")
        shop.nodes[2].kill()
        page.goto(shop.url(""))
        page.get_by_role("heading", name="Degraded").wait_for()
        take(page, folder, "overview-degraded")
        page.goto(shop.url("ring"))
        take(page, folder, "ring-degraded")
        first.kill()
        page.locator("#connection").wait_for()
        take(page, folder, "ring-lost")


def main(folder: Path, names: Collection[str]) -> None:
    with (
        tempfile.TemporaryDirectory() as temporary,
        running_shop(Path(temporary), CHARACTERS) as shop,
        chromium() as browser,
    ):
        page = browser.new_page(viewport=WIDE)
        page.goto(shop.url(""))
        take(page, folder, "sign-in")
        sign_in(page, shop.tokens["root"])
        with shop.load():
            for name in (name for name in PAGES if name in names):
                page.goto(shop.url(PAGES[name]))
                page.locator("#tree[data-pending]").wait_for(state="detached", timeout=120_000)
                if name == "overview":
                    page.wait_for_timeout(PLOTTED_MS)
                if name == "watch":
                    page.locator("#watch tbody tr").nth(8).wait_for()
                take(page, folder, name)
        if "records" in names:
            with Image.open(folder / "records.png") as picture:
                small = picture.quantize(README_COLOURS, Image.Quantize.FASTOCTREE)
                small.save(folder / "readme.png", optimize=True)
        if "trouble" in names:
            take_trouble(page, shop, folder)


if __name__ == "__main__":
    main(Path(sys.argv[1]), sys.argv[2:] or [*PAGES, "trouble"])
