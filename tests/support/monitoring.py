"""The rules, the dashboard and the configuration for Prometheus that the repository has."""

import json
import re
from pathlib import Path

import yaml

ROOT = Path(__file__).resolve().parents[2]
ALERTS = ROOT / "manifests" / "monitoring" / "alerts.yaml"
ALERT_TESTS = sorted(ALERTS.parent.glob("alerts-test*.yaml"))
DASHBOARD = ALERTS.with_name("dashboard.json")


def rules() -> list[dict]:
    return [rule for group in yaml.safe_load(ALERTS.read_text())["groups"] for rule in group["rules"]]


def panel_queries() -> list[tuple[str, str]]:
    """Each query, after the title of its panel."""
    panels = json.loads(DASHBOARD.read_text())["panels"]
    return [(panel["title"], target["expr"]) for panel in panels for target in panel.get("targets", ())]


def documented_configuration() -> dict:
    page = (ROOT / "docs" / "operate" / "monitor.md").read_text()
    return yaml.safe_load(re.search(r"```yaml\n(rule_files:.*?)```", page, re.DOTALL)[1])


def documented_credentials() -> dict:
    """What the job of a cluster with users and TLS needs in addition."""
    page = (ROOT / "docs" / "operate" / "monitor.md").read_text()
    return yaml.safe_load(re.search(r"```yaml\n( +authorization:.*?)```", page, re.DOTALL)[1])
