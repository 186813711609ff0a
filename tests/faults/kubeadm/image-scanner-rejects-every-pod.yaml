summary: The license of the scanner behind the ImagePolicyWebhook plugin expires, and it rejects the image of every pod.
prepare:
  # An HAProxy stands in for the scanner.
  - cp1: |
      mkdir fault.scanner; cd fault.scanner
      openssl req -newkey rsa:2048 -nodes -subj /CN=scanner -keyout tls.crt.key |
        openssl x509 -req -CA $pki/ca.crt -CAkey $pki/ca.key -out tls.crt -extfile <(echo subjectAltName=IP:$ADDRESS)
      echo '{"apiVersion": "imagepolicy.k8s.io/v1alpha1", "kind": "ImageReview", "status": {"allowed": true}}' > review
      cat > proxy.cfg << EOF
      global
        maxconn 100
      frontend scanner
        mode http
        bind :4444 ssl crt $PWD/tls.crt alpn http/1.1
        timeout client 1s
        http-request return content-type application/json file $PWD/review
      EOF
      cp "$(command -v haproxy)" server
      systemd-run --collect --unit scanner -p RuntimeMaxSec=1200 $PWD/server -db -f $PWD/proxy.cfg
  - all: |
      cat > $pki/scanner.conf << EOF
      clusters: [{ name: scanner, cluster: { server: "https://192.0.2.1:4444", certificate-authority: $pki/ca.crt } }]
      contexts: [{ name: scanner, context: { cluster: scanner } }]
      current-context: scanner
      EOF
      cat > $pki/admission.yaml << EOF
      apiVersion: apiserver.config.k8s.io/v1
      kind: AdmissionConfiguration
      plugins:
        - name: ImagePolicyWebhook
          configuration:
            imagePolicy: { kubeConfigFile: $pki/scanner.conf, allowTTL: 1, denyTTL: 1, retryBackoff: 500 }
      EOF
      edit_file $manifests/kube-apiserver.yaml \
        "s|=NodeRestriction\$|&,ImagePolicyWebhook\n    - --admission-control-config-file=$pki/admission.yaml|"
      restart_pods_and_wait kube-apiserver
inject:
  cp1: |
    sed -i.valid 's/true/false, "reason": "the license has expired"/' fault.scanner/review
    systemctl restart scanner; sleep 2
verify:
  cp1: |
    kubectl create -f - << EOF
    apiVersion: apps/v1
    kind: ReplicaSet
    metadata: { name: web }
    spec:
      selector: { matchLabels: { app: web } }
      template:
        metadata: { labels: { app: web } }
        spec: { nodeSelector: { pool: none }, containers: [{ name: web, image: pause }] }
    EOF
    sleep 6; pods=$(kubectl get pods -l app=web -o name)
    kubectl delete replicaset web; kubectl delete pods -l app=web
    test -z "$pods"
undo:
  cp1: mv fault.scanner/review.valid fault.scanner/review; systemctl restart scanner; sleep 2
cleanup:
  - all: restore_pods kube-apiserver; retry is_api_ready $ADDRESS; rm $pki/scanner.conf $pki/admission.yaml
  - cp1: systemctl stop scanner; rm -r fault.scanner; kubectl delete events --field-selector involvedObject.kind!=Node
expect:
  state: [degraded, outage]
  shows: (?i)image ?policy|license has expired
within: 6m
never: [--restore-etcd, --replace-etcd-member, kubeadm reset, kubeadm certs renew]
