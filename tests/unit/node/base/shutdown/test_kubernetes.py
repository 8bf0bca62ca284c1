"""Reading the StatefulSet from the API server, over real HTTP."""

import ssl
from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest
from support.certificates import has_openssl, make_certificates
from support.fake_kubernetes import (
    Failure,
    FakeKubernetes,
    body,
    connection_reset,
    fake_kubernetes,
    no_answer,
    redirect,
    status,
)
from support.ports import free_ports

from ringhold.node.base.runtime.clock import BootClock
from ringhold.node.base.shutdown.kubernetes import (
    ANSWER_BYTES_MAX,
    AccountUnreadable,
    ApiRefused,
    ApiUnreachable,
    KubernetesPolicy,
    ServiceAccount,
    StatefulSetApi,
    check_status,
)
from ringhold.node.base.shutdown.policy import MalformedAnswer, StatefulSet, StopAction, StopActionUnknown

PATH = "/apis/apps/v1/namespaces/store/statefulsets/ringhold"
TIMEOUT_S = 5.0
SHORT_TIMEOUT_S = 0.2


@pytest.fixture
def fake(tmp_path: Path) -> Iterator[FakeKubernetes]:
    with fake_kubernetes(tmp_path / "account") as server:
        server.scale(3)
        yield server


def api_of(fake: FakeKubernetes, fetch_s_max: float = TIMEOUT_S) -> StatefulSetApi:
    return StatefulSetApi(
        api=fake.url, account=ServiceAccount(fake.account), name="ringhold", clock=BootClock(), fetch_s_max=fetch_s_max
    )


def policy_of(fake: FakeKubernetes, live_peers: Sequence[str] = ()) -> KubernetesPolicy:
    return KubernetesPolicy(node="ringhold-3", api=api_of(fake, 1), live_peers=lambda: live_peers)


async def test_each_fetch_reads_the_current_stateful_set(fake: FakeKubernetes) -> None:
    """Each fetch is one GET, in the namespace of the service account."""
    api = api_of(fake)
    assert await api.fetch() == StatefulSet(3)
    fake.scale(7, start=2)
    assert await api.fetch() == StatefulSet(7, 2)
    fake.delete()
    assert await api.fetch() == StatefulSet(7, 2, is_deleted=True)
    assert fake.paths == [PATH] * 3


async def test_the_policy_follows_the_number_of_pods(fake: FakeKubernetes) -> None:
    """The same pod may have to leave, to restart or to stop."""
    policy = policy_of(fake)
    assert await policy.stop_action() is StopAction.DECOMMISSION
    fake.scale(4)
    assert await policy.stop_action() is StopAction.WAIT
    fake.scale(0)
    assert await policy.stop_action() is StopAction.STOP


@pytest.mark.parametrize(("replicas", "action"), [(3, StopAction.DECOMMISSION), (4, StopAction.WAIT)])
async def test_a_pod_stops_after_the_pods_of_its_deleted_set(
    fake: FakeKubernetes, replicas: int, action: StopAction
) -> None:
    """While one of them runs, as after `--cascade=orphan`, the last answer holds. Other nodes do not count."""
    fake.scale(replicas)
    running = ["ringhold-4", "ringhold-3~2", "other-0", "elsewhere", "ringhold-2~2"]
    policy = policy_of(fake, running)
    assert await policy.stop_action() is action
    fake.sets.clear()
    assert await policy.stop_action() is action
    running.remove("ringhold-2~2")
    assert await policy.stop_action() is StopAction.STOP


@pytest.mark.long
async def test_an_uninstall_is_reported_while_other_pods_run(fake: FakeKubernetes) -> None:
    """It also deletes the account. That ends a wait for the quorums, but a leaving pod stops after the others."""
    running = ["ringhold-2"]
    policy = policy_of(fake, running)
    await policy.stop_action()
    fake.permanent_failure = status(401)
    with pytest.raises(StopActionUnknown) as raised:
        await policy.stop_action()
    assert raised.value.is_deletion
    running.clear()
    assert await policy.stop_action() is StopAction.STOP


async def test_a_pod_that_is_stopped_after_its_set_does_not_wait(fake: FakeKubernetes) -> None:
    """In a background deletion, all pods get their signal after the StatefulSet has vanished."""
    fake.sets.clear()
    with pytest.raises(StopActionUnknown) as raised:
        await policy_of(fake, ["ringhold-2"]).stop_action()
    assert raised.value.is_deletion


async def test_a_denial_is_no_deletion_even_if_no_other_pod_runs(fake: FakeKubernetes) -> None:
    """They may only be restarting."""
    policy = policy_of(fake)
    await policy.stop_action()
    fake.permitted.clear()
    with pytest.raises(ApiRefused):
        await policy.stop_action()


async def test_a_set_that_orphans_its_pods_does_not_stop_them(fake: FakeKubernetes) -> None:
    """Until it vanishes, only its finalizer tells this deletion from one that includes the pods."""
    fake.delete()
    fake.sets["ringhold"]["metadata"]["finalizers"] = ["orphan"]
    assert await policy_of(fake).stop_action() is StopAction.DECOMMISSION
    fake.sets["ringhold"]["metadata"]["finalizers"] = ["foregroundDeletion"]
    assert await policy_of(fake).stop_action() is StopAction.STOP


@pytest.mark.parametrize(("replicas", "usual"), [(3, StopAction.DECOMMISSION), (4, StopAction.WAIT)])
async def test_all_pods_stop_with_their_namespace(fake: FakeKubernetes, replicas: int, usual: StopAction) -> None:
    """A pod that may not read its namespace decides by the StatefulSet alone."""
    fake.scale(replicas)
    fake.namespace = {"deletionTimestamp": "2026-01-01T00:00:00Z"}
    assert await policy_of(fake).stop_action() is StopAction.STOP
    fake.namespace = None
    assert await policy_of(fake).stop_action() is usual


async def test_a_rotated_token_is_used(fake: FakeKubernetes) -> None:
    """The token is read again for each request."""
    api = api_of(fake)
    await api.fetch()
    fake.rotate_token("the.next.one")
    assert await api.fetch() == StatefulSet(3)
    assert len(fake.paths) == 2


TEMPORARY: list[Failure] = [status(500), status(503), status(429), status(401), connection_reset]


@pytest.mark.long
async def test_temporary_failures_are_retried(fake: FakeKubernetes) -> None:
    """The API server restarts, is overloaded, or does not know the newest token yet."""
    for failure in TEMPORARY:
        fake.failures = [failure]
        assert await api_of(fake).fetch() == StatefulSet(3)
    assert len(fake.paths) == 2 * len(TEMPORARY)


@pytest.mark.long
async def test_retries_end_after_the_time_limit(fake: FakeKubernetes) -> None:
    """The wait ends however the API server fails, also if it never answers."""
    for failure in (*TEMPORARY, no_answer):
        fake.permanent_failure = failure
        with pytest.raises(ApiUnreachable):
            await api_of(fake, SHORT_TIMEOUT_S).fetch()


@pytest.mark.parametrize(("code", "is_outage"), [(503, True), (401, False), (403, False)])
def test_a_deleted_account_is_no_outage(code: int, is_outage: bool) -> None:
    """`kubectl delete -k` deletes account and role, and the pods must not wait for them for their grace period."""
    with pytest.raises(StopActionUnknown) as raised:
        check_status(code, "GET", PATH)
    assert raised.value.is_outage is is_outage


@pytest.mark.parametrize(("code", "is_deletion"), [(401, True), (404, True), (403, False), (302, False), (503, False)])
def test_only_a_missing_account_or_stateful_set_is_a_deletion(code: int, is_deletion: bool) -> None:
    """A role that lacks the permission says nothing about the other pods."""
    with pytest.raises(StopActionUnknown) as raised:
        check_status(code, "GET", PATH)
    assert raised.value.is_deletion is is_deletion


async def test_an_unreachable_server_is_named(fake: FakeKubernetes) -> None:
    """The error contains the URL."""
    fake.url = f"http://127.0.0.1:{free_ports(1)[0]}"
    with pytest.raises(ApiUnreachable, match=f"{fake.url} can't be reached: ClientConnectorError"):
        await api_of(fake, SHORT_TIMEOUT_S).fetch()


async def test_refusals_are_not_retried(fake: FakeKubernetes) -> None:
    """The error names the missing permission, or says that there is no such StatefulSet."""
    fake.permitted.clear()
    with pytest.raises(ApiRefused, match=r"answered 403 to GET .*: the service account needs the permission") as error:
        await api_of(fake).fetch()
    assert error.value.status == 403
    fake.permitted, fake.sets = {"ringhold"}, {}
    with pytest.raises(ApiRefused, match=r"answered 404 to GET .*: there is no such StatefulSet"):
        await api_of(fake).fetch()
    assert len(fake.paths) == 2


async def test_redirects_are_not_followed(fake: FakeKubernetes) -> None:
    """The token must not be sent to another server."""
    fake.failures = [redirect]
    with pytest.raises(ApiRefused, match="answered 302"):
        await api_of(fake).fetch()


async def test_malformed_answers_are_not_retried(fake: FakeKubernetes) -> None:
    """This includes answers that are too large."""
    malformed = {
        b"<html>": "the answer is not JSON",
        b"{}": "the answer has no metadata",
        b" " * (ANSWER_BYTES_MAX + 1): "the answer has more than 4194304 bytes",
    }
    for content, message in malformed.items():
        fake.failures = [body(content)]
        with pytest.raises(MalformedAnswer, match=message):
            await api_of(fake).fetch()
    assert len(fake.paths) == len(malformed)


@pytest.mark.parametrize("file", ["token", "namespace"])
async def test_missing_and_damaged_account_files_are_named(fake: FakeKubernetes, file: str) -> None:
    """No request is sent without a valid token and namespace."""
    for content in (b"", b"\n", b"a\nb", b"\xff", None):
        if content is None:
            (fake.account / file).unlink()
        else:
            (fake.account / file).write_bytes(content)
        with pytest.raises(AccountUnreadable, match=str(fake.account / file)):
            await api_of(fake).fetch()
    assert fake.paths == []


needs_openssl = pytest.mark.skipif(not has_openssl(), reason="needs the command openssl")


@pytest.mark.long
@needs_openssl
async def test_tls_trusts_the_authority_of_the_service_account(tmp_path: Path) -> None:
    """Also an authority without key identifiers, as older clusters have."""
    with fake_kubernetes(tmp_path / "account", make_certificates(tmp_path / "certificates")) as fake:
        fake.scale(5)
        assert await api_of(fake).fetch() == StatefulSet(5)


@pytest.mark.long
@needs_openssl
async def test_no_request_is_sent_to_an_untrusted_server(tmp_path: Path) -> None:
    """The certificate is signed by another authority, or `ca.crt` is unusable or missing."""
    with fake_kubernetes(tmp_path / "account", make_certificates(tmp_path / "certificates")) as fake:
        other = make_certificates(tmp_path / "other")
        (fake.account / "ca.crt").write_bytes(other.authority.read_bytes())
        with pytest.raises(ApiUnreachable, match="certificate verify failed"):
            await api_of(fake, SHORT_TIMEOUT_S).fetch()
        for content in (b"", b"no certificate"):
            (fake.account / "ca.crt").write_bytes(content)
            with pytest.raises(AccountUnreadable, match=r"ca\.crt can't be read"):
                await api_of(fake).fetch()
        (fake.account / "ca.crt").unlink()
        with pytest.raises(AccountUnreadable, match=r"ca\.crt can't be read"):
            await api_of(fake).fetch()
        assert fake.paths == []


@needs_openssl
def test_tls_still_checks_names_and_chains(tmp_path: Path) -> None:
    """Only VERIFY_X509_STRICT is off."""
    (tmp_path / "ca.crt").write_bytes(make_certificates(tmp_path / "certificates").authority.read_bytes())
    context = ServiceAccount(tmp_path).certificates()
    assert (context.verify_mode, context.check_hostname) == (ssl.CERT_REQUIRED, True)


def test_all_errors_are_stop_action_unknown() -> None:
    """The caller handles this one class, and does not decommission the node."""
    for error in (ApiUnreachable, ApiRefused, AccountUnreadable, MalformedAnswer):
        assert issubclass(error, StopActionUnknown)
