name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  # Together, the parts exceed the time limit of one job.
  nightly:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        part:
          - msrv
          - install-test
          - cargo-install-test
          - kills
          - fresh-seeds
          - diagnose
          - simulate
          - time-limits
          - drill-ten
          - healthy
          - starved
          - repairs
          - kubeadm-repairs
          - kubeadm-other
          - kube-vip
          - backups
          - etcd-versions
          - newest-versions
          - faults
          - bench
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/set-up
      - run: make ci-nightly PARTS=${{ matrix.part }}
