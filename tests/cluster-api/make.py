#!/usr/bin/env python3
"""Fills an API server made for this purpose with Cluster API's objects, and saves its answers beside this file.

Usage: make.py KUBECONFIG CLUSTER_API_SOURCES v1beta1|v1beta2
"""
import json
import pathlib
import subprocess
import sys

kubeconfig, sources, version = sys.argv[1:]
here = pathlib.Path(__file__).parent
API, PREFIX = f"cluster.x-k8s.io/{version}", "cluster.x-k8s.io/"
old = version == "v1beta1"


def kubectl(*words, given=None):
    text = given if isinstance(given, str) or given is None else json.dumps(given)
    command = ["kubectl", "--kubeconfig", kubeconfig, *words]
    return subprocess.run(command, input=text, text=True, check=True, stdout=subprocess.PIPE).stdout


def patch(kind, name, change, *words):
    kubectl("patch", f"{kind}.{version}.cluster.x-k8s.io", name, "--type=merge", "-p", json.dumps(change), *words)


def save(name, path):
    answer = kubectl("--as=defib", "get", "--raw", f"/apis/{API}/namespaces/default/{path}")
    (here / version / name).write_text(answer)


def machine(name, number, annotation=None, conditions=(), newer=(), cluster="prod", control_plane=True):
    labels = {PREFIX + "cluster-name": cluster, **({PREFIX + "control-plane": ""} if control_plane else {})}
    metadata = {"name": f"{cluster}-{number}", "labels": labels, "finalizers": ["machine.cluster.x-k8s.io"]}
    if annotation:
        metadata["annotations"] = {PREFIX + annotation: ""}
    group = {"apiVersion": "infrastructure.cluster.x-k8s.io/v1alpha1"} if old else {"apiGroup": "infrastructure.cluster.x-k8s.io"}
    reference = {**group, "kind": "ProxmoxMachine", "name": metadata["name"]}
    spec = {"clusterName": cluster, "bootstrap": {"dataSecretName": "x"}, "infrastructureRef": reference}
    kubectl("create", "-f-", given={"apiVersion": API, "kind": "Machine", "metadata": metadata, "spec": spec})
    said = lambda all: [
        {"type": kind, "status": status, "reason": reason, "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"}
        for kind, status, reason in all
    ]
    status = {"addresses": [{"type": "InternalIP", "address": f"192.0.2.{number}"}]}
    if name:
        status["nodeRef"] = {"name": name}
    if old:
        status["conditions"] = [{key: one[key] for key in one if one[key]} for one in said(conditions)]
        status["v1beta2"] = {"conditions": said(newer)}
    else:
        status["conditions"] = said([*conditions, *newer])
    patch("machines", metadata["name"], {"status": status}, "--subresource=status")


for kind in ["clusters", "machines"]:
    file = f"{sources}/config/crd/bases/cluster.x-k8s.io_{kind}.yaml"
    crd = json.loads(kubectl("create", "--dry-run=client", "-ojson", "-f", file))
    crd["spec"]["versions"] = [{**one, "storage": True} for one in crd["spec"]["versions"] if one["name"] == version]
    kubectl("create", "-f-", given=crd)
    kubectl("wait", "--for=condition=Established", f"crd/{kind}.cluster.x-k8s.io")
role = (here / "../../docs/cluster-api.md").read_text().split("```yaml\n")[1].split("```")[0]
kubectl("apply", "-f-", given="\n".join(line[3:] for line in role.splitlines()))
kubectl("api-resources")
endpoint = {"controlPlaneEndpoint": {"host": "192.0.2.100", "port": 6443}}
kubectl("create", "-f-", given={"apiVersion": API, "kind": "Cluster", "metadata": {"name": "prod"}, "spec": endpoint})

unhealthy = ("HealthCheckSucceeded", "False", "UnhealthyNode")
machine("well", 1, None, [("HealthCheckSucceeded", "True", "HealthCheckSucceeded")], [("UpToDate", "True", "UpToDate"), ("Updating", "False", "NotUpdating")])
machine("paused", 2, "paused")
machine("remediated", 3, None, [unhealthy, ("OwnerRemediated", "False", "WaitingForRemediation")])
machine("external", 4, None, [unhealthy], [("ExternallyRemediated", "False", "WaitingForRemediation")])
machine("asked", 5, "remediate-machine")
machine("deleting", 6)
machine("marked", 7, "delete-machine")
machine("outdated", 8, None, [], [("UpToDate", "False", "NotUpToDate")])
machine("updating", 9, None, [], [("UpToDate", "False", "Updating"), ("Updating", "True", "InPlaceUpdating")])
machine("unhealthy", 10, None, [unhealthy])
machine(None, 11, "paused")
machine("worker", 12, "paused", control_plane=False)
machine("foreign", 13, "paused", cluster="other")
kubectl("delete", f"machines.{version}.cluster.x-k8s.io", "prod-6", "--wait=false")

save("machines.json", "machines?labelSelector=cluster.x-k8s.io%2Fcluster-name%3Dprod,cluster.x-k8s.io%2Fcontrol-plane")
patch("clusters", "prod", {"spec": {"paused": True}})
save("paused.json", "clusters/prod")
patch("clusters", "prod", {"spec": {"paused": None}})
save("cluster.json", "clusters/prod")
