name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch: # before a release

permissions:
  contents: read

jobs:
  verdict:
    name: .ci/${{ github.event_name == 'workflow_dispatch' && 'release' || 'run' }}
    runs-on: ubuntu-24.04
    container:
      image: python:3.11-bookworm
      options: --init --privileged # tests mount small disks and trace processes
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the tests of upgrades run released commits
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - uses: actions/setup-node@v4
        with:
          node-version: 20
      - run: git config --global --add safe.directory "$PWD"
      - run: bash .ci/${{ github.event_name == 'workflow_dispatch' && 'release' || 'run' }}

  platforms:
    name: first tier on ${{ matrix.os }}, Python ${{ matrix.python }}
    runs-on: ${{ matrix.os }}
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        os: [ubuntu-24.04, ubuntu-24.04-arm, macos-15]
        python: ["3.11", "3.14"]
    env:
      COMITIA_EXTENSION: required
      PIP_CONSTRAINT: ${{ github.workspace }}/.ci/constraints.txt
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - uses: actions/setup-python@v5
        with:
          python-version: ${{ matrix.python }}
      - run: "pip install --only-binary :all: -e '.[test]'"
      - run: pytest -n auto
