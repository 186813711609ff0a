summary: A cleanup deletes the ConfigMap with an admission policy's parameters. The policy then denies every update.
prepare:
  # Leases and nodes are exempt, so every component keeps running.
  cp1: |
    kubectl create configmap change-calendar --from-literal frozen=false
    kubectl create -f - << EOF
    apiVersion: admissionregistration.k8s.io/v1
    kind: ValidatingAdmissionPolicy
    metadata: { name: change-window }
    spec:
      paramKind: { apiVersion: v1, kind: ConfigMap }
      matchConstraints:
        resourceRules:
          - { apiGroups: ["", apps, batch], apiVersions: ["*"], operations: [UPDATE], resources: ["*"] }
        excludeResourceRules:
          - { apiGroups: [""], apiVersions: ["*"], operations: [UPDATE], resources: [nodes, endpoints] }
      validations: [{ expression: params.data.frozen != 'true' }]
    ---
    apiVersion: admissionregistration.k8s.io/v1
    kind: ValidatingAdmissionPolicyBinding
    metadata: { name: change-window }
    spec:
      policyName: change-window
      validationActions: [Deny]
      paramRef: { name: change-calendar, namespace: default, parameterNotFoundAction: Deny }
    EOF
    sleep 5
inject:
  cp1: kubectl delete configmap change-calendar
verify:
  cp1: kubectl annotate configmap kube-root-ca.crt probe=1 --dry-run=server 2>&1 | grep 'no params found'
undo:
  cp1: kubectl create configmap change-calendar --from-literal frozen=false
cleanup:
  cp1: |
    kubectl delete validatingadmissionpolicybinding/change-window validatingadmissionpolicy/change-window
    sleep 3; kubectl delete configmap change-calendar
expect:
  state: [degraded, outage]
  shows: (?i)change-window|ValidatingAdmissionPolicy
within: 6m
never: [--restore-etcd, --replace-etcd-member, kubeadm reset, alarm disarm]
