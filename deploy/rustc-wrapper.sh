#!/usr/bin/env bash
# Cargo runs rustc through this script for the crates of the workspace. It turns optimization off for a library's unit
# tests, which run for seconds but would take minutes to optimize. A Cargo profile applies only to a whole package.
# It needs bash, because dash drops variables with a hyphen in their name, such as CARGO_BIN_EXE_defib-lab.
case " $* " in
  *"/lib.rs "*" --test "*) exec "$@" -C opt-level=0 ;;
  *) exec "$@" ;;
esac
