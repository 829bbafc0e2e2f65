// The console's files inside the compiled executable.

import { bundleInChild } from "./bundle_macro.ts" with { type: "macro" };

export const files = bundleInChild("files");
