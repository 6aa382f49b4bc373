"""The story of Paxos: how three servers choose one value, although a proposer crashes."""

from __future__ import annotations

from comitia.explorer.lesson import Goal, Hint, Text
from comitia.explorer.lessons.goals import now, written
from comitia.explorer.session import Scenario
from comitia.explorer.simulated_state import ClusterState
from comitia.explorer.stories.naive import NAIVE, quiet
from comitia.explorer.story import Scene, Screen, Story


def promised(proposer: int, count: int) -> Goal:
    """Return the condition that `count` running nodes have promised the ballot of `proposer`."""
    return lambda state: sum(v.get("proposer") == proposer for v in state.views.values()) >= count


def n2_accepted(state: ClusterState) -> bool:
    """Return whether node n2 has accepted a value."""
    return state.attributes[2]["max_val"] is not None


def all_know(state: ClusterState) -> bool:
    """Return whether all running nodes know the chosen value."""
    return all(node["chosen"] is not None for node in state.attributes.values())


ONE_SERVER = Scene(
    scenario=Scenario(protocol="paxos", nodes=1),
    screens=(
        Screen(
            Text("This is a server.", "这是一台服务器。"),
            Text(
                "Its job is to choose one value, once and for all.",
                "它的任务是选定一个值，而且选定之后永不更改。",
            ),
        ),
        Screen(
            Text("Alone, that is easy.", "只有一台，这很容易。"),
            Text(
                "The server takes the first value that a client proposes.",
                "客户端最先提出哪个值，它就选哪个。",
            ),
            does=(Hint("write 1", now),),
            until=written,
        ),
        Screen(
            Text("But servers fail.", "可是，服务器会宕机。"),
            Text(
                "If there is only one, nobody can learn what was chosen.",
                "如果只有这一台，就再也没人知道选的是什么了。",
            ),
            does=(Hint("crash 1", now),),
        ),
    ),
)

COPIES = Scene(
    scenario=Scenario(protocol="naive", options={"capacity": 1}),
    protocol=NAIVE,
    screens=(
        Screen(
            Text("Three servers can disagree.", "换成三台，又会各执一词。"),
            Text(
                "If each takes the first value that it hears, two clients get two different "
                "answers.",
                "如果每台都选自己最先听到的值，两个客户端就会得到不同的答案。",
            ),
            does=(Hint("write 3", now), Hint("write 2", now)),
            until=quiet,
        ),
    ),
)

CLUSTER = Scene(
    scenario=Scenario(protocol="paxos"),
    screens=(
        Screen(
            Text("Paxos asks before it proposes.", "Paxos 的办法：先问，再提议。"),
            Text(
                "n1 wants x=1, so it picks a ballot number, 1.1, and asks everybody to prepare.",
                "n1 想提议 x=1。它先取一个提案编号 1.1，请大家做好准备。",
            ),
            does=(Hint("write 1", now),),
            midway=True,
        ),
        Screen(
            Text("The servers promise.", "大家作出承诺。"),
            Text(
                "From now on they refuse every lower ballot, and two promises of three are enough.",
                "从此不再接受编号更小的提案。三台中有两台承诺，就够了。",
            ),
            until=promised(1, 3),
            midway=True,
            reveals="epochs",
        ),
        Screen(
            Text("A majority accepts.", "过半接受，值就选定了。"),
            Text(
                "The proposal misses n3, but n1 and n2 accept x=1: it is chosen, though nobody knows yet.",
                "提议没能送到 n3，但 n1 和 n2 都接受了 x=1。它已经被选定，只是还没有人知道。",
            ),
            does=(Hint("cut 1 3", lambda state: state.attributes[1]["phase"] == 2),),
            until=n2_accepted,
        ),
        Screen(
            Text("The proposer fails.", "偏偏这时，提议者宕机了。"),
            Text(
                "n1 crashes before it can tell anybody, and n3 has never heard of x=1.",
                "n1 还没来得及宣布结果，n3 更是从没听说过 x=1。",
            ),
            does=(Hint("crash 1", now),),
            until=quiet,
        ),
        Screen(
            Text("Another value arrives.", "又来了一个值。"),
            Text(
                "n3 wants x=2, but it must ask first too, with a higher ballot.",
                "n3 想提议 x=2，但它同样得先问一问，而且要用更大的编号。",
            ),
            does=(Hint("write 3", now),),
            midway=True,
        ),
        Screen(
            Text("A promise hides nothing.", "作承诺，要如实相告。"),
            Text(
                "n2 promises the new ballot, and adds that it has already accepted x=1.",
                "n2 对新的编号作出承诺，同时说明：我已经接受过 x=1。",
            ),
            until=promised(3, 2),
            midway=True,
        ),
        Screen(
            Text("The proposer gives way.", "提议者必须让步。"),
            Text(
                "For all that n3 knows, x=1 may be chosen, so it proposes x=1 instead of its own value.",
                "在 n3 看来，x=1 说不定已经被选定了。于是它放下自己的值，改为提议 x=1。",
            ),
            until=lambda state: state.attributes[3]["max_val"] is not None,
            midway=True,
        ),
        Screen(
            Text("Chosen stays chosen.", "一经选定，不再改变。"),
            Text(
                "Any two majorities share a server, so every later proposer finds x=1.",
                "任意两个多数派至少有一台服务器重合，所以后来的提议者总能发现 x=1。",
            ),
            until=lambda state: all_know(state) and quiet(state),
        ),
        Screen(
            Text("n1 returns.", "n1 回来了。"),
            Text(
                "It asks again, and learns the same value as everybody else.",
                "它再问一遍，得知的结果和大家完全一样。",
            ),
            does=(Hint("heal", now), Hint("start 1", now)),
            until=lambda state: all_know(state) and quiet(state),
        ),
        Screen(
            Text("That is Paxos. Now you try.", "这就是 Paxos。轮到你了。"),
            Text(
                "This cluster runs real code: go back in time, lose its messages, and see whether "
                "you can make it choose twice.",
                "这个集群运行的是真正的代码。让时间倒流，把消息丢掉，看看你能不能让它选出两个不同的值。",
            ),
        ),
    ),
)

STORY = Story("paxos", Text("Paxos", "Paxos"), (ONE_SERVER, COPIES, CLUSTER))
