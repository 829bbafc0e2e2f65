// How a node tells clients which release it is (KIP-584, ADR 46).

/** In ApiVersions, this feature has the highest level that the node supports, and the cluster's level. */
export const featureName = "pyralog.version";

/** The client treats a node below this level like any other Kafka broker. */
export const extensionsLevel = 10;

/** The level of every frame, field, file and record that release 0.10.0 cannot read (ADR 46). */
export const release11Level = 11;
