# The lanes of .ci/run, side by side (docs/development/testing.md).
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  lane:
    name: ${{ matrix.lane }}, Python ${{ matrix.python }}
    runs-on: ubuntu-latest
    timeout-minutes: 45
    strategy:
      fail-fast: false
      matrix:
        lane: [demo, checks, one_core, numpy1, core, training, applications]
        python: ["3.11"]
        include:
          - {lane: one_core, python: "3.14"}
    env:
      # The simulated GPU needs a CPU build of PyTorch. A variable of the repository may name another index of these.
      PIP_EXTRA_INDEX_URL: ${{ vars.PIP_EXTRA_INDEX_URL || 'https://download.pytorch.org/whl/cpu' }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: ${{ matrix.python }}
      - run: bash .ci/run ${{ matrix.lane }}
      - name: Keep the durations of the tests
        if: ${{ !cancelled() }}
        uses: actions/upload-artifact@v6
        with:
          name: durations-${{ matrix.lane }}
          path: build/test-all.xml
          if-no-files-found: ignore
