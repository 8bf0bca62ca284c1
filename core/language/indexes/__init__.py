"""The values of indexes, the definitions of declared indexes, and the entries that follow from them."""
