// Schemas by ID or GUID, and the list of all schemas.

import { Type } from "@sinclair/typebox";
import { Elysia } from "elysia";
import { type SchemaId } from "../../../../contracts/log/schema_frame.ts";
import {
  guidOf,
  RegistryCode,
  RegistryError,
  schemaFields,
  schemaTypes,
  type SchemaVersion,
} from "../../../../registry/contract.ts";
import type { RegistryState } from "../../../../registry/registry.ts";
import type { Gateway } from "../../../gateway/gateway.ts";
import type { Session } from "../../../gateway/session.ts";
import { canRead, findReadable } from "../../../schemas/access.ts";
import { loadedRegistry } from "../../../schemas/loader.ts";
import { identityOf, sessionOf } from "../../authentication.ts";
import { chunkBytes, respond, respondShared } from "../../responses.ts";
import { checkRoute } from "../../route_rules.ts";
import { model } from "../../schemas.ts";
import { registryGroup, responseTypeOf, tags } from "./group.ts";
import {
  currentState,
  deleted,
  documented,
  format,
  formatted,
  isTrue,
  openObject,
  page,
  paging,
  parameter,
  registryPrefix,
  schemaView,
  subjectPrefix,
  versionView,
  viewOf,
} from "./protocol.ts";

const formatQuery = openObject({ format });
const usesQuery = openObject({ deleted, ...paging });

function bodyOf(version: SchemaVersion) {
  return { guid: guidOf(version), ...schemaFields(version) };
}

function requireSchema(session: Session, state: RegistryState, id: SchemaId): SchemaVersion {
  const found = findReadable(session, state, id);
  if (found !== undefined) return found;
  const [hidden] = state.versionsWithId(id);
  if (hidden !== undefined)
    session.authorize("Describe", "Subject", hidden.subject, `<topic of schema ${hidden.id}>`);
  throw new RegistryError(RegistryCode.schemaNotFound, `Schema ${id} not found.`);
}

/** An ID never changes its schema, so a known ID needs neither the log nor a quorum. */
function findLoaded(session: Session, id: SchemaId): SchemaVersion | undefined {
  const state = loadedRegistry(session.gateway)?.store.state;
  return state && findReadable(session, state, id);
}

async function readSchema(
  session: Session,
  id: SchemaId,
  query: { format?: string },
): Promise<SchemaVersion> {
  const found = findLoaded(session, id) ?? requireSchema(session, await currentState(session), id);
  return formatted(session, found, query);
}

/**
 * Every consumer requests this route. It serializes each schema only once, and creates no session for
 * a small, loaded schema unless ACLs or quotas apply.
 */
export function lookupRoute(gateway: Gateway) {
  const path = "/schemas/ids/:id";
  const bodies = new WeakMap<SchemaVersion, Uint8Array<ArrayBuffer>>();
  const findUnrestricted = (request: Request, id: string): SchemaVersion | undefined => {
    if (gateway.authorizer.isEnabled || gateway.quotas.isActive) return undefined;
    // Throws if the request bypassed authentication. It may have waited since its login.
    if (!identityOf(request).isValid()) return undefined;
    return loadedRegistry(gateway)?.store.state.versionsWithId(Number(id)).values().next().value;
  };
  return new Elysia({ detail: { tags } }).get(
    path,
    async ({ request, server, params, query }) => {
      const init = { headers: { "content-type": responseTypeOf(request) } };
      let version = query.format === undefined ? findUnrestricted(request, params.id) : undefined;
      if (version === undefined) {
        const session = sessionOf(gateway, request, server);
        session.checkLogin();
        checkRoute(session, request.method, registryPrefix + path);
        version = await readSchema(session, Number(params.id), query);
        // Another format is built for each request.
        if (query.format !== undefined)
          return respond(session, JSON.stringify(bodyOf(version)), init);
      }
      // The subjects of one schema share a body.
      const [first = version] =
        loadedRegistry(gateway)?.store.state.versionsWithId(version.id) ?? [];
      if (guidOf(first) === guidOf(version)) version = first;
      let body = bodies.get(version);
      if (body === undefined) {
        body = Buffer.from(JSON.stringify(bodyOf(version)));
        bodies.set(version, body);
      }
      if (body.length <= chunkBytes) return respondShared(body, init);
      // An unread response keeps the body after a deletion has released it from the `state` pool.
      return respond(sessionOf(gateway, request, server), body, init);
    },
    {
      ...documented(
        "getSchema",
        "Get a schema by ID",
        "Deserializers call this with the ID at the start of a key or value.",
        schemaView,
      ),
      query: formatQuery,
    },
  );
}

async function listUses(session: Session, id: string, query: { deleted?: string }) {
  const state = await currentState(session);
  return [...state.versionsWithId(requireSchema(session, state, Number(id)).id)]
    .filter((each) => (!each.deleted || isTrue(query.deleted)) && canRead(session, each.subject))
    .map(({ subject, version }) => ({ subject, version }))
    .sort((a, b) =>
      a.subject === b.subject ? a.version - b.version : a.subject < b.subject ? -1 : 1,
    );
}

export function schemaRoutes(gateway: Gateway) {
  return registryGroup(gateway)
    .get(
      "/schemas/types",
      () => [...schemaTypes],
      documented(
        "listSchemaTypes",
        "List the schema formats",
        "Returns the values that `schemaType` accepts.",
        Type.Array(Type.String()),
      ),
    )
    .get(
      "/schemas",
      async ({ session, query }) => {
        const state = await currentState(session);
        const versions = state
          .subjects(query.subjectPrefix)
          .filter((subject) => canRead(session, subject))
          .flatMap((subject) =>
            state
              .versionsOf(subject, isTrue(query.deleted))
              .slice(isTrue(query.latestOnly) ? -1 : 0),
          );
        return page(versions, query).map(viewOf);
      },
      {
        ...documented(
          "listSchemas",
          "List schemas",
          "Returns the versions of all subjects that the caller may describe, with their schemas.",
          Type.Array(versionView),
        ),
        query: openObject({
          subjectPrefix,
          deleted,
          latestOnly: parameter("true lists one version per subject."),
          ...paging,
        }),
      },
    )
    .get(
      "/schemas/guids/:guid",
      async ({ session, params, query }) =>
        bodyOf(await readSchema(session, params.guid.toLowerCase(), query)),
      {
        ...documented(
          "getSchemaByGuid",
          "Get a schema by GUID",
          "Deserializers call this with the GUID in a record's header.",
          schemaView,
        ),
        query: formatQuery,
      },
    )
    .get(
      "/schemas/ids/:id/schema",
      async ({ session, params, query }) =>
        (await readSchema(session, Number(params.id), query)).schema,
      {
        ...documented(
          "getSchemaText",
          "Get only the text of a schema",
          "Returns the schema with this ID, without its type and references.",
          Type.Unknown(),
        ),
        query: formatQuery,
      },
    )
    .get(
      "/schemas/ids/:id/subjects",
      async ({ session, params, query }) => {
        const uses = await listUses(session, params.id, query);
        return page([...new Set(uses.map(({ subject }) => subject))], query);
      },
      {
        ...documented(
          "listSchemaSubjects",
          "List the subjects that have a schema",
          "A schema has one ID, however many subjects it is registered under.",
          Type.Array(Type.String()),
        ),
        query: usesQuery,
      },
    )
    .get(
      "/schemas/ids/:id/versions",
      async ({ session, params, query }) => page(await listUses(session, params.id, query), query),
      {
        ...documented(
          "listSchemaVersions",
          "List the versions that have a schema",
          "Returns each subject and version under which the schema with this ID is registered.",
          Type.Array(model("SubjectVersion", { subject: Type.String(), version: Type.Integer() })),
        ),
        query: usesQuery,
      },
    );
}
