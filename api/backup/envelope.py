"""The envelope of every backup file: HEADER, the compressed and perhaps encrypted content, and a SHA-256 checksum.

The checksum and the encryption also cover the file's name, which has the id of the backup and the position in it. So a
file is valid in one place only. See docs/internals/formats.md.
"""

import struct
import zlib
from hashlib import sha256

from ..limits import MIB
from .encryption import KEY_CHECK_BYTES, BackupCipher
from .errors import BackupDamaged, BackupError, BackupTooNew, WrongBackupKey

MAGIC = b"RHBACKUP"
FORMAT_VERSION = 1
HEADER = struct.Struct(f">{len(MAGIC)}sH{KEY_CHECK_BYTES}sI")
"""The magic, the version, the key check, and the size of the payload."""

NOT_ENCRYPTED = bytes(KEY_CHECK_BYTES)
CHECKSUM_BYTES = 32

CONTENT_BYTES_MAX = 64 * MIB
"""The largest file after decompression. A chunk needs far less, unless it has a record above the default limits."""

FILE_BYTES_MAX = CONTENT_BYTES_MAX + MIB

COMPRESSION_LEVEL = 1
"""Higher: somewhat smaller files, for several times the processor time."""


def wrap(name: str, content: bytes, cipher: BackupCipher | None) -> bytes:
    """The bytes of the file `name`. Raises BackupError if no reader would accept them."""
    if len(content) > CONTENT_BYTES_MAX:
        raise BackupError(f"{name} would have {len(content)} bytes, and the format allows {CONTENT_BYTES_MAX}")
    payload = zlib.compress(content, COMPRESSION_LEVEL)
    if cipher is not None:
        payload = cipher.encrypt(payload, name.encode())
    checked = HEADER.pack(MAGIC, FORMAT_VERSION, cipher.key_check if cipher else NOT_ENCRYPTED, len(payload)) + payload
    return checked + checksum(name, checked)


def unwrap(name: str, file: bytes, cipher: BackupCipher | None) -> bytes:
    """The content of the file `name`. Raises BackupDamaged, BackupTooNew and WrongBackupKey."""
    if not MAGIC.startswith(file[: len(MAGIC)]):
        raise BackupDamaged(f"{name} is not a file of a Ringhold backup")
    if len(file) < HEADER.size + CHECKSUM_BYTES:
        raise BackupDamaged(f"{name} is truncated: it has only {len(file)} bytes")
    _, version, key_check, size = HEADER.unpack_from(file)
    checked, expected = file[:-CHECKSUM_BYTES], HEADER.size + size + CHECKSUM_BYTES
    # Every version ends with this checksum, so a flipped bit in the version is not taken for a later release.
    if checksum(name, checked) != file[-CHECKSUM_BYTES:]:
        if len(file) < expected:
            raise BackupDamaged(f"{name} is truncated: it has {len(file)} of {expected} bytes")
        raise BackupDamaged(f"{name} is damaged, or belongs to another backup or position: its checksum is wrong")
    if version != FORMAT_VERSION:
        raise BackupTooNew(f"{name} has backup format {version}, and this release reads format {FORMAT_VERSION}")
    return decompressed(name, decrypted(name, checked[HEADER.size :], key_check, cipher))


def checksum(name: str, checked: bytes) -> bytes:
    digest = sha256(name.encode() + b"\0")
    digest.update(checked)
    return digest.digest()


def decrypted(name: str, payload: bytes, key_check: bytes, cipher: BackupCipher | None) -> bytes:
    backup = f"backup {name.partition('/')[0]}"
    if cipher is None:
        if key_check != NOT_ENCRYPTED:
            raise WrongBackupKey(f"{backup} is encrypted: name its key with --key-file")
        return payload
    # With a key only encrypted files count, or anybody who can write to the destination could replace them.
    if key_check == NOT_ENCRYPTED:
        raise WrongBackupKey(f"{backup} is not encrypted, but a key was given")
    if key_check != cipher.key_check:
        raise WrongBackupKey(f"wrong key: {backup} was encrypted with another one")
    content = cipher.decrypt(payload, name.encode())
    if content is None:
        raise BackupDamaged(f"{name} was changed by somebody without the key: its checksum is valid, but not its tag")
    return content


def decompressed(name: str, payload: bytes) -> bytes:
    stream = zlib.decompressobj()
    try:
        content = stream.decompress(payload, CONTENT_BYTES_MAX + 1)
    except zlib.error as error:
        raise BackupDamaged(f"{name} is damaged: {error}") from error
    if len(content) > CONTENT_BYTES_MAX:
        raise BackupDamaged(f"{name} is damaged: it expands to more than {CONTENT_BYTES_MAX // MIB} MiB")
    if not stream.eof or stream.unused_data:
        raise BackupDamaged(f"{name} is damaged: its compressed content does not end where the file does")
    return content
