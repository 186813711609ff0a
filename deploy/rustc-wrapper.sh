#!/bin/sh
# Cargo runs rustc through this script for the crates of the workspace. It turns optimization off for a library's unit
# tests, which run for seconds but would take minutes to optimize. A Cargo profile applies only to a whole package.
case " $* " in
  *"/lib.rs "*" --test "*) exec "$@" -C opt-level=0 ;;
  *) exec "$@" ;;
esac
