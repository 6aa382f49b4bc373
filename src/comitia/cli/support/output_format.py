"""The option `--output`, apart from `node_options`, whose imports need POSIX."""

import click

output_option = click.option(
    "-o",
    "--output",
    type=click.Choice(["table", "json"]),
    default="table",
    help="A table for people, or JSON for programs.",
)
