"""The application for gunicorn. With --preload, the master connects to the cluster here, before it forks."""

from django.core.cache import cache
from django.core.management import call_command
from django.core.wsgi import get_wsgi_application
from django.db import connections

application = get_wsgi_application()

call_command("migrate", verbosity=0)
for name in ("ann", "bob"):
    call_command("createsuperuser", username=name, email="", interactive=False, verbosity=0)
connections.close_all()
cache.set("count", 0, None)
