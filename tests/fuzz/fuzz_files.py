"""Fuzz targets for users' files: histories, specifications, and the data of other servers."""

import io
import struct
import zlib
from contextlib import suppress

from fuzz_target import target

from comitia.history.formats import readers
from comitia.history.operation import HistoryError
from comitia.machines.zookeeper.wire_records import INT, LONG, string
from comitia.quorums.parse import ExpressionError
from comitia.quorums.parse import parse as parse_quorums
from comitia.tla.errors import SpecError
from comitia.tla.pluscal.module_loader import translate
from comitia.tla.syntax.config import read_config
from comitia.tla.syntax.parser import parse as parse_module
from comitia.wire.etcd import bolt
from comitia.wire.zookeeper import data_files, snappy


@target("history.formats", "history.operation")
def histories(rng, folder):
    def run(data):
        with suppress(HistoryError):
            readers.read(data.decode(errors="replace"))

    lines = (
        b'{:process 1, :type :%b, :f :cas, :value [-2.5e3 3N], :x #a.B{:s #{"\\u0041" \\c 1/2}}}\n',
        b"{:process 1 :type :%b :f :txn :time 5 :value [[:r 1 nil]] #_ 1 :y ^:m (##Inf)} ; c\n",
        b'{"process": 1, "type": "%b", "f": "write", "key": "k", "value": [1], "time": 2}\n',
        b"INFO  jepsen.util - 0\t:%b\t:write\t3\n",
    )
    table = b"process,type,f,value\n1,invoke,write,1\n1,ok,write,1\n"
    return run, [
        table,
        b"{:a \r :b}",
        b"{:a " + b"x" * 140_000,
        *(each % b"invoke" + each % b"ok" for each in lines),
    ]


MODULE = rb"""---- MODULE M ----
EXTENDS Naturals
VARIABLE x
A(f(_)) == /\ \E a \in {b \in 1..2 : b > 0} : x' = [x EXCEPT ![a].c = @ + \h1F]
           /\ LET g[n \in Nat] == <<"s">> IN CASE x -> [r |-> 1] [] OTHER -> CHOOSE y : y
Spec == [][x]_x /\ WF_x(x)
====
"""
ALGORITHM = rb"""---- MODULE M ----
(* --algorithm A { variables x = 0; macro m(v) { v := 1 } procedure p(a) { P: return }
fair process (q \in 1..2) { L: while (x < 2) { either m(x) or with (y \in {1}) await y > 0 };
K: call p(1); J: goto L } } *)
====
"""


@target("tla.syntax", "tla.pluscal", "quorums.parse")
def specifications(rng, folder):
    def run(data):
        text = data.decode(errors="replace")
        for read in (parse_module, read_config, translate):
            with suppress(SpecError):
                read(text, "M.tla")
        with suppress(ExpressionError):
            parse_quorums(text)

    config = b'CONSTANTS N = {a, 1, "s"} F <- G\nSPECIFICATION Spec\nCHECK_DEADLOCK FALSE\n'
    texts = MODULE, ALGORITHM, config, b"a * (b + c) + majority(a, b, choose(1, c, d, e))"
    return run, [*texts, *(each.replace(b"1", b"1" * 4400) for each in texts)]


@target("wire.etcd.bolt")
def etcd_files(rng, folder):
    """An input has the beginnings of the pages that follow the two with checksums."""
    bolt.write(file := io.BytesIO(), {b"key": [(b"a", b"1"), (b"b", b"2")], b"meta": []})
    content, size, separator = file.getvalue(), bolt.PAGE_BYTES, b"|||"

    def run(data):
        pages = (each.ljust(size, b"\0") for each in data.split(separator))
        with suppress(bolt.CorruptBoltFile):
            return list(bolt.BoltReader(content[: 2 * size] + b"".join(pages)).items(b"key"))

    pages = (content[at : at + size].rstrip(b"\0") for at in range(2 * size, len(content), size))
    first = separator.join(pages)
    assert run(first)
    return run, [first]


@target("wire.zookeeper.data_files", "wire.zookeeper.snappy")
def zookeeper_files(rng, folder):
    """An input has the body of a snapshot, and then the records of a transaction log."""
    header, separator = INT.pack(2) + LONG.pack(0), b"|||"

    def run(data):
        with suppress(ValueError):
            snappy.decompress(string(data))
        body, *records = data.split(separator)
        snapshot = data_files.SNAPSHOT + header + body
        log = b"".join(LONG.pack(zlib.adler32(each)) + string(each) + b"B" for each in records)
        with suppress(data_files.CorruptDataFile):
            tree = data_files.RecoveredTree(
                snapshot + LONG.pack(zlib.adler32(snapshot)) + string(b"/")
            )
            for each in data_files.transactions(data_files.LOG + header + log + bytes(16)):
                tree.apply(each)
            return tree.nodes

    def record(operation, body):
        return struct.pack(">qiqqi", 1, 1, 5, 9, operation) + body

    root = string(b"") + string(b"") + LONG.pack(-1) + bytes(60)
    acl = INT.pack(1) + INT.pack(31) + string(b"world") + string(b"anyone")
    create = string(b"/a") + string(b"v") + acl + b"\0" + INT.pack(1)
    multi = INT.pack(1) + INT.pack(5) + string(string(b"/a") + string(b"w") + INT.pack(1))
    first = separator.join([bytes(8) + root + string(b"/"), record(1, create), record(14, multi)])
    assert b"/a" in run(first)
    return run, [first, b"\x08\x0cabcd\x01\x04"]
