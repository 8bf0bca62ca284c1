"""The default engine, on SQLite through sqlitedict.

It needs SQLite 3.24 or newer. connections.py lists the pitfalls of sqlitedict, and these are those of SQLite itself:

* Defaults vary between builds, so the engine sets and reads back every pragma that matters.
* With `synchronous=NORMAL`, a commit does not sync the WAL, so the node does. After `kill -9`, the WAL may exist only
  in the page cache, so the next process syncs it before reading.
* Each point read takes file locks, so Gets use a cache of small rows.
* Up to 3.51.2, a commit that restarts the WAL during a checkpoint can be lost. A read transaction around each
  checkpoint prevents this.
* `auto_vacuum` can be enabled only on a new file, and slows down as free pages accumulate. Both cases require a
  rewrite.
"""
