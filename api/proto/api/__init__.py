"""The simple interface: Get, Set, Delete and GetByIndex."""
