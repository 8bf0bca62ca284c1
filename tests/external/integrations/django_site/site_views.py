"""The views of the site."""

import os

from django.contrib.auth import login
from django.contrib.auth.models import User
from django.core.cache import cache
from django.http import JsonResponse
from django.urls import path

from ringhold.integrations.django.sessions import aend_sessions


def count(request):
    return JsonResponse({"count": cache.incr("count"), "pid": os.getpid()})


async def count_in_a_loop(request):
    return JsonResponse({"count": await cache.aincr("count"), "pid": os.getpid()})


def log_in(request, name):
    login(request, User.objects.get(username=name))
    return who(request)


def who(request):
    return JsonResponse({"user": request.user.username})


async def log_out_others(request):
    return JsonResponse({"ended": await aend_sessions(await request.auser(), keep=request.session)})


urlpatterns = [path(view.__name__, view) for view in (count, count_in_a_loop, who, log_out_others)]
urlpatterns += [path("log_in/<name>", log_in)]
