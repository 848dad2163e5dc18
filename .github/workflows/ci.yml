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
  ci:
    runs-on: ubuntu-24.04
    # Every run starts with empty caches. Each step has its own limit in cmd/tests/tiers.yaml.
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the upgrade tests build the commits in .ci/released
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version-file: go.mod
          cache: false # it would save the runner's caches, and root has its own
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      # Two steps get Helm and SeaweedFS from conda-forge.
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: ${{ runner.temp }}/micromamba/micromamba
          init-shell: none
      # Some steps mount file systems, create namespaces or install packages.
      - run: sudo env "PATH=$RUNNER_TEMP/micromamba:$PATH" .ci/run
