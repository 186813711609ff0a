#!/usr/bin/env bash
# `make demo`: builds the required binaries and runs the `back-off` drill in the lab. A summary of the outage goes to
# the terminal and everything else to the log.
#
# With KEEP=1 the lab stays up, with `defib run` using the outage's journal and a relay to its dashboard.
# `make demo-down` removes everything, because every process started here belongs to the lab.
set -euo pipefail
cd "$(dirname "$0")/.."

bin=target/debug
log=target/demo.log
port=9870
lab_dir=/run/defib-lab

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

# Continues from the drill's history and rate limit usage, but in observe mode. Requires root.
start_dashboard() {
  sed 's/^mode: act$/mode: observe/' "$lab_dir/defib-drill.yaml" > "$lab_dir/defib-demo.yaml"
  setsid "$bin/defib-lab" exec ops -- "$(realpath "$bin/defib")" --config "$lab_dir/defib-demo.yaml" run \
    > target/demo/defib-run.log 2>&1 < /dev/null &
  local defib_pid=$!
  setsid "$bin/defib-lab" relay "$port" > target/demo/relay.log 2>&1 < /dev/null &
  local relay_pid=$! sudo=${SUDO_USER:+sudo }
  for _ in $(seq 60); do
    # Check the processes first, because another process could be listening on the port.
    kill -0 "$defib_pid" 2> /dev/null || { cat target/demo/defib-run.log >&2; return 1; }
    kill -0 "$relay_pid" 2> /dev/null || { cat target/demo/relay.log >&2; return 1; }
    if dashboard_is_ready; then
      echo
      echo "DASHBOARD  http://127.0.0.1:$port/    (observe mode; defib only reports what it would do)"
      echo "TO ACT     $("$bin/defib" --config "$lab_dir/defib-demo.yaml" dashboard)    (single use, valid for five minutes)"
      echo "BREAK      ${sudo}$bin/defib-lab break hang-etcd cp2    (undo with: ${sudo}$bin/defib-lab heal)"
      echo "STOP       make demo-down"
      return
    fi
    sleep 1
  done
  echo "the dashboard is not responding; see target/demo/relay.log and target/demo/defib-run.log" >&2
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
echo "== building (6 to 12 minutes on the first run). Log: $log"
logged make demo-programs
"${as_root[@]}" rm -rf target/demo

echo "== three real control plane nodes; only the Talos API and kube-vip are simulated"
echo "== the playbook waits 20 s for an unchanged pod, instead of the default 5 min"
echo
if [ -n "${KEEP:-}" ]; then
  trap 'echo "the demo failed to start; clean up with: make demo-down" >&2' ERR
  logged "${as_root[@]}" "$bin/defib-lab" up
fi
"${as_root[@]}" "$bin/defib-lab" drill back-off --brief --keep target/demo 2>> "$log" || {
  tail -n 5 "$log" >&2
  echo "the drill failed; the full log is $log" >&2
  false
}
[ -z "${KEEP:-}" ] || "${as_root[@]}" deploy/demo.sh --start-dashboard
