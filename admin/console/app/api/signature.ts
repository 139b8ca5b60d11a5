// Signature Version 4 for the one request that the console signs. Browsers offer `crypto.subtle` only on HTTPS and
// localhost, so the hash comes with the page.

import { hmac } from "@noble/hashes/hmac.js";
import { sha256 } from "@noble/hashes/sha2.js";
import { bytesToHex, utf8ToBytes } from "@noble/hashes/utils.js";

const ALGORITHM = "AWS4-HMAC-SHA256";

export interface Credentials {
  access_key: string;
  secret_key: string;
  /** Only a temporary key has one. */
  session_token?: string;
}

/** The headers that sign a POST without a body. */
export function signPost(path: string, credentials: Credentials, now: Date): Record<string, string> {
  const { access_key: accessKey, secret_key: secretKey, session_token: token } = credentials;
  const time = now.toISOString().replace(/[-:]|\.\d+/g, "");
  const bodyHash = bytesToHex(sha256(new Uint8Array()));
  const headers = {
    "x-amz-content-sha256": bodyHash,
    "x-amz-date": time,
    ...(token && { "x-amz-security-token": token }),
  };
  const signed = Object.entries({ host: location.host, ...headers });
  const names = signed.map(([name]) => name).join(";");
  const canonical = ["POST", path, "", ...signed.map((pair) => pair.join(":")), "", names, bodyHash].join("\n");

  const scope = [time.slice(0, 8), "us-east-1", "s3", "aws4_request"];
  const key = scope.reduce(
    (derived, part) => hmac(sha256, derived, utf8ToBytes(part)),
    utf8ToBytes(`AWS4${secretKey}`),
  );
  const toSign = [ALGORITHM, time, scope.join("/"), bytesToHex(sha256(utf8ToBytes(canonical)))].join("\n");
  const signature = bytesToHex(hmac(sha256, key, utf8ToBytes(toSign)));
  const credential = [accessKey, ...scope].join("/");
  return {
    ...headers,
    authorization: `${ALGORITHM} Credential=${credential}, SignedHeaders=${names}, Signature=${signature}`,
  };
}
