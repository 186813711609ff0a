#!/usr/bin/env bash
# Checks whether the lab can run on this host. If not, prints the reason and an alternative that works everywhere.
# An argument, if given, is used as the reason. Runs before the build so that users do not wait minutes for a failure.
set -euo pipefail

reason=${1:-}
try_unshare=(unshare --mount --net true)
unshare_error="cannot create namespaces (is this an unprivileged container?)"
if [ -z "$reason" ]; then
  if [ "$(uname -s)" != Linux ]; then
    reason="Linux is required, but this is $(uname -s)"
  elif [ "$(id -u)" = 0 ]; then
    "${try_unshare[@]}" 2> /dev/null || reason="root $unshare_error"
  elif ! command -v sudo > /dev/null; then
    reason="root is required for namespaces, cgroups and mounts, but sudo is not installed"
  elif sudo -n true 2> /dev/null; then
    sudo -n "${try_unshare[@]}" 2> /dev/null || reason="root (through sudo) $unshare_error"
  elif [ ! -t 0 ]; then
    reason="root is required for namespaces, cgroups and mounts, but non-interactive sudo failed and there is no terminal"
  else
    # Prompt for the password now, because the user may have left by the time the build finishes.
    echo "== the lab requires root for namespaces, cgroups and mounts; running sudo" >&2
    if ! sudo true; then
      reason="root is required for namespaces, cgroups and mounts, but sudo failed"
    elif ! sudo "${try_unshare[@]}" 2> /dev/null; then
      reason="root (through sudo) $unshare_error"
    fi
  fi
fi
[ -n "$reason" ] || exit 0
echo "cannot start the lab on this host: $reason" >&2
echo "to watch a simulated outage on any system without root, run: make rehearse" >&2
exit 1
