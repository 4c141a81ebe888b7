"""`--set` reads each word by the type that its setting has in the scenario."""

import pytest

from gossipbook.experiments.scenario import ScenarioError, from_mapping
from gossipbook.experiments.set_option import with_set_options


def changed(option):
    scenario = {
        "params": {"share": 0.1, "strict": True, "country": "SE"},
        "at": [{"s": 1, "do": "split", "one_way": True}],
        "cases": [{"case": "a", "params": {"rounds": 2}}],
        "sweep": {"params": {"limit": [3, "off"]}},
    }
    return with_set_options(from_mapping(scenario), [option])


@pytest.mark.parametrize(
    ("option", "values"),
    [
        ("link.loss=0,0.1", [0.0, 0.1]),
        ("link.loss=0,.1", [0.0, 0.1]),
        ("link.latency_ms=[1,2],[3,4]", [[1, 2], [3, 4]]),
        ("gossip.compare_us=1_000_000", [1_000_000]),
        ("members=On,0", [True, False]),
        ("case=b,1,off", ["b", "1", "off"]),
        ("at.0.store=lost,kept", ["lost", "kept"]),
        ("at.0.one_way=FALSE", [False]),
        ("params.share=.5, 2.,+3,007,\N{MINUS SIGN}1E-2,FALSE", [0.5, 2.0, 3, 7, -0.01, False]),
        ('params.share=".5",.5', [".5", 0.5]),
        ("params.strict=FALSE,off,No,F,0,True", [False] * 5 + [True]),
        ("params.strict=0,1", [False, True]),
        ("params.strict=false,0,5", [False, 0, 5]),
        ("members=false,0", [False, False]),
        ("params.country=NO,007", ["NO", "007"]),
        ("params.rounds=1_0", [10]),
        ("params.limit=off,+4", ["off", 4]),
        ("params.absent=0,false,auto", [0, False, "auto"]),
    ],
)
def test_words_are_read_by_the_type_of_their_setting(option, values):
    scenario = changed(option)
    assert repr(scenario.sweep[option.partition("=")[0]]) == repr(values)
    assert not any("warning" in notice for notice in scenario.notices)


@pytest.mark.parametrize(
    "option", ["params.share=50%", "params.share=off", "params.strict=nein", "params.absent=.5"]
)
def test_unexpected_text_arrives_with_a_warning(option):
    name, _, word = option.partition("=")
    scenario = changed(option)
    assert scenario.sweep[name] == [word]
    assert scenario.notices[-1].startswith(f"warning: {name} gets the text {word!r}")


@pytest.mark.parametrize(
    ("option", "message"),
    [("peers", "NAME=VALUE"), ("params.absent=False", "write false"), ("peers=4,x", "peers = 'x'")],
)
def test_invalid_option_is_refused(option, message):
    with pytest.raises(ScenarioError, match=message):
        changed(option)
