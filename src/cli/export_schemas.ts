// Looks up the schemas of exported records. A registry that is unavailable, or that hides a schema, does not
// prevent the export.

import { ExportedSchemas } from "../contracts/log/exported_schemas.ts";
import type { Target } from "./connect.ts";
import { guidLookup } from "./schema/connection.ts";
import { printMessage } from "./terminal.ts";

export class RegistrySchemas extends ExportedSchemas {
  readonly #guidOf: ReturnType<typeof guidLookup>;
  #hasWarned = false;

  constructor(target: Target) {
    super();
    this.#guidOf = guidLookup(target, (reason) => this.#warn(reason));
  }

  /** Call it before `fieldsOf`. */
  async lookUp(records: Parameters<ExportedSchemas["newIdsOf"]>[0]): Promise<void> {
    for (const id of this.newIdsOf(records)) {
      const guid = await this.#guidOf(id).catch((error: Error) => this.#warn(error.message));
      this.set(id, guid ?? null);
    }
  }

  #warn(reason: string): undefined {
    if (!this.#hasWarned)
      printMessage(`warning: an import cannot check the schemas of this export: ${reason}`);
    this.#hasWarned = true;
  }
}
