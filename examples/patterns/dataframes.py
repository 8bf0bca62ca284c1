"""Query results and aggregates as pandas DataFrames. See docs/guide/from-postgresql-and-mongodb.md."""

from dataclasses import asdict, dataclass

import pandas as pd

from ringhold import Client, Set


@dataclass
class Trip:
    city: str
    km: int


with Client() as client:
    trips = client.collection(Trip, prefix="trip/", key_type=int)
    trips.batch([Set(1, Trip("Oslo", 4)), Set(2, Trip("Rome", 7)), Set(3, Trip("Oslo", 5))], raise_on_error=True)

    long = trips.query({"km": {"$gte": 5}}, allow_scan=True)
    frame = pd.DataFrame([{"id": each.key, **asdict(each.value)} for each in long]).set_index("id").sort_index()
    print(frame["city"].to_dict())  # {2: 'Rome', 3: 'Oslo'}

    report = trips.query({}, allow_scan=True).aggregate({"km": {"$sum": "km"}}, group_by="city")
    sums = pd.DataFrame([{"city": each.key, **each.values} for each in report.groups]).set_index("city")
    print(sums["km"].to_dict())  # {'Oslo': 9, 'Rome': 7}
