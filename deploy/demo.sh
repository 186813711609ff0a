#!/usr/bin/env bash
# `make demo`: builds what is missing, and plays the drill `back-off` on the lab. The terminal gets the short form of the
# outage, and the log gets everything else.
#
# With KEEP=1 the lab stays up, with a `defib run` on the outage's journal and a way to its dashboard. `make demo-down`
# removes all of it, because every process that is started here belongs to the lab.
set -euo pipefail
cd "$(dirname "$0")/.."

bin=target/debug
log=target/demo.log
port=9870
lab=/run/defib-lab

# Runs a command with its output in the log. If the command fails, shows the end of the log.
logged() {
  "$@" >> "$log" 2>&1 && return
  tail -n 20 "$log" >&2
  echo "failed: $*; the full log is $log" >&2
  return 1
}

dashboard_is_ready() {
  (exec 3<> "/dev/tcp/127.0.0.1/$port" && printf 'GET /readyz HTTP/1.0\r\n\r\n' >&3 && grep -q '200 OK' <&3) 2> /dev/null
}

# Continues where the drill ended, with its history and its used limits, but in mode observe. Needs root.
start_dashboard() {
  sed 's/^mode: act$/mode: observe/' "$lab/defib-drill.yaml" > "$lab/defib-demo.yaml"
  setsid "$bin/defib-lab" exec ops -- "$(realpath "$bin/defib")" --config "$lab/defib-demo.yaml" run \
    > target/demo/defib-run.log 2>&1 < /dev/null &
  local run=$!
  setsid "$bin/defib-lab" relay "$port" > target/demo/relay.log 2>&1 < /dev/null &
  local relay=$! sudo=${SUDO_USER:+sudo }
  for _ in $(seq 60); do
    # Another program that has the port would answer in its place.
    kill -0 "$run" 2> /dev/null || { cat target/demo/defib-run.log >&2; return 1; }
    kill -0 "$relay" 2> /dev/null || { cat target/demo/relay.log >&2; return 1; }
    if dashboard_is_ready; then
      echo
      echo "DASHBOARD  http://127.0.0.1:$port/    (defib run in mode observe: it says what it would do)"
      echo "TO ACT     $("$bin/defib" --config "$lab/defib-demo.yaml" dashboard)    (once, within five minutes)"
      echo "BREAK      ${sudo}$bin/defib-lab break hang-etcd cp2    (and repair it: ${sudo}$bin/defib-lab heal)"
      echo "END        make demo-down"
      return
    fi
    sleep 1
  done
  echo "the dashboard does not answer: see target/demo/relay.log and target/demo/defib-run.log" >&2
  return 1
}

if [ "${1:-}" = --start-dashboard ]; then
  start_dashboard
  exit
fi

deploy/lab-possible.sh
as_root=()
[ "$(id -u)" = 0 ] || as_root=(sudo -E)
mkdir -p target
: > "$log"
echo "== building what is missing (the first time: 6 to 10 minutes). Log: $log"
logged make demo-programs
"${as_root[@]}" rm -rf target/demo

echo "== three real control-plane nodes; only Talos's API and kube-vip are simulated"
echo
if [ -n "${KEEP:-}" ]; then
  trap 'echo "the demo did not start; remove what is left with: make demo-down" >&2' ERR
  logged "${as_root[@]}" "$bin/defib-lab" up
fi
"${as_root[@]}" "$bin/defib-lab" drill back-off --brief --keep target/demo 2>> "$log" || {
  tail -n 5 "$log" >&2
  echo "the drill failed; the full log is $log" >&2
  false
}
[ -z "${KEEP:-}" ] || "${as_root[@]}" deploy/demo.sh --start-dashboard
