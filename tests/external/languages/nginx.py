"""Runs nginx with the configuration of docs/guide/other-languages.md."""

import os
import re
import shutil
import socket
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from support.nodes import wait_until
from support.ports import free_ports
from support.stock_clients import guide_block

NGINX_CONFIG = """
daemon off; master_process off; pid pid; events {{ worker_connections 1024; }}
http {{
    access_log off;
    client_body_temp_path t; proxy_temp_path t; fastcgi_temp_path t; uwsgi_temp_path t; scgi_temp_path t;
    {guide}
}}
"""


@contextmanager
def nginx(nodes: Sequence[str], folder: Path) -> Iterator[str]:
    """Runs nginx with the guide's configuration in front of the nodes. Yields its address."""
    (port,) = free_ports(1)
    upstream = "".join(f"server {node};\n" for node in nodes)
    guide = re.sub(r"( *server 10\.0\.0\.\d:50051;\n)+", upstream, guide_block("nginx"))
    guide = guide.replace("listen 50051", f"listen 127.0.0.1:{port}")
    assert "50051" not in guide
    (folder / "conf").write_text(NGINX_CONFIG.format(guide=guide))

    def is_listening() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    program = shutil.which("nginx", path=f"{os.environ['PATH']}:/usr/sbin")
    assert program is not None, "run make languages-tools"
    with subprocess.Popen([program, "-p", folder, "-e", "log", "-c", "conf"]) as process:
        try:
            wait_until(is_listening, "nginx listens")
            yield f"127.0.0.1:{port}"
        finally:
            process.kill()
