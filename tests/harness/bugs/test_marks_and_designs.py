"""Whole sessions on variants of the templates: what `without` and `triage` excuse, and what they do not."""

import re

import pytest

from tests import inner
from tests.support.real.judged import COMMAND

pytestmark = [pytest.mark.soak, pytest.mark.netns]

DESIGNS = {
    "duplicates": """
import random
strict_claim, strict_complete, copies = claim, complete, []
def claim(ttl_s):
    if copies and random.random() < 0.3:
        return copies.pop() | {"token": "copy" + uuid.uuid4().hex}
    answer = strict_claim(ttl_s)
    if answer and random.random() < 0.05:
        copies.append(answer)
    return answer
def complete(id, token):
    return strict_complete(id, token) or token.startswith("copy")
""",
    "late acknowledgement": """
def complete(id, token):
    database.execute("DELETE FROM tasks WHERE id = ?", [id])
    return True
""",
    "restart frees claims": """
with database:
    database.execute("UPDATE tasks SET token = NULL, expiry = 0")
""",
}
LOSES_SUBMITS = """
stored_submit = submit
def submit(payload):
    answer = stored_submit(payload)
    if answer["id"] % 20 == 0:
        database.execute("DELETE FROM tasks WHERE id = ?", [answer["id"]])
    return answer
"""
DELETES_FAILED = """
def fail(id, token):
    return database.execute("DELETE FROM tasks WHERE id = ? AND token = ?", [id, token]).rowcount
"""


class Project:
    def __init__(self, parent, kind):
        self.folder = parent
        self.typed(0, "kingslayer", "new", "system", "mine", "--kind", kind)
        self.folder = parent / "mine"

    def typed(self, code, command, *words):
        done = inner.run([COMMAND.with_name(command), *words], cwd=self.folder, capture_output=True, text=True)
        print(done.stdout[-4000:], done.stderr[-2000:])
        assert done.returncode == code
        return done.stdout

    def session(self, code, seed, *words):
        return self.typed(code, "pytest", "-q", "--cluster=1", f"--cluster-seed={seed}", "--cluster-jobs=4", *words)

    def triage(self):
        self.typed(0, "kingslayer", "triage", "--yes", "store/latest-session")

    def change_server(self, code):
        server = self.folder / "mine_server.py"
        text = server.read_text().replace("PRIMARY KEY,", "PRIMARY KEY AUTOINCREMENT,")
        server.write_text(text.replace("\nOPERATIONS =", f"{code}\nOPERATIONS ="))


@pytest.mark.parametrize("design", DESIGNS)
def test_the_printed_line_makes_a_design_green_and_hides_no_other_bug(tmp_path, design):
    project = Project(tmp_path, "tasks")
    project.change_server(DESIGNS[design])
    line = re.findall(r"without = \[.*\]", project.session(1, 1))[-1]
    with (project.folder / "kingslayer.toml").open("a") as description:
        description.write(f"{line}\n")
    project.session(0, 2)

    project.change_server(LOSES_SUBMITS)
    assert "tasks.delivery" in project.session(1, 3, "-x")


@pytest.mark.timeout(1800)  # six whole sessions, each of which takes minutes beside other tests
def test_the_bug_of_get_started_stays_known_after_one_triage(tmp_path):
    project = Project(tmp_path, "lock")
    project.session(1, 1, "--cluster-option=bug=anyone-releases")
    project.triage()
    for seed in range(2, 7):
        project.session(0, seed, "--cluster-option=bug=anyone-releases")


def test_a_known_loss_of_submits_hides_no_loss_of_failed_tasks(tmp_path):
    project = Project(tmp_path, "tasks")
    project.change_server(LOSES_SUBMITS)
    project.session(1, 1, "-k", "life_cycles")
    project.triage()
    project.change_server(DELETES_FAILED)
    assert "tasks.retry" in project.session(1, 2, "-k", "life_cycles")
