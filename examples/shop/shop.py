"""A music shop: a catalogue in pages, customers with credit and wish lists, and a dashboard. See README.md."""

from dataclasses import dataclass, field
from datetime import UTC, datetime
from decimal import Decimal
from uuid import uuid4

from ringhold import Aggregate, Client, Codec, CompareField, Index, Patch, Set


@dataclass
class Track:
    __indexes__ = (Index("music_tracks", "genre", "name:caseless"),)

    name: str
    artist: str
    genre: str
    composer: str | None
    milliseconds: int
    price: Decimal


@dataclass
class Customer:
    # An address has one customer, however it is typed, and is free again when that customer is deleted.
    __indexes__ = (Index("music_addresses", "email:caseless", unique=True, filter={"deleted": False}),)

    name: str
    email: str
    country: str
    credit: Decimal = Decimal("0.00")
    wishes: list[str] = field(default_factory=list)
    deleted: bool = False


@dataclass
class Invoice:
    __indexes__ = (Index("music_invoices", "created"),)

    customer: str
    country: str
    created: datetime
    total: Decimal


@dataclass(frozen=True)
class Page:
    tracks: dict[str, Track]
    previous: str | None
    next: str | None


class Shop:
    def __init__(self, client: Client) -> None:
        self.client = client
        self.tracks = client.collection(Track, prefix="music/track/")
        self.customers = client.collection(Customer, prefix="music/customer/")
        self.invoices = client.collection(Invoice, prefix="music/invoice/")
        for collection in (self.tracks, self.customers, self.invoices):
            collection.ensure_indexes()

    def browse(self, genre: str, *, minutes: int = 0, token: str | None = None, limit: int = 5) -> Page:
        """Tracks by name, of at least so many minutes and with a known composer. No index has these two fields."""
        wanted = {"genre": genre, "milliseconds": {"$gte": minutes * 60_000}, "composer": {"$ne": None}}
        found = self.tracks.query(wanted, order_by="name:caseless", limit=limit, page_token=token)
        tracks = {each.key.decode(): each.value for each in found}
        return Page(tracks, found.previous_page_token, found.next_page_token)

    def dashboard(self, since: datetime) -> Aggregate:
        """One call for the totals, and for their groups by country and by year."""
        measures = {"revenue": {"$sum": "total"}, "average": {"$avg": "total"}, "largest": {"$max": "total"}}
        recent = {"created": {"$gte": since}}
        return self.invoices.aggregate(measures, filter=recent, group_by=["country", "created:year"])

    def raise_prices(self, genre: str, *, below: Decimal, by: Decimal) -> int:
        """Raises each price once, even if it is still below the bound afterwards. Returns the number of tracks."""
        return self.tracks.patch_matches({"genre": genre, "price": {"$lt": below}}, add={"price": by})

    def register(self, customer_id: str, customer: Customer) -> None:
        """Raises DuplicateValue if the address is taken, and ConditionNotMet if the id is."""
        self.customers.set(customer_id, customer, if_absent=True)

    def customer_with(self, email: str) -> str | None:
        found = self.customers.query({"email": {"$caseless": email}, "deleted": False})
        return next((each.key.decode() for each in found), None)

    def delete_customer(self, customer_id: str) -> None:
        """The record stays, because invoices refer to it."""
        self.customers.patch(customer_id, {"deleted": True})

    def wish(self, customer_id: str, track_ids: list[str]) -> None:
        self.customers.patch(customer_id, add_missing={"wishes": track_ids})

    def top_up(self, customer_id: str, amount: Decimal) -> None:
        self.customers.patch(customer_id, add={"credit": amount})

    def buy(self, customer_id: str, track_id: str) -> bool:
        """Pays from the credit, ends the wish and writes the invoice in one step, or returns False.

        The cluster compares the credit, so purchases at the same time can't overdraw it. A collection has no
        `transact`, so the keys are whole and the invoice is a dict.
        """
        price = self.tracks.get(track_id).value.price
        country = self.customers.get(customer_id).value.country
        invoice = Invoice(customer_id, country, datetime.now(UTC), price)
        key = f"customer/{customer_id}"
        purchase = (
            self.client.namespace("music/")
            .with_codec(Codec.json(Invoice))
            .transact()
            .when(CompareField(key, "credit", ">=", price), CompareField(key, "deleted", "==", False))
            .then(Patch(key, add={"credit": -price}, remove={"wishes": [track_id]}), Set(f"invoice/{uuid4()}", invoice))
        )
        return purchase.commit().succeeded

    def space(self) -> dict[str, tuple[int, int]]:
        """The records and bytes of each collection, as `ringhold du music/` shows them."""
        usage = self.client.admin.usage("music/", depth=1)
        return {each.prefix.decode(): (each.records, each.total_bytes) for each in usage.root.children}
