# Container image of a Ringhold node. The first stage builds the wheel. The second stage contains Python, the wheel and
# its dependencies, and runs as an unprivileged user. Data is in /data.
#
#   docker run -p 127.0.0.1:50051:50051 -p 127.0.0.1:50052:50052 -v ringhold:/data \
#     -e RINGHOLD_TRUST=gateway ringhold:0.13.0
#
# starts a single-node cluster. Its settings are in manifests/image.toml; environment variables and flags override them.
# Until there is a user, only `docker exec` gets in. RINGHOLD_TRUST=gateway admits the clients on a Linux host, and
# everybody else whom Docker relays, so keep the ports on 127.0.0.1.
# For other machines, follow docs/operate/docker.md, "Serve other machines".
# The base image can be any Debian or Ubuntu image in which `python` is Python 3.14, with pip and venv.
# Ringhold also runs on Python 3.15, but the image includes RocksDB, whose binding rocksdict has no wheel for it.

ARG BASE_IMAGE=python:3.14-slim

FROM ${BASE_IMAGE} AS builder
WORKDIR /source
COPY setup.cfg pyproject.toml constraints.txt README.md LICENSE ./
COPY __init__.py __main__.py py.typed ./
COPY api api
COPY core core
COPY ring ring
COPY gossip gossip
COPY node node
COPY integrations integrations
COPY testing testing
# If pip needs your own configuration or certificates, pass them as secrets. Secrets are not stored in the image:
# docker build --secret id=pip.conf,src=/etc/pip.conf --secret id=ca.crt,src=/etc/ssl/certs/ca-certificates.crt .
# For the certificates, that pip.conf must have `cert = /run/secrets/ca.crt`.
# Pygments (5 MB) is needed only for coloured help texts. TYPER_USE_RICH=0 below selects plain ones.
RUN --mount=type=secret,id=pip.conf,target=/etc/pip.conf --mount=type=secret,id=ca.crt,target=/run/secrets/ca.crt \
    python -m venv --without-pip /opt/ringhold \
    && python -m pip wheel --no-cache-dir --no-deps --wheel-dir /wheel . \
    && python -m pip --python /opt/ringhold install --no-cache-dir --constraint constraints.txt \
        "$(echo /wheel/ringhold-*.whl)[rocksdb,s3]" \
    && python -m pip --python /opt/ringhold uninstall --yes pygments

FROM ${BASE_IMAGE}
LABEL org.opencontainers.image.title="ringhold" \
      org.opencontainers.image.description="A sharded, replicated key-value store with secondary indexes" \
      org.opencontainers.image.licenses="Apache-2.0"
ENV PATH=/opt/ringhold/bin:$PATH \
    PYTHONDONTWRITEBYTECODE=1 \
    PYTHONUNBUFFERED=1 \
    GRPC_ENABLE_FORK_SUPPORT=0 \
    TYPER_USE_RICH=0 \
    RINGHOLD_CONFIG=/etc/ringhold.toml
RUN groupadd --gid 65532 ringhold \
    && useradd --uid 65532 --gid 65532 --no-create-home --shell /usr/sbin/nologin ringhold \
    && install --directory --owner=65532 --group=65532 --mode=0700 /data \
    && rm -rf $(python -c "import ensurepip, pip; print(*ensurepip.__path__, pip.__path__[0] + '*')") \
              /usr/bin/pip* /usr/local/bin/pip*
COPY manifests/image.toml /etc/ringhold.toml
COPY manifests/health-check.sh /etc/ringhold-health-check.sh
COPY --from=builder /opt/ringhold /opt/ringhold
USER 65532:65532
VOLUME /data
EXPOSE 50051 50052
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=10s --timeout=3s --start-period=30s --retries=3 CMD ["bash", "/etc/ringhold-health-check.sh"]
# The kernel drops a SIGTERM to process 1 if there is no handler. Blocking it keeps it pending until Python has one.
ENTRYPOINT ["env", "--block-signal=TERM", "ringhold"]
CMD ["serve"]
