// What a client needs to connect to a test cluster, in the names of each family of clients.

import type { Login } from "../../contracts/operations/supervision.ts";
import type { DevNodes } from "./nodes.ts";

type Properties = Readonly<Record<string, string>>;

/** Each of these overrides spring.kafka.bootstrap-servers, so an application's value must not survive. */
const springAddresses = [
  ...["", "producer.", "consumer.", "streams."].map((each) => `kafka.${each}bootstrap-servers`),
  ...["kafka", "kafka.streams"].map((binder) => `cloud.stream.${binder}.binder.brokers`),
  // The property of @EmbeddedKafka, to which existing tests refer.
  "embedded.kafka.brokers",
];
const springClients = ["", "producer.", "consumer.", "admin.", "streams."];

/** `user` defaults to the first one. */
export function clientProperties(nodes: DevNodes, format: string, user = ""): Properties {
  const login = nodes.logins.find(({ name }) => user === "" || name === user);
  if (login === undefined && user !== "")
    throw new Error(`user "${user}" is not among the users that the cluster was started with`);
  if (format === "librdkafka") return librdkafkaProperties(nodes, login);
  if (format === "java") return javaProperties(nodes, login);
  if (format === "spring") return springProperties(nodes, login);
  throw new Error(`unknown format "${format}"; use librdkafka, java or spring`);
}

function baseProperties({ bootstrap, security, mechanism }: DevNodes): Properties {
  return {
    "bootstrap.servers": bootstrap,
    "security.protocol": security.protocol,
    ...(mechanism && { "sasl.mechanism": mechanism }),
  };
}

function librdkafkaProperties(nodes: DevNodes, login: Login | undefined): Properties {
  return {
    ...baseProperties(nodes),
    ...(login && { "sasl.username": login.name, "sasl.password": login.password }),
    ...(nodes.caFile && { "ssl.ca.location": nodes.caFile }),
  };
}

function javaProperties(nodes: DevNodes, login: Login | undefined): Properties {
  const module = nodes.mechanism === "PLAIN" ? "plain.Plain" : "scram.Scram";
  const quote = JSON.stringify;
  return {
    ...baseProperties(nodes),
    ...(login && {
      "sasl.jaas.config": `org.apache.kafka.common.security.${module}LoginModule required username=${quote(login.name)} password=${quote(login.password)};`,
    }),
    ...trustStore(nodes, ""),
  };
}

function trustStore({ caFile }: DevNodes, prefix: string): Properties {
  if (caFile === null) return {};
  return { [`${prefix}ssl.truststore.type`]: "PEM", [`${prefix}ssl.truststore.location`]: caFile };
}

function springProperties(nodes: DevNodes, login: Login | undefined): Properties {
  const properties = Object.entries({
    ...javaProperties(nodes, login),
    "schema.registry.url": `${nodes.view()[0]?.http}/registry`,
    ...trustStore(nodes, "schema.registry."),
    ...(login && {
      "basic.auth.credentials.source": "USER_INFO",
      "basic.auth.user.info": `${login.name}:${login.password}`,
    }),
  });
  const spring: Record<string, string> = {};
  for (const name of springAddresses) spring[`spring.${name}`] = nodes.bootstrap;
  for (const client of springClients) {
    const prefix = `spring.kafka.${client}`;
    spring[`${prefix}security.protocol`] = nodes.security.protocol;
    for (const [name, value] of properties) spring[`${prefix}properties.${name}`] = value;
  }
  return spring;
}
