name: Set up
description: Installs Rust, and Go and micromamba for the lab.
runs:
  using: composite
  steps:
    # Warnings are errors, so a new lint in the runner's own Rust would otherwise block a release.
    - uses: dtolnay/rust-toolchain@1.95.0
      with:
        components: clippy, rustfmt
    - uses: actions/setup-go@v6
      with:
        go-version-file: tests/lab/programs/talos/go.mod
        cache: false
    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
