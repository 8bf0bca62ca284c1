"""How results and errors are shown to people, on the command line and in the console. It is not a public interface.

A module formats one kind of result as a table, as JSON and as plain text, with the tools of output.py. It may use the
client's result types, but no command.

cluster.py formats `status`. grants.py, index_values.py and words.py also parse what people type.
"""
