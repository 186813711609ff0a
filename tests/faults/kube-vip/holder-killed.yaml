summary: kube-vip on the holder is killed. The kubelet restarts it, and it takes its lease back.
prepare:
  - cp2 cp3: stop_kube_vip
  - cp1: retry holds_vip
  - cp2 cp3: restore_kube_vip
inject:
  cp1: signal_kube_vip KILL
verify:
  cp1: cri ps -q --state exited --name '^kube-vip$' | grep . && kube get pod kube-vip-cp1 | grep ' ago)'
undo:
  cp1: restore_kube_vip
expect:
  state: well
steady-for: 30s
never-detects: [kube-vip-down, kube-vip-denied, kube-vip-stuck, vip-cannot-fail-over, vip-assigned-twice, vip-flapping]
