"""The key of encrypted backups, and the cipher that each backup derives from it."""

import os
import re
from typing import Self

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from ...core.host.files import read_utf8
from ...core.language.documents.base64url import decode_base64url
from ..limits import KIB
from .errors import InvalidBackupOptions

KEY_BYTES = 32
KEY_CHECK_BYTES = 8
KEY_FILE_BYTES_MAX = 4 * KIB
NONCE_BYTES = 12
HOW_TO_MAKE = "make one with `openssl rand -hex 32`"


class BackupKey:
    """An encryption key of 32 random bytes. Passwords are refused, since a stolen backup allows unlimited guesses."""

    def __init__(self, secret: bytes) -> None:
        if len(secret) != KEY_BYTES:
            raise InvalidBackupOptions(f"a key has {KEY_BYTES} bytes, not {len(secret)}")
        self._secret = secret

    @classmethod
    def from_file(cls, path: str | os.PathLike[str]) -> Self:
        """Reads a text file with the key in hexadecimal digits or Base64. Raises InvalidBackupOptions."""
        try:
            text = read_utf8(path, KEY_FILE_BYTES_MAX)
        except OSError as error:
            raise InvalidBackupOptions(f"can't read the key file {path}: {error.strerror or error}") from error
        lines = text.splitlines()
        digits = "".join(word for line in lines if not line.lstrip().startswith("#") for word in line.split())
        if re.fullmatch(r"[0-9a-fA-F]{64}", digits):
            return cls(bytes.fromhex(digits))
        if re.fullmatch(r"[A-Za-z0-9+/_-]{43}=", digits):
            return cls(decode_base64url(digits))
        raise InvalidBackupOptions(
            f"{path} is not a key file, which has 64 hexadecimal digits or 44 characters of Base64: {HOW_TO_MAKE}"
        )

    def cipher_for(self, backup_id: str) -> "BackupCipher":
        """Each backup has a key of its own, so that random nonces stay far from their limit of 2**32 for one key."""
        derivation = HKDF(SHA256(), KEY_BYTES + KEY_CHECK_BYTES, None, b"ringhold backup " + backup_id.encode())
        derived = derivation.derive(self._secret)
        return BackupCipher(derived[:KEY_BYTES], derived[KEY_BYTES:])


class BackupCipher:
    """AES-256-GCM, with the nonce first. `key_check` is stored in the clear to tell a wrong key from a changed file."""

    def __init__(self, key: bytes, key_check: bytes) -> None:
        self._aead = AESGCM(key)
        self.key_check = key_check

    def encrypt(self, content: bytes, associated: bytes) -> bytes:
        nonce = os.urandom(NONCE_BYTES)
        return nonce + self._aead.encrypt(nonce, content, associated)

    def decrypt(self, encrypted: bytes, associated: bytes) -> bytes | None:
        """None unless this key has encrypted exactly these bytes, with the same associated data."""
        if len(encrypted) < NONCE_BYTES:
            return None
        try:
            return self._aead.decrypt(encrypted[:NONCE_BYTES], encrypted[NONCE_BYTES:], associated)
        except InvalidTag:
            return None
