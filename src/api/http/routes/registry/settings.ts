// Compatibility levels and modes, for the whole registry (a null subject) or for one subject.

import { type Static, Type } from "@sinclair/typebox";
import {
  levels,
  modes,
  RegistryCode,
  RegistryError,
  type SubjectConfig,
} from "../../../../registry/contract.ts";
import type { Gateway } from "../../../gateway/gateway.ts";
import type { Session } from "../../../gateway/session.ts";
import { writerOf } from "../../../schemas/access.ts";
import { loadRegistry } from "../../../schemas/loader.ts";
import { openModel } from "../../schemas.ts";
import { registryGroup, registryParser } from "./group.ts";
import {
  currentState,
  documented,
  isTrue,
  openObject,
  optional,
  parameter,
  parseChoice,
} from "./protocol.ts";

const level = Type.String({ description: levels.join(", "), examples: ["FULL"] });
const configBody = openModel("RegistryConfigUpdate", {
  compatibility: optional(level),
  normalize: optional(Type.Boolean()),
});
const configView = openModel("RegistryConfig", {
  compatibilityLevel: level,
  normalize: Type.Optional(Type.Boolean()),
});
const modeBody = openModel("RegistryMode", {
  mode: Type.String({ description: modes.join(", "), examples: ["READWRITE"] }),
});
const globalModeView = openModel("RegistryGlobalMode", {
  ...modeBody.properties,
  idMax: Type.Optional(Type.Integer({ description: "New schemas get higher IDs than this." })),
});
const idMaxQuery = openObject({
  idMax: parameter("true adds the highest ID that is used or reserved. Not in Confluent's API."),
});
const fallbackQuery = openObject({
  defaultToGlobal: parameter("true falls back to the global setting."),
});
const forceQuery = openObject({
  force: parameter("true allows IMPORT mode although schemas exist."),
});
const globalModeQuery = openObject({
  ...forceQuery.properties,
  reserveIds: Type.Optional(
    Type.String({
      pattern: "^[0-9]{1,9}$",
      description: "New schemas get higher IDs than this, for good. Not in Confluent's API.",
    }),
  ),
});

async function getConfig(session: Session, subject: string | null, canFallBack: boolean) {
  const state = await currentState(session);
  if (canFallBack || state.configs.has(subject)) return state.configOf(subject);
  throw new RegistryError(
    RegistryCode.noSubjectConfig,
    `Subject '${subject}' does not have subject-level compatibility configured.`,
  );
}

async function setConfig(session: Session, subject: string | null, config: SubjectConfig | null) {
  const writer = writerOf(session, "AlterSchemaConfig", () => ({
    subject,
    config,
  }));
  return (await loadRegistry(session.gateway)).setConfig(subject, config, writer);
}

async function putConfig(
  session: Session,
  subject: string | null,
  body: Static<typeof configBody>,
) {
  const { compatibility = null, normalize = null, ...rest } = body;
  const [unsupported] = Object.entries(rest).find(([, value]) => Boolean(value)) ?? [];
  if (unsupported !== undefined || (compatibility ?? normalize) === null)
    throw new RegistryError(
      RegistryCode.invalidLevel,
      `Set "compatibility" or "normalize"${unsupported === undefined ? "" : `; "${unsupported}" is not supported`}.`,
    );
  await setConfig(session, subject, {
    ...(compatibility !== null && {
      compatibilityLevel: parseChoice(
        compatibility,
        levels,
        RegistryCode.invalidLevel,
        "compatibility level",
      ),
    }),
    ...(normalize !== null && { normalize }),
  });
  return body;
}

async function getMode(session: Session, subject: string | null, canFallBack: boolean) {
  const state = await currentState(session);
  if (canFallBack || state.modes.has(subject)) return { mode: state.modeOf(subject) };
  throw new RegistryError(
    RegistryCode.noSubjectMode,
    `Subject '${subject}' does not have subject-level mode configured.`,
  );
}

async function getGlobalMode(session: Session, hasIdMax: boolean) {
  const view = await getMode(session, null, true);
  if (!hasIdMax) return view;
  return { ...view, idMax: await (await loadRegistry(session.gateway)).idMax() };
}

/** A deletion responds with the previous mode. */
async function setMode(
  session: Session,
  subject: string | null,
  text: string | null,
  force?: string,
  reserveIds = "0",
) {
  const mode = text === null ? null : parseChoice(text, modes, RegistryCode.invalidMode, "mode");
  const writer = writerOf(session, "AlterSchemaMode", () => ({
    subject,
    mode,
  }));
  const registry = await loadRegistry(session.gateway);
  const previous = await registry.setMode(subject, mode, isTrue(force), writer, Number(reserveIds));
  return { mode: mode ?? previous };
}

export function settingRoutes(gateway: Gateway) {
  const parse = registryParser(gateway);
  return registryGroup(gateway)
    .get(
      "/config",
      async ({ session }) => getConfig(session, null, true),
      documented(
        "getGlobalConfig",
        "Get the global compatibility level",
        "This level applies to every subject that has none of its own.",
        configView,
      ),
    )
    .put("/config", async ({ session, body }) => putConfig(session, null, body), {
      ...documented(
        "setGlobalConfig",
        "Set the global compatibility level",
        "The level decides which schema changes are allowed. With BACKWARD, a new schema must be able to read data that was written with the previous one.",
        configBody,
      ),
      parse,
      body: configBody,
    })
    .delete("/config", async ({ session }) => setConfig(session, null, null), {
      ...documented(
        "resetGlobalConfig",
        "Reset the global compatibility level",
        "Restores the default level. Subjects with their own level keep it.",
        configView,
      ),
      parse: "none",
    })
    .get(
      "/config/:subject",
      async ({ session, params, query }) =>
        getConfig(session, params.subject, isTrue(query.defaultToGlobal)),
      {
        ...documented(
          "getSubjectConfig",
          "Get a subject's compatibility level",
          "Returns 404 if the subject has no level of its own, unless `defaultToGlobal` is true.",
          configView,
        ),
        query: fallbackQuery,
      },
    )
    .put(
      "/config/:subject",
      async ({ session, params, body }) => putConfig(session, params.subject, body),
      {
        ...documented(
          "setSubjectConfig",
          "Set a subject's compatibility level",
          "Overrides the global level for the versions that are registered from now on.",
          configBody,
        ),
        parse,
        body: configBody,
      },
    )
    .delete(
      "/config/:subject",
      async ({ session, params }) => setConfig(session, params.subject, null),
      {
        ...documented(
          "resetSubjectConfig",
          "Reset a subject's compatibility level",
          "The subject uses the global level again.",
          configView,
        ),
        parse: "none",
      },
    )
    .get("/mode", async ({ session, query }) => getGlobalMode(session, isTrue(query.idMax)), {
      ...documented(
        "getGlobalMode",
        "Get the global mode",
        "This mode applies to every subject that has none of its own.",
        globalModeView,
      ),
      query: idMaxQuery,
    })
    .put(
      "/mode",
      async ({ session, body, query }) =>
        setMode(session, null, body.mode, query.force, query.reserveIds),
      {
        ...documented(
          "setGlobalMode",
          "Set the global mode",
          "READWRITE is the normal mode. READONLY rejects new schemas, and IMPORT lets a migration choose their IDs and versions.",
          modeBody,
        ),
        parse,
        body: modeBody,
        query: globalModeQuery,
      },
    )
    .delete("/mode", async ({ session }) => setMode(session, null, null), {
      ...documented(
        "resetGlobalMode",
        "Reset the global mode",
        "Restores the default mode, READWRITE. Subjects with their own mode keep it.",
        modeBody,
      ),
      parse: "none",
    })
    .get(
      "/mode/:subject",
      async ({ session, params, query }) =>
        getMode(session, params.subject, isTrue(query.defaultToGlobal)),
      {
        ...documented(
          "getSubjectMode",
          "Get a subject's mode",
          "Returns 404 if the subject has no mode of its own, unless `defaultToGlobal` is true.",
          modeBody,
        ),
        query: fallbackQuery,
      },
    )
    .put(
      "/mode/:subject",
      async ({ session, params, body, query }) =>
        setMode(session, params.subject, body.mode, query.force),
      {
        ...documented(
          "setSubjectMode",
          "Set a subject's mode",
          "Overrides the global mode for this subject with READWRITE, READONLY or IMPORT.",
          modeBody,
        ),
        parse,
        body: modeBody,
        query: forceQuery,
      },
    )
    .delete(
      "/mode/:subject",
      async ({ session, params }) => setMode(session, params.subject, null),
      {
        ...documented(
          "resetSubjectMode",
          "Reset a subject's mode",
          "The subject uses the global mode again.",
          modeBody,
        ),
        parse: "none",
      },
    );
}
