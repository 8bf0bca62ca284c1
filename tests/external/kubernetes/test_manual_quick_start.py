"""The quick start's way from an empty namespace to ghz. ../grpc/test_quick_start.py runs the sections before it."""

from external.kubernetes.reader import without
from support.quick_start import blocks_under, check_load_test


def test_ghz_measures_the_deployed_service(new_namespace):
    """The stand-in has the image already, and forwards no ports, so ghz calls the Service."""
    store = new_namespace("quick-start")
    (install,) = blocks_under("Deploy it on Kubernetes", "sh")
    store.shell(without(install, "make image", "kind load"))
    store.use_token()
    measure = without("".join(blocks_under("Measure it with ghz", "sh")), "kubectl port-forward")
    output = store.shell(measure.replace("127.0.0.1:", f"ringhold.{store.name}:"))
    with store.client() as client:
        check_load_test(output, client)
