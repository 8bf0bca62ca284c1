"""Whatever is wrong with the files of a backup or with its key is named."""

import shutil
import zlib
from base64 import b64encode

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.backups import archived, handmade_backup, records_in

from ringhold.api.backup import (
    BackupDamaged,
    BackupDestination,
    BackupKey,
    BackupNotFound,
    BackupTooNew,
    InvalidBackupOptions,
    WrongBackupKey,
    envelope,
    verify_backup,
)
from ringhold.api.backup.chains import differences, newest_of_each_key
from ringhold.api.backup.contents import ArchivedRecord
from ringhold.api.backup.creating import next_id

SECRET = bytes(range(224, 256))
KEY = BackupKey(SECRET)
CIPHER = KEY.cipher_for("id")
FIRST, SECOND = "00000-000000.chunk", "00000-000001.chunk"


def with_checksum(name, checked):
    return checked + envelope.checksum(name, checked)


@pytest.mark.parametrize("cipher", [None, CIPHER])
def test_every_flipped_bit_and_every_cut_is_damage(cipher):
    """Neither is taken for a wrong key or a later format."""
    file = envelope.wrap("id/x", b"content", cipher)
    assert envelope.unwrap("id/x", file, cipher) == b"content"
    for at in range(len(file)):
        with pytest.raises(BackupDamaged, match="is truncated"):
            envelope.unwrap("id/x", file[:at], cipher)
        for bit in range(8):
            with pytest.raises(BackupDamaged):
                envelope.unwrap("id/x", file[:at] + bytes([file[at] ^ 1 << bit]) + file[at + 1 :], cipher)


def test_an_encrypted_file_is_bound_to_its_place():
    """Even if somebody computes the checksum for another place."""
    moved = with_checksum("id/y", envelope.wrap("id/x", b"content", CIPHER)[:-32])
    with pytest.raises(BackupDamaged, match="without the key"):
        envelope.unwrap("id/y", moved, CIPHER)


def test_a_later_format_is_no_damage():
    """Its checksum is right."""
    with pytest.raises(BackupTooNew, match="format 2"):
        envelope.unwrap("id/x", with_checksum("id/x", envelope.HEADER.pack(envelope.MAGIC, 2, bytes(8), 0)), None)


def test_decompression_is_bounded(monkeypatch):
    """A small file can't take more memory than the largest valid one."""
    monkeypatch.setattr(envelope, "CONTENT_BYTES_MAX", 1_000)
    payload = zlib.compress(bytes(1_000_000))
    file = with_checksum("id/x", envelope.HEADER.pack(envelope.MAGIC, 1, bytes(8), len(payload)) + payload)
    with pytest.raises(BackupDamaged, match="expands"):
        envelope.unwrap("id/x", file, None)


@pytest.mark.parametrize(
    ("written", "read", "message"),
    [(KEY, None, "is encrypted"), (KEY, BackupKey(bytes(32)), "wrong key"), (None, KEY, "not encrypted")],
)
def test_a_wrong_key_is_named(tmp_path, written, read, message):
    """With a key, a backup that anybody could have written is not accepted either."""
    handmade_backup(BackupDestination(tmp_path, written))
    with pytest.raises(WrongBackupKey, match=message):
        verify_backup(BackupDestination(tmp_path, read))


@pytest.mark.parametrize(
    ("damage", "message"),
    [
        (lambda own, _: (own / SECOND).unlink(), f"{SECOND} is missing"),
        (lambda own, _: (own / "inventory").unlink(), "inventory is missing"),
        (lambda own, _: (own / "manifest").unlink(), "manifest is missing"),
        (lambda own, _: (own / "manifest").write_text("{}"), "not a file of a Ringhold backup"),
        (lambda own, _: shutil.copy(own / FIRST, own / SECOND), "another backup or position"),
        (lambda own, parent: shutil.copy(parent / FIRST, own / FIRST), "another backup or position"),
        (lambda _, parent: (parent / FIRST).write_bytes(b""), "is truncated"),
        (lambda _, parent: shutil.rmtree(parent), "which is missing"),
    ],
)
def test_damage_anywhere_in_a_chain_is_named(tmp_path, damage, message):
    """No older backup stands in for a damaged one."""
    destination = BackupDestination(tmp_path, KEY)
    parent = handmade_backup(destination)
    own = handmade_backup(destination, [[ArchivedRecord(b"a")], [archived(b"c")]], parent=parent)
    assert records_in(destination) == [archived(b"b"), archived(b"c")]
    assert len(verify_backup(destination)) == 2
    damage(tmp_path / own, tmp_path / parent)
    with pytest.raises(BackupDamaged, match=message):
        verify_backup(destination)


@pytest.mark.parametrize(
    ("chunks", "message"),
    [
        ([[archived(b"b")], [archived(b"a")]], "not in order"),
        ([[archived(b"a"), archived(b"a")]], "not in order"),
        ([[archived(b"a")]], "1 records instead of 2"),
        ([[archived(b"a"), archived(b"b", 101)]], "impossible versions"),
    ],
)
def test_contents_are_checked_besides_their_checksums(tmp_path, chunks, message):
    """A faulty writer computes right checksums."""
    handmade_backup(BackupDestination(tmp_path), chunks)
    with pytest.raises(BackupDamaged, match=message):
        verify_backup(BackupDestination(tmp_path))


def test_places_without_backups(tmp_path):
    """Each says what it is."""
    with pytest.raises(BackupNotFound, match="has no backup"):
        verify_backup(BackupDestination(tmp_path / "missing"))
    with pytest.raises(InvalidBackupOptions, match="--id"):
        BackupDestination(tmp_path / handmade_backup(BackupDestination(tmp_path)))
    for url in ("gs://bucket", "s3://", "s3://name:secret@bucket/x"):
        with pytest.raises(InvalidBackupOptions, match="s3://BUCKET") as raised:
            BackupDestination(url)
        assert "secret" not in str(raised.value)


STATES = st.dictionaries(st.binary(min_size=1, max_size=1), st.tuples(st.integers(1, 2), st.integers(0, 1)), max_size=6)


@pytest.mark.long
@given(st.lists(STATES, min_size=1, max_size=4))
def test_a_chain_of_differences_gives_the_last_state(states):
    """An increment has exactly the keys that differ, also if only their expiry does."""
    layers, before = [], {}
    for state in states:
        records = [ArchivedRecord(key, b"", version, 1, expiry) for key, (version, expiry) in sorted(state.items())]
        layers.insert(
            0, list(differences((each for each in newest_of_each_key(layers or [[]]) if each.version), records))
        )
        assert {each.key for each in layers[0]} == {key for key, _ in state.items() ^ before.items()}
        assert [each for each in newest_of_each_key(layers) if each.version] == records
        before = state


@pytest.mark.parametrize(
    "content",
    [
        f"{SECRET.hex()}\n".encode(),
        f"\ufeff# the key of the shop\r\n {SECRET.hex().upper()} \r\n".encode(),
        b64encode(SECRET),
        b64encode(SECRET, b"-_"),
    ],
)
def test_a_key_is_the_same_however_it_was_saved(tmp_path, content):
    """Otherwise an editor could make all backups unreadable."""
    (tmp_path / "key").write_bytes(content)
    assert BackupKey.from_file(tmp_path / "key").cipher_for("id").key_check == CIPHER.key_check


@pytest.mark.parametrize("content", [b"", b"correct horse", SECRET, SECRET.hex()[:-1].encode(), bytes(5_000)])
def test_other_files_are_no_keys(tmp_path, content):
    """Passwords and cut keys are rejected."""
    (tmp_path / "key").write_bytes(content)
    with pytest.raises(InvalidBackupOptions, match="key file"):
        BackupKey.from_file(tmp_path / "key")


def test_ids_ascend_whatever_the_clock_says():
    """The newest backup is the one with the highest id."""
    assert next_id(["29990101-000000-999-ffffffff"]).startswith("29990101-000001-000-")
