"""The story of Raft: from one server to a cluster that survives a crash and a partition."""

from __future__ import annotations

from comitia.explorer.lesson import Hint, Text
from comitia.explorer.lessons.goals import led, led_by_another, now, written
from comitia.explorer.lessons.raft import PLAIN, alike, ready, two_lead
from comitia.explorer.session import Scenario
from comitia.explorer.simulated_state import ClusterState
from comitia.explorer.stories.naive import NAIVE, quiet
from comitia.explorer.story import Scene, Screen, Story


def asks_for_votes(state: ClusterState) -> bool:
    """Return whether a node has become a candidate."""
    return any(view["role"] == "candidate" for view in state.views.values())


def settled(state: ClusterState) -> bool:
    """Return whether all running nodes have committed the same log, and no message is in flight."""
    return led(state) and alike(state) and quiet(state)


ONE_SERVER = Scene(
    scenario=Scenario(protocol="raft", nodes=1, options=PLAIN),
    begins=ready,
    screens=(
        Screen(
            Text("This is a server.", "这是一台服务器。"),
            Text("Its job is to remember what it is told.", "它的任务很简单：记住别人告诉它的事。"),
        ),
        Screen(
            Text("A client writes.", "客户端写入一个值。"),
            Text(
                "The server notes x=1 in its log and answers: done.",
                "服务器把 x=1 记进日志，然后回答：写好了。",
            ),
            does=(Hint("write 1", now),),
            until=written,
        ),
        Screen(
            Text("But servers fail.", "可是，服务器会宕机。"),
            Text(
                "If there is only one, nobody can reach the data any more.",
                "如果只有这一台，数据就谁也读不到了。",
            ),
            does=(Hint("crash 1", now),),
        ),
    ),
)

COPIES = Scene(
    scenario=Scenario(protocol="naive"),
    protocol=NAIVE,
    screens=(
        Screen(
            Text("So we keep three copies.", "那就存三份。"),
            Text(
                "A server that receives a write passes it on to the other two.",
                "哪台服务器收到写入，就由它转告另外两台。",
            ),
            does=(Hint("write 1", now),),
            until=quiet,
        ),
        Screen(
            Text("Copies can disagree.", "副本却可能对不上。"),
            Text(
                "Two clients write at once, and the servers note the writes in different orders: "
                "is x now 2 or 3?",
                "两个客户端同时写入，各台服务器记下的先后顺序不一样：现在 x 到底是 2 还是 3？",
            ),
            does=(Hint("write 3", now), Hint("write 2", now)),
            until=quiet,
        ),
    ),
)

CLUSTER = Scene(
    scenario=Scenario(protocol="raft", seed=7, options=PLAIN),
    screens=(
        Screen(
            Text("Raft lets one server decide.", "Raft 的办法：由一台说了算。"),
            Text(
                "Each server waits for a random time, and the first to finish asks the others "
                "to make it their leader.",
                "领导者要靠选举产生：每台服务器随机等待一段时间，谁先等完，谁就向大家拉票。",
            ),
            until=asks_for_votes,
            reveals="timers",
            midway=True,
        ),
        Screen(
            Text("A majority elects the leader.", "得票过半，即可当选。"),
            Text(
                "Each server has one vote and a winner needs two, so there cannot be two winners.",
                "每台服务器只有一票，三票中要拿到两票，所以不可能有两台同时当选。",
            ),
            until=lambda state: ready(state) and settled(state),
            reveals="roles",
        ),
        Screen(
            Text("All writes go through the leader.", "写入都交给领导者。"),
            Text(
                "n{leader} puts them in order and sends them on; a dashed entry is not safe yet.",
                "n{leader} 排好顺序，再发给其他服务器；虚线框表示这条记录还不保险。",
            ),
            does=(Hint("write {leader}", now),),
            midway=True,
        ),
        Screen(
            Text("A majority makes it safe.", "过半保存，才算写好。"),
            Text(
                "Once two of three servers have the entry, it is committed, and the client gets "
                "its answer.",
                "三台中有两台存下了这条记录，它就算“已提交”，客户端这时才会收到答复。",
            ),
            until=settled,
        ),
        Screen(
            Text("Now the leader fails.", "现在，领导者宕机了。"),
            Text(
                "The others hear nothing more, so they elect n{leader} for a new term, and x=1 "
                "is still there.",
                "其余两台迟迟收不到它的消息，便选出 n{leader}，开始新的任期；x=1 安然无恙。",
            ),
            does=(Hint("crash {leader}", now),),
            until=lambda state: led_by_another(state) and settled(state),
            reveals="epochs",
        ),
        Screen(
            Text("The old leader returns.", "原来的领导者回来了。"),
            Text(
                "It learns that a later term has begun, and follows n{leader}.",
                "它发现已经是新的任期，于是改做 n{leader} 的跟随者。",
            ),
            does=(Hint("start {gone}", now),),
            until=settled,
        ),
        Screen(
            Text("The network splits.", "网络断开了。"),
            Text(
                "n{old} still accepts x=2, but without a majority it cannot commit it, so the "
                "client waits.",
                "n{old} 照样收下了 x=2，可它凑不够多数，无法提交，客户端只能等着。",
            ),
            does=(Hint("cut {leader} {others}", now), Hint("write {old}", now)),
            until=quiet,
        ),
        Screen(
            Text("The majority carries on.", "多数派照常工作。"),
            Text(
                "The other two elect n{latest} and commit x=3, while n{stale} still believes that "
                "it leads.",
                "另外两台选出 n{latest}，提交了 x=3；n{stale} 却还以为自己是领导者。",
            ),
            does=(Hint("write {latest}", lambda state: two_lead(state) and quiet(state)),),
            until=lambda state: written(state) and quiet(state),
        ),
        Screen(
            Text("The network heals.", "网络恢复了。"),
            Text(
                "The later term wins: x=2, which was never confirmed, gives way, and all logs "
                "agree again.",
                "以任期大的为准：从未确认过的 x=2 被覆盖，三份日志重新一致。",
            ),
            does=(Hint("heal", now),),
            until=settled,
        ),
        Screen(
            Text("That is Raft. Now you try.", "这就是 Raft。轮到你了。"),
            Text(
                "This cluster runs real code: crash its servers, cut its links, and see whether "
                "you can make it lose a write.",
                "这个集群运行的是真正的代码。让服务器宕机，把链路切断，看看你能不能让它丢掉一次写入。",
            ),
        ),
    ),
)

STORY = Story("raft", Text("Raft", "Raft"), (ONE_SERVER, COPIES, CLUSTER))
