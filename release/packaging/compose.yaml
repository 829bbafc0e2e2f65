# A single node, reachable only from this machine: docker compose up -d
# Clients on the host connect to localhost:9092, and other containers to pyralog:29092.
name: pyralog
services:
  node:
    build: .
    image: pyralog:{{version}}
    networks:
      default:
        aliases: [pyralog]
    ports:
      - 127.0.0.1:9092:9092
      - 127.0.0.1:8080:8080
    environment:
      PYRALOG_SERVER_ADVERTISED_ADDR: localhost:9092
      PYRALOG_LISTENERS_INTERNAL_BIND_ADDR: 0.0.0.0:29092
      PYRALOG_LISTENERS_INTERNAL_ADVERTISED_ADDR: pyralog:29092
      # No TLS and no logins, which is why the ports are published only on loopback.
      PYRALOG_SECURITY_INSECURE_LISTENERS: kafka,http,internal
    volumes:
      - data:/var/lib/pyralog
    ulimits:
      nofile: 1048576
    stop_grace_period: 2m
    restart: unless-stopped
volumes:
  data: {}
