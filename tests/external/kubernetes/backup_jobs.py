"""The Jobs, the volume and the restore points of the chart's backups."""

import json
import time

from external.kubernetes.places import volume_folder

from ringhold.api.backup import BackupDestination, list_backups
from ringhold.api.backup.continuous.moments import time_text


def start_job(store, task, name, **variables):
    """From the CronJob of `task`, but without retries."""
    job = json.loads(store.shell(f"kubectl create job {name} --from=cronjob/ringhold-{task} --dry-run=client -o json"))
    del job["metadata"]["ownerReferences"]  # or the CronJob deletes it with its history
    job["spec"]["backoffLimit"] = 0
    (container,) = job["spec"]["template"]["spec"]["containers"]
    container["env"] += [{"name": variable, "value": value} for variable, value in variables.items()]
    store.shell('kubectl create -f - <<<"$JOB"', JOB=json.dumps(job))


def run_job(store, task, name, expected="Complete", **variables):
    """Asserts how the Job ends, and returns its log."""

    def ends():
        status = store.plane.get(f"/apis/batch/v1/namespaces/{store.name}/jobs/{name}")["status"]
        return {each["type"] for each in status.get("conditions", [])} & {"Complete", "Failed"}

    start_job(store, task, name, **variables)
    store.plane.wait_until(ends, f"the Job {name} has ended")
    log = store.shell(f"kubectl logs job/{name}")
    assert ends() == {expected}, log
    return log


def backup_folder(store):
    claim = store.plane.get(f"/api/v1/namespaces/{store.name}/persistentvolumeclaims/ringhold-backup")
    return volume_folder(claim["spec"]["volumeName"]) / "ringhold"


def backups_on_the_volume(store, state="complete"):
    """Their ids, the oldest first."""
    return [each.id for each in list_backups(BackupDestination(str(backup_folder(store)))) if each.state == state]


def last_point_ms(store):
    with store.client() as client:
        points = client.admin.status(timeout=60).continuous_backup
    return points.last_point_ms if points else 0


def wait_for_point(store):
    """Returns the time of one that has all writes so far. The very next one may have been taken before them."""
    time_ms = time.time() * 1000
    for _ in range(2):
        store.plane.wait_until(lambda after=time_ms: last_point_ms(store) > after, "a point is stored", 240)
        time_ms = last_point_ms(store)
    return time_text(time_ms)
