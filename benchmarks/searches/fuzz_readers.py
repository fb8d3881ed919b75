"""Fuzzes one reader of histories with atheris: `python -m benchmarks.searches.fuzz_readers edn 600`.

Any input must be refused with a HistoryError that names the file, or become a history whose export reads back as the
same operations. An input that breaks this is saved in build/fuzz/. test_any_history.py holds the same in CI.
"""

import sys
import tempfile
import warnings
from contextlib import suppress
from pathlib import Path

SEEDS = {
    "edn": [
        b'{:process 0, :type :invoke, :f :cas, :value [:k [1 2.5]], :time 1, :index 0, :more #{1 "a\\n" \\b}}\n'
        b"{:process 0, :type :ok, :f :cas, :value [:k [1 2.5]], :time 2, :index 1, :error {1 10.5M, :a 1/2}}\n"
        b"#jepsen.history.Op{:process :nemesis, :type :info, :f :kill, :value #:n{:a ##Inf}, :time 3, :index 2}",
        b'[{:process "1" :f :txn :type :ok :value [[:r 1] [:append 2 7]] :start #inst "2025-01-01T00:00:00Z"\n'
        b' :end #inst "2025-01-01T00:00:01.5Z"} #_ 1 ; comment\n]',
        b'; kingslayer keyed\n{:process 0 :type :ok :f :read :value [":a" 99999999999999999999N]}',
        b'{:process 0, :type :invoke, :f :assign, :value [4], :seek-to-beginning? true, :node "n1"}\n'
        b'{:process 0, :type :ok, :f :assign, :value [4], :node :n1, :more {:node "n2"}}',
    ],
    "json": [
        b'{"index":0,"time":1,"process":0,"type":"invoke","f":"write","key":"k","value":[1,{"a":"\\u00e9"}]}\n'
        b'{"index":1,"time":2,"process":0,"type":"fail","f":"write","key":"k","observed":1e3,"error":"no"}\n',
        b'[{"process":0,"type":"invoke","f":"read","k":1,"ts":1},{"process":0,"type":"ok","f":"read","result":2}]',
        b'{"Process":"3","f":"txn","type":"ok","call":0.5,"return":1.5,"input":[["r",1]],"output":[["r",1,null]]}',
        b'{"process":0,"f":"cas","start":1,"end":2,"input":[false,1],"output":false,"node":1,"error":"<nil>","ms":3}',
    ],
    "csv": [
        b'index,time,process,type,f,key,value\n0,10,0,invoke,cas,k,"[1,2]"\n1,20,0,ok,cas,k,"{1,2}"\n(2 rows)\n',
        b"Title;;\r\n\r\nProcess;F;Start;End;Value;Type;note\r\n1;write;0,5;1,5;['a', None];OK;x\r\n;;;;;;\r\n",
        b"process\ttype\tf\ttime\tvalue\n0\tinvoke\tread\t2025-01-01 10:00:00+01\t\\N\n",
        b",process,f,key,value,start,end,node,latency\n0,1,write,2.1,2.5,1,2,n1,7\n1,2,read,2.10,3.0,3,4,n2,9\n",
    ],
    "log": [
        b'{"msg":"1a elected leader 2b at term 3"}\n2b became leader at term 3\r\n1a became leader at term 3',
        b'c-1 | entering candidate state: node="Node at a:1 [Candidate]" term=2 shard=1\nelection won: tally=2\n',
        b"n1 won 7\n10:00:01.5 web-1 acquired ttl=3s\n10:00:02 web-2 acquired ttl=30\n",
    ],
    "holds": [
        b"process,f,key,output,ttl,token,time\na,acquire,k,t,3s,007,1.0\nb,renew,k,busy,3000,,2.0\na,release,k,,,,3.0\n",
        b'{"meta":{"ttl_ms":5},"ops":[{"process":"a","f":"claim","output":{"id":1,"ok":true},"start":1.5,"end":"inf"}]}',
        b'{"process":1,"f":"campaign","output":{"id":"a","term":2},"expires":9.5,"start":1.5,"end":2}',
    ],
}
PATTERNS = ([], [r"(?P<leader>\w+) won (?P<term>\S*)"], [r"^(?P<time>\S+) (?P<process>\S+) (?P<f>\w+) ttl=(?P<ttl>.*)"])
FORMATS = {"edn": "jepsen-edn", "json": "auto", "csv": "csv"}


def hold(data, form, folder):
    """Check that some bytes are a clear refusal, or a history that survives its export."""
    from kingslayer.addons.histories.detect import FormatChoices, load, read
    from kingslayer.addons.histories.export import write_edn
    from kingslayer.addons.histories.text import Text
    from kingslayer.api.errors import HistoryError
    from kingslayer.history.history import HistoryWarning

    with warnings.catch_warnings():
        warnings.simplefilter("ignore", HistoryWarning)
        try:
            history = read(Text("input", data), form, FormatChoices(needs_real_time=False)).history
            operations = _operations(history)
            write_edn(history, folder / "export.edn")
        except HistoryError as error:
            if error.message.startswith("input") or "cannot be exported" in error.message:
                return
            raise
    if operations:
        assert _operations(load(folder / "export.edn").history) == operations


def hold_check(data, reader, folder):
    """Check that some bytes get a clear refusal, or a verdict that can be shown: alone, and joined with a copy."""
    from kingslayer.addons.histories.check import check
    from kingslayer.addons.histories.detect import FormatChoices
    from kingslayer.addons.histories.text_logs import compiled
    from kingslayer.api.errors import HistoryError
    from kingslayer.reports.text import explain

    paths = [folder / "one", folder / "two"]
    for path in paths:
        path.write_bytes(data)
    of_logs = [("election", each) for each in PATTERNS]
    for model, patterns in of_logs if reader == "log" else [("lock", []), ("election", []), ("task-claim", [])]:
        for files, tolerance_s in ((paths[:1], None), (paths, 0.1)):
            choices, warned = FormatChoices(patterns=compiled(patterns), tolerance_s=tolerance_s), []
            with suppress(HistoryError):
                explain(*check(files, model, None, warned.append, choices=choices))
            assert not any("crashed" in each for each in warned), warned


def _operations(history):
    from kingslayer.history.op import freeze

    asked = ((each.invocation, each.outcome, each.answer and each.answer.value) for each in history.operations())
    return {(op.process, op.f, freeze(op.key), outcome, freeze(answer)) for op, outcome, answer in asked}


def main(reader, seconds="600"):
    import atheris

    with atheris.instrument_imports(include=["kingslayer"]):
        import kingslayer.addons.histories.detect
        import kingslayer.addons.histories.export
        import kingslayer.addons.histories.server_logs
        import kingslayer.addons.histories.text_logs  # noqa: F401
    corpus = Path("build/fuzz") / reader
    corpus.mkdir(parents=True, exist_ok=True)
    for number, seed in enumerate(SEEDS[reader]):
        (corpus / f"seed-{number}").write_bytes(seed)
    flags = [f"-max_total_time={seconds}", "-timeout=60", "-max_len=2000", f"-artifact_prefix={corpus}-", str(corpus)]
    with tempfile.TemporaryDirectory() as folder:
        holds = hold if reader in FORMATS else hold_check
        atheris.Setup([sys.argv[0], *flags], lambda data: holds(data, FORMATS.get(reader, reader), Path(folder)))
        atheris.Fuzz()


if __name__ == "__main__":
    main(*sys.argv[1:])
