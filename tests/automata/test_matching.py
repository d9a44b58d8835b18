"""The matcher for installations without RE2, compared with RE2."""

import random
import sys

import pytest
import re2

from barnabas.automata.matching import CACHE_MAX, Pattern
from barnabas.connect.patterns import compile_pattern
from barnabas.server.coordinators.core import expressions
from barnabas.server.coordinators.groups.consumer.regex import check_regex, resolve_in_steps
from barnabas.server.handlers import list_transactions
from barnabas.wire.errors import KafkaError

ATOMS = r"""a a b b . . k É ς \. \- \_ \n \x61 \x{e9} \141 \d \D \w \W \s \S \pL \PL \p{Lu} \p{^Ll}
\p{Any} [ab] [^a] []a] [a-] [a-k] [^\W7] [\d-b] [[:upper:]] [[:^alpha:]] [[:punct:]] \Qa.\E"""
EMPTY = r"^ $ \A \z \b (?i) (?m) (?s) (?U) (?-i) (?im-s)"
REPEATS = "* + ? *? +? ?? {2} {0} {1,} {0,2} {1,3}?"
SCRAPS = r"""( ( ) ) | [ [^ ] - { } {,2} {01} {3,2} {1001} (?: (?i: (?P<n> (?<m> (?= (?<! (?-) (?) \1
\0 \8 \Z \E \Q \e \é \x \xg1 \x{110000} \p [:word:] [:no:] \\ \ """
LETTERS = "aaaabbbAK\u212aéÉΣ7_.-] \n\v"


def expression(chance, depth=0):
    """Repeated parts are never empty: RE2's groups then depend on how it simplifies them."""
    if depth == 3 or chance.random() < 0.3:
        return chance.choice(ATOMS.split())
    one, other = expression(chance, depth + 1), expression(chance, depth + 1)
    repeat, empty = chance.choice(REPEATS.split()), chance.choice(EMPTY.split())
    forms = ["{0}{1}", "({0}|{1})", "({0}){2}{1}", "{0}(?:{1}){2}", "{3}{0}", "({0}{3})"]
    return chance.choice(forms).format(one, other, repeat, empty)


def compiled(compiler, *arguments):
    try:
        return compiler(*arguments)
    except ValueError, re2.error:
        return None


def results(pattern, text, groups):
    matches = pattern.fullmatch(text), pattern.search(text), pattern.match(f"a{text}", 1)
    return [each and [each.group(number) for number in groups] for each in matches]


@pytest.mark.slow
@pytest.mark.parametrize("count", [400, pytest.param(6_000, marks=pytest.mark.release)])
@pytest.mark.parametrize("well_formed", [True, False])
@pytest.mark.seeds
def test_errors_matches_and_groups_are_those_of_re2(count, well_formed, seed):
    chance, options = random.Random(count * seed), re2.Options()
    options.log_errors = False
    tokens = f"{ATOMS} {EMPTY} {REPEATS} {SCRAPS}".split()
    for _ in range(count):
        text = expression(chance) if well_formed else "".join(chance.choices(tokens, k=3))
        ours, theirs = compiled(Pattern, text), compiled(re2.compile, text, options)
        assert (ours is None) == (theirs is None), text
        if ours is not None:
            assert (ours.groups, ours.groupindex) == (theirs.groups, theirs.groupindex), text
            groups = range(ours.groups + 1)
            for length in range(8):
                name = "".join(chance.choices(LETTERS, k=length))
                assert results(ours, name, groups) == results(theirs, name, groups), (text, name)


def test_the_state_cache_stays_bounded_for_a_pattern_with_many_states():
    pattern, text = Pattern(".*a.{20}"), "".join(random.Random(0).choices("ab", k=6_000))
    assert pattern.fullmatch(text + "a" * 21)
    assert sum(len(state) for state, *_ in pattern._transitions) < CACHE_MAX


@pytest.fixture
def without_re2(monkeypatch):
    monkeypatch.setitem(sys.modules, "re2", None)
    monkeypatch.setattr(expressions, "re2", None)


@pytest.mark.usefixtures("without_re2")
class TestWithoutRe2:
    def test_subscriptions_are_resolved_in_slices(self):
        many = "|".join(f"billing.invoices.of-{n}" for n in range(300))
        wanted = {many: {"billing.invoices.of-7"}, "(a*)*b": set(), r"(?:a?){300}\Ba": {"a" * 249}}
        found = {}
        list(map(check_regex, wanted))
        assert len(list(resolve_in_steps(wanted, ["a" * 249, "billing.invoices.of-7"], found))) > 15
        assert found == wanted

    @pytest.mark.parametrize(
        "regex",
        ["(", "\ud800", "(a{1000}){1000}", "(?:){0,1000}" * 9, "(" * 4000 + ")" * 4000],
        ids=range(5),
    )
    def test_bad_and_large_subscriptions_are_refused(self, regex):
        with pytest.raises(KafkaError, match="not a valid regular expression"):
            check_regex(regex)

    def test_the_work_for_a_transactional_id_is_limited(self, monkeypatch):
        monkeypatch.setattr(list_transactions, "SLICES_MAX", 10)
        name = "a" * 30_000
        assert list_transactions._matches(expressions.whole_matcher("a.*"), name)
        with pytest.raises(KafkaError, match="too long"):
            list_transactions._matches(expressions.whole_matcher(".*a.{900}"), name)

    def test_connect_has_groups_and_names_the_extra_for_scripts(self):
        pattern = compile_pattern(r"plain\.(?!audit)(?<table>\w+)")
        assert pattern.fullmatch("plain.orders").group("table") == "orders"
        assert not pattern.fullmatch("plain.audit")
        with pytest.raises(ValueError, match=r"install .*re2"):
            compile_pattern(r"\p{Greek}")
