"""Converts records to table rows without changing any value silently.

Every sink that writes tables uses this package. Its rule is that a value is stored exactly, or is
changed in a way that `value.adjustments` allows, or makes its record a bad record. Values are
checked against the real column types of the target, because databases round and truncate when they
cast.

Begin with `Loader` in `tables.py`, which takes a batch through the other modules:

- `rows.py` turns each record into a row of named fields, with a key and an action.
- `types.py` describes which values a column can hold.
- `values.py` converts a value for its column, or refuses it. `notations.py` handles those Debezium
  types that a column reads in another notation.
- `adjustments.py` changes a refused value in the ways that the user allows.
- `orphans.py` holds back partial updates whose row is missing from the table.
"""
