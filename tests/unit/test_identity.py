"""Keys, signatures and key files. ``util/test_ed25519_vectors.py`` covers crafted signatures."""

import copy
import errno
import os
import pickle
import sys

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.repetition import example_counts

from gossipbook.errors import UsageError
from gossipbook.genesis import Genesis, Market
from gossipbook.identity import Keypair, is_valid_peer_id, short, verify

# RFC 8032, section 7.1, tests 1 and 3: seed, public key, message, signature.
RFC_8032 = [
    (
        "9d61b19deffd5a60ba844af492ec2cc44449c5697b326919703bac031cae7f60",
        "d75a980182b10ab7d54bfed3c964073a0ee172f3daa62325af021a68f707511a",
        "",
        (
            "e5564300c360ac729086e2cc806e828a84877f1eb8e5d974d873e065224901555fb8821590a33bacc61e39701"
            "cf9b46bd25bf5f0595bbe24655141438e7a100b"
        ),
    ),
    (
        "c5aa8df43f9f837bedb7442f31dcb7b166d38535076f094b85ce3a2e0b4458f7",
        "fc51cd8e6218a1a38da47ed00230f0580816ed13ba3303ac5deb911548908025",
        "af82",
        (
            "6291d657deec24024827e69c3abe01a30ce548a284743a445e3680d7db5ac3ac18ff9b538d16f290ae67f7609"
            "84dc6594a7c15e9716ed28dc027beceea1ec40a"
        ),
    ),
]


@pytest.mark.parametrize(("seed", "public_key", "message", "signature"), RFC_8032)
def test_keys_and_signatures_match_rfc_8032_vectors(seed, public_key, message, signature) -> None:
    keypair = Keypair.from_seed(bytes.fromhex(seed))
    assert keypair.peer_id.hex() == public_key
    assert keypair.sign(bytes.fromhex(message)).hex() == signature
    assert verify(keypair.peer_id, bytes.fromhex(message), bytes.fromhex(signature))
    assert is_valid_peer_id(keypair.peer_id)


@pytest.mark.parametrize("field", ["peer_id", "message", "signature"])
def test_one_flipped_bit_anywhere_breaks_the_signature(field: str) -> None:
    keypair = Keypair.from_seed(bytes(32))
    good = {
        "peer_id": keypair.peer_id,
        "message": b"buy one",
        "signature": keypair.sign(b"buy one"),
    }
    assert verify(**good)
    for bit in range(8 * len(good[field])):
        altered = bytearray(good[field])
        altered[bit // 8] ^= 1 << bit % 8
        assert not verify(**{**good, field: bytes(altered)})


@pytest.mark.long
@example_counts(in_ci=100, in_soaks=400)
@given(
    st.binary(max_size=70) | st.binary(min_size=32, max_size=32),
    st.binary(max_size=70),
    st.binary(max_size=130) | st.binary(min_size=64, max_size=64),
)
def test_verify_never_raises_on_arbitrary_bytes(peer_id, message, signature) -> None:
    assert verify(peer_id, message, signature) is False
    assert is_valid_peer_id(peer_id) in (True, False)


def test_peer_id_must_be_32_bytes() -> None:
    good = Keypair.from_seed(bytes(32)).peer_id
    for other in (good[:31], good + b"\0", b"", bytearray(good), good.hex(), None):
        assert not is_valid_peer_id(other)


def test_keypair_repr_omits_secret() -> None:
    keypair = Keypair.from_seed(bytes(range(32)))
    for text in (repr(keypair), str(keypair), f"{[keypair]}"):
        assert short(keypair.peer_id) in text
        assert keypair.seed.hex()[:8] not in text
        assert repr(keypair.seed)[2:-1] not in text


def test_generated_key_is_restored_from_its_seed() -> None:
    first, other = Keypair.generate(), Keypair.generate()
    assert first.peer_id != other.peer_id
    again = Keypair.from_seed(first.seed)
    assert again.peer_id == first.peer_id
    assert verify(first.peer_id, b"hello", again.sign(b"hello"))
    assert is_valid_peer_id(first.peer_id)


def test_keypair_cannot_be_pickled() -> None:
    with pytest.raises(TypeError, match="seed"):
        pickle.dumps(Keypair.generate())


def test_copying_keypair_returns_same_object() -> None:
    settings = {"key": Keypair.generate()}
    assert copy.deepcopy(settings) == copy.copy(settings) == settings
    assert copy.copy(settings["key"]) is settings["key"]


@pytest.mark.parametrize("seed", [b"", bytes(31), bytes(33), bytearray(32), "0" * 32, None, 7])
def test_seed_of_wrong_size_or_type_is_rejected(seed) -> None:
    with pytest.raises(UsageError, match="32 bytes") as caught:
        Keypair.from_seed(seed)
    assert "0" * 32 not in str(caught.value)


def test_short_key_form_is_the_first_eight_hex_digits() -> None:
    assert short(bytes(range(0xA0, 0xC0))) == "a0a1a2a3"


def test_saved_key_file_is_private_and_never_overwritten(tmp_path):
    keypair = Keypair.generate()
    path = tmp_path / "peer.key"
    keypair.save(path)
    assert Keypair.load(path).seed == keypair.seed
    assert path.stat().st_mode & 0o777 == 0o600
    with pytest.raises(UsageError, match="never overwritten"):
        Keypair.generate().save(path)
    assert Keypair.load(path).seed == keypair.seed


def test_save_syncs_key_file_and_directory(tmp_path, monkeypatch):
    synced = []
    monkeypatch.setattr(os, "fsync", lambda descriptor: synced.append(os.fstat(descriptor).st_ino))
    Keypair.generate().save(tmp_path / "peer.key")
    assert synced[:2] == [(tmp_path / "peer.key").stat().st_ino, tmp_path.stat().st_ino]


@pytest.mark.parametrize("has_links", [True, False])
def test_key_file_is_whole_or_absent_at_every_step_of_saving(tmp_path, monkeypatch, has_links):
    def refuse(*_):
        raise OSError(errno.EPERM, "Operation not permitted")

    if not has_links:
        monkeypatch.setattr(os, "link", refuse)
    path, contents, profiler = tmp_path / "peer.key", set(), sys.getprofile()
    sys.setprofile(lambda *_: contents.add(path.read_text() if path.exists() else None))
    try:
        keypair = Keypair.load_or_create(path)
    finally:
        sys.setprofile(profiler)
    assert contents == {None, path.read_text()} and sorted(os.listdir(tmp_path)) == [
        "peer.key",
        "peer.key.networks",
    ]
    assert Keypair.load(path).peer_id == keypair.peer_id


def test_failed_sync_leaves_no_key_file(tmp_path, monkeypatch):
    def fail(_):
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(os, "fsync", fail)
    with pytest.raises(UsageError, match=r"cannot write the key file .*No space left"):
        Keypair.generate().save(tmp_path / "peer.key")
    assert list(tmp_path.iterdir()) == []


def test_key_file_from_a_service_manager_loads(tmp_path):
    path, keypair = tmp_path / "peer.key", Keypair.generate()
    keypair.save(path)
    path.chmod(0o440)
    assert Keypair.load(path).peer_id == keypair.peer_id


@pytest.mark.parametrize("mode", [0o644, 0o604, 0o660], ids=oct)
def test_key_file_readable_by_others_is_rejected_with_remedy(tmp_path, mode):
    path = tmp_path / "peer.key"
    Keypair.generate().save(path)
    path.chmod(mode)
    with pytest.raises(UsageError, match="chmod 600"):
        Keypair.load(path)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "is not a key file but an empty file; `gossipbook keygen FILE` makes one"),
        ("gossipbook key 2\npeer 00\nsecret 00\n", "is not a key file"),
        ("gossipbook key 1\npeer 00\nsecret zz\n", "corrupt"),
        (f"gossipbook key 1\npeer {'00' * 32}\nsecret {'11' * 32}\n", "corrupt"),
        ("gossipbook key 1\npeer 00\nsecret 00\nmore\n", "corrupt"),
        ("gossipbook key 1\n", "corrupt"),
    ],
)
def test_malformed_key_file_is_rejected(tmp_path, text, message):
    path = tmp_path / "peer.key"
    path.write_text(text)
    path.chmod(0o600)
    with pytest.raises(UsageError, match=message):
        Keypair.load(path)


def test_load_error_identifies_other_file_types(tmp_path):
    """The file type is reported instead of the file's permissions."""
    path = tmp_path / "demo.network"
    Genesis("dämo", [Market("ONE")]).save(path)
    path.chmod(0o644)
    with pytest.raises(UsageError, match=r"demo.network' is not a key file but a network file"):
        Keypair.load(path)


def test_load_or_create_generates_key_only_once(tmp_path):
    path = tmp_path / "peer.key"
    made = Keypair.load_or_create(path)
    assert Keypair.load(path).seed == made.seed
    assert Keypair.load_or_create(path).seed == made.seed
    path.write_text("")
    with pytest.raises(UsageError, match="is not a key file"):
        Keypair.load_or_create(path)
    assert path.read_text() == "", "the file is not overwritten"


def test_missing_key_file_or_directory_is_reported(tmp_path):
    with pytest.raises(UsageError, match=r"there is no key file .*nowhere\.key"):
        Keypair.load(tmp_path / "nowhere.key")
    with pytest.raises(UsageError, match="cannot write the key file"):
        Keypair.generate().save(tmp_path / "nowhere" / "peer.key")
