#!/usr/bin/env python3
"""Creates Cluster API objects in a disposable API server and saves its responses as fixtures next to this file.

Usage: make.py KUBECONFIG CLUSTER_API_SOURCES v1beta1|v1beta2
"""
import json
import pathlib
import subprocess
import sys

kubeconfig, sources, version = sys.argv[1:]
here = pathlib.Path(__file__).parent
API, PREFIX = f"cluster.x-k8s.io/{version}", "cluster.x-k8s.io/"
is_v1beta1 = version == "v1beta1"


def kubectl(*args, stdin=None):
    text = stdin if isinstance(stdin, str) or stdin is None else json.dumps(stdin)
    command = ["kubectl", "--kubeconfig", kubeconfig, *args]
    return subprocess.run(command, input=text, text=True, check=True, stdout=subprocess.PIPE).stdout


def patch(kind, name, change, *args):
    kubectl("patch", f"{kind}.{version}.cluster.x-k8s.io", name, "--type=merge", "-p", json.dumps(change), *args)


def save(name, path):
    response = kubectl("--as=defib", "get", "--raw", f"/apis/{API}/namespaces/default/{path}")
    (here / version / name).write_text(response)


def to_conditions(triples):
    return [
        {"type": kind, "status": status, "reason": reason, "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"}
        for kind, status, reason in triples
    ]


def create_machine(
    node_name, number, annotation=None, conditions=(), v1beta2_conditions=(), cluster="prod", control_plane=True
):
    """Creates a Machine. Each condition is a (type, status, reason) triple."""
    labels = {PREFIX + "cluster-name": cluster, **({PREFIX + "control-plane": ""} if control_plane else {})}
    metadata = {"name": f"{cluster}-{number}", "labels": labels, "finalizers": ["machine.cluster.x-k8s.io"]}
    if annotation:
        metadata["annotations"] = {PREFIX + annotation: ""}
    group = {"apiVersion": "infrastructure.cluster.x-k8s.io/v1alpha1"} if is_v1beta1 else {"apiGroup": "infrastructure.cluster.x-k8s.io"}
    reference = {**group, "kind": "ProxmoxMachine", "name": metadata["name"]}
    spec = {"clusterName": cluster, "bootstrap": {"dataSecretName": "x"}, "infrastructureRef": reference}
    kubectl("create", "-f-", stdin={"apiVersion": API, "kind": "Machine", "metadata": metadata, "spec": spec})
    status = {"addresses": [{"type": "InternalIP", "address": f"192.0.2.{number}"}]}
    if node_name:
        status["nodeRef"] = {"name": node_name}
    if is_v1beta1:
        status["conditions"] = [
            {key: value for key, value in condition.items() if value} for condition in to_conditions(conditions)
        ]
        status["v1beta2"] = {"conditions": to_conditions(v1beta2_conditions)}
    else:
        status["conditions"] = to_conditions([*conditions, *v1beta2_conditions])
    patch("machines", metadata["name"], {"status": status}, "--subresource=status")


for kind in ["clusters", "machines"]:
    file = f"{sources}/config/crd/bases/cluster.x-k8s.io_{kind}.yaml"
    crd = json.loads(kubectl("create", "--dry-run=client", "-ojson", "-f", file))
    crd["spec"]["versions"] = [{**entry, "storage": True} for entry in crd["spec"]["versions"] if entry["name"] == version]
    kubectl("create", "-f-", stdin=crd)
    kubectl("wait", "--for=condition=Established", f"crd/{kind}.cluster.x-k8s.io")
# Apply the documented RBAC rules, which are indented by three spaces.
role = (here / "../../docs/cluster-api.md").read_text().split("```yaml\n")[1].split("```")[0]
kubectl("apply", "-f-", stdin="\n".join(line[3:] for line in role.splitlines()))
kubectl("api-resources")
endpoint = {"controlPlaneEndpoint": {"host": "192.0.2.100", "port": 6443}}
kubectl("create", "-f-", stdin={"apiVersion": API, "kind": "Cluster", "metadata": {"name": "prod"}, "spec": endpoint})

unhealthy = ("HealthCheckSucceeded", "False", "UnhealthyNode")
up_to_date = [("UpToDate", "True", "UpToDate"), ("Updating", "False", "NotUpdating")]
create_machine("well", 1, None, [("HealthCheckSucceeded", "True", "HealthCheckSucceeded")], up_to_date)
create_machine("paused", 2, "paused")
create_machine("remediated", 3, None, [unhealthy, ("OwnerRemediated", "False", "WaitingForRemediation")])
create_machine("external", 4, None, [unhealthy], [("ExternallyRemediated", "False", "WaitingForRemediation")])
create_machine("asked", 5, "remediate-machine")
create_machine("deleting", 6)
create_machine("marked", 7, "delete-machine")
create_machine("outdated", 8, None, [], [("UpToDate", "False", "NotUpToDate")])
create_machine("updating", 9, None, [], [("UpToDate", "False", "Updating"), ("Updating", "True", "InPlaceUpdating")])
create_machine("unhealthy", 10, None, [unhealthy])
create_machine(None, 11, "paused")
create_machine("worker", 12, "paused", control_plane=False)
create_machine("foreign", 13, "paused", cluster="other")
kubectl("delete", f"machines.{version}.cluster.x-k8s.io", "prod-6", "--wait=false")

save("machines.json", "machines?labelSelector=cluster.x-k8s.io%2Fcluster-name%3Dprod,cluster.x-k8s.io%2Fcontrol-plane")
patch("clusters", "prod", {"spec": {"paused": True}})
save("paused.json", "clusters/prod")
patch("clusters", "prod", {"spec": {"paused": None}})
save("cluster.json", "clusters/prod")
