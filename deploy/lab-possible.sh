#!/usr/bin/env bash
# Checks whether the lab can run on this host. If not, prints the reason and an alternative that works everywhere.
# An argument, if given, is used as the reason. Runs before the build so that users do not wait minutes for a failure.
set -euo pipefail

why=${1:-}
namespaces=(unshare --mount --net true)
refused="cannot create namespaces (is this an unprivileged container?)"
if [ -z "$why" ]; then
  if [ "$(uname -s)" != Linux ]; then
    why="Linux is required, but this is $(uname -s)"
  elif [ "$(id -u)" = 0 ]; then
    "${namespaces[@]}" 2> /dev/null || why="root $refused"
  elif ! command -v sudo > /dev/null; then
    why="root is required for namespaces, cgroups and mounts, but sudo is not installed"
  elif sudo -n true 2> /dev/null; then
    sudo -n "${namespaces[@]}" 2> /dev/null || why="root (through sudo) $refused"
  elif [ ! -t 0 ]; then
    why="root is required for namespaces, cgroups and mounts, but non-interactive sudo failed and there is no terminal"
  else
    # Prompt for the password now, because the user may have left by the time the build finishes.
    echo "== the lab requires root for namespaces, cgroups and mounts; running sudo" >&2
    if ! sudo true; then
      why="root is required for namespaces, cgroups and mounts, but sudo failed"
    elif ! sudo "${namespaces[@]}" 2> /dev/null; then
      why="root (through sudo) $refused"
    fi
  fi
fi
[ -n "$why" ] || exit 0
echo "cannot start the lab on this host: $why" >&2
echo "to watch a simulated outage on any system without root, run: make rehearse" >&2
exit 1
