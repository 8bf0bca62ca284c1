"""Derives pods, DNS names and permissions from rendered manifests, as a Kubernetes cluster does.

It follows the Kubernetes documentation, as far as our manifests need it. Nothing here is specific to Ringhold.
"""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from .kustomize import Resource

DOMAIN = "cluster.local"
REFERENCE = re.compile(r"\$\((\w+)\)")


@dataclass(frozen=True, eq=False)
class Pod:
    """A pod of a StatefulSet, with the arguments and environment of its container."""

    name: str
    namespace: str
    labels: Mapping[str, str]
    service: str
    """spec.serviceName of the set, which determines the pod's DNS name."""
    account: str
    arguments: Sequence[str]
    variables: Mapping[str, str]


def expand(text: str, variables: Mapping[str, str]) -> str:
    """Replace `$(NAME)`, as the kubelet does. Unknown names stay as they are."""
    return REFERENCE.sub(lambda found: variables.get(found[1], found[0]), text)


def of_kind(resources: Sequence[Resource], kind: str) -> list[Resource]:
    return [resource for resource in resources if resource["kind"] == kind]


def namespace_of(resource: Resource) -> str:
    return str(resource["metadata"].get("namespace", "default"))


def pods_of(stateful_set: Resource) -> list[Pod]:
    """All pods of a StatefulSet."""
    return [pod_of(stateful_set, ordinal) for ordinal in range(stateful_set["spec"]["replicas"])]


def pod_of(stateful_set: Resource, ordinal: int) -> Pod:
    spec = stateful_set["spec"]
    template = spec["template"]
    (container,) = template["spec"]["containers"]
    name = f"{stateful_set['metadata']['name']}-{ordinal}"
    fields = {
        "metadata.name": name,
        "metadata.namespace": namespace_of(stateful_set),
        "spec.nodeName": f"machine-{ordinal}",
    }
    variables: dict[str, str] = {}
    for variable in container["env"]:
        source = variable.get("valueFrom")
        if source and source.get("secretKeyRef", {}).get("optional"):  # no manifest creates that Secret
            continue
        value = fields[source["fieldRef"]["fieldPath"]] if source else expand(variable["value"], variables)
        variables[variable["name"]] = value
    return Pod(
        name=name,
        namespace=namespace_of(stateful_set),
        labels=template["metadata"]["labels"],
        service=spec["serviceName"],
        account=template["spec"]["serviceAccountName"],
        arguments=[expand(argument, variables) for argument in container["args"]],
        variables=variables,
    )


def selected(service: Resource, pods: Sequence[Pod]) -> list[Pod]:
    """The pods behind a Service: those in its namespace that match its selector."""
    wanted = service["spec"]["selector"].items()
    return [pod for pod in pods if pod.namespace == namespace_of(service) and wanted <= pod.labels.items()]


def names_in_dns(resources: Sequence[Resource], pods: Sequence[Pod]) -> list[tuple[str, Pod]]:
    """The DNS names of headless Services and of their pods, as (name, pod)."""
    found = []
    for service in of_kind(resources, "Service"):
        if service["spec"].get("clusterIP") != "None":
            continue
        domain = f"{service['metadata']['name']}.{namespace_of(service)}.svc.{DOMAIN}"
        for pod in selected(service, pods):
            found.append((domain, pod))
            if pod.service == service["metadata"]["name"]:
                found.append((f"{pod.name}.{domain}", pod))
    return found


def sets_that_may_be_read(resources: Sequence[Resource], pod: Pod) -> set[str]:
    """The StatefulSets that a pod's service account may `get`, according to Roles and RoleBindings."""
    bound = {
        binding["roleRef"]["name"]
        for binding in of_kind(resources, "RoleBinding")
        if namespace_of(binding) == pod.namespace
        for subject in binding["subjects"]
        if (subject["kind"], subject["name"]) == ("ServiceAccount", pod.account)
        and subject.get("namespace", namespace_of(binding)) == pod.namespace
    }
    return {
        name
        for role in of_kind(resources, "Role")
        if role["metadata"]["name"] in bound and namespace_of(role) == pod.namespace
        for rule in role["rules"]
        if "get" in rule["verbs"] and "statefulsets" in rule["resources"]
        for name in rule["resourceNames"]
    }
