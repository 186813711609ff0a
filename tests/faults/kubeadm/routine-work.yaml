summary: No fault. A client uses a bad token for half an hour, and the token key and issuer are replaced properly.
prepare:
  - cp1: |
      openssl genrsa -out new.key 2048
      kubectl create secret generic new-key --from-file key=new.key
  - all: kubectl get secret new-key -o jsonpath='{.data.key}' | base64 -d > new.key
inject:
  - cp1: |
      systemd-run --collect --unit bad-token -p RuntimeMaxSec=3000 -p StandardOutput=null \
        curl -sk --rate 2/s -H 'Authorization: Bearer expired' "https://$VIP:8443/api/v1/pods?n=[1-6000]"
  # Three rolling restarts: accept the new key and issuer, sign with them, and drop the old ones. The first includes
  # etcd. The pauses are an operator's: three restarts of one API server within ten minutes count as flapping.
  - all: |
      openssl pkey -in new.key -pubout >> $pki/sa.pub
      sed -i 's|^    - --service-account-issuer=.*|&\n&/next|' $manifests/kube-apiserver.yaml
      restart_pods_and_wait etcd kube-apiserver; sleep 45
  - ops: sleep 160
  # The first issuer signs.
  - all: |
      cp new.key $pki/sa.key
      sed -i '/--service-account-issuer=/ { N; s|\(.*\)\n\(.*\)|\2\n\1|; }' $manifests/kube-apiserver.yaml
      restart_pods_and_wait kube-apiserver kube-controller-manager; sleep 45
  # Every token is renewed within eight of its ten minutes.
  - ops: sleep 150
  - ops: sleep 150
  - ops: sleep 150
  - all: |
      openssl pkey -in new.key -pubout > $pki/sa.pub
      sed -i '/--service-account-issuer=/ { n; d; }' $manifests/kube-apiserver.yaml
      restart_pods_and_wait kube-apiserver; sleep 45
verify:
  cp1: systemctl is-active bad-token
undo:
  cp1: systemctl stop bad-token
cleanup:
  cp1: kubectl delete secret new-key
expect:
  # Three restarts of each API server count as a recurring fault for a while.
  state: [well, risk]
within: 3m
steady-for: 10m
never-detects: [admission-webhook-failing, apiserver-cannot-decrypt, apiserver-kubelet-calls-failing,
  apiserver-overloaded, apiserver-requests-failing, apiserver-webhook-calls-failing, certificate-file-invalid,
  config-differs, config-not-applied, hostname-changed, machine-cpu-short, machine-limit-reached, observer-packet-loss,
  packet-loss, service-account-keys-differ, token-flags-differ, vip-assigned-twice, address-taken, api-unavailable,
  apiserver-connections-failing, controller-manager-denied, etcd-connections-failing, pods-not-created,
  pods-not-scheduled, scheduler-denied, tokens-rejected, writes-failing]
