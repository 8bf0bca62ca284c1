"""The values of indexes, the definitions of declared indexes, and the entries that follow from them.

Start at index_definitions.py. index_derivation.py derives a record's entries, and index_values.py encodes their values.
"""
