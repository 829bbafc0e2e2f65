// prom-client has type declarations only for its entry point.

declare module "prom-client/lib/histogram.js" {
  export { Histogram as default } from "prom-client";
}
