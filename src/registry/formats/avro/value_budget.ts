// Bounds the work for one Avro value, whose size says little: an array of nulls needs no bytes per element.

import { registryLimits } from "../../contract.ts";
import { checkDepth } from "../format.ts";

export class ValueBudget {
  #count = 0;

  spend(depth: number): void {
    checkDepth(depth);
    this.#count += 1;
    if (this.#count > registryLimits.valuesMax)
      throw new Error(`it has more than ${registryLimits.valuesMax} values`);
  }
}
