"""Django's tests for every cache backend and every session backend, with those of Ringhold in their place."""

from asgiref.sync import async_to_sync
from cache import tests as cache_tests
from django.core.cache.backends.base import BaseCache
from django.test import SimpleTestCase, TestCase, override_settings
from sessions_tests import tests as session_tests

from ringhold.integrations.django.cache import RingholdCache
from ringhold.integrations.django.sessions import SessionStore

NO_CULLING = "a cluster evicts nothing, so it has no MAX_ENTRIES; Django leaves these out for Redis, too"
LEFT_OUT = {
    "test_cull": NO_CULLING,
    "test_zero_cull": NO_CULLING,
    "test_cull_delete_when_store_empty": NO_CULLING,
    "test_session_update_error_redirect": "it creates a session of the backend for databases",
    "test_empty_session_saved": "it reads the table of the backend for databases",
}


def leave_out(kind):
    for name in LEFT_OUT.keys() & set(dir(kind)):
        setattr(kind, name, None)
    return kind


def caches_of(backend):
    return cache_tests.caches_setting_for_tests(BACKEND=backend, exclude={"cull", "zero_cull"})


class ThroughAsyncMethods(BaseCache):
    """Django tests the async methods only with its dummy backend. With this class, all its tests call them."""

    def __init__(self, location, params):
        super().__init__(params)
        self._backend = RingholdCache(location, params)
        self._backend.key_func = lambda *arguments: self.key_func(*arguments)  # noqa: PLW0108 (tests replace it)


for method in (
    *("get", "get_many", "has_key", "set", "add", "set_many", "touch", "incr", "decr", "delete", "delete_many"),
    *("clear", "incr_version", "decr_version"),
):

    def call(self, *arguments, name=f"a{method}", **options):
        return async_to_sync(getattr(self._backend, name))(*arguments, **options)

    setattr(ThroughAsyncMethods, method, call)


@leave_out
@override_settings(CACHES=caches_of("ringhold.integrations.django.cache.RingholdCache"))
class CacheTests(cache_tests.BaseCacheTests, TestCase):
    pass


@leave_out
@override_settings(CACHES=caches_of("host_suite.ThroughAsyncMethods"))
class AsyncCacheTests(cache_tests.BaseCacheTests, TestCase):
    pass


class SessionTests(session_tests.SessionTestsMixin, SimpleTestCase):
    backend = SessionStore


@leave_out
class SessionMiddlewareTests(session_tests.SessionMiddlewareTests):
    pass
