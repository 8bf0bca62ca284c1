"""Writes an edited object over its record, and keeps what the model does not know. Import only from here.

A newer version of an application has stored a cart, and an older one, whose `Line` has no `discount`, edits it:

    stored      {"lines": [{"sku": "pen", "quantity": 1, "discount": 10}, {"sku": "ink", "quantity": 1}]}
    the edit    cart.lines.reverse(); cart.lines[1].quantity = 2
    written     {"lines": [{"sku": "ink", "quantity": 1}, {"sku": "pen", "quantity": 2, "discount": 10}]}

1. Before the application gets the cart, `remembered` notes which very objects are in it (given_objects.py).
2. The application has changed those objects by the time of the write, so `LoadedRecord` loads the record a second
   time, and lets the model write it again (stored_record.py). What only the stored JSON has is unknown: `discount`.
   If there is no such thing, which is the usual case, the JSON of the new object is the result.
3. Otherwise both carts are cut into *parts*, one for each object, list and value (written_parts.py). Each old part
   knows the JSON that it was loaded from.
4. Each new part gets the old one that it continues as its *origin* (part_origins.py). Both lines are the very objects
   that were handed out (handed_out.py).
5. The JSON of each new part is merged with what is stored for its origin (overlay.py), which gives the pen its
   `discount`. A trial load confirms that this changes nothing that the model reads (carried_parts.py).
6. Had the edit built another `Line` for the pen, one line would have left with unknown fields, and one without an
   origin would have come. That is a *doubt* (doubts.py), for which the write is refused.

stored_digits.py keeps the digits that a load rounds. writes/moved_objects.py follows objects to other records.

Some values are stored in another form than the model shows, and an edit treats them as follows:

* A rounded number or time keeps its digits in every copy of its object. If the application rebuilds the value itself,
  by parsing it again or with `deepcopy` of a time, it keeps them only in its old place. Moving it is refused.
* A value that the model reads as a fallback stays while it is unchanged. An object without an origin is stored as it
  was built.
* Several keys of a dictionary may be read as one fallback key, under which the model shows the last of these items.
  A change of that item is stored under the fallback key, beside the others. Its removal removes all of them.

docs/guide/schema-migrations.md states the rule for users, and tests/model/known_edits.py tests it on generated edits.
"""

from .given_objects import GivenObject, History, remembered
from .loaded_record import LoadedRecord
from .object_snapshots import snapshot_of
from .stored_record import set_field
from .trial_loads import LOADING_ERRORS

__all__ = ["LOADING_ERRORS", "GivenObject", "History", "LoadedRecord", "remembered", "set_field", "snapshot_of"]
