"""No diagnostic shows the values, names or credentials of a service to anybody outside it.

Each service's client puts a marker into all that it sends, and keeps its connections open.  Then
each service's user, and a client without a login, reads every diagnostic that it can reach.
"""

import base64
import contextlib
import socket

import httpx
import pytest
import redis
from kazoo.client import KazooClient
from kazoo.exceptions import NoNodeError
from kazoo.security import make_digest_acl

from comitia.clients.admin import credentials
from comitia.frontends.redis.commands.table import TABLE
from comitia.frontends.registry import FRONTENDS, PRIMARY
from comitia.frontends.zookeeper import four_letter_words
from comitia.ops.local_cluster import LocalCluster, Ports
from comitia.system.ports import free_block

HOST, OPERATOR_PASSWORD, TIMEOUT_S = "127.0.0.1", "of-the-operator", 60
ADMIN_PAGES = "/livez?verbose /readyz?verbose /metrics /status /events /digest /record"
OPERATIONS = "/excerpts /profile /verify /backup"


def encoded(text):
    return base64.b64encode(text.encode()).decode()


class Client:
    """The user of one service; its name is that of the service, and its password the marker."""

    pages = ""

    def __init__(self, name, cluster, stack):
        self.name, self.cluster, self.stack = name, cluster, stack
        self.marker = f"marker{name}"
        self.secrets = [self.marker.encode()]
        """The marker, and the credentials that the service has issued."""
        self.login = name, self.marker
        self.port = cluster.ports[1].redis if name == PRIMARY else cluster.door(name, 1)
        self.http = stack.enter_context(
            httpx.Client(base_url=f"http://{HOST}:{self.port}", timeout=TIMEOUT_S, trust_env=False)
        )

    @property
    def rules(self):
        return [f"+@{self.name}"]

    def diagnostics(self, login):
        """Yield the name and the bytes of all that this service's port tells that user."""
        for page in self.pages.split():
            yield page, self.http.get(page, auth=login).content


class Redis(Client):
    rules = ("~markerredis*", "&markerredis*", "+@all")
    DIAGNOSTICS = (
        "INFO everything|SLOWLOG GET -1|LATENCY HISTORY command|KEYS *|SCAN 0|CONFIG GET *|ROLE"
        "|COORDINATION.ASK PLACES"
    )
    CONTAINERS = ("ACL", "CLIENT", "CLUSTER", "LATENCY", "MEMORY", "PUBSUB", "SENTINEL")

    def connect(self, login):
        link = self.stack.enter_context(socket.create_connection((HOST, self.port), TIMEOUT_S))
        if login:
            link.sendall(f"AUTH {' '.join(login)}\r\n".encode())
        return link

    @staticmethod
    def transcript(link, line):
        link.sendall(f"{line}\r\nQUIT\r\n".encode())
        with link, link.makefile("rb") as replies:
            return replies.read()

    def plant(self):
        marker = self.marker
        self.monitor = self.connect(self.login)
        self.monitor.sendall(b"MONITOR\r\n")
        client = redis.Redis(
            HOST, self.port, username=self.name, password=marker, client_name=marker,
            socket_timeout=TIMEOUT_S,
        )  # fmt: skip
        self.stack.enter_context(client)
        client.set(marker, marker)
        self.stack.enter_context(client.pubsub()).subscribe(marker)
        for failing in ([marker], ["EVAL", f"return redis.error_reply('{marker}')", 0]):
            with pytest.raises(redis.ResponseError):
                client.execute_command(*failing)

    def diagnostics(self, login):
        subcommands = [
            each.name.replace("|", " ")
            for container in self.CONTAINERS
            for each in TABLE.get(container.encode()).subcommands.values()
            if abs(each.arity) == 2 and "RESET" not in each.name
        ]
        for line in [*self.DIAGNOSTICS.split("|"), *subcommands]:
            yield line, self.transcript(self.connect(login), line)
        if login == self.login:
            yield "MONITOR", self.transcript(self.monitor, "")


class ZooKeeper(Client):
    def plant(self):
        marker, logins = self.marker, [("digest", ":".join(self.login))]
        client = KazooClient(f"{HOST}:{self.port}", TIMEOUT_S, auth_data=logins)
        client.start(TIMEOUT_S)
        self.stack.callback(client.close)
        self.stack.callback(client.stop)
        self.secrets.append(client.client_id[1])
        acl = [make_digest_acl(*self.login, all=True), make_digest_acl(marker, marker)]
        client.create(f"/{marker}", marker.encode(), acl, ephemeral=True)
        client.get(f"/{marker}", watch=lambda event: None)
        with pytest.raises(NoNodeError):
            client.set(f"/{marker}/missing", marker.encode())
        client.add_auth("digest", f"{marker}:{marker}")

    def diagnostics(self, login):
        for word in four_letter_words._PUBLIC | four_letter_words._PRIVATE:
            with socket.create_connection((HOST, self.port), TIMEOUT_S) as link:
                link.sendall(word)
                yield word, link.makefile("rb").read()


class Etcd(Client):
    pages = "/metrics /health /version /livez?verbose /readyz?verbose /debug/vars"

    def post(self, path, token="", **body):
        return self.http.post(f"/v3/{path}", json=body, headers={"Authorization": token})

    def token(self, name, password):
        return self.post("auth/authenticate", name=name, password=password).json().get("token", "")

    def plant(self):
        marker, operator = self.marker, self.token("root", OPERATOR_PASSWORD)
        for user in ("root", marker):
            self.post("auth/user/add", operator, name=user, password=marker).raise_for_status()
            self.post("auth/user/grant", operator, user=user, role="root").raise_for_status()
        self.post("auth/enable", operator).raise_for_status()
        token, key = self.token(marker, marker), encoded(marker)
        self.secrets.append(token.encode())
        self.post("kv/put", token, key=key, value=key).raise_for_status()
        self.post("kv/range", token, key=key).raise_for_status()
        assert self.post("kv/put", token, key=key, lease=7).is_error
        assert self.post(marker, token).is_error
        assert not self.token(marker, f"wrong-{marker}")

    def diagnostics(self, login):
        yield from super().diagnostics(login)
        token = self.token(*login) if login else ""
        for call in ("status", "alarm", "hashkv", "snapshot"):
            yield call, self.post(f"maintenance/{call}", token).content
        for call in ("cluster/member/list", "auth/user/list", "lease/leases"):
            yield call, self.post(call, token).content


class Sql(Client):
    pages = "/health /readyz /status /nodes /version /dump /db/query?q=PRAGMA+database_list"

    def plant(self):
        marker = self.marker
        insert = f"INSERT INTO {marker} VALUES ('{marker}')"
        texts = f"CREATE TABLE {marker} ({marker} UNIQUE)", insert, insert, "BEGIN IMMEDIATE"
        body = {"requests": [{"type": "execute", "stmt": {"sql": each}} for each in texts]}
        reply = self.http.post(f"/{marker}/v2/pipeline", json=body, auth=self.login).json()
        assert [each["type"] for each in reply["results"]] == ["ok", "ok", "error", "ok"]
        self.secrets.append(reply["baton"].encode())


class CouchDb(Client):
    pages = """/ /_up /_all_dbs /_active_tasks /_membership /_db_updates /_scheduler/jobs /_session
        /_node/_local/_config /_node/_local/_stats /_node/_local/_system"""

    def plant(self):
        marker = self.marker
        view = {"map": f"function (doc) {{ log(doc); throw '{marker}' }}"}
        user = {"name": marker, "password": marker, "type": "user", "roles": []}
        self.http.put("/_users", auth=self.login)  # it may exist
        for path, body in {
            f"/{marker}": None,
            f"/{marker}/{marker}": {marker: marker},
            f"/{marker}/_design/{marker}": {"views": {marker: view}},
            f"/_users/org.couchdb.user:{marker}": user,
        }.items():
            self.http.put(path, json=body, auth=self.login).raise_for_status()
        query = f"/{marker}/_design/{marker}/_view/{marker}"
        self.http.get(query, auth=self.login).raise_for_status()
        assert self.http.put(f"/{marker}/{marker}", json={}, auth=self.login).is_error
        assert self.http.get("/", auth=(marker, f"wrong-{marker}")).is_error
        self.http.post("/_session", json=user).raise_for_status()
        self.secrets.append(self.http.cookies["AuthSession"].encode())

    def diagnostics(self, login):
        self.http.cookies.clear()
        return super().diagnostics(login)


CLIENTS = {"redis": Redis, "zookeeper": ZooKeeper, "etcd": Etcd, "sql": Sql, "couchdb": CouchDb}


@pytest.fixture
def clients(tmp_path, patience, monkeypatch):
    monkeypatch.setenv("COMITIA_PASSWORD", OPERATOR_PASSWORD)
    monkeypatch.setattr(credentials, "password", OPERATOR_PASSWORD)
    cluster = LocalCluster(tmp_path, Ports.free(1))
    cluster.doors = {name: free_block(range(1)) for name in FRONTENDS if name != PRIMARY}
    with contextlib.ExitStack() as stack:
        stack.callback(cluster.stop)
        cluster.start_all()
        list(cluster.wait_until_served())
        clients = [CLIENTS[name](name, cluster, stack) for name in FRONTENDS]
        port = cluster.ports[1].redis
        with redis.Redis(HOST, port, password=OPERATOR_PASSWORD, socket_timeout=TIMEOUT_S) as admin:
            admin.config_set("slowlog-log-slower-than", 0, "slowlog-max-len", 10_000)
            admin.config_set("latency-monitor-threshold", 1)
            for each in clients:
                admin.execute_command(
                    "ACL SETUSER", each.name, "on", *each.rules, f">{each.marker}"
                )
        yield clients


def reachable(clients, login):
    """Yield every diagnostic of every port, as `login` gets it."""
    for each in clients:
        yield from ((f"{each.name} {name}", shown) for name, shown in each.diagnostics(login))
    http, base = clients[0].http, f"http://{clients[0].cluster.http(1)}"
    services = (page for name in FRONTENDS for page in (f"/readyz/{name}", f"/{name}/status"))
    for page in [*ADMIN_PAGES.split(), *services]:
        yield page, http.get(base + page, auth=login).content
    for page in OPERATIONS.split():
        response = http.post(base + page, json={}, auth=login)
        assert response.status_code in (401, 403), page
        yield page, response.content


def spellings(secret):
    """Return `secret` as it is, in capitals, in hexadecimal, and in Base64 at any offset."""
    in_base64 = (
        base64.b64encode(secret[start:][:6]) for start in range(len(secret) - 8, len(secret) - 5)
    )
    return [secret, secret.upper(), secret.hex().encode(), *in_base64]


@pytest.mark.slow
def test_no_diagnostic_shows_the_data_of_a_service_to_others(clients):
    for each in clients:
        each.plant()
    seen = {
        (owner.name, login[0] if login else "nobody", diagnostic)
        for login in [*(each.login for each in clients), None]
        for diagnostic, shown in reachable(clients, login)
        for owner in clients
        if any(text in shown for secret in owner.secrets for text in spellings(secret))
    }
    assert sorted(each for each in seen if each[0] != each[1]) == []
    own = {diagnostic for _, _, diagnostic in seen}
    assert own >= {
        "redis SLOWLOG GET -1",
        "redis MONITOR",
        "redis CLIENT LIST",
        "couchdb /_all_dbs",
    }
