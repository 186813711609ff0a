summary: Every API server gets a new service account issuer in place of the old one, and rejects the pods' tokens.
prepare:
  - cp1: |
      api /api/v1/namespaces/default/serviceaccounts/default/token -d '{ "spec": {} }' \
        | sed -n 's/.*"token": *"\([^"]*\)".*/Authorization: Bearer \1/p' > $LAB_DIR/fault.token
  - ops: |
      setsid timeout 900 curl -sk --rate 2/s -H @$LAB_DIR/fault.token "https://$VIP:6443/api?n=[1-1800]" \
        > /dev/null 2>&1 &
      echo $! > $LAB_DIR/fault.pid
inject:
  all: |
    release_vip
    patch_config '{ cluster: { apiServer: { extraArgs: { service-account-issuer: "https://oidc.lab.invalid" } } } }'
    has_restarted() { ! is_api_ready; }
    retry has_restarted; retry is_api_ready
verify:
  all: |
    curl -sk --max-time 3 -H @$LAB_DIR/fault.token https://$ADDRESS:6443/api | grep '"code": *401'
undo:
  all: |
    release_vip; restore_config
    has_restarted() { ! is_api_ready; }
    retry has_restarted; retry is_api_ready
cleanup:
  ops: kill $(cat $LAB_DIR/fault.pid) || true; rm $LAB_DIR/fault.pid $LAB_DIR/fault.token
expect:
  state: degraded
  root: tokens-rejected
  shows: [service-account-issuer, accepted\.issuers]
within: 3m
