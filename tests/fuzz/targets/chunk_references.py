"""The reference to the chunks of a large result of Celery. The backend reads and deletes the keys that it names."""

from fuzz.choices import Choices
from fuzz.targets.backup_files import spliced

from ringhold.integrations.celery.chunks import MARK, chunk_keys

FOLDER = b"task/chunks/"
VALID = MARK + b"0123456789abcdef:3"


def check(data: bytes) -> None:
    """A value is plain content, or names a limited number of keys in one folder below that of its record."""
    value = spliced(VALID, Choices(data))
    keys = chunk_keys(FOLDER, value)
    if not keys:
        assert value != VALID
        return
    assert value.startswith(MARK)
    name, count = value.removeprefix(MARK).split(b":")
    assert name.isalnum()
    assert len(keys) == int(count) < 10**6
    assert keys[0] == FOLDER + name + b"/0"
    assert keys[-1] == FOLDER + name + b"/%d" % (len(keys) - 1)
