// Prints the counts of failover.ts as JSON.

import { countStatements } from "./statements.ts";

// The core must not load before this call.
countStatements();
const { measureFailover } = await import("./failover.ts");
console.log(JSON.stringify(measureFailover()));
