"""A persistent Merkle Patricia (radix) trie, with incremental updates and hashes by key prefix.

A `MerkleTree` maps keys of one fixed size to 32-byte digests. Its root depends only on the set of
(key, digest) pairs, never on the order of updates. Leaves, branches and the empty tree are hashed
under different tags, for domain separation.

The tree is a trie over the key's nibbles (half bytes, high half first), 16 ways, and compressed:
each branch has at least two children. `depth` is the number of nibbles that all keys below share.

    keys 12.. 1a7. 1a9.          branch depth 1          hash(node, 1, {2, a}, h(leaf), h(branch))
                                 2: leaf 12..
                                 a: branch depth 3       hash(node, 3, {7, 9}, h(leaf), h(leaf))
                                    7: leaf 1a7.
                                    9: leaf 1a9.

Trees are persistent: `snapshot` costs the same for any size. Each tree has an ownership token; a
branch that carries it is edited in place, any other is shared with a snapshot and copied first.
Hashes are computed on demand, along the changed paths only. A hash depends on nothing but the node
and those below it, so trees that share a node share its hash, too.
"""

from collections.abc import Callable, Iterator, Mapping
from typing import Final, TypeAlias, final

from blake3 import blake3

from gossipbook.errors import UsageError

DIGEST_SIZE_BYTES: Final = 32
MAX_KEY_SIZE_BYTES: Final = 128  # the deepest branch, nibble 255, still fits one byte

Nibbles: TypeAlias = bytes
"""A key prefix with one nibble (0..15) per byte."""


def hash_bytes(tag: bytes, *parts: bytes) -> bytes:
    """Return the 32-byte BLAKE3 hash of: the tag's length (one byte), the tag, and the concatenated
    parts.

    The lengths of the parts are not hashed, so pass parts of known size, or encode them first. A
    tag has at most 255 bytes.
    """
    return blake3(b"".join((_SINGLE_BYTES[len(tag)], tag, *parts))).digest()


def hasher_for(tag: bytes, first_part: bytes = b"") -> Callable[[bytes], bytes]:
    """Return a function that gives `hash_bytes(tag, first_part, data)` for any data.

    It reuses one BLAKE3 state, whose creation takes longer than hashing a short input. So it is
    twice as fast in a loop, but must not be shared between threads.
    """
    state, start = blake3(), _SINGLE_BYTES[len(tag)] + tag + first_part

    def hash_of(data: bytes) -> bytes:
        state.reset()
        return state.update(start + data).digest()

    return hash_of


class MerkleTree:
    """A mapping from keys of `key_size_bytes` to 32-byte digests, with a root hash."""

    __slots__ = ("_owner", "_root", "key_size_bytes")

    def __init__(self, key_size_bytes: int) -> None:
        if not 1 <= key_size_bytes <= MAX_KEY_SIZE_BYTES:
            raise UsageError(
                f"key_size_bytes is {key_size_bytes}; give 1 to {MAX_KEY_SIZE_BYTES} bytes"
            )
        self.key_size_bytes: Final = key_size_bytes
        self._root: _Node | None = None
        self._owner = object()

    def root(self) -> bytes:
        """Return the hash over all keys and digests; `EMPTY_ROOT` when there are none."""
        node = self._root
        if node is None:
            return EMPTY_ROOT
        return node.hash or _hash(node)

    def set(self, key: bytes, digest: bytes) -> None:
        """Insert the key, or replace its digest."""
        if len(key) != self.key_size_bytes or len(digest) != DIGEST_SIZE_BYTES:
            raise self._size_error(key, digest)
        node = self._root
        if node is None:
            self._root = _Leaf(key, digest)
            return
        path: list[_Branch] = []
        while type(node) is _Branch:
            path.append(node)
            depth = node.depth
            byte = key[depth >> 1]
            bit = 1 << (byte & 15 if depth & 1 else byte >> 4)
            bitmap = node.bitmap
            if not bitmap & bit:
                break
            node = node.children[(bitmap & (bit - 1)).bit_count()]
        if type(node) is _Leaf and node.key == key:
            if node.digest != digest:
                self._replace_leaf(path, _Leaf(key, digest))
            return
        self._insert_leaf(path, node, _Leaf(key, digest))

    @staticmethod
    def of(key_size_bytes: int, digests: Mapping[bytes, bytes]) -> MerkleTree:
        """Return a tree with these keys and digests. That is quicker than to `set` each."""
        tree = MerkleTree(key_size_bytes)
        leaves = []
        for key in sorted(digests):
            if len(key) != key_size_bytes or len(digests[key]) != DIGEST_SIZE_BYTES:
                raise tree._size_error(key, digests[key])
            leaves.append(_Leaf(key, digests[key]))
        if leaves:
            tree._root = _node_over(leaves, tree._owner)
        return tree

    def delete(self, key: bytes) -> None:
        """Remove the key, if it is there."""
        if len(key) != self.key_size_bytes:
            return
        path: list[_Branch] = []
        node = self._root
        while type(node) is _Branch:
            path.append(node)
            node = node.child(_nibble(key, node.depth))
        if node is None or node.key != key:
            return
        if not path:
            self._root = None
            return
        parent = path[-1]
        if len(parent.children) == 2:  # the other child replaces the branch
            path.pop()
            first, second = parent.children
            self._link(self._own(path, -1), key, second if first is node else first)
            return
        owned = self._own(path, -1)
        assert owned is not None
        owned.remove(_nibble(key, owned.depth))

    def get(self, key: bytes) -> bytes | None:
        """Return the key's digest, or None."""
        leaf = self._find(key)
        return None if leaf is None else leaf.digest

    def __contains__(self, key: bytes) -> bool:
        return self._find(key) is not None

    def __len__(self) -> int:
        return 0 if self._root is None else self._root.size

    def items(self) -> Iterator[tuple[bytes, bytes]]:
        """Iterate over (key, digest) in key order. To edit meanwhile, iterate over a snapshot."""
        return ((leaf.key, leaf.digest) for leaf in _leaves(self._root))

    def snapshot(self) -> MerkleTree:
        """Return an independent copy of the tree, in constant time."""
        copy = MerkleTree(self.key_size_bytes)
        copy._root = self._root
        self._owner = object()
        return copy

    def roots_by_first_byte(self) -> dict[int, bytes]:
        """Return, for each byte with which some key begins, the root of a tree of those keys."""
        roots = {}
        pending = [] if self._root is None else [self._root]
        while pending:
            node = pending.pop()
            if type(node) is _Branch and node.depth < 2:
                pending += node.children
            else:
                roots[node.key[0]] = node.hash or _hash(node)
        return roots

    def subtree_items(self, prefix: Nibbles, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """Iterate over (key, digest) for the keys with this prefix from `start` on, in order."""
        return ((leaf.key, leaf.digest) for leaf in _leaves(self._below(prefix), start))

    def _find(self, key: bytes) -> _Leaf | None:
        if len(key) != self.key_size_bytes:
            return None
        node = self._root
        while type(node) is _Branch:
            node = node.child(_nibble(key, node.depth))
        if type(node) is _Leaf and node.key == key:
            return node
        return None

    def _below(self, prefix: Nibbles) -> _Node | None:
        node = self._root
        while type(node) is _Branch and node.depth < len(prefix):
            node = node.child(prefix[node.depth])
        if node is None or not to_nibbles(node.key).startswith(prefix):
            return None
        return node

    def _replace_leaf(self, path: list[_Branch], leaf: _Leaf) -> None:
        self._link(self._own(path, 0), leaf.key, leaf)

    def _insert_leaf(self, path: list[_Branch], reached: _Node, leaf: _Leaf) -> None:
        """Insert a leaf for a new key. `path` lists the branches that the search for the key
        visited, and `reached` is the node at which the search stopped.

        All keys below `reached` diverge from the new key at the same nibble. If `reached` is a
        branch, it lacks the required child, so that nibble's index is at most `reached.depth`.
        (`reached.key` may share a longer prefix with the new key, because `reached.key` may have
        been deleted.)
        """
        key = leaf.key
        divergence = _first_different_nibble(key, reached.key)
        if type(reached) is _Branch:
            divergence = min(divergence, reached.depth)
        below = reached
        while path and path[-1].depth > divergence:
            below = path.pop()
        if path and path[-1].depth == divergence:
            parent = self._own(path, 1)
            assert parent is not None
            parent.insert(_nibble(key, divergence), leaf)
            return
        new, old = _nibble(key, divergence), _nibble(below.key, divergence)
        children: list[_Node] = [leaf, below] if new < old else [below, leaf]
        branch = _Branch(
            key, divergence, 1 << new | 1 << old, children, below.size + 1, self._owner
        )
        self._link(self._own(path, 1), key, branch)

    def _own(self, path: list[_Branch], growth: int) -> _Branch | None:
        """Make the branches in `path` writable, by copying those that a snapshot shares.

        `path` starts at the root, and is updated in place. Each branch's size changes by `growth`,
        and its cached hash is cleared. Returns the last branch.
        """
        owner = self._owner
        parent: _Branch | None = None
        for position, branch in enumerate(path):
            if branch.owner is not owner:
                copy = branch.copy(owner)
                self._link(parent, branch.key, copy)
                path[position] = branch = copy
            branch.hash = None
            branch.size += growth
            parent = branch
        return parent

    def _link(self, parent: _Branch | None, key: bytes, node: _Node) -> None:
        """Attach `node` in the parent's slot for `key`, or as the root if `parent` is None."""
        if parent is None:
            self._root = node
        else:
            bits = (1 << _nibble(key, parent.depth)) - 1
            parent.children[(parent.bitmap & bits).bit_count()] = node

    def _size_error(self, key: bytes, digest: bytes) -> UsageError:
        return UsageError(
            f"got a key of {len(key)} and a digest of {len(digest)} bytes; this tree takes keys of "
            f"{self.key_size_bytes} and digests of {DIGEST_SIZE_BYTES} bytes"
        )


def to_nibbles(key: bytes) -> Nibbles:
    """Return the key with one nibble per byte, high half first."""
    return key.hex().encode().translate(_HEX_TO_NIBBLE)


_SINGLE_BYTES: Final = tuple(bytes((value,)) for value in range(256))
_HEX_TO_NIBBLE: Final = bytes.maketrans(b"0123456789abcdef", bytes(range(16)))
_LEAF_TAG: Final = b"gossipbook/1 leaf"
_NODE_TAG: Final = b"gossipbook/1 node"
_LEAF_START: Final = _SINGLE_BYTES[len(_LEAF_TAG)] + _LEAF_TAG
_NODE_STARTS: Final = tuple(
    _SINGLE_BYTES[len(_NODE_TAG)] + _NODE_TAG + depth for depth in _SINGLE_BYTES
)
EMPTY_ROOT: Final = hash_bytes(b"gossipbook/1 empty")
"""The root of a tree without keys."""


@final
class _Leaf:
    """One key and its digest. Immutable except for the lazy hash, so snapshots can share it."""

    __slots__ = ("digest", "hash", "key")

    size: Final = 1

    def __init__(self, key: bytes, digest: bytes) -> None:
        self.key = key
        self.digest = digest
        self.hash: bytes | None = None


@final
class _Branch:
    """An inner node of the trie. The keys below the node diverge at nibble `depth`.

    `key` is any key that leads here. That key may have been deleted, so only its first `depth`
    nibbles are meaningful. `children` holds the occupied slots in nibble order, and `bitmap` marks
    which slots are occupied.
    """

    __slots__ = ("bitmap", "children", "depth", "hash", "key", "owner", "size")

    def __init__(
        self,
        key: bytes,
        depth: int,
        bitmap: int,
        children: list[_Node],
        size: int,
        owner: object,
    ) -> None:
        self.key = key
        self.depth = depth
        self.bitmap = bitmap
        self.children = children
        self.size = size
        self.owner = owner
        self.hash: bytes | None = None

    def copy(self, owner: object) -> _Branch:
        return _Branch(self.key, self.depth, self.bitmap, self.children.copy(), self.size, owner)

    def child(self, nibble: int) -> _Node | None:
        bit = 1 << nibble
        if not self.bitmap & bit:
            return None
        return self.children[(self.bitmap & (bit - 1)).bit_count()]

    def insert(self, nibble: int, node: _Node) -> None:
        bit = 1 << nibble
        self.children.insert((self.bitmap & (bit - 1)).bit_count(), node)
        self.bitmap |= bit

    def remove(self, nibble: int) -> None:
        bit = 1 << nibble
        del self.children[(self.bitmap & (bit - 1)).bit_count()]
        self.bitmap ^= bit


_Node: TypeAlias = _Leaf | _Branch


def _nibble(key: bytes, depth: int) -> int:
    byte = key[depth >> 1]
    return byte & 15 if depth & 1 else byte >> 4


def _first_different_nibble(key: bytes, other: bytes) -> int:
    """Return the index of the first nibble in which two keys of one size differ."""
    unequal_bits = int.from_bytes(key, "big") ^ int.from_bytes(other, "big")
    return (8 * len(key) - unequal_bits.bit_length()) >> 2


def _node_over(leaves: list[_Leaf], owner: object) -> _Node:
    """Return the node that has these leaves, which must be sorted, below it."""
    if len(leaves) == 1:
        return leaves[0]
    key = leaves[0].key
    depth = _first_different_nibble(key, leaves[-1].key)
    slots: dict[int, list[_Leaf]] = {}
    for leaf in leaves:
        slots.setdefault(_nibble(leaf.key, depth), []).append(leaf)
    bitmap, children = 0, []
    for nibble, below in slots.items():
        bitmap |= 1 << nibble
        children.append(_node_over(below, owner))
    return _Branch(key, depth, bitmap, children, len(leaves), owner)


def _hash(node: _Node) -> bytes:
    """Compute and cache the hashes of a node and its unhashed descendants."""
    if type(node) is _Branch:
        joined = b"".join([child.hash or _hash(child) for child in node.children])
        start = _NODE_STARTS[node.depth] + node.bitmap.to_bytes(2, "big")
        result = blake3(start + joined).digest()
    else:
        assert type(node) is _Leaf
        result = blake3(_LEAF_START + node.key + node.digest).digest()
    node.hash = result
    return result


def _leaves(node: _Node | None, start: bytes = b"") -> Iterator[_Leaf]:
    pending = [] if node is None else [node]
    while pending:
        node = pending.pop()
        if type(node) is _Branch:
            if not start or to_nibbles(node.key)[: node.depth] >= to_nibbles(start)[: node.depth]:
                pending.extend(reversed(node.children))
        elif node.key >= start:
            assert type(node) is _Leaf
            yield node
