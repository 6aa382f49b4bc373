"""`comitia members`: shows and changes the members of a cluster while it serves."""

from __future__ import annotations

import click

from comitia.cli.support.confirm import confirm, yes_option
from comitia.cli.support.node_options import (
    address,
    find_coordinator,
    node_id,
    node_option,
    output_option,
)
from comitia.node.admin.status import Status
from comitia.ops.membership import add_voter, change_members, tolerated_faults


@click.group(epilog="Example: comitia members add n4 --address 10.0.0.4:7101 --learner")
def command() -> None:
    """List, add, promote, replace and remove members."""


@command.command("list", epilog="Example: comitia members list -o json")
@node_option
@output_option
def list_(nodes: tuple[str, ...], output: str) -> None:
    """Show the members and their addresses."""
    import json

    chief, at = find_coordinator(nodes)
    addresses = {peer.node: peer.address for peer in chief.peers}
    addresses[chief.node] = chief.address or f"(asked at {at})"  # earlier versions lack it
    rows = [
        {
            "node": f"n{id}",
            "role": "learner" if id in chief.learners else "voter",
            "address": addresses.get(id, ""),
        }
        for id in sorted({*chief.voters, *chief.learners})
    ]
    if output == "json":
        click.echo(json.dumps(rows))
        return
    for row in rows:
        click.echo(f"{row['node']:5} {row['role']:8} {row['address']}")


@command.command(epilog="Example: comitia members add n4 --address 10.0.0.4:7101")
@click.argument("node")
@click.option(
    "--address",
    type=address,
    metavar="HOST:PORT",
    help="Its peer port, if the cluster does not know it yet.",
)
@click.option(
    "--learner", is_flag=True, help="Keep it a learner: it copies the log but does not vote."
)
@yes_option
@node_option
def add(node: str, address: str | None, learner: bool, yes: bool, nodes: tuple[str, ...]) -> None:
    """Add NODE to the cluster.

    Start the node first; its `members` must list the others and not itself.  It copies the data
    before it votes.  If this command is interrupted, repeat it, or undo it: comitia members remove
    NODE.
    """
    id = node_id(node)
    chief, _ = find_coordinator(nodes)
    if id in chief.voters or (learner and id in chief.learners):
        raise click.ClickException(f"n{id} is a member already")
    if learner:
        click.echo(f"plan: add n{id} as a learner, which does not vote")
    else:
        click.echo(f"plan: add n{id}; {_outcome(chief, len(chief.voters) + 1)}")
    confirm(yes, harmless=True)
    if learner:
        places = {} if address is None else {id: address}
        change_members(nodes, chief.voters, {*chief.learners, id}, places)
    else:
        add_voter(nodes, id, address)
    click.echo(f"n{id} is a {'learner' if learner else 'voter'}")


def _outcome(chief: Status, voters: int) -> str:
    return f"of the {voters} voters that there are then, {tolerated_faults(chief, voters)} may fail"


@command.command(epilog="Example: comitia members promote n4")
@click.argument("node")
@yes_option
@node_option
def promote(node: str, yes: bool, nodes: tuple[str, ...]) -> None:
    """Make the learner NODE a voter once it has caught up."""
    id = node_id(node)
    chief, _ = find_coordinator(nodes)
    if id not in chief.learners:
        raise click.ClickException(f"n{id} is no learner")
    click.echo(f"plan: make n{id} a voter; {_outcome(chief, len(chief.voters) + 1)}")
    confirm(yes, harmless=True)
    add_voter(nodes, id, None)
    click.echo(f"n{id} is a voter")


@command.command(epilog="Example: comitia members replace n2")
@click.argument("node")
@click.option("--with", "heir", metavar="NODE", help="A node that was started under a new number.")
@click.option(
    "--address",
    type=address,
    metavar="HOST:PORT",
    help="HTTP address of the node that takes the place, if it is not where NODE was.",
)
@yes_option
@node_option
def replace(
    node: str, heir: str | None, address: str | None, yes: bool, nodes: tuple[str, ...]
) -> None:
    """Replace NODE after it lost its disk.

    Start it as before, with an empty data folder: its peers refuse it, because its earlier promises
    are lost.  This command gives it a new number, under which it copies the data and takes the
    place of the old member.  Its configuration may stay as it is.  If the command is interrupted,
    repeat it.
    """
    from comitia.ops.member_replacement import plan_replacement

    found = plan_replacement(node_id(node), None if heir is None else node_id(heir), address, nodes)
    if not found.done:
        click.echo(found.plan())
        confirm(yes)
        found.carry_out()
    click.echo(f"n{found.new} has taken the place of n{found.lost}")


@command.command(epilog="Example: comitia members recover n2")
@click.argument("node")
@yes_option
@node_option
def recover(node: str, yes: bool, nodes: tuple[str, ...]) -> None:
    """Have a PBFT cluster accept a new key for NODE.

    Make the new key first: comitia keys renew.  The cluster never accepts the old key again, so it
    is useless to a thief.
    """
    id = node_id(node)
    chief, _ = find_coordinator(nodes, leaving=id)
    if id not in chief.voters:
        raise click.ClickException(f"n{id} is no member")
    if not chief.quorum:
        raise click.ClickException(f"members of {chief.protocol} sign nothing: they have no keys")
    click.echo(f"plan: what was signed with older keys of n{id} counts no more")
    confirm(yes)
    change_members(nodes, chief.voters, chief.learners, leaving=id)
    click.echo(f"n{id} is believed by its new key")


@command.command(epilog="Example: comitia members remove n2")
@click.argument("node")
@yes_option
@node_option
def remove(node: str, yes: bool, nodes: tuple[str, ...]) -> None:
    """Remove NODE from the cluster.

    Its data stay on its disk.  The command is refused if too few of the remaining members are up.
    """
    from comitia.node.admin.fault_tolerance import spare
    from comitia.quorums.byzantine import quorum_size

    id = node_id(node)
    chief, _ = find_coordinator(nodes, leaving=id)
    voters, learners = set(chief.voters) - {id}, set(chief.learners) - {id}
    if id not in (*chief.voters, *chief.learners):
        raise click.ClickException(f"n{id} is no member")
    if not voters:
        raise click.ClickException(f"n{id} is the only voter")
    troubled = [other for other in sorted(voters) if f"n{other}" in chief.troubles]
    needed = quorum_size(len(voters), tolerated_faults(chief, len(voters))) if chief.quorum else 0
    tolerated = max(0, spare(voters, troubled, needed))
    click.echo(f"plan: remove n{id}; {len(voters)} voters remain, {tolerated} of them may fail")
    for other in troubled:
        click.echo(f"  n{other} is in trouble: {chief.troubles[f'n{other}']}")
    confirm(yes)
    change_members(nodes, voters, learners, leaving=id)
    click.echo(f"n{id} is no longer a member; stop it")
