// Kafka's client quotas (KIP-13, KIP-124, KIP-546, KIP-599, KIP-612).

export const quotaKeys = [
  "producer_byte_rate",
  "consumer_byte_rate",
  "request_percentage",
  "connection_creation_rate",
  "controller_mutation_rate",
] as const;
export type QuotaKey = (typeof quotaKeys)[number];

export function isQuotaKey(key: string): key is QuotaKey {
  return quotaKeys.some((each) => each === key);
}

/** A user, a client id, both, or an IP address. Null is the default for all names of that type. */
export interface QuotaEntity {
  readonly user?: string | null;
  readonly clientId?: string | null;
  readonly ip?: string | null;
}

/** An entity in the form that the Kafka protocol uses. */
export type EntityComponents = readonly {
  readonly entityType: string;
  readonly entityName: string | null;
}[];

export interface QuotaChange {
  readonly entity: EntityComponents;
  readonly ops: readonly {
    readonly key: string;
    readonly value: number;
    readonly remove: boolean;
  }[];
}

export const entityFields: ReadonlyMap<string, keyof QuotaEntity> = new Map([
  ["user", "user"],
  ["client-id", "clientId"],
  ["ip", "ip"],
]);

export function componentsOf(entity: QuotaEntity): EntityComponents {
  return [...entityFields].flatMap(([entityType, field]) => {
    const entityName = entity[field];
    return entityName === undefined ? [] : [{ entityType, entityName }];
  });
}

export function entityOf(components: EntityComponents): QuotaEntity {
  return Object.fromEntries(
    components.map(({ entityType, entityName }) => [
      entityFields.get(entityType) ?? entityType,
      entityName,
    ]),
  );
}

/** A null value removes that quota. */
export function quotaChangeOf(
  entity: QuotaEntity,
  values: Partial<Record<QuotaKey, number | null>>,
): QuotaChange {
  const ops = Object.entries(values).map(([key, value]) => ({
    key,
    value: value ?? 0,
    remove: value === null,
  }));
  return { entity: componentsOf(entity), ops };
}
