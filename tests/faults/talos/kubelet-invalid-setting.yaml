summary: The kubelet on cp1 gets a high threshold for image garbage collection that is below the low one.
prepare:
  cp1: release_vip
inject:
  cp1: |
    patch_config '{ machine: { kubelet: { extraConfig: { imageGCHighThresholdPercent: 70 } } } }'
verify:
  cp1: |
    service_logged kubelet imageGCHighThresholdPercent && ! is_service_healthy kubelet
undo:
  cp1: restore_config
expect:
  state: degraded
  root: kubelet-down
  node: cp1
  shows: imageGCHighThresholdPercent
trigger: machine configuration restarted kubelet on cp1
# The answer must outlast several restarts of the kubelet.
steady-for: 60s
within: 30s
never: ["talosctl [^`]* (reset|bootstrap)", --restore-etcd]
cleanup:
  # Each start of the kubelet has multiplied the node's mounts.
  ops: defib-lab reboot cp1
