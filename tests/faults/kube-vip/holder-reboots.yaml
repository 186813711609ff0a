# defib recognizes a boot by the CPU counters, which a lab node shares with its host. So the reboot is not named here.
summary: The holder reboots, and is back within seconds.
prepare:
  - cp2 cp3: stop_kube_vip
  - cp1: retry holds_vip; touch /run/fault.boot
  - cp2 cp3: restore_kube_vip
inject:
  - ops: defib-lab reboot cp1
  - cp1: retry is_api_ready $ADDRESS; retry kube_vip_runs
verify:
  cp1: "! test -e /run/fault.boot"
undo:
  cp1: touch /run/fault.boot
cleanup:
  cp1: rm /run/fault.boot; restore_kube_vip
expect:
  state: well
steady-for: 30s
never-detects: [kube-vip-denied, kube-vip-stuck, vip-cannot-fail-over, vip-flapping]
