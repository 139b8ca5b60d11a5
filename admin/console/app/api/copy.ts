// Copies of an object onto its own name, by which S3 restores a version or changes metadata.

import { errorOf } from "./http";
import { s3, type ObjectName } from "./s3";

/** What a copy would not take from its source. Each name is a flag of `aws s3api copy-object`. */
const NOT_COPIED = {
  "storage-class": "x-amz-storage-class",
  "server-side-encryption": "x-amz-server-side-encryption",
  "ssekms-key-id": "x-amz-server-side-encryption-aws-kms-key-id",
  "ssekms-encryption-context": "x-amz-server-side-encryption-context",
  "website-redirect-location": "x-amz-website-redirect-location",
};

/** The storage class, encryption and the like that a copy must ask for, from the headers of its source. */
export function copyOptions(source: Headers) {
  return Object.entries(NOT_COPIED).flatMap(([flag, header]) => {
    const value = source.get(header);
    return value ? [{ flag, header, value }] : [];
  });
}

/** The same as flags of the AWS command line. */
export function copyFlags(source: Headers): Record<string, string> {
  return Object.fromEntries(copyOptions(source).map(({ flag, value }) => [flag, value]));
}

interface Copy {
  /** The headers of what is copied. */
  source: Headers;
  versionId?: string;
  headers?: Record<string, string>;
}

export async function copyOntoItself(object: ObjectName, { source, versionId, headers }: Copy) {
  const path = `${object.bucket}/${encodeURIComponent(object.key)}`;
  const reply = await s3("PUT", object, {
    headers: {
      ...Object.fromEntries(copyOptions(source).map(({ header, value }) => [header, value])),
      ...headers,
      "x-amz-copy-source": versionId ? `${path}?versionId=${versionId}` : path,
    },
  });
  // A long copy answers 200 early, and reports a failure in its body.
  if (!reply.text.includes("<CopyObjectResult")) throw errorOf(reply);
}
