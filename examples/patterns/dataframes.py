"""Stores a pandas DataFrame, and builds others from queries. See docs/guide/import-and-export.md."""

from dataclasses import asdict, dataclass

import pandas as pd

from ringhold import Client


@dataclass
class Trip:
    city: str
    km: int


with Client() as client:
    drives = pd.DataFrame({"km": [4.5, None], "left": pd.to_datetime(["2026-07-01 09:30", None])}, index=["a", "b"])
    drives["left"] = drives["left"].dt.tz_localize("Europe/Oslo").dt.tz_convert("UTC")
    rows = drives.astype(object).where(drives.notna(), None).to_dict("index")
    view = client.namespace("drive/").with_codec("json")
    view.set_many((str(key), row) for key, row in rows.items())
    print(view.get("a").value)  # {'km': 4.5, 'left': '2026-07-01T07:30:00+00:00'}
    print(view.get("b").value)  # {'km': None, 'left': None}

    trips = client.collection(Trip, prefix="trip/", key_type=int)
    trips.set_many({1: Trip("Oslo", 4), 2: Trip("Rome", 7), 3: Trip("Oslo", 5)})

    long = trips.query({"km": {"$gte": 5}}, allow_scan=True)
    frame = pd.DataFrame([{"id": each.key, **asdict(each.value)} for each in long]).set_index("id").sort_index()
    print(frame["city"].to_dict())  # {2: 'Rome', 3: 'Oslo'}

    report = trips.query({}, allow_scan=True).aggregate({"km": {"$sum": "km"}}, group_by="city")
    sums = pd.DataFrame([{"city": each.key, **each.values} for each in report.groups]).set_index("city")
    print(sums["km"].to_dict())  # {'Oslo': 9, 'Rome': 7}
