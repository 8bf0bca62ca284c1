"""The object mapper: collections, which store an application's model classes as JSON records.

The client loads it only for `collection()`, for JSON views and for `Codec.json`. It serves them through the key
spaces in _async/: json_spaces.py, model_spaces.py and view_spaces.py. Only _async/ and _blocking/ do I/O.

A model *shows* a value in a loaded object, which may differ from what is *stored*, for example because of a default, an
alias or a validator. Filters mean what is shown, but the nodes see only what is stored. So the client *widens* a filter
with *doubts*, which match the records that the nodes may misread, and tests the loaded objects itself. See
docs/internals/query-execution.md.

A client that has widened conditions lists the indexes once a minute, and after INDEX_NEEDED, to learn of indexes that
the model does not declare. To find the stored form of an equality's operand, it runs the field's serializer in an
object without other fields. For a range or a sort order, it runs the serializer on ascending samples of the type.

`ModelWriter` adds computed fields last, from a freshly loaded object, because the application's object may have cached
a value. Only those in `__indexes__` are stored: others may read a clock or reveal a secret, and a model with
`extra="forbid"` must still read the records of its previous version. A model that forbids or keeps unknown names is
loaded without them. The cluster never patches an object that has a stored computed field at any depth.

unknown_fields/ keeps what a record has and its model lacks, when an edited object is written over that record.

tests/model/collection_calls.py checks every operator, order, measure and edit against plain Python.
"""
