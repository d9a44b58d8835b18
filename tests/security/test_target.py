"""`resolve` on generated layers, against the rules as the manual states them."""

import pickle

import pytest
from hypothesis import given
from hypothesis import strategies as st

from barnabas.security.target import ADDRESS, Layer, Rank, file_of, origin_of, resolve

URL = "schema.registry.url"
FILES = (Rank.PROGRAM_FILE, Rank.COMMAND_FILE)
ADDRESSES = st.sampled_from(["a:1", "b:2"])


@st.composite
def layers(draw):
    """Any sources in any order. Each one's credentials are its name."""
    ranks = draw(st.sets(st.sampled_from([each for each in Rank if each is not Rank.DEFAULT])))
    ranks -= {draw(st.sampled_from(FILES))}
    found = []
    for rank in sorted(ranks):
        address = {ADDRESS: ADDRESSES}
        optional = {
            "security.protocol": st.just("SASL_SSL"),
            "sasl.password": st.just(rank.name),
            "basic.auth.user.info": st.just(rank.name),
            URL: st.sampled_from(["http://a", "http://b"]),
        }
        if rank in (Rank.OPTION, Rank.BOOTSTRAP_VARIABLE):
            settings = st.fixed_dictionaries(address)
        elif rank in FILES:
            settings = st.fixed_dictionaries(address, optional=optional)
        else:
            settings = st.fixed_dictionaries({}, optional=address | optional)
        found.append(Layer(rank, rank.name, draw(settings)))
    return draw(st.permutations(found))


def by_the_manual(given):
    """The settings of the sources that count, by rank."""
    sources = {each.rank: each.settings for each in sorted(given, key=lambda each: each.rank)}
    if "security.protocol" in sources.get(Rank.OWN, {}):
        sources.pop(Rank.COMMAND_VARIABLE, None)
    file, variable = sources.get(Rank.COMMAND_FILE), sources.get(Rank.BOOTSTRAP_VARIABLE)
    if file and variable and file[ADDRESS] == variable[ADDRESS]:
        del sources[Rank.BOOTSTRAP_VARIABLE]
    first = next((rank for rank, each in sources.items() if ADDRESS in each), Rank.DEFAULT)
    if first is Rank.PROGRAM_FILE:
        sources.pop(Rank.COMMAND_VARIABLE, None)
    return first, {
        rank: each for rank, each in sources.items() if rank not in FILES or rank is first
    }


@given(layers())
def test_the_first_source_wins(given):
    first, sources = by_the_manual(given)
    target = resolve(given)
    address = target.settings[ADDRESS]
    assert target.layer.rank is first
    assert address == sources.get(first, {ADDRESS: "localhost:9092"})[ADDRESS]
    assert origin_of(address) == (first.name if sources.get(first) else "the default")
    for name in ("sasl.password", URL):
        values = [each[name] for each in sources.values() if name in each]
        assert target.settings.get(name) == next(iter(values), None)


@given(layers())
def test_the_files_logins_go_only_to_its_own_addresses(given):
    settings = resolve(given).settings
    for file in (each for each in given if each.rank in FILES):
        if settings.get("sasl.password") == file.origin:
            assert settings[ADDRESS] == file.settings[ADDRESS]
        if settings.get("basic.auth.user.info") == file.origin:
            assert settings.get(URL) == file.settings.get(URL)


@given(layers())
def test_the_commands_variables_move_no_program_that_names_a_cluster(given):
    given = [each for each in given if Rank.OWN <= each.rank < Rank.COMMAND_FILE]
    alone = resolve(each for each in given if each.rank <= Rank.PROGRAM_FILE)
    if alone.layer.rank is not Rank.DEFAULT:
        assert resolve(given).settings[ADDRESS] == alone.settings[ADDRESS]
    if alone.layer.rank is Rank.PROGRAM_FILE:
        assert resolve(given).settings == alone.settings


@given(layers(), ADDRESSES)
def test_resolved_settings_stay_as_they_are_in_a_client(given, other):
    settings = pickle.loads(pickle.dumps(resolve(given).settings))
    file = Layer(Rank.PROGRAM_FILE, "file", {ADDRESS: other, "sasl.password": "of another"})
    again = resolve([Layer(Rank.OWN, "own", settings), file]).settings
    assert again == settings
    assert origin_of(again[ADDRESS]) == origin_of(settings[ADDRESS])
    assert list(map(file_of, again.values())) == list(map(file_of, settings.values()))


@pytest.mark.parametrize("prefix", ["producer.", "consumer.", "main.consumer.", "admin."])
def test_an_address_for_one_client_keeps_the_file_out(prefix):
    own = Layer(Rank.OWN, "own", {f"{prefix}{ADDRESS}": "b:2"})
    file = Layer(Rank.PROGRAM_FILE, "file", {ADDRESS: "a:1", "sasl.password": "secret"})
    assert resolve([own, file]).settings == {ADDRESS: "localhost:9092", **own.settings}


def test_an_unreadable_file_is_an_error_only_where_it_would_be_used():
    variable = Layer(Rank.BOOTSTRAP_VARIABLE, "variable", {ADDRESS: "a:1"})
    file = Layer(Rank.COMMAND_FILE, "file", {}, problem="cannot read")
    assert resolve([variable, file]).settings == {ADDRESS: "a:1"}
    for each in ([file], [variable, file._replace(rank=Rank.PROGRAM_FILE)]):
        with pytest.raises(ValueError, match="cannot read"):
            resolve(each)
