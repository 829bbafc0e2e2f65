# A three-node cluster, reachable only from this machine:
#   docker compose -f compose-cluster.yaml up -d
# Clients on the host connect to localhost:9092-9094, and other containers to pyralog:29092-29094.
# The nodes share one network namespace, which keeps their peer ports on loopback.
name: pyralog-cluster

x-node: &node
  image: pyralog:{{version}}
  network_mode: service:network
  depends_on:
    network:
      condition: service_started
      restart: true
  ulimits:
    nofile: 1048576
  stop_grace_period: 2m
  restart: unless-stopped

x-settings: &settings
  PYRALOG_CLUSTER_NAME: pyralog-cluster
  PYRALOG_CLUSTER_BOOTSTRAP_SERVERS: 127.0.0.1:7070,127.0.0.1:7080,127.0.0.1:7090
  # No TLS and no logins, which is why the ports are published only on loopback.
  PYRALOG_SECURITY_INSECURE_LISTENERS: kafka,http,internal

services:
  network:
    build: .
    image: pyralog:{{version}}
    entrypoint: [sleep, infinity]
    init: true
    healthcheck:
      disable: true
    networks:
      default:
        aliases: [pyralog]
    ports:
      - 127.0.0.1:9092-9094:9092-9094
      - 127.0.0.1:8080-8082:8080-8082
    restart: unless-stopped
  node-1:
    <<: *node
    environment:
      <<: *settings
      PYRALOG_SERVER_NODE_ID: "1"
      PYRALOG_SERVER_BIND_ADDR: 0.0.0.0:9092
      PYRALOG_SERVER_HTTP_ADDR: 0.0.0.0:8080
      PYRALOG_SERVER_PEER_ADDR: 127.0.0.1:7070
      PYRALOG_SERVER_ADVERTISED_ADDR: localhost:9092
      PYRALOG_LISTENERS_INTERNAL_BIND_ADDR: 0.0.0.0:29092
      PYRALOG_LISTENERS_INTERNAL_ADVERTISED_ADDR: pyralog:29092
      # The node that the image's health check connects to.
      PYRALOG_BOOTSTRAP: localhost:9092
    volumes:
      - data-1:/var/lib/pyralog
  node-2:
    <<: *node
    environment:
      <<: *settings
      PYRALOG_SERVER_NODE_ID: "2"
      PYRALOG_SERVER_BIND_ADDR: 0.0.0.0:9093
      PYRALOG_SERVER_HTTP_ADDR: 0.0.0.0:8081
      PYRALOG_SERVER_PEER_ADDR: 127.0.0.1:7080
      PYRALOG_SERVER_ADVERTISED_ADDR: localhost:9093
      PYRALOG_LISTENERS_INTERNAL_BIND_ADDR: 0.0.0.0:29093
      PYRALOG_LISTENERS_INTERNAL_ADVERTISED_ADDR: pyralog:29093
      PYRALOG_BOOTSTRAP: localhost:9093
    volumes:
      - data-2:/var/lib/pyralog
  node-3:
    <<: *node
    environment:
      <<: *settings
      PYRALOG_SERVER_NODE_ID: "3"
      PYRALOG_SERVER_BIND_ADDR: 0.0.0.0:9094
      PYRALOG_SERVER_HTTP_ADDR: 0.0.0.0:8082
      PYRALOG_SERVER_PEER_ADDR: 127.0.0.1:7090
      PYRALOG_SERVER_ADVERTISED_ADDR: localhost:9094
      PYRALOG_LISTENERS_INTERNAL_BIND_ADDR: 0.0.0.0:29094
      PYRALOG_LISTENERS_INTERNAL_ADVERTISED_ADDR: pyralog:29094
      PYRALOG_BOOTSTRAP: localhost:9094
    volumes:
      - data-3:/var/lib/pyralog

volumes:
  data-1: {}
  data-2: {}
  data-3: {}
