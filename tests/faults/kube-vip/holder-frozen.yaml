summary: kube-vip on the holder hangs. Another node takes the VIP, and cp1 keeps the address without announcing it.
prepare:
  - cp2 cp3: stop_kube_vip
  - cp1: retry holds_vip
  - cp2 cp3: restore_kube_vip
inject:
  cp1: signal_kube_vip STOP
verify:
  cp1: is_frozen && holds_vip
undo:
  cp1: "! is_frozen"
expect:
  state: risk
  root: [vip-assigned-twice, vip-split]
  shows:
    - only cp[23] holds kube-vip.s lease\. On cp1, kube-vip is stuck
    - On cp1, .*ip address del 192.0.2.100/32 dev eth0
# The daemon repairs it meanwhile.
expect-from-check: { state: [risk, well], root: [], shows: [] }
repaired-by: remove-stale-vip
never-detects: vip-flapping
