"""The folders of the releases hold data, among them the tests that made or repeat stored runs."""

collect_ignore_glob = ["*/regressions/*", "*/libraries/*", "*/recipes/*", "*/experiments/*", "*/expecting/*"]
