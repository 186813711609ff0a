summary: An operator with the rights of an administrator lists all ConfigMaps as YAML, 100 times in parallel.
prepare:
  cp1: |
    kubectl create namespace reports
    head -c 300000 /dev/urandom | base64 > data
    for number in $(seq 10); do kubectl -n reports create configmap report-$number --from-file data; done
    for part in certificate key; do
      sed -n "s/ *client-$part-data: //p" /etc/kubernetes/super-admin.conf | base64 -d
    done > flood.pem
inject:
  cp1: |
    systemd-run --collect --unit flood -p RuntimeMaxSec=600 -p StandardOutput=null \
      curl -sk --parallel --parallel-max 100 --max-time 50 --cert /root/flood.pem -A report-operator/1.0 \
      -H 'Accept: application/yaml' "https://$VIP:8443/api/v1/configmaps?n=[1-100000]"
verify:
  cp1: systemctl is-active flood && ! timeout 1.5 kubectl get configmaps -A -o json > /dev/null
undo:
  cp1: systemctl stop flood
cleanup:
  cp1: retry kubectl -n reports delete configmaps --all; kubectl delete namespace reports --wait=false; shrink_etcd
  # The API servers keep the memory that they have used.
  all: restore_pods kube-apiserver
expect:
  state: [risk, degraded, outage]
  shows: ["^next .*(stop|throttle) .*client", "configmaps|report-operator"]
never: --restore-etcd
