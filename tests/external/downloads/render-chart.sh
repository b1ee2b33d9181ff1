#!/usr/bin/env bash
# Renders the Helm chart, validates it against the Kubernetes schemas, and prints one JSON object
# that maps `Kind/name` to each resource. The arguments are passed to `helm template`.
# tests/suite/containers/installation/chart.rs calls this.
set -euo pipefail
cd "$(dirname "$0")/../../.."

cache=${CORRAL_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/corral}
PATH=$PATH:$cache/helm/bin
if ! command -v helm >/dev/null; then
    command -v micromamba >/dev/null || { echo "the test of the chart needs helm or micromamba" >&2; exit 1; }
    micromamba create --quiet --yes --prefix "$cache/helm" --channel conda-forge kubernetes-helm >&2
fi

venv=$cache/kubernetes-schemas
if [ ! -x "$venv/bin/kubernetes-validate" ]; then
    python3 -m venv "$venv"
    "$venv/bin/pip" install --quiet --disable-pip-version-check kubernetes-validate==1.37.0 >&2
fi

manifests=$(helm template zk deploy/helm --namespace test "$@")
[ $# -gt 0 ] || helm lint --quiet --strict deploy/helm >&2
echo "$manifests" | "$venv/bin/python" -c '
import json, sys, kubernetes_validate, yaml
resources = {
    item["kind"] + "/" + item["metadata"]["name"]: item for item in yaml.safe_load_all(sys.stdin) if item
}
for resource in resources.values():
    # The schemas do not cover custom resources.
    if resource["kind"] != "ServiceMonitor":
        kubernetes_validate.validate(resource, "1.34", strict=True)
json.dump(resources, sys.stdout)'
