"""The Jobs and the volume of the chart's backups."""

import json

from external.kubernetes.places import volume_folder

from ringhold.api.backup import BackupDestination, list_backups


def start_job(store, task, name, **variables):
    """From the CronJob of `task`, but without retries."""
    job = json.loads(store.shell(f"kubectl create job {name} --from=cronjob/ringhold-{task} --dry-run=client -o json"))
    del job["metadata"]["ownerReferences"]  # or the CronJob deletes it with its history
    job["spec"]["backoffLimit"] = 0
    (container,) = job["spec"]["template"]["spec"]["containers"]
    container["env"] += [{"name": variable, "value": value} for variable, value in variables.items()]
    store.shell('kubectl create -f - <<<"$JOB"', JOB=json.dumps(job))


def run_job(store, task, name, expected="Complete"):
    """Asserts how the Job ends, and returns its log."""

    def ends():
        status = store.plane.get(f"/apis/batch/v1/namespaces/{store.name}/jobs/{name}")["status"]
        return {each["type"] for each in status.get("conditions", [])} & {"Complete", "Failed"}

    start_job(store, task, name)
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
