"""Fuzz targets for the requests of HTTP, etcd, ZooKeeper, SQL and CouchDB."""

from contextlib import suppress
from itertools import count

from fuzz_target import NOW_MS, equal_without_the_extension, survives_a_snapshot, target

from comitia.extension import USED, native
from comitia.frontends.sql import classification, driver_session
from comitia.machines.etcd.machine import Etcd, encode
from comitia.machines.zookeeper.machine import SENDER, ZooKeeper
from comitia.machines.zookeeper.wire_records import FAULTS, INT, string
from comitia.machines.zookeeper.writes import WORDS
from comitia.system import http1
from comitia.torture.etcd.random_requests import Requests
from comitia.torture.zookeeper.requests import Request
from comitia.wire import hrana, hrana_json, rqlite_json, sql_text
from comitia.wire.couchdb import documents, selectors
from comitia.wire.couchdb.errors import CouchError
from comitia.wire.couchdb.json_envelope import Envelope
from comitia.wire.couchdb.json_text import parse_json
from comitia.wire.etcd.messages import METHODS
from comitia.wire.etcd.protobuf import DecodeError
from comitia.wire.http2 import connection as h2
from comitia.wire.http2 import hpack
from comitia.wire.zookeeper import jute

STATUS_200 = b"\x88"


@target("wire.http2", "system.http1")
def http(rng, folder):
    def whole_call(id, headers, body):
        first = h2.frame(h2.HEADERS, h2.END_HEADERS, id, headers)
        return first + h2.frame(h2.DATA, h2.END_STREAM, id, body)

    def run(data):
        class Echo(h2.Http2Stream):
            def received(self, body, last):
                if last:
                    server.respond(self, STATUS_200, body * 9, STATUS_200)

        server, codec = h2.Http2Connection(lambda headers: Echo()), http1.Http1Codec()
        with suppress(h2.Http2Error):
            for piece in (h2.PREFACE, data[: len(data) // 2], data[len(data) // 2 :]):
                server.feed(piece)
                server.output()
        server.close()
        assert server.queued == server.stalled == 0
        if USED and (whole := native.whole_stream(data)):
            assert data == whole_call(*whole)
        codec.receive(data)
        with suppress(http1.InvalidRequest):
            while codec.next_event():
                codec.head.in_origin_form()

    headers = hpack.encode((b":method", b"POST"), (b":path", b"/a")) + b"\x40\x81\x1f\x01b\xbe"
    call, small_window = (
        whole_call(1, headers, b"body"),
        h2.frame(h2.SETTINGS, 0, 0, b"\0\4\0\0\0\5"),
    )
    post = b"POST http://a/b HTTP/1.1\r\nHost: a\r\n"
    return run, [
        call,
        small_window + call + h2.frame(h2.WINDOW_UPDATE, 0, 1, b"\0\0\0\7"),
        h2.frame(h2.HEADERS, h2.END_STREAM, 3)
        + h2.frame(h2.CONTINUATION, h2.END_HEADERS, 3, headers),
        post + b"Content-Length: 1\r\n\r\nx",
        post + b"Transfer-Encoding: chunked\r\n\r\n1;a\r\nx\r\n0\r\nA: b\r\n\r\n",
    ]


ETCD_WORDS = {
    "Range": b"RANGE", "Put": b"PUT", "DeleteRange": b"DELETE", "Txn": b"TXN", "Load": b"LOAD",
    "Compact": b"COMPACT", "LeaseGrant": b"GRANT", "LeaseRevoke": b"REVOKE", "Alarm": b"ALARM",
    "LeaseKeepAlive": b"KEEPALIVE",
}  # fmt: skip


@target("wire.etcd", "machines.etcd")
def etcd(rng, folder):
    """An input is a list of requests, each after a byte that chooses its method."""
    names, separator = list(ETCD_WORDS), b"||"

    def decoded(data):
        for part in filter(None, data.split(separator)):
            name, body = names[part[0] % len(names)], part[1:]
            kind = METHODS[name].request
            fast = USED and name == "Put" and native.key_request(len(body).to_bytes(5) + body, True)
            try:
                request = kind.decode(body, 128)
            except DecodeError:
                assert not fast, "only the extension accepts this"
                continue
            assert not fast or fast == encode(request)
            kind.from_json(kind.to_json(request))
            yield [ETCD_WORDS[name], b"", encode(request)]

    def run(data):
        commands = list(decoded(data))

        def act(used):
            machine, packed = Etcd(), used and native.pack(b"etcd", commands)
            replies = machine.apply(packed.inner() if packed else commands, NOW_MS)
            survives_a_snapshot(machine, Etcd())
            return replies, machine.read(commands), machine.digest()

        equal_without_the_extension(act)

    def encoded(requests):
        return separator.join(
            bytes([names.index(name)]) + METHODS[name].request.encode(request)
            for name, request in requests
            if name in names
        )

    source, put = Requests(rng), {"key": b"a", "value": b"1"}
    record = put | {"create_revision": 2, "mod_revision": 2, "version": 1}
    load = [("Load", {"ID": 1, "kvs": [record], "revision": 5, "count": 1}), ("Put", put)]
    return run, [encoded(load), *(encoded(source.next() for _ in range(5)) for _ in range(60))]


@target("wire.zookeeper", "machines.zookeeper")
def zookeeper(rng, folder):
    create, delete, set_data, set_acl, check, multi, container, ttl = 1, 2, 5, 7, 13, 14, 19, 21

    def run(data):
        with suppress(jute.BadFrame, *FAULTS):
            jute.parse_connect(data)
        requests = [each for each in jute.FrameParser(1 << 20).cut(data) if each[1] in WORDS]

        def act(used):
            machine = ZooKeeper()
            machine.apply([[b"UPGRADE"], [b"OPEN", INT.pack(30_000), b"secret"]], NOW_MS)
            ((id, session),) = machine.sessions.items()
            senders = (SENDER.pack(id, session.attachment, number, 0, 0) for number in count())
            commands = [[WORDS[code], next(senders), body, b""] for _, code, body in requests]
            replies = machine.apply(commands, NOW_MS)
            survives_a_snapshot(machine, ZooKeeper())
            machine.apply([[b"CLOSE", next(senders)]], NOW_MS)
            machine.apply([], 2 * NOW_MS)
            return replies, machine.digest()

        equal_without_the_extension(act)

    def request(*codes):
        code, path = rng.choice(codes), rng.choice((b"/a", b"/a", b"/a/b"))
        acl = (31, b"world", b"anyone"), (3, b"ip", b"127.0.0.0/8"), (1, b"digest", b"a:b")
        steps = tuple(request(create, delete, set_data, check) for _ in range(3 * (code == multi)))
        flags = {container: 4, ttl: 5}.get(code, rng.choice((0, 0, 1, 2)))
        return Request(code, path, b"v", -1, flags, acl[: rng.randint(1, 3)], False, 9, steps)

    def frame():
        chosen = request(create, create, delete, set_data, set_acl, multi, container, ttl)
        return string(INT.pack(1) + INT.pack(chosen.operation) + chosen.encode())

    return run, [b"".join(frame() for _ in range(5)) for _ in range(40)]


@target("wire.hrana", "wire.rqlite", "wire.sql", "wire.pragmas", "frontends.sql.classification")
def sql(rng, folder):
    def run(data):
        with suppress(ValueError):
            hrana_json.decode_body(data)
        with suppress(ValueError):
            rqlite_json.Plan(rqlite_json.decode_statements(data), True)
        with suppress(hrana.HranaError):
            driver_session._decode(bytearray(data))
        text = data.decode(errors="replace")
        sql_text.parameter_names(text)
        for statement in sql_text.statements(text):
            with suppress(hrana.HranaError):
                classification.classify(statement)

    values = b'{"type":"integer","value":"1"},{"type":"blob","base64":"AA"}'
    statement = b'"stmt":{"sql":"SELECT ?","args":[%b]}' % values
    step = b'{%b,"condition":{"type":"not","cond":{"type":"ok","step":0}}}' % statement
    return run, [
        b'{"requests":[{"type":"execute",%b}]}' % statement,
        b'{"requests":[{"type":"batch","batch":{"steps":[%b]}}]}' % step,
        b'["BEGIN",["SELECT :a, ?2",1.5,[1],{"a":"x\'00\'"}]]',
        hrana.frame(hrana.Execute(hrana.Stmt("SELECT ?", [1])))[4:],
        b"CREATE /* a */ TABLE t (a); PRAGMA main.cache_size = -1; ROLLBACK TO 'a' -- b\n",
        b"EXPLAIN CREATE TRIGGER g AFTER INSERT ON t BEGIN SELECT 1; END",
        b"WITH a AS (SELECT 1) DELETE FROM [t]",
    ]


@target("wire.couchdb")
def couchdb(rng, folder):
    def run(data):
        Envelope(2).feed(data or b" ")
        with suppress(CouchError):
            value = parse_json(data, dict)
            if "_id" in value:
                documents.parse_document(value, False)
            else:
                selectors.compile_selector(value)({"a": [1, {"b": "x"}], "b": "x", "c": 2})

    return run, [
        b'{"_id":"a","_revisions":{"start":2,"ids":["a","b"]}}',
        b'{"_id":"a","_rev":"1-a","_attachments":{"a":{"data":"AA==","revpos":1}}}',
        b'{"$or":[{"a.1.b":{"$in":[1]}},{"c":{"$mod":[2,1]}},{"b":{"$regex":"y{1}"}}]}',
        b'{"a":{"$regex":"y{%b}"}}' % (b"9" * 4400),
        b'{"a":{"$elemMatch":{"$size":1}}}',
    ]
