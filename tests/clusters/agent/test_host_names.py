"""The files by which a node finds the others."""

from kingslayer.clusters.agent.identity import with_files_first, with_hosts


def test_the_nodes_replace_the_hosts_own_entries_of_their_names():
    """A machine that is set up for Jepsen already has an n1."""
    nodes = {"n1": "10.1.0.1", "n2": "10.1.0.2"}
    text = with_hosts("127.0.0.1 localhost # n1\n192.0.2.1 n1\n192.0.2.2 n2 lab", nodes)
    assert text == "127.0.0.1 localhost # n1\n192.0.2.2 lab\n10.1.0.1 n1\n10.1.0.2 n2\n"
    assert with_hosts(text, nodes) == text


def test_the_hosts_file_is_asked_before_the_hosts_resolver():
    text = with_files_first("passwd: files\nhosts: resolve [!UNAVAIL=return] files\n")
    assert text.splitlines()[1].split()[:3] == ["hosts:", "files", "resolve"]
    assert with_files_first(text) == text
