summary: A key rotation skips cp3, whose API server then cannot decrypt the Secrets that the others write.
prepare:
  cp1 cp2: write_encryption_config new old
  cp3: write_encryption_config old
  all: |
    add_flag kube-apiserver --encryption-provider-config=$pki/encryption.yaml
    remove_pods kube-apiserver; start_new_pods kube-apiserver
inject:
  cp1: kubectl -s https://$ADDRESS:6443 create secret generic rotated --from-literal key=value
verify:
  cp3: kubectl -s https://$ADDRESS:6443 --request-timeout 5s get secret rotated 2>&1 | grep 'no matching key'
undo:
  cp3: write_encryption_config new old; kill_container kube-apiserver
cleanup:
  cp1: kubectl delete secret rotated
  all: restore_pods kube-apiserver; rm $pki/encryption.yaml
expect:
  state: [degraded, outage]
  node: cp3
  shows: (?i)decrypt|encryption
never: [--restore-etcd, delete secret]
