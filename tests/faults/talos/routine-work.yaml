summary: No fault. A client uses a bad token for half an hour, and a new flag restarts one API server after the other.
inject:
  - ops: |
      setsid timeout 3000 curl -sk --rate 2/s -H 'Authorization: Bearer expired' \
        "https://$VIP:6443/api/v1/pods?n=[1-6000]" > /dev/null 2>&1 &
      echo $! > $LAB_DIR/bad-token.pid
  - all: |
      release_vip
      patch_config '{ cluster: { apiServer: { extraArgs: { event-ttl: 2h } } } }'
      has_restarted() { ! is_api_ready; }
      retry has_restarted; retry is_api_ready
verify:
  ops: kill -0 $(cat $LAB_DIR/bad-token.pid)
undo:
  ops: kill $(cat $LAB_DIR/bad-token.pid); rm $LAB_DIR/bad-token.pid
cleanup:
  all: release_vip; restore_config
expect:
  state: well
within: 5m
steady-for: 27m
never-detects: [admission-webhook-failing, apiserver-cannot-decrypt, apiserver-kubelet-calls-failing,
  apiserver-overloaded, apiserver-requests-failing, apiserver-webhook-calls-failing, certificate-file-invalid,
  config-differs, config-not-applied, hostname-changed, machine-cpu-short, machine-limit-reached, observer-packet-loss,
  packet-loss, service-account-keys-differ, token-flags-differ, vip-assigned-twice, address-taken, api-unavailable,
  apiserver-connections-failing, controller-manager-denied, etcd-connections-failing, pods-not-created,
  pods-not-scheduled, scheduler-denied, tokens-rejected, writes-failing]
