from random import Random

import pytest
from blake3 import blake3
from hypothesis import given
from hypothesis import strategies as st
from reference.merkle import naive_root, naive_subtree
from support.repetition import example_counts

from gossipbook.errors import UsageError
from gossipbook.util.merkle import EMPTY_ROOT, MerkleTree, hash_bytes, hasher_for

# Few distinct bytes, so that keys share prefixes, diverge at either nibble, and repeat.
crowded_keys = st.lists(
    st.sampled_from([0x00, 0x01, 0x10, 0x11, 0xFF]), min_size=3, max_size=3
).map(bytes)
digests = st.sampled_from([bytes([number]) * 32 for number in range(4)])
contents = st.dictionaries(crowded_keys, digests, max_size=40)
few_keys = st.tuples(
    st.sampled_from([0x00, 0x10, 0xFF]), st.just(0), st.sampled_from([0x00, 0x01, 0x10])
).map(bytes)
operations = st.lists(
    st.one_of(
        st.tuples(st.just("set"), few_keys | crowded_keys, digests),
        st.tuples(st.just("delete"), few_keys, st.none()),
        st.tuples(
            st.sampled_from(["root", "snapshot", "continue with the snapshot"]),
            st.none(),
            st.none(),
        ),
    ),
    max_size=60,
)


def tree_of(items: dict[bytes, bytes], key_size_bytes: int = 3) -> MerkleTree:
    tree = MerkleTree(key_size_bytes)
    for key, digest in items.items():
        tree.set(key, digest)
    return tree


def assert_same(tree: MerkleTree, items: dict[bytes, bytes]) -> None:
    assert tree.root() == naive_root(items)
    assert list(tree.items()) == sorted(items.items())
    assert len(tree) == len(items)


def random_items(count: int, seed: int, key_size_bytes: int = 32) -> dict[bytes, bytes]:
    random = Random(seed)
    return {random.randbytes(key_size_bytes): random.randbytes(32) for _ in range(count)}


def test_hash_is_blake3_of_length_prefixed_tag_and_data() -> None:
    assert hash_bytes(b"tag", b"one", b"", b"two") == blake3(b"\x03tagonetwo").digest()
    hash_of = hasher_for(b"tag", b"one")
    assert hash_of(b"two") == blake3(b"\x03tagonetwo").digest()
    assert hash_of(b"") == blake3(b"\x03tagone").digest(), "nothing is left of the previous input"
    assert hash_bytes(b"") == blake3(b"\x00").digest()
    assert hash_bytes(b"t" * 255) == blake3(b"\xff" + b"t" * 255).digest()
    assert hash_bytes(b"ta", b"g") != hash_bytes(b"tag")


def test_roots_match_hand_computed_hashes() -> None:
    def leaf(key: bytes, digest: bytes) -> bytes:
        return blake3(b"\x11gossipbook/1 leaf" + key + digest).digest()

    one, two, three = b"\x12\x00", b"\x1a\x70", b"\x1a\x90"
    digest = b"d" * 32
    tree = MerkleTree(2)
    assert tree.root() == EMPTY_ROOT == blake3(b"\x12gossipbook/1 empty").digest()
    tree.set(two, digest)
    assert tree.root() == leaf(two, digest)
    tree.set(three, digest)
    deep = blake3(
        b"\x11gossipbook/1 node" + b"\x02" + b"\x02\x80" + leaf(two, digest) + leaf(three, digest)
    ).digest()
    assert tree.root() == deep
    tree.set(one, digest)
    top = blake3(
        b"\x11gossipbook/1 node" + b"\x01" + b"\x04\x04" + leaf(one, digest) + deep
    ).digest()
    assert tree.root() == top


def test_root_matches_frozen_vector() -> None:
    tree = MerkleTree(1)
    for value in range(0, 256, 5):
        tree.set(bytes([value]), bytes([value]) * 32)
    assert tree.root().hex() == FROZEN_ROOT


FROZEN_ROOT = "15415d68cdebc49a769e2a054c47f832f385ac7bafe77610f2fa93db229e2be1"


@pytest.mark.long
@example_counts(in_ci=75, in_soaks=300)
@given(operations)
def test_random_updates_match_reference_and_leave_snapshots_unchanged(steps) -> None:
    tree, items = MerkleTree(3), {}
    kept = []
    for step, key, digest in steps:
        if step == "set":
            tree.set(key, digest)
            items[key] = digest
        elif step == "delete":
            tree.delete(key)
            items.pop(key, None)
        elif step == "root":
            assert tree.root() == naive_root(items)
        elif step == "snapshot":
            kept.append((tree.snapshot(), dict(items)))
        else:
            kept.append((tree, dict(items)))
            tree = tree.snapshot()
    for snapshot, content in [*kept, (tree, items)]:
        assert_same(snapshot, content)


@pytest.mark.long
@given(contents, crowded_keys, crowded_keys)
def test_lookups_find_what_was_set_and_nothing_else(items, key, other) -> None:
    tree = tree_of(items)
    for asked in (key, other, b"\x77\x77\x77"):
        assert tree.get(asked) == items.get(asked)
        assert (asked in tree) == (asked in items)
    assert tree.get(b"") is None
    assert b"\x00" not in tree


def test_updates_that_change_nothing_copy_no_nodes() -> None:
    items = random_items(100, seed=1)
    tree = tree_of(items, 32)
    tree.root()
    snapshot = tree.snapshot()
    tree.delete(bytes(32))
    tree.delete(b"too short")
    for key, digest in items.items():
        tree.set(key, digest)
    assert tree._root is snapshot._root


def test_insert_next_to_deleted_key_matches_reference() -> None:
    tree, items = MerkleTree(3), {}
    for key in (b"\x00\x00\x00", b"\x10\x00\x01", b"\xff\x00\x00"):
        tree.set(key, bytes(32))
        items[key] = bytes(32)
    tree.delete(b"\x10\x00\x01")
    del items[b"\x10\x00\x01"]
    tree.set(b"\x10\x00\x00", bytes(32))
    items[b"\x10\x00\x00"] = bytes(32)
    assert_same(tree, items)


def test_keys_with_31_byte_common_prefix_match_reference() -> None:
    start = bytes(range(31))
    items = {start + bytes([last]): bytes([last]) * 32 for last in range(256)}
    tree = tree_of(items, 32)
    assert_same(tree, items)


@pytest.mark.long
def test_keys_diverging_at_every_nibble_match_reference() -> None:
    longest = bytes(128)
    items = {longest: bytes(32)}
    for depth in range(256):
        number = 1 << (4 * (255 - depth))
        items[number.to_bytes(128, "big")] = bytes([depth]) * 32
    tree = tree_of(items, 128)
    assert_same(tree, items)
    tree.delete(longest)
    del items[longest]
    assert_same(tree, items)


@pytest.mark.long
@example_counts(in_ci=50, in_soaks=200)
@given(contents, st.lists(st.sampled_from([0, 1, 15]), max_size=6).map(bytes))
def test_subtree_equals_tree_of_keys_with_prefix(items, prefix) -> None:
    tree = tree_of(items)
    assert list(tree.subtree_items(prefix)) == sorted(naive_subtree(items, prefix).items())
    parts = {key[0]: naive_subtree(items, bytes(divmod(key[0], 16))) for key in items}
    assert tree.roots_by_first_byte() == {byte: naive_root(part) for byte, part in parts.items()}


@pytest.mark.long
@example_counts(in_ci=50, in_soaks=200)
@given(contents, crowded_keys, digests)
def test_tree_that_is_built_at_once_matches_reference_and_can_be_edited(items, key, digest) -> None:
    tree = MerkleTree.of(3, items)
    assert_same(tree, items)
    tree.set(key, digest)
    assert_same(tree, items | {key: digest})


@pytest.mark.long
@example_counts(in_ci=50, in_soaks=200)
@given(contents, crowded_keys, st.integers(0, 3))
def test_items_from_a_start_are_those_that_sort_at_or_after_it(items, key, size_bytes) -> None:
    start = key[:size_bytes]
    later = sorted(item for item in items.items() if item[0] >= start)
    assert list(tree_of(items).subtree_items(b"", start)) == later


def test_invalid_prefix_gives_empty_subtree() -> None:
    tree = tree_of(random_items(100, seed=4), 32)
    for prefix in (b"\x10", b"\xff", bytes(65), b"\x00" * 200):
        assert list(tree.subtree_items(prefix)) == []


def test_root_after_one_update_rehashes_one_path(monkeypatch: pytest.MonkeyPatch) -> None:
    import gossipbook.util.merkle as module

    tree = tree_of(random_items(4096, seed=6), 32)
    tree.root()
    calls = []

    def counted(data: bytes) -> object:
        calls.append(data)
        return blake3(data)

    monkeypatch.setattr(module, "blake3", counted)
    tree.root()
    assert calls == []
    tree.set(bytes(32), bytes(32))
    tree.root()
    assert len(calls) <= 6


def test_wrong_size_error_states_expected_sizes() -> None:
    tree = MerkleTree(4)
    with pytest.raises(UsageError, match="keys of 4 and digests of 32 bytes"):
        tree.set(b"abc", bytes(32))
    with pytest.raises(UsageError, match="a digest of 31"):
        tree.set(b"abcd", bytes(31))
    with pytest.raises(UsageError, match="1 to 128"):
        MerkleTree(129)
    assert len(tree) == 0
