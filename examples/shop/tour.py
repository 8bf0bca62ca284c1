"""Loads the data into the shop, and uses each of its functions once."""

from datetime import UTC, datetime
from decimal import Decimal

from chinook_data import load, read_tables
from shop import Customer, Page, Shop

from ringhold import Client, DuplicateValue


def show(title: str, page: Page) -> None:
    print(f"{title}: {', '.join(track.name for track in page.tracks.values())}")


def tour(shop: Shop) -> None:
    first = shop.browse("Jazz", minutes=7, limit=3)
    second = shop.browse("Jazz", minutes=7, limit=3, token=first.next)
    show("Long jazz", first)
    show("Next page", second)
    show("And back", shop.browse("Jazz", minutes=7, limit=3, token=second.previous))

    report = shop.dashboard(since=datetime(2010, 1, 1, tzinfo=UTC))
    print(f"\nSince 2010: {report.total.count} invoices of {report['revenue']}, on average {report['average']:.2f}")
    for year in report.by("created:year"):
        print(f"  {year.key.year:<8}{year['revenue']:>7}")
    for country in sorted(report.by("country"), key=lambda each: each["revenue"], reverse=True)[:3]:
        print(f"  {country.key:<8}{country['revenue']:>7}")

    print(f"\n{shop.raise_prices('Jazz', below=Decimal('1.50'), by=Decimal('0.10'))} jazz tracks cost 0.10 more")
    wishes = list(first.tracks)
    shop.wish("2", wishes)
    shop.top_up("2", Decimal("2.50"))
    print("Purchases with a credit of 2.50:", [shop.buy("2", track_id) for track_id in wishes])
    customer = shop.customers.get("2").value
    print(f"{customer.name} has {customer.credit} left, and wishes for {customer.wishes}")

    returning = Customer(customer.name, customer.email.upper(), customer.country)
    try:
        shop.register("60", returning)
    except DuplicateValue as error:
        print(f"\nRefused: {error}")
    shop.delete_customer("2")
    shop.register("60", returning)
    print(f"After customer 2 is deleted, the address belongs to {shop.customer_with(customer.email)}\n")

    for prefix, (records, size) in shop.space().items():
        print(f"{prefix:<16}{records:>5} records{size // 1024:>5} KiB")


if __name__ == "__main__":
    with Client() as client:
        music = Shop(client)
        load(music, read_tables())
        tour(music)
