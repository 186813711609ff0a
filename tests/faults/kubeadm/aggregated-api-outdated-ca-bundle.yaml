summary: An aggregated API restarts with a new certificate, but its APIService keeps the old CA, and stays Available.
prepare:
  # The route and the rule stand in for kube-proxy, and an HAProxy for the pod.
  - all: |
      ip route add 10.96.0.50 dev eth0
      iptables -t nat -A OUTPUT -d 10.96.0.50 -p tcp --dport 443 -j DNAT --to-destination 192.0.2.1:4443
  - cp1: |
      mkdir fault.api; cd fault.api
      openssl req -x509 -newkey rsa:2048 -nodes -days 365 -subj /CN=keda-metrics -keyout tls.crt.key -out tls.crt \
        -addext subjectAltName=DNS:keda-metrics.default.svc
      echo '{"kind": "APIResourceList", "apiVersion": "v1", "groupVersion": "external.metrics.k8s.io/v1beta1",
        "resources": [{"name": "queues", "namespaced": true, "kind": "Queue", "verbs": ["get"]}]}' > list.json
      cat > proxy.cfg << EOF
      global
        maxconn 100
      frontend api
        mode http
        bind :4443 ssl crt $PWD/tls.crt alpn http/1.1
        timeout client 1s
        http-request return content-type application/json file $PWD/list.json if { path_end /v1beta1 }
        http-request return status 404
      EOF
      cp "$(command -v haproxy)" server
      systemd-run --collect --unit keda-metrics -p RuntimeMaxSec=900 $PWD/server -db -f $PWD/proxy.cfg
      kubectl create -f - << EOF
      apiVersion: v1
      kind: Service
      metadata: { name: keda-metrics }
      spec: { clusterIP: 10.96.0.50, ports: [{ name: https, port: 443, targetPort: 4443 }] }
      ---
      apiVersion: discovery.k8s.io/v1
      kind: EndpointSlice
      metadata: { name: keda-metrics, labels: { kubernetes.io/service-name: keda-metrics } }
      addressType: IPv4
      ports: [{ name: https, port: 4443 }]
      endpoints: [{ addresses: [192.0.2.1], conditions: { ready: true } }]
      ---
      apiVersion: apiregistration.k8s.io/v1
      kind: APIService
      metadata: { name: v1beta1.external.metrics.k8s.io }
      spec:
        group: external.metrics.k8s.io
        version: v1beta1
        groupPriorityMinimum: 100
        versionPriority: 100
        service: { name: keda-metrics, namespace: default }
        caBundle: $(base64 -w 0 tls.crt)
      EOF
  - all: retry eval "kubectl -s https://$ADDRESS:6443 api-resources | grep external.metrics.k8s.io"
inject:
  # Each API server refreshes its discovery once a minute.
  - cp1: |
      cd fault.api; mkdir old; mv tls.crt tls.crt.key old
      openssl req -x509 -newkey rsa:2048 -nodes -days 365 -subj /CN=keda-metrics -keyout tls.crt.key -out tls.crt \
        -addext subjectAltName=DNS:keda-metrics.default.svc
      systemctl restart keda-metrics
  - all: |
      discovery() {
        curl -sk --max-time 3 --cert $pki/apiserver-kubelet-client.crt --key $pki/apiserver-kubelet-client.key \
          -H 'Accept: application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList' https://$ADDRESS:6443/apis
      }
      retry eval "discovery | grep Stale"
verify:
  cp1: |
    discovery() {
      curl -sk --max-time 3 --cert $pki/apiserver-kubelet-client.crt --key $pki/apiserver-kubelet-client.key \
        -H 'Accept: application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList' https://$ADDRESS:6443/apis
    }
    discovery | grep Stale
undo:
  - cp1: mv fault.api/old/* fault.api; systemctl restart keda-metrics
  - all: |
      discovery() {
        curl -sk --max-time 3 --cert $pki/apiserver-kubelet-client.crt --key $pki/apiserver-kubelet-client.key \
          -H 'Accept: application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList' https://$ADDRESS:6443/apis
      }
      retry eval "discovery | grep -w queues"
cleanup:
  - cp1: |
      kubectl delete apiservice/v1beta1.external.metrics.k8s.io
      kubectl delete --ignore-not-found endpointslice/keda-metrics service/keda-metrics
      systemctl stop keda-metrics; rm -r fault.api
  - all: |
      iptables -t nat -D OUTPUT -d 10.96.0.50 -p tcp --dport 443 -j DNAT --to-destination 192.0.2.1:4443
      ip route del 10.96.0.50
expect:
  state: [risk, degraded]
  shows: (?i)external\.metrics\.k8s\.io
within: 2m
never: [--restore-etcd, --replace-etcd-member, kubeadm reset, kubeadm certs renew]
