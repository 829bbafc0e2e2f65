// Looks up the schemas of exported records. A registry that is unavailable, or that hides a schema, does not
// prevent the export.

import { ExportedSchemas, type RegisteredSchema } from "../contracts/log/exported_schemas.ts";
import type { Target } from "./connect.ts";
import { schemaLookup } from "./schema/connection.ts";
import { printMessage } from "./terminal.ts";

export class RegistrySchemas extends ExportedSchemas {
  readonly #read: ReturnType<typeof schemaLookup>;
  #hasWarned = false;

  constructor(target: Target, topic: string) {
    super(topic);
    this.#read = schemaLookup(target, (reason) => this.#warn(reason));
  }

  /** Call it before `fieldsOf`. */
  async lookUp(records: Parameters<ExportedSchemas["newIdsOf"]>[0]): Promise<void> {
    for (const id of this.newIdsOf(records)) {
      const schema = await this.#find(id).catch((error: Error) => this.#warn(error.message));
      this.set(id, schema ?? null);
    }
  }

  async #find(id: number): Promise<RegisteredSchema | null> {
    const found = await this.#read<{ guid: string }>(id);
    if (!found) return null;
    const subjects = await this.#read<string[]>(id, "/subjects?deleted=true");
    return { guid: found.guid, subjects: subjects ?? [] };
  }

  #warn(reason: string): undefined {
    if (!this.#hasWarned)
      printMessage(`warning: an import cannot check the schemas of this export: ${reason}`);
    this.#hasWarned = true;
  }
}
