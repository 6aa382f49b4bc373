"""The settings and the reports of `comitia sim --cluster`."""

from __future__ import annotations

from typing import Any

import click
from click.core import ParameterSource

from comitia.cluster_sim.counterexample import shrink
from comitia.cluster_sim.marks import declared_marks, missed_marks
from comitia.cluster_sim.plan import DEFAULT_SECONDS, ClusterSettings, draw_plan, parse_faults
from comitia.cluster_sim.run import RunResult, check_supported, run_checked
from comitia.kernel import Protocol
from comitia.sim.seed_summary import Tally

PROTOCOL_OPTIONS = ("clients", "steps", "trace", "form", "liars", "attacks", "refines")
"""The options of `comitia sim` that apply only to the simulation of a protocol."""


def settings_for(
    protocol: Protocol,
    name: str,
    faults: str,
    nodes: int | None,
    service: str | None,
    seconds: int | None,
    twice: bool,
    options: dict[str, Any],
) -> ClusterSettings:
    """Return the settings for `protocol`, which the user has called `name`.  Raises UsageError."""
    context = click.get_current_context()
    for option in PROTOCOL_OPTIONS:
        if context.get_parameter_source(option) is not ParameterSource.DEFAULT:
            raise click.UsageError(f"--{option} does not apply to --cluster")
    try:
        check_supported(protocol, service)
        chosen = parse_faults(faults)
    except ValueError as error:
        raise click.UsageError(str(error)) from error
    try:
        protocol.make(1, tuple(range(1, (nodes or 3) + 1)), **options)
    except (TypeError, ValueError) as error:
        raise click.UsageError(f"{protocol.name} does not take these options: {error}") from error
    return ClusterSettings(
        faults=chosen,
        nodes=nodes,
        options=options,
        twice=twice,
        target=name if ":" in name else "",
        service=service,
        seconds=seconds or DEFAULT_SECONDS,
    )


def run_one(protocol: Protocol, seed: int, settings: ClusterSettings) -> int:
    """Run `seed` and print its result, with a counterexample if it fails; return the exit code."""
    result = _run_and_explain(protocol, seed, settings)
    if result.violation is None:
        click.echo(
            f"✔ seed {seed}: {result.answered:,} operations served in {result.virtual_s:.1f} "
            f"virtual s; fingerprint {result.fingerprint}"
        )
    return int(result.violation is not None)


def print_marks(tally: Tally, required: str | None) -> bool:
    """Print how many seeds have reached each mark; return whether all `required` were reached."""
    cells = [f"{tally.marks.get(name, 0):7,} {name:<40}" for name in declared_marks()]
    rows = (len(cells) + 1) // 2
    click.echo("seeds that reached each coverage mark:")
    for row in range(rows):
        click.echo("".join(cells[row::rows]).rstrip())
    missed = missed_marks(tally.marks, rare=required == "all") if required else []
    if missed:
        click.echo(f"✘ no seed reached {', '.join(missed)}")
    return not missed


def print_counterexamples(protocol: Protocol, settings: ClusterSettings, tally: Tally) -> None:
    """Shrink and print the first failure of each invariant."""
    for seed in sorted(failure.seed for failure in tally.first.values()):
        if _run_and_explain(protocol, seed, settings).violation is None:
            click.echo(f"\nseed {seed} passes here: something in the run is not deterministic")


def _run_and_explain(protocol: Protocol, seed: int, settings: ClusterSettings) -> RunResult:
    plan = draw_plan(seed, settings)
    result = run_checked(protocol, plan, settings.twice)
    if result.violation is not None:
        click.echo(f"\n{shrink(protocol, plan, result)}")
        click.echo(f"replay:  {settings.command(protocol.name, f'--seed {seed}')}")
    return result
