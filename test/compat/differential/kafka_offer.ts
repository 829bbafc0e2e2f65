// The APIs and features that Apache Kafka offers to clients. The differential test records them in
// kafka_offer.json, from which the compatibility page lists those that Pyralog lacks.

import { readdirSync } from "node:fs";
import { join } from "node:path";
import { kafkaLibs } from "../../harness/tools/kafka_jars.ts";
import { needTool } from "../../harness/tools/tools.ts";
import type { Session } from "./session.ts";

export const offerPath = join(import.meta.dir, "kafka_offer.json");

export interface Offer {
  /** By API key. */
  readonly apis: Readonly<Record<string, { readonly name: string; readonly versionMax: number }>>;
  readonly features: readonly string[];
}

/** ApiVersions has only keys. The names are in the message definitions that the client ships. */
function apiNames(): ReadonlyMap<number, string> {
  const jar = readdirSync(kafkaLibs()).find((name) => name.startsWith("kafka-clients")) ?? "";
  const unzip = [needTool("unzip", "unzip"), "-p", join(kafkaLibs(), jar)];
  const text = Bun.spawnSync([...unzip, "common/message/*Request.json"]).stdout.toString();
  const definitions = text.matchAll(/"apiKey": ?(\d+),.*?"name": ?"(\w+)Request"/gs);
  return new Map(definitions.map(([, key, name = ""]) => [Number(key), name]));
}

export async function describeOffer(kafka: Session): Promise<Offer> {
  const client = { clientSoftwareName: "differential", clientSoftwareVersion: "1" };
  const { apiKeys, supportedFeatures } = await kafka.query("ApiVersions", 4, client);
  const names = apiNames();
  return {
    apis: Object.fromEntries(
      apiKeys.map(({ apiKey, maxVersion }) => [
        apiKey,
        { name: names.get(apiKey) ?? "", versionMax: maxVersion },
      ]),
    ),
    features: supportedFeatures.map(({ name }) => name).sort(),
  };
}
