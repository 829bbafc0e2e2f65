// Prints the counts of history.ts for 5 and for 500 epochs, as JSON.

import { countStatements } from "./statements.ts";

// The core must not load before this call.
countStatements();
const { measureHistory } = await import("./history.ts");
console.log(JSON.stringify([5, 500].map(measureHistory)));
