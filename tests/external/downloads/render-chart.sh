#!/usr/bin/env bash
# Renders the chart, validates it against the schemas of Kubernetes, and prints one JSON object with
# the resources by `Kind/name`. The arguments are options for `helm template`.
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
resources = {it["kind"] + "/" + it["metadata"]["name"]: it for it in yaml.safe_load_all(sys.stdin) if it}
for resource in resources.values():
    # The schemas have no custom resources.
    if resource["kind"] != "ServiceMonitor":
        kubernetes_validate.validate(resource, "1.34", strict=True)
json.dump(resources, sys.stdout)'
