# Builds a single-node image from the release archives in this directory:
#   docker build -t pyralog:{{version}} .
#   docker run --read-only -p 127.0.0.1:9092:9092 -p 127.0.0.1:8080:8080 \
#     -e PYRALOG_SECURITY_INSECURE_LISTENERS=kafka,http \
#     -e PYRALOG_SERVER_ADVERTISED_ADDR=localhost:9092 -v pyralog:/var/lib/pyralog pyralog:{{version}}

# BuildKit sets this, and a default would override it. Buildah 1.28 needs --build-arg TARGETARCH=amd64.
ARG TARGETARCH
ARG BASE=debian:bookworm-slim

FROM ${BASE} AS unpacked-amd64
ADD pyralog-v{{version}}-linux-x64.tar.gz /opt/

FROM ${BASE} AS unpacked-arm64
ADD pyralog-v{{version}}-linux-arm64.tar.gz /opt/

# hadolint ignore=DL3006
FROM unpacked-${TARGETARCH}
RUN ln -s /opt/pyralog-*/pyralog /usr/local/bin/pyralog \
  && groupadd --gid 10001 pyralog \
  && useradd --uid 10001 --gid 10001 --home-dir /var/lib/pyralog --create-home --shell /usr/sbin/nologin pyralog
USER 10001:10001
WORKDIR /var/lib/pyralog
VOLUME /var/lib/pyralog

# A container must listen on all interfaces, so the node starts only with TLS and authentication or
# with insecure_listeners. In the second case, publish the ports only on trusted addresses.
ENV PYRALOG_SERVER_BIND_ADDR=0.0.0.0:9092 \
    PYRALOG_SERVER_HTTP_ADDR=0.0.0.0:8080 \
    PYRALOG_SERVER_DATA_DIR=/var/lib/pyralog
EXPOSE 9092 8080
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=10s --timeout=5s --start-period=60s CMD ["pyralog", "health", "--node"]
ENTRYPOINT ["pyralog"]
