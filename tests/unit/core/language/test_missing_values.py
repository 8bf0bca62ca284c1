"""No marker of a missing value becomes JSON text unnoticed. A filter for null would miss it, and it would sort last."""

from dataclasses import make_dataclass
from datetime import datetime

import numpy as np
import pytest
from pydantic import create_model

from ringhold.api.client._collections.writes.writer import ModelWriter
from ringhold.api.client._core.value_codecs import CODECS

encode = CODECS["json"].encode
Row = make_dataclass("Row", ["it"])


@pytest.mark.long
def test_the_markers_of_pandas_and_numpy_are_refused():
    import pandas as pd

    for marker in pd.NaT, pd.NA, np.nan, np.float32("nan"), np.datetime64("NaT", "s"), np.ma.masked:
        for value in marker, {"it": [marker]}, Row(marker):
            with pytest.raises((TypeError, ValueError)):
                encode(value)
    assert encode(pd.Timestamp("2027-01-02T10:00:00Z")) == b'"2027-01-02T10:00:00+00:00"'


@pytest.mark.long
def test_nat_in_a_model_is_named_in_the_error():
    import pandas as pd

    visit = create_model("Visit", at=datetime)
    log = create_model("Log", visits=list[visit])
    row = make_dataclass("Row", [("at", datetime)])
    for value in visit(at=pd.NaT), log(visits=[visit(at=pd.NaT)]), row(pd.NaT):
        for write in encode, ModelWriter(type(value), "refuse").encode:
            with pytest.raises(ValueError, match=r"pandas\.NaT has no form in JSON: use None"):
                write(value)


@pytest.mark.long
def test_the_markers_of_pandas_are_named_with_their_field():
    import pandas as pd

    for marker, name, kind in (pd.NA, "pandas.NA", TypeError), (pd.NaT, "pandas.NaT", ValueError):
        with pytest.raises(kind, match=f"in the field 'it.0', {name} has no form in JSON: use None"):
            encode({"it": [marker]})
