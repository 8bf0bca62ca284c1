"""The protobuf definitions, and the stubs that `make proto` generates from them. Edit only the `.proto` files.

ringhold/v1/ is the public API (start at kv.proto), and api/ the simple interface. The messages between nodes, in
ringhold/internal/, and the stored ones, in ringhold/storage/, are private.
"""
