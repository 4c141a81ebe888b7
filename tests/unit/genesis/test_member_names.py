"""Members' names in any script: their rules, and their way through files and statements."""

from unicodedata import normalize

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st
from support.trio_peers import keypair

import gossipbook as gb
from gossipbook.cli.prompt.names import read_names, write_names
from gossipbook.finality.continuation.names import with_names
from gossipbook.finality.replica.roster import Roster
from gossipbook.genesis.member_names import is_member_name, name_key, normalized_name
from gossipbook.replica.approval_payload import decode_statements, encode_statements
from gossipbook.replica.directory import Directory, find_member, with_suffix
from gossipbook.replica.statements import Claim, Kind, Statement
from gossipbook.storage.member_names import load_member_names, save_names

A, B = keypair(1).peer_id, keypair(2).peer_id
MARKETS = [gb.Market("TEA")]
FUTURE = "a\U00050000"  # plane 5 is unassigned

_letters = st.characters(categories=["L"]) | st.sampled_from("éÅǖΐ한ज़ß")
_marks = st.text(st.characters(categories=["Mn", "Mc"]), max_size=2)
_syllables = st.builds(str.__add__, _letters, _marks)
names = (
    st.builds(str.join, st.sampled_from(["", ".", "7"]), st.lists(_syllables, min_size=1))
    .map(lambda text: normalize("NFC", text)[:32])
    .filter(is_member_name)
)


def club(members):
    keys = members.values() if isinstance(members, dict) else members
    return gb.Genesis("club", MARKETS, members, witnesses=keys)


@pytest.mark.parametrize(
    "name",
    [
        "a",
        "7",
        "a.-_b",
        "José",
        "Ольга",
        "李明",
        "佐々木",
        "𠮷田",
        "प्रिया",
        "สมศักดิ์",
        "محمد٣",
        "é" * 32,
    ],
)
def test_name_of_any_script_is_allowed(name):
    assert normalized_name(normalize("NFD", name)) == name


@pytest.mark.parametrize(
    "text",
    [
        *["", ".", "..", "é.", "-é", "é" * 33, "é" * 2_000, "é/a", "é\\a", "é a", 'é"a', "a😀", 7],
        *["\u0301a", "a.\u0301b", "7\u0301", "a\u20dd", "a\uff0fb", "a\ue000", "a\ud800"],
        *[f"a{hidden}b" for hidden in "\0\n\x85\xa0\xad\u034f\u200b\u200d\u202e\u2065\u3164\ufe0f"],
        "a\U000e0100",
    ],
    ids=lambda text: ascii(text)[:20],
)
def test_invalid_name_is_refused(text):
    assert not is_member_name(text)
    with pytest.raises(gb.InvalidGenesis, match="is not allowed; use 1 to 32 letters and digits"):
        normalized_name(text)


@pytest.mark.parametrize(
    ("name", "key"),
    [("JOSE\u0301", "josé"), ("Strauß", "strauss"), ("\uff22ob", "bob"), ("\ufb01n", "fin")],
)
def test_key_ignores_case_and_variants_but_not_accents(name, key):
    assert name_key(name) == key


@pytest.mark.long
@settings(max_examples=60)
@given(names)
def test_spellings_are_one_name(name):
    decomposed = normalize("NFD", name)
    assert normalized_name(decomposed) == name and gb.Name(A, decomposed) == gb.Name(A, name)
    for text in (decomposed, normalize("NFKC", name), name_key(name)):
        assert find_member(text, names={A: name}, keys_of=lambda key: (key,)) == A
    shown = Directory({B: name}, {}).names({A: decomposed})[B]
    assert shown == with_suffix(name, B) and is_member_name(shown)


@settings(max_examples=25)
@given(name=names)
@example(name="𠮷" * 32)
@example(name=FUTURE)
def test_name_survives_files_and_statements(tmp_path_factory, name):
    store = tmp_path_factory.mktemp("names") / "me.db"
    path = store.with_suffix(".network")
    with_names(club([A, B]), Roster(), {A: name}).save(path)
    assert gb.Genesis.load(path).names == {A: name}
    write_names(str(store), {A: name})
    save_names(store, {A: name})
    assert read_names(str(store)) == load_member_names(store) == {A: name}
    statements = [Statement(Kind.NAME, A, Claim(1, name.encode()))]
    assert decode_statements(encode_statements(statements)) == statements


def test_new_name_needs_characters_that_python_knows():
    with pytest.raises(gb.InvalidGenesis, match=r"does not know the character U\+50000"):
        club({FUTURE: A})


@pytest.mark.parametrize(
    ("other", "message"), [("Jose\u0301", "is given twice"), ("JOSÉ", "count as the same")]
)
def test_genesis_refuses_one_name_for_two_members(other, message):
    with pytest.raises(gb.InvalidGenesis, match=message):
        club({"José": A, other: B})


def test_ascii_names_may_differ_only_in_case(tmp_path):
    club({"Bob": A, "bob": B}).save(tmp_path / "club.network")
    assert gb.Genesis.load(tmp_path / "club.network").names == {A: "Bob", B: "bob"}


def test_name_of_the_network_is_not_read_as_a_member(tmp_path):
    gb.Genesis("member ab", MARKETS, {"José": A}, witnesses=[A]).save(tmp_path / "club.network")
    assert gb.Genesis.load(tmp_path / "club.network").names == {A: "José"}
