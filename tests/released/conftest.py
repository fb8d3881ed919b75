"""The folders of the releases hold data, among them a test that `shrink` wrote."""

collect_ignore_glob = ["*/regressions/*"]
