"""The conditions of an episode, as data: their words, and how a seed draws them. drawn.py turns them into faults.

Each condition has one of a few values, and each value is a word that no other condition has. So "leader+minority+long"
describes an episode. A condition that is not named is off, because conditions can mask each other.

A series keeps "large" apart from changes of members.
"""

from __future__ import annotations

import itertools
from collections.abc import Collection, Mapping, Sequence
from functools import cache
from random import Random
from typing import Final, NamedTuple

from kingslayer.api.errors import UsageError

HINT: Final = "`kingslayer docs scenarios` lists the conditions"
EPISODES_MAX: Final = 100
NODES_FOR_FAILOVER: Final = 3
"""The smallest cluster that still has a majority, and so can elect a new leader, after losing its leader."""
FEW_CONDITIONS: Final = (2, 4)
"""The fewest and the most conditions that `few_at_a_time` adds to those that a scenario always has."""
CANDIDATES: Final = 30
"""Each episode of a pairwise series is the best of this many random ones."""


class Conditions(NamedTuple):
    """The conditions of one episode. An empty string switches one off."""

    target: str = ""
    """The node that the episode is about, or [a walk](#the-quorum-walk)."""
    shape: str = ""
    """How the target is away: cut off alone or with a minority, deaf, or after SIGSTOP, SIGKILL or SIGTERM.

    With `abandoned`, all others are dead, and return to it.
    """
    length: str = ""
    """It returns before a failover, at the first write that the others acknowledge, or a time to live and two seconds
    later. By default, it returns a little after that write.
    """
    clocks: str = ""
    """Meanwhile, the other clocks are an hour ahead of the target's, or behind it."""
    size: str = ""
    """Meanwhile, the state [grows](faults.md#grow) by 3 MiB.

    The next episode waits until every replica has caught up, and clients have asked for the newest items.
    """
    disk: str = ""
    """The other nodes flush slowly.

    Or first the disk of the leader, or of all followers, [fails and recovers](faults.md#disk). Or one write fails on
    each node, and all restart later.
    """
    members: str = ""
    """One node or a minority [leaves](faults.md#membership), and joins again.

    With `runs-on`, it keeps its data and runs in between. With `rejoins`, it is restarted while it joins. With
    `interrupted`, the leader is killed or cut off during the removal. If a join into a large state takes over 5 s, the
    clients wait for it.
    """
    admin: str = ""
    """Meanwhile, the leadership is to move to a follower, which may be away, or the old leader is to
    [compact](faults.md#admin).
    """
    catch_up: str = ""
    """The target returns over slow links and is killed twice.

    Or it returns with a slow disk and is cut off again. Or the leader changes twice during its catch-up, and an old
    leader first collects a long uncommitted log.
    """
    files: str = ""
    """Nodes are killed at [one site after the other](#crash-sites), and a returning target at those of its catch-up."""
    ending: str = ""
    """Partitions leave the target as the only node that can lead.

    Or all nodes restart, together or with the target first or last.
    """
    scale: str = ""
    """The seed draws the sizes, offsets and lengths of the other conditions."""

    def __str__(self) -> str:
        return "+".join(filter(None, self))

    def families(self) -> list[str]:
        """Return the fault families without which the conditions cannot be met."""
        return [*dict.fromkeys(FAMILY_OF[word] for word in self if word in FAMILY_OF)]

    def pairs(self) -> set[tuple[str, str]]:
        """Return each pair of conditions that meet in the episode."""
        return set(itertools.combinations(filter(None, self), 2))

    def consistent(self) -> Conditions:
        """Return the conditions without those that the others make meaningless."""
        if self.target == "walk":  # it draws its own partitions and crashes
            return self._replace(shape="", catch_up="", files="", ending="" if self.ending == "leads" else self.ending)
        if self.shape == "abandoned":  # nobody could confirm a change of members, or store a growth
            return self._replace(size="", members="", catch_up="")
        if self.members == "interrupted":  # it takes the leader away by itself
            return self._replace(shape="", catch_up="")
        if not self.shape:
            return self._replace(catch_up="")
        return self

    def fitted(self, nodes: int, missing: Collection[str]) -> Conditions:
        """Return what is left of the conditions on a cluster of this size, without the `missing` fault families."""
        wanted = self
        if nodes < NODES_FOR_FAILOVER:  # no node can be spared, and only a restart shows what is on the disk
            wanted = Conditions(
                "leader", size=self.size, disk=self.disk, files=self.files, ending="restart", scale=self.scale
            )

        possible = Conditions(*("" if FAMILY_OF.get(word) in missing else word for word in wanted))
        if wanted.shape and not possible.shape:
            usual = (shape for shape in WORDS["shape"] if shape not in NOT_IN_SERIES)
            substitutes = [shape for shape in usual if FAMILY_OF[shape] not in missing]
            possible = possible._replace(shape=substitutes[0] if substitutes else "")
        return possible.consistent()


WORDS: Final[Mapping[str, Sequence[str]]] = {
    "target": ("leader", "follower", "walk"),
    "shape": ("alone", "minority", "one-way", "paused", "killed", "stopped", "abandoned"),
    "length": ("brief", "barely", "long"),
    "clocks": ("ahead", "behind"),
    "size": ("large",),
    "disk": ("slow", "full", "read-only", "failed"),
    "members": ("replaced", "several", "runs-on", "rejoins", "interrupted"),
    "admin": ("transfer", "compaction"),
    "catch_up": ("crashes", "orphaned", "relayed"),
    "files": ("each-site",),
    "ending": ("leads", "restart", "returns-first", "returns-last"),
    "scale": ("varied",),
}
FAMILY_OF: Final = {
    **dict.fromkeys(("walk", "alone", "minority", "one-way", "orphaned", "relayed", "leads"), "partition"),
    **dict.fromkeys(("killed", "abandoned", "crashes", "restart", "returns-first", "returns-last"), "kill"),
    **dict.fromkeys(WORDS["clocks"], "clock"),
    **dict.fromkeys(WORDS["disk"], "disk"),
    **dict.fromkeys(WORDS["members"], "membership"),
    **dict.fromkeys(WORDS["admin"], "admin"),
    "paused": "pause",
    "stopped": "process",
    "large": "grow",
    "failed": "crash-point",
    "each-site": "crash-point",
}
NOT_IN_SERIES: Final = frozenset(
    ("failed", "abandoned", "returns-first", "returns-last", "varied", "rejoins", "interrupted", "each-site", "relayed")
)
"""The words that came after the pairwise series. `conditions=N` keeps playing the same episodes."""
_CONDITION_OF: Final = {word: name for name, words in WORDS.items() for word in words}


def choices_in(text: str) -> dict[str, list[str]]:
    """Return the words that a text such as "leader+paused|killed" allows for each condition that it names.

    Raises:
        UsageError: a word is unknown, or the words do not go together.
    """
    choices: dict[str, list[str]] = {}
    for part in filter(str.strip, text.split("+")):
        words = [word.strip() for word in part.split("|")]
        if unknown := [word for word in words if word not in _CONDITION_OF]:
            raise UsageError(f"unknown condition {unknown[0]!r}", f"choose from {', '.join(_CONDITION_OF)}")
        name = _CONDITION_OF[words[0]]
        if any(_CONDITION_OF[word] != name for word in words):
            raise UsageError(f"the words in {part!r} are not values of one condition", HINT)
        if name in choices:
            raise UsageError(f"the conditions {choices[name][0]} and {words[0]} exclude each other", HINT)
        choices[name] = words
    return choices


def covers(text: str, episode: str, always: str = "") -> bool:
    """Return whether an episode that is drawn from a text is certain to have all the conditions of another one."""
    choices = choices_in(always) | choices_in(text)
    return all(choices.get(name) == words for name, words in choices_in(episode).items())


def draw(text: str, always: str, random: Random) -> Conditions:
    """Return the conditions of one episode. `always` has those that its text leaves open. Raises as `choices_in`."""
    choices = {"target": ["leader"]} | choices_in(always) | choices_in(text)
    return Conditions(**{name: random.choice(words) for name, words in choices.items()}).consistent()


@cache
def pairwise(always: str, nodes: int, missing: frozenset[str]) -> Sequence[Conditions]:
    """Return a series of episodes in which each pair of conditions meets that can meet on this cluster.

    The series depends on no seed. So runs that take consecutive parts of it go on to pairs that have not met.
    """
    random = Random(always)  # noqa: S311 - reproducible, not secret
    released = {name: [word for word in words if word not in NOT_IN_SERIES] for name, words in WORDS.items()}
    choices = {name: ["", *words] for name, words in released.items() if words}
    choices |= {"target": ["leader"]} | choices_in(always)

    def episode_with(pair: tuple[str, str]) -> Conditions:
        words = {name: random.choice(allowed) for name, allowed in choices.items()}
        words |= {_CONDITION_OF[word]: word for word in pair}
        if words["size"] and words["members"]:
            # The series was released without this pair.
            optional = [name for name in ("size", "members") if "" in choices[name]]
            words |= dict.fromkeys(random.sample(optional, min(1, len(optional))), "")
        return Conditions(**words).fitted(nodes, missing)

    unmet = [
        pair
        for first, second in itertools.combinations(choices.values(), 2)
        for pair in itertools.product(filter(None, first), filter(None, second))
    ]
    random.shuffle(unmet)
    series = []
    while unmet:
        pair = unmet.pop()
        candidates = [episode_with(pair) for _ in range(CANDIDATES)]
        if possible := [episode for episode in candidates if pair in episode.pairs()]:
            best = max(possible, key=lambda episode: len(episode.pairs().intersection(unmet)))
            series.append(best)
            met = best.pairs()
            unmet = [other for other in unmet if other not in met]
    return series


@cache
def few_at_a_time(always: str, nodes: int, missing: frozenset[str], seed: int) -> Sequence[Conditions]:
    """Return a series of small episodes in which each pair of conditions meets that can meet in so few.

    Each episode is the one of several random ones that has the most new pairs. Its sizes and offsets are drawn, too.
    """
    random = Random(f"{always}-{seed}")  # noqa: S311 - reproducible, not secret
    fixed = {"target": ["leader"]} | choices_in(always)
    open_words = {name: words for name, words in WORDS.items() if name not in (*fixed, "scale")}

    def episode_with(pair: tuple[str, str], count: int) -> Conditions:
        words = {_CONDITION_OF[word]: word for word in pair}
        others = [name for name in open_words if name not in words]
        further = random.sample(others, min(len(others), count - len(words)))
        words |= {name: random.choice(open_words[name]) for name in further}
        words |= {name: random.choice(allowed) for name, allowed in fixed.items()}
        return Conditions(**words, scale="varied").fitted(nodes, missing)

    def is_possible(episode: Conditions, pair: tuple[str, str]) -> bool:
        return pair in episode.pairs() and bool(episode.families())

    unmet = [pair for both in itertools.combinations(open_words.values(), 2) for pair in itertools.product(*both)]
    random.shuffle(unmet)
    series = []
    while unmet:
        pair = unmet.pop()
        # Some pairs need a third condition, such as a shape for a catch-up.
        counts = range(random.randint(*FEW_CONDITIONS), FEW_CONDITIONS[1] + 1)
        rounds = ([episode_with(pair, count) for _ in range(CANDIDATES)] for count in counts)
        fitting = ([episode for episode in candidates if is_possible(episode, pair)] for candidates in rounds)
        if possible := next(filter(None, fitting), None):
            best = max(possible, key=lambda episode: len(episode.pairs().intersection(unmet)))
            series.append(best)
            unmet = [other for other in unmet if other not in best.pairs()]
    return series
