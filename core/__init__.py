"""What clients and nodes must agree on. Applications must not import it: any release may change it.

A rule belongs here if both sides apply it, such as what a filter matches or what an index stores. `language/` has these
rules, `wire/` the formats on the network, `text/` what people type and read, `host/` the local machine, and `local/`
the files of a local directory. Of the rest, it uses only `ring/` and the contract in `api/`: errors, limits and
protobuf.
"""
