// SaslHandshake (17): selects a SASL mechanism (KIP-43). After v0 the SASL messages follow as bare
// length-prefixed frames, and after v1 as SaslAuthenticate requests. Never flexible.

import {
  type RequestOf,
  type ResponseOf,
  api,
  array,
  int16,
  string,
  versionMax,
} from "../schema.ts";

export const SaslHandshake = api("SaslHandshake", {
  key: 17,
  versions: [0, 1],
  flexible: versionMax,
  request: { mechanism: string },
  response: {
    /** NONE, UNSUPPORTED_SASL_MECHANISM or ILLEGAL_SASL_STATE. */
    errorCode: int16,
    /** The mechanisms that the listener accepts. */
    mechanisms: array(string),
  },
});
export type SaslHandshakeRequest = RequestOf<typeof SaslHandshake>;
export type SaslHandshakeResponse = ResponseOf<typeof SaslHandshake>;
