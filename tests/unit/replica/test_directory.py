"""Members' keys and names, and finding a member by a typed text."""

import pickle
from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.trio_peers import keypair

import gossipbook as gb
from gossipbook.replica.directory import Directory, LocalNames, find_member

KEYS = A, B, C, D, E, F = sorted(keypair(number).peer_id for number in range(1, 7))


def test_keys_come_latest_first_also_with_two_predecessors():
    directory = Directory({}, {A: C, D: C, B: A, C: E})
    assert {directory.keys_of(key) for key in (A, B, C, D, E)} == {(E, C, A, D, B)}
    assert directory.keys_of(F) == (F,)


@given(st.dictionaries(st.sampled_from(KEYS), st.sampled_from(KEYS)))
def test_members_match_a_naive_model_whatever_cycles_are_stated(successors):
    kept = {}

    def latest(key):
        return latest(kept[key]) if key in kept else key

    for old, new in successors.items():
        kept |= {old: new} if latest(new) != old else {}
    directory = Directory({}, successors)
    for key in KEYS:
        keys = directory.keys_of(key)
        assert keys[0] == latest(key)
        assert sorted(keys) == [other for other in KEYS if latest(other) == latest(key)]
        assert all(keys.index(kept[old]) < keys.index(old) for old in keys[1:])


def test_key_without_a_name_goes_by_its_nearest_named_predecessor():
    directory = Directory({D: "caroline"}, {A: B, B: C, C: D, D: E})
    assert directory.names({B: "carol"}) == {
        **dict.fromkeys((A, B, C), "carol"),
        **dict.fromkeys((D, E), "caroline"),
    }


def test_local_name_prevails_and_no_two_members_share_a_name():
    directory = Directory({A: "ann", B: "Bob", C: "cy", D: "CY", F: "bob"}, {E: F})
    assert directory.names({A: "anna", E: "bob"}) == {
        A: "anna",
        B: f"Bob.{B.hex()[:8]}",
        C: "cy",
        D: f"CY.{D.hex()[:8]}",
        E: "bob",
        F: "bob",
    }


def test_names_are_computed_again_only_after_a_local_edit():
    directory, local = Directory({A: "ann"}, {}), {B: "bob"}
    names = directory.names(local)
    directory.names({})
    assert directory.names(local) is names
    local[B] = "robert"
    assert (names[B], directory.names(local)[B]) == ("bob", "robert")


@pytest.mark.parametrize("step", [1, -1])
def test_long_chain_of_successions_takes_linear_work(step):
    lookups = 0

    class CountedKey(bytes):
        def __hash__(self):
            nonlocal lookups
            lookups += 1
            return bytes.__hash__(self)

    keys = [CountedKey(number.to_bytes(32)) for number in range(2_000)]
    directory = Directory({keys[0]: "ann"}, dict(list(pairwise(keys))[::step]))
    assert directory.names({})[keys[-1]] == "ann"
    assert all(directory.keys_of(key)[0] is keys[-1] for key in keys)
    assert lookups < 50 * len(keys)


def find(text):
    directory = Directory({}, {C: D, E: F})
    names = directory.names({A: "Bob", B: "bob", C: "carol", E: "erin", F: "Erin"})
    return find_member(text, names=names, keys_of=directory.keys_of, known_keys=KEYS[1:])


@pytest.mark.parametrize(
    ("text", "key"),
    [
        *[("Bob", A), ("bob", B), ("carol", D), ("CAROL", D), ("erin", F), ("ERIN", F)],
        *[(C.hex()[:8].upper(), C), (A.hex(), A)],
    ],
)
def test_text_finds_its_member(text, key):
    assert find(text) == key


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("BOB", f"ambiguous member 'BOB'; write one of Bob ({A.hex()[:8]}), bob ({B.hex()[:8]})"),
        ("dave", "unknown member 'dave'; write a name (Bob, Erin, bob, carol, erin), or the 64"),
        (C.hex()[:7], "unknown member"),
        (A.hex()[:8], "unknown member"),
        ("00" * 32, "unknown member"),
    ],
)
def test_unknown_or_ambiguous_text_is_refused_with_the_candidates(text, message):
    with pytest.raises(gb.UsageError) as caught:
        find(text)
    assert message in str(caught.value)


@pytest.mark.parametrize(
    ("method", "arguments"),
    [
        ("__setitem__", [A, "anna"]),
        ("__delitem__", [A]),
        ("__ior__", [{B: "bob"}]),
        ("update", [{B: "bob"}]),
        ("setdefault", [B, "bob"]),
        ("pop", [A]),
        ("popitem", []),
        ("clear", []),
    ],
)
def test_names_follow_each_kind_of_edit(method, arguments):
    directory, local, model = Directory({}, {}), LocalNames({A: "ann"}), {A: "ann"}
    before = directory.names(local)
    assert getattr(local, method)(*arguments) == getattr(model, method)(*arguments)
    assert directory.names(local) == model != before


def test_repeated_lookup_does_not_compare_the_local_names(monkeypatch):
    directory, local = Directory({}, {}), LocalNames({A: "ann"})
    monkeypatch.setattr(LocalNames, "__eq__", lambda *_: pytest.fail("compared all names"))
    assert directory.names(local) is directory.names(local)


def test_local_names_are_pickled_as_a_plain_dict():
    loaded = pickle.loads(pickle.dumps(LocalNames({A: "ann"})))
    assert type(loaded) is dict and loaded == {A: "ann"}
