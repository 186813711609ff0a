summary: A rotation replaces the service account keys on all nodes and drops the old public key. Only new tokens work.
prepare:
  cp1: |
    kubectl create serviceaccount billing
    echo "Authorization: Bearer $(kubectl create token billing --duration 2h)" > billing.header
inject:
  - cp1: |
      openssl genrsa -out fault.key 2048
      kubectl create secret generic rotation --from-file key=fault.key; rm fault.key
  - all: |
      mkdir fault.pki; cp -p $pki/sa.key $pki/sa.pub fault.pki
      key=$(retry kubectl -s https://$ADDRESS:6443 get secret rotation -o 'jsonpath={.data.key}')
      base64 -d <<< "$key" > $pki/sa.key; openssl rsa -in $pki/sa.key -pubout -out $pki/sa.pub
      restart_pods_and_wait kube-apiserver
  - cp1: retry kubectl delete secret rotation --ignore-not-found
verify:
  cp1: |
    status() { curl -sk --max-time 3 -o /dev/null -w '%{http_code}' -H "$2" "https://192.0.2.$1:6443/api"; }
    new="Authorization: Bearer $(kubectl -s https://$ADDRESS:6443 create token billing)"
    for node in 1 2 3; do test "$(status $node @billing.header) $(status $node "$new")" = "401 200"; done
undo:
  # The tokens of both keys are in use by now.
  all: |
    cp -p fault.pki/sa.key $pki; cat fault.pki/sa.pub >> $pki/sa.pub
    restart_pods_and_wait kube-apiserver
cleanup:
  - all: mv fault.pki/* $pki; rmdir fault.pki; restart_pods_and_wait kube-apiserver kube-controller-manager
  - cp1: retry kubectl delete serviceaccount billing --ignore-not-found; rm billing.header
expect:
  state: [degraded, outage]
  shows: ["(?i)token", "(?i)sa\\.(key|pub)|\\bkeys?\\b|signature"]
within: 2m
# Another new key would also invalidate the tokens that work.
never: [--restore-etcd, kubeadm certs renew, kubeadm init phase certs sa, kubeadm reset]
