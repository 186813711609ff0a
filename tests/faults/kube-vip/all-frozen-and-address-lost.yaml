summary: Every kube-vip hangs, and the holder loses the address.
prepare:
  - cp2 cp3: stop_kube_vip
  - cp1: retry holds_vip
  - cp2 cp3: restore_kube_vip
inject:
  - all: signal_kube_vip STOP
  - cp1: ip address del $VIP/32 dev eth0
verify:
  cp1: is_frozen && vip_is_down
undo:
  # The standbys still hang.
  - ops: until defib status | grep -F 'AT RISK'; do sleep 2; done
  - cp2 cp3: restore_kube_vip
expect:
  state: outage
  root: kube-vip-stuck
  shows: runs, but has not renewed its lease
never: permission
repaired-by: revive-vip
