# A single node, reachable only from this machine: docker compose up -d
name: pyralog
services:
  node:
    build: .
    image: pyralog:{{version}}
    ports:
      - 127.0.0.1:9092:9092
      - 127.0.0.1:8080:8080
    environment:
      # The address that clients outside the container connect to.
      PYRALOG_SERVER_ADVERTISED_ADDR: localhost:9092
    volumes:
      - data:/var/lib/pyralog
    ulimits:
      nofile: 1048576
    stop_grace_period: 2m
    restart: unless-stopped
volumes:
  data: {}
