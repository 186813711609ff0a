summary: An application's log fills the root file system of cp3.
inject:
  cp3: |
    fallocate --length $(($(df --output=avail -B1 / | tail -1) - 1000000)) /var/log/app.log
    cat /dev/zero >> /var/log/app.log || true
verify:
  cp3: test $(df --output=avail -BM / | tail -1 | tr -d M) -lt 100
undo:
  cp3: rm /var/log/app.log
cleanup:
  # The kubelet has deleted the images that it could, and the lab has no registry.
  ops: defib-lab exec cp3 -- ctr --namespace k8s.io images import - < $LAB_DIR/image.tar
expect:
  state: risk
  root: machine-disk-full
  node: cp3
  shows: (?i)free up space
never: [--restore-etcd, --replace-etcd-member]
