# Makes the files that the commands name, inside the room, with the programs that make them on a real machine.
mkdir -p /tmp /etc/pve/local /etc/alternatives /var/lib/{etcd,kubelet/pki} /deploy /pki
echo '127.0.0.1 localhost' > /etc/hosts
printf 'root:x:0:0::/:\ntcpdump:x:1:1::/:\n' > /etc/passwd
ln -s /usr/bin/nc.openbsd /etc/alternatives/nc
echo 'runtime-endpoint: unix:///run/containerd/containerd.sock' > /etc/crictl.yaml
mv /kubernetes.yaml /helm /deploy
cp /deploy/helm/example-values.yaml /values.yaml
install -D -m 644 /defib.service /etc/systemd/system/defib.service
touch /defib.yaml /defib-talosconfig /pki/etcd.crt /prod-talosconfig /{staging,edge}.kubeconfig
echo 'version: v1alpha1' > /controlplane.yaml

talosctl gen config room https://127.0.0.1:6443 --output-types talosconfig --output /talosconfig
talosctl config endpoint 127.0.0.1
talosctl config node 127.0.0.1

cat > /tmp/kubeadm.yaml << END
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: { advertiseAddress: 192.0.2.1 }
nodeRegistration: { name: cp1 }
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: $(kubeadm version -o short)
controlPlaneEndpoint: 127.0.0.1:6443
encryptionAlgorithm: ECDSA-P256
END
kubeadm init phase certs all --config /tmp/kubeadm.yaml
kubeadm init phase kubeconfig all --config /tmp/kubeadm.yaml
cp /etc/kubernetes/pki/apiserver.crt /etc/pve/local/pve-ssl.pem
cp /etc/kubernetes/pki/apiserver.crt /var/lib/kubelet/pki/kubelet-client-current.pem

# k3s, RKE2 and k0s do not run here. `synopses.rs` lists their paths with the sources.
mkdir -p /var/lib/rancher/{k3s,rke2}/server/db/etcd /var/lib/k0s/etcd
for file in /var/lib/rancher/{k3s,rke2}/agent/client-kubelet.crt \
  /var/lib/k0s/{pki/ca.crt,kubelet/pki/kubelet-client-current.pem}; do
  install -D /etc/kubernetes/pki/apiserver.crt "$file"
done
install -D /etc/kubernetes/pki/etcd/ca.crt /var/lib/rancher/rke2/server/tls/etcd/server-ca.crt
cp /etc/kubernetes/pki/etcd/server.crt /var/lib/rancher/rke2/server/tls/etcd/server-client.crt
cp /etc/kubernetes/pki/etcd/server.key /var/lib/rancher/rke2/server/tls/etcd/server-client.key
install -D /etc/hosts /var/lib/rancher/rke2/agent/logs/kubelet.log
for pod in etcd kube-{apiserver,controller-manager,scheduler,vip}; do
  install -D /etc/hosts "/var/log/pods/kube-system_$pod-0/$pod/0.log"
done

etcd --data-dir /tmp/etcd --unsafe-no-fsync 2> /dev/null &
etcdctl --command-timeout 100s put key value
etcdctl snapshot save /etcd.db
cp /etcd.db /etcd-cp1.db
kill $!
wait
rm -r /tmp/etcd
