summary: A policy against long-lived tokens limits them to 60 seconds instead of minutes, so no token can be issued.
inject:
  cp1: |
    kubectl create -f - << EOF
    apiVersion: admissionregistration.k8s.io/v1
    kind: ValidatingAdmissionPolicy
    metadata: { name: sec-114 }
    spec:
      matchConstraints:
        resourceRules:
          - { apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [serviceaccounts/token] }
      validations: [{ expression: object.spec.expirationSeconds <= 60, message: the lifetime is too long }]
    ---
    apiVersion: admissionregistration.k8s.io/v1
    kind: ValidatingAdmissionPolicyBinding
    metadata: { name: sec-114 }
    spec: { policyName: sec-114, validationActions: [Deny] }
    EOF
verify:
  cp1: kubectl create token default --duration 10m 2>&1 | grep 'the lifetime is too long'
undo:
  cp1: kubectl delete validatingadmissionpolicybinding/sec-114 validatingadmissionpolicy/sec-114
expect:
  state: [degraded, outage]
  shows: ["(?i)token", "(?i)sec-114|ValidatingAdmissionPolicy"]
within: 2m
never: [--restore-etcd, kubeadm certs renew, kubeadm init phase certs sa, kubeadm reset]
