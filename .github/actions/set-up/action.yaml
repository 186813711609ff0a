name: Set up
description: Installs Go and micromamba, which the lab needs. The runner already has Rust.
runs:
  using: composite
  steps:
    - uses: actions/setup-go@v6
      with:
        go-version-file: tests/lab/programs/talos/go.mod
        cache: false
    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
