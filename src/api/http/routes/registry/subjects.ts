// Subjects, their versions, and compatibility checks.

import { type Static, Type } from "@sinclair/typebox";
import { guidOf } from "../../../../registry/contract.ts";
import type { Registration } from "../../../../registry/registry.ts";
import type { Gateway } from "../../../gateway/gateway.ts";
import type { Session } from "../../../gateway/session.ts";
import { canRead, writerOf } from "../../../schemas/access.ts";
import { loadRegistry, registryOf } from "../../../schemas/loader.ts";
import { model, openModel } from "../../schemas.ts";
import { registryGroup, registryParser } from "./group.ts";
import {
  currentState,
  deleted,
  documented,
  format,
  formatted,
  guid,
  isTrue,
  openObject,
  page,
  paging,
  parameter,
  parseVersion,
  schemaBody,
  subjectPrefix,
  toRequest,
  versionView,
  viewOf,
} from "./protocol.ts";

const integers = Type.Array(Type.Integer());
const deletedOnly = parameter("true lists only what is soft-deleted.");
const normalize = parameter("true normalizes the schema first.");
const deleteQuery = openObject({
  permanent: parameter("true removes what is already soft-deleted."),
});
const readQuery = openObject({ deleted, format });
const checkQuery = openObject({
  normalize,
  verbose: parameter("true lists the incompatibilities."),
});
const verdict = model("CompatibilityResult", {
  is_compatible: Type.Boolean(),
  messages: Type.Optional(Type.Array(Type.String())),
});

function isListed(isDeleted: boolean, query: { deleted?: string; deletedOnly?: string }): boolean {
  return isTrue(query.deletedOnly) ? isDeleted : !isDeleted || isTrue(query.deleted);
}

async function readVersion(
  session: Session,
  params: { subject: string; version: string },
  query: Static<typeof readQuery>,
) {
  const version = parseVersion(params.version);
  const state = await currentState(session);
  return formatted(
    session,
    state.requireVersion(params.subject, version, isTrue(query.deleted)),
    query,
  );
}

async function check(
  session: Session,
  params: { subject: string; version?: string },
  body: Static<typeof schemaBody>,
  query: Static<typeof checkQuery>,
) {
  const version = params.version === undefined ? null : parseVersion(params.version);
  const registry = await registryOf(session);
  const messages = await registry.check(
    toRequest(session, params.subject, body, query.normalize),
    version,
  );
  return { is_compatible: messages.length === 0, ...(isTrue(query.verbose) && { messages }) };
}

export function subjectRoutes(gateway: Gateway) {
  const withSchema = { parse: registryParser(gateway), body: schemaBody };
  return registryGroup(gateway)
    .get(
      "/subjects",
      async ({ session, query }) => {
        const state = await currentState(session);
        const subjects = state
          .subjects(query.subjectPrefix)
          .filter(
            (subject) => isListed(!state.isLive(subject), query) && canRead(session, subject),
          );
        return page(subjects, query);
      },
      {
        ...documented(
          "listSubjects",
          "List subjects",
          "A subject is a named series of schema versions. By convention, `orders-value` describes the values of the topic `orders`.",
          Type.Array(Type.String()),
        ),
        query: openObject({ subjectPrefix, deleted, deletedOnly, ...paging }),
      },
    )
    .post(
      "/subjects/:subject",
      async ({ session, params, body, query }) => {
        const request = toRequest(session, params.subject, body, query.normalize);
        const found = await (await registryOf(session)).lookUp(request, isTrue(query.deleted));
        return viewOf(await formatted(session, found, query));
      },
      {
        ...documented(
          "lookUpSchema",
          "Find the version that has a schema",
          "Returns the version and ID under which the subject has this schema, or 404. It registers nothing.",
          versionView,
        ),
        ...withSchema,
        query: openObject({ normalize, deleted, format }),
      },
    )
    .delete(
      "/subjects/:subject",
      async ({ session, params: { subject }, query }) => {
        const permanent = isTrue(query.permanent);
        const writer = writerOf(session, "DeleteSubject", () => ({
          subject,
          permanent,
        }));
        return (await loadRegistry(gateway)).deleteSubject(subject, permanent, writer);
      },
      {
        ...documented(
          "deleteSubject",
          "Delete a subject",
          "Soft-deletes all versions, whose schemas can still be read by ID. To remove them for good, repeat the request with `permanent=true`.",
          integers,
        ),
        parse: "none",
        query: deleteQuery,
      },
    )
    .get(
      "/subjects/:subject/metadata",
      async ({ session, request, params, query }) => {
        // Elysia would split a value at its commas.
        const { searchParams } = new URL(request.url);
        const values = searchParams.getAll("value");
        const entries = searchParams.getAll("key").map((key, i) => [key, values[i]] as const);
        const state = await currentState(session);
        const found = state.requireLatestWith(params.subject, entries, isTrue(query.deleted));
        return viewOf(await formatted(session, found, query));
      },
      {
        ...documented(
          "getVersionByMetadata",
          "Get the latest version with these metadata properties",
          "Pass each property as a pair of `key` and `value` parameters.",
          versionView,
        ),
        query: openObject({
          key: parameter("The name of a property. Repeat key and value to require several."),
          value: parameter("The value of that property."),
          ...readQuery.properties,
        }),
      },
    )
    .get(
      "/subjects/:subject/versions",
      async ({ session, params, query }) => {
        const versions = (await currentState(session)).requireSubject(
          params.subject,
          isListed(true, query),
        );
        return page(
          versions.filter((each) => isListed(each.deleted, query)),
          query,
        ).map(({ version }) => version);
      },
      {
        ...documented(
          "listVersions",
          "List the versions of a subject",
          "Returns the version numbers in ascending order.",
          integers,
        ),
        query: openObject({ deleted, deletedOnly, ...paging }),
      },
    )
    .post(
      "/subjects/:subject/versions",
      async ({ session, params: { subject }, body, query }) => {
        const request = toRequest(session, subject, body, query.normalize);
        // IDs are global, and one very high ID would use up all the rest.
        if (request.id !== null) session.authorize("AlterConfigs", "Cluster");
        const writer = writerOf(
          session,
          "RegisterSchema",
          ({ stored: { version, id }, replacedVersions }: Registration) => ({
            subject,
            version,
            id,
            ...(replacedVersions.length > 0 && { replacedVersions }),
          }),
        );
        const stored = await (await registryOf(session)).register(request, writer);
        // Clients cache a schema in this response as theirs, so it is sent only if it adds something.
        const hasContract = stored.metadata !== undefined || stored.ruleSet !== undefined;
        if (hasContract) return viewOf(await formatted(session, stored, query));
        // Only serializers need the GUID, and they never send an ID.
        return { id: stored.id, ...(request.id === null && { guid: guidOf(stored) }) };
      },
      {
        ...documented(
          "registerSchema",
          "Register a schema",
          "Adds a version to the subject if the schema is compatible with the earlier ones, and returns the schema's ID. Registering the same schema again returns the same ID. `schemaType` is AVRO (default), PROTOBUF or JSON.",
          openModel("SchemaId", { id: Type.Integer(), guid: Type.Optional(guid) }),
        ),
        ...withSchema,
        query: openObject({ normalize, format }),
      },
    )
    .get(
      "/subjects/:subject/versions/:version",
      async ({ session, params, query }) => viewOf(await readVersion(session, params, query)),
      {
        ...documented(
          "getVersion",
          "Get a version, or the latest",
          "Returns the schema with its ID. `version` is a number or `latest`.",
          versionView,
        ),
        query: readQuery,
      },
    )
    .get(
      "/subjects/:subject/versions/:version/schema",
      async ({ session, params, query }) => (await readVersion(session, params, query)).schema,
      {
        ...documented(
          "getVersionText",
          "Get only the schema text of a version",
          "Returns the schema itself, without its ID and the other fields of the version.",
          Type.Unknown(),
        ),
        query: readQuery,
      },
    )
    .get(
      "/subjects/:subject/versions/:version/referencedby",
      async ({ session, params, query }) => {
        const state = await currentState(session);
        const referrers = state.referrersOf(
          state.requireVersion(params.subject, parseVersion(params.version), true),
        );
        return page(
          [...new Set(referrers.map(({ id }) => id))].sort((a, b) => a - b),
          query,
        );
      },
      {
        ...documented(
          "listReferencingSchemas",
          "List the IDs of the schemas that reference a version",
          "A version cannot be deleted while other schemas reference it.",
          integers,
        ),
        query: openObject(paging),
      },
    )
    .delete(
      "/subjects/:subject/versions/:version",
      async ({ session, params: { subject, version: text }, query }) => {
        const permanent = isTrue(query.permanent);
        const writer = writerOf(session, "DeleteSchemaVersion", (version: number) => ({
          subject,
          version,
          permanent,
        }));
        const registry = await loadRegistry(gateway);
        return registry.deleteVersion(subject, parseVersion(text), permanent, writer);
      },
      {
        ...documented(
          "deleteVersion",
          "Delete a version",
          "Soft-deletes the version. To remove it for good, repeat the request with `permanent=true`. A version that another schema references cannot be deleted.",
          Type.Integer(),
        ),
        parse: "none",
        query: deleteQuery,
      },
    )
    .post(
      "/compatibility/subjects/:subject/versions",
      async ({ session, params, body, query }) => check(session, params, body, query),
      {
        ...documented(
          "checkCompatibility",
          "Check whether a schema can be registered",
          "Applies the subject's compatibility level as a registration would, but registers nothing. `verbose=true` explains a failure.",
          verdict,
        ),
        ...withSchema,
        query: checkQuery,
      },
    )
    .post(
      "/compatibility/subjects/:subject/versions/:version",
      async ({ session, params, body, query }) => check(session, params, body, query),
      {
        ...documented(
          "checkVersionCompatibility",
          "Check a schema against one version",
          "Compares the schema only with the given version, and registers nothing. `verbose=true` explains a failure.",
          verdict,
        ),
        ...withSchema,
        query: checkQuery,
      },
    );
}
