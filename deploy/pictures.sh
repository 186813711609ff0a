#!/usr/bin/env bash
# Regenerates the pictures in docs/images from rehearsals, so all of them show a simulated cluster.
#
# Usage: pictures.sh DEFIB_BINARY
set -euo pipefail
defib=$(realpath "$1")
images=$(realpath "$(dirname "$0")/../docs/images")
work=$(mktemp -d)
rehearsal_pid=

stop_rehearsal() {
  [ -z "$rehearsal_pid" ] || { kill "$rehearsal_pid" && wait "$rehearsal_pid"; } 2> /dev/null || true
  rehearsal_pid=
}
trap 'stop_rehearsal; rm -rf "$work"' EXIT

# Waits up to two minutes until the command succeeds.
wait_until() {
  local deadline=$((SECONDS + 120))
  until "$@"; do
    [ "$SECONDS" -lt "$deadline" ] || { echo "timed out waiting for: $*" >&2; cat "$work/output" >&2; return 1; }
    sleep 0.1
  done
}

read_dashboard_url() { dashboard_url=$(grep -oE -m 1 'http://127\.0\.0\.1:[0-9]+' "$work/output"); }
page_contains() { curl --silent --location "$dashboard_url$1" | grep -F "$2" > /dev/null; }

start_rehearsal() {
  stop_rehearsal
  : > "$work/output"
  "$defib" rehearse --keep "$@" >> "$work/output" 2>&1 &
  rehearsal_pid=$!
  wait_until read_dashboard_url
}

# Saves the page $1 with the height $2 as the picture $3.
screenshot() {
  local browser options=(--headless --disable-gpu --disable-quic --no-first-run --disable-background-networking
    --disable-component-update --disable-sync --hide-scrollbars --user-data-dir="$work/browser")
  browser=$(command -v chromium-headless-shell || command -v chromium || command -v google-chrome)
  [ "$(id -u)" != 0 ] || options+=(--no-sandbox)
  "$browser" "${options[@]}" --window-size="1280,$2" --screenshot="$images/$3" "$dashboard_url$1" 2> "$work/browser.log" \
    || { cat "$work/browser.log" >&2; return 1; }
}

start_rehearsal incident-a --mode observe --speed 5
wait_until page_contains / "Let defib repair it"
wait_until page_contains / "Consequences"
screenshot / 800 dashboard.png

start_rehearsal incident-a --speed max
wait_until page_contains /clusters/model/incidents/I-1 ">resolved<"
wait_until page_contains /clusters/model/incidents/I-1 "s VM (succeeded)"
screenshot /clusters/model/incidents/I-1 1540 incident.png
stop_rehearsal

cd "$work"
# termtosvg stops recording at the end of its input, and this input never ends.
mkfifo input
PATH=$(dirname "$defib"):$PATH TERM=xterm-256color termtosvg "$images/rehearsal.svg" --screen-geometry 84x32 \
  --template window_frame --loop-delay 10000 --command 'sh -c "echo \$ defib rehearse; defib rehearse"' <> input > /dev/null
