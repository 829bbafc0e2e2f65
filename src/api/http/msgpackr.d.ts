// Types for the msgpackr build that does not use eval, which the package omits.

declare module "msgpackr/index-no-eval" {
  export { Packr } from "msgpackr";
}
