"""The second law, over drawn descriptions: a request removes no anomaly, and a withdrawal adds none."""

import copy
from dataclasses import replace

import pytest
from hypothesis import assume, given, settings
from hypothesis import strategies as st

from kingslayer import SystemInfo
from kingslayer.api.optional_parts import OPTIONAL_PARTS
from kingslayer.clusters.systems.described.features import take_features
from kingslayer.primitives.registry import resolve
from tests.seeds import examples
from tests.support.flips.forms import PATHS, SENDERS, Form
from tests.support.flips.opposites import flipped, sample
from tests.support.flips.runs import Recorded

CORE = {"lock": ["release"], "election": [], "tasks": ["complete"]}
EXTRAS = {"lock": ["numbers", "waits"], "election": ["numbers", "leader"], "tasks": ["numbers", "status", "retries"]}


def ways_to_ask(facet):
    return st.sampled_from([f"{sender}{quiet}" for sender in SENDERS[facet] for quiet in ("", " quiet")])


@st.composite
def forms(draw):
    facet = draw(st.sampled_from([*CORE]))
    names = [name for name in PATHS[facet] if name in CORE[facet] or draw(st.booleans())]
    extras = [name for name in EXTRAS[facet] if draw(st.booleans())]
    return Form(facet, {name: draw(ways_to_ask(facet)) for name in names}, tuple(extras))


def with_a_request(form, data):
    missing = [name for name in PATHS[form.facet] if name not in form.requests]
    assume(missing)
    name = data.draw(st.sampled_from(missing))
    return replace(form, requests=form.requests | {name: data.draw(ways_to_ask(form.facet))})


def info_of(form):
    return SystemInfo(features=take_features({form.facet: copy.deepcopy(form.table())}, (), ""), without=form.without)


def checked(form, requests):
    """Return each fact and promise of a form, with each of these requests of which it is true."""
    promised = resolve(form.facet, info_of(form).features_of(form.facet))
    facts = {(fact, request) for fact in promised.facts for request in requests if promised.is_true_of(fact, request)}
    return facts | {(row.name, "") for row in promised.rows}


@settings(max_examples=examples(300))
@given(forms(), st.data())
def test_one_more_request_removes_no_check_of_the_others(form, data):
    requests = ["", *form.requests]
    assert checked(form, requests) <= checked(with_a_request(form, data), requests)


@settings(max_examples=examples(300))
@given(forms(), st.data())
def test_a_withdrawal_adds_no_check_and_both_of_its_names_mean_the_same(form, data):
    names = OPTIONAL_PARTS[form.facet].short_names
    assume(names)
    full, short = data.draw(st.sampled_from([*names.items()]))
    by_full, by_short = form.withdrawing(full), form.withdrawing(short)

    requests = ["", *form.requests]
    assert checked(by_full, requests) == checked(by_short, requests) <= checked(form, requests)
    assert info_of(by_full).withdrawn() == info_of(by_short).withdrawn() == (full,)


SMALL_FORMS = [
    Form("lock", {"release": "token"}, ("numbers",)),
    Form("election", {"renew": "token"}, ("numbers", "leader")),
    Form("tasks", {"complete": "token"}, ("status",)),
    Form("tasks", {"complete": "name quiet", "fail": "name quiet"}),
]


@pytest.fixture(scope="module")
def flipped_runs(tmp_path_factory):
    runs = [Recorded(form, "life cycles", 1, tmp_path_factory.mktemp("run")) for form in SMALL_FORMS]
    return [(run, flipped(run, flip)) for run in runs for flip in sample(run, run.criteria(), per_kind=2, seed=1)]


def accused(run, events, form):
    summary, _ = run.judged(events, run.criteria(form))
    return {anomaly.key for anomaly in summary.anomalies}


@given(st.data())
def test_saying_more_finds_no_less_in_a_history_with_a_wrong_answer(flipped_runs, data):
    run, events = flipped_runs[data.draw(st.integers(0, len(flipped_runs) - 1))]
    found = accused(run, events, run.form)
    assert found <= accused(run, events, with_a_request(run.form, data))

    promises = [name for name in run.summary.promises if name.startswith(run.form.facet)]
    withdrawal = data.draw(st.sampled_from([*promises, *OPTIONAL_PARTS[run.form.facet].short_names.values()]))
    assert accused(run, events, run.form.withdrawing(withdrawal)) <= found
