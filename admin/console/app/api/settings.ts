// Reads and writes the documents that S3 keeps beside a bucket or an object, such as `?lifecycle`.

import { crc32 } from "../upload/crc32";
import { ApiError } from "./http";
import { s3, type ObjectName } from "./s3";

export interface StoredSetting {
  /** Empty if the setting is absent. */
  text: string;
  /** A part of the lifecycle configuration that travels as a header. */
  minimumSize?: string | null;
}

const MINIMUM_SIZE = "x-amz-transition-default-minimum-object-size";

export async function readSetting(target: ObjectName, subresource: string): Promise<StoredSetting> {
  try {
    const { text, headers } = await s3("GET", target, { query: { [subresource]: "" } });
    return { text, minimumSize: headers.get(MINIMUM_SIZE) };
  } catch (cause) {
    if (/Configuration|NoSuchBucketPolicy/.test(ApiError.of(cause).code)) return { text: "" };
    throw cause;
  }
}

/** Without text, it removes the setting. */
export async function writeSetting(target: ObjectName, subresource: string, { text, minimumSize }: StoredSetting) {
  const query = { [subresource]: "" };
  const body = new TextEncoder().encode(text);
  const headers = { "x-amz-checksum-crc32": crc32(body), ...(minimumSize && { [MINIMUM_SIZE]: minimumSize }) };
  await (text ? s3("PUT", target, { query, body, headers }) : s3("DELETE", target, { query }));
}
