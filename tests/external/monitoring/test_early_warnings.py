"""The alerts that warn of an outage in advance, with a real Prometheus: `make monitoring-test`.

Those that wait for days can only become pending here. alerts-test-days.yaml shows when they fire.
"""

import shutil
from contextlib import ExitStack
from pathlib import Path
from threading import Event

from external.monitoring.prometheus import running_prometheus
from support.monitoring import documented_credentials
from support.node_certificates import certificates, shorten_authority
from support.nodes import node_processes, running_nodes, wait_until

from ringhold import Client, Tls
from ringhold.api import backup
from ringhold.ring.access import Grant, RevokeToken, Right, Role

ALONE = ["--partitions", "2", "--replication-factor", "1"]


def test_only_the_clusters_at_risk_get_alerts(tmp_path: Path) -> None:
    """They end after the repair. The secured cluster is scraped with the settings of the manual."""
    clusters = {job: node_processes(tmp_path / job, 1, ALONE) for job in ("dev", "restored", "standby", "secured")}
    certs = clusters["secured"][0].certificates = certificates(tmp_path / "certs", "node-1")
    shutil.copy(certs / "ca.crt", tmp_path)
    shorten_authority(certs, 5)
    backups, stop = backup.BackupDestination(tmp_path / "backups"), Event()
    with ExitStack() as stack:
        nodes = stack.enter_context(running_nodes([node for (node,) in clusters.values()]))
        dev, restored, standby = (stack.enter_context(Client(node.grpc, timeout=60)) for node in nodes[:3])
        dev.set("key", "value")
        backup.follow_cluster(dev, backups, events=backup.BackupEvents(progress=lambda *_: stop.set()), stop=stop)
        backup.keep_standby(standby, backups, backup.RestoreOptions(), stop=stop)
        backup.run_restore(restored, backup.plan_restore(restored, backups, backup.RestoreOptions(at="latest")))

        with Client(nodes[3].grpc, tls=Tls(certs / "ca.crt")) as anonymous:
            root = anonymous.admin.create_user("root", roles=["admin"])
        secured = stack.enter_context(Client(nodes[3].grpc, tls=Tls(certs / "ca.crt"), token=root, timeout=60))
        secured.set("key", "value")
        secured.admin.change_access(Role("metrics", (Grant(Right.METRICS),)))
        (tmp_path / "prometheus.token").write_text(secured.admin.create_user("prometheus", roles=["metrics"]))
        secured.admin.create_token("root", expires_in_s=3 * 86_400)
        secured.admin.create_user("shop")
        (permanent,) = (each.id for each in secured.admin.list_access().tokens if each.user == "shop")
        secured.admin.change_access(RevokeToken(permanent))
        secured.admin.create_token("shop", expires_in_s=10 * 86_400)

        prometheus = stack.enter_context(running_prometheus(tmp_path, clusters, {"secured": documented_credentials()}))

        def active() -> set[tuple[str, str, str]]:
            found = prometheus.get("alerts")["alerts"]
            return {(each["labels"]["job"], each["labels"]["alertname"], each["state"]) for each in found}

        expected = {
            ("restored", "RingholdBackupMissing", "pending"),
            ("secured", "RingholdBackupMissing", "pending"),
            ("secured", "RingholdTokenExpiring", "pending"),
            ("secured", "RingholdCertificateExpiring", "firing"),
        }
        wait_until(lambda: expected <= active(), "the alerts begin")
        assert {each for each in active() if each[1] in {name for _, name, _ in expected}} == expected
        assert prometheus.values('sum(ringhold_expiring_users{job="secured"})') == [1]
        assert prometheus.values('ringhold_backup_needed{job=~"dev|standby"}') == [0, 0]

        backup.create_backup(restored, backups, backup.BackupOptions(new_cluster=True))
        backup.create_backup(secured, backup.BackupDestination(tmp_path / "others"))
        secured.admin.create_token("shop", expires_in_s=90 * 86_400)
        shutil.copy(tmp_path / "ca.crt", certs)
        wait_until(lambda: not expected & active(), "the alerts end")
