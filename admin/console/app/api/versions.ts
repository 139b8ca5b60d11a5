// The versions of objects: listing them, and making an old one the current one again.

import { errorOf, field } from "./http";
import { decodeKey, PAGE_SIZE, s3, s3Document, storedObject, type StoredObject } from "./s3";

export interface Version extends StoredObject {
  versionId: string;
  isLatest: boolean;
  /** It records that the object was deleted. */
  isMarker: boolean;
}

export type VersionCursor = Record<"key-marker" | "version-id-marker", string>;

/** What a copy would not take from its source. Each name is a flag of `aws s3api copy-object`. */
const NOT_COPIED = {
  "storage-class": "x-amz-storage-class",
  "server-side-encryption": "x-amz-server-side-encryption",
  "ssekms-key-id": "x-amz-server-side-encryption-aws-kms-key-id",
  "ssekms-encryption-context": "x-amz-server-side-encryption-context",
  "website-redirect-location": "x-amz-website-redirect-location",
};

export async function listVersions(bucket: string, prefix: string, cursor?: VersionCursor) {
  const query = { versions: "", "encoding-type": "url", "max-keys": PAGE_SIZE, delimiter: "/", prefix, ...cursor };
  const xml = await s3Document("GET", { bucket, key: "" }, { query });
  const next: VersionCursor = {
    "key-marker": decodeKey(field(xml, "NextKeyMarker")),
    "version-id-marker": field(xml, "NextVersionIdMarker"),
  };
  return {
    folders: [...xml.querySelectorAll("CommonPrefixes")].map((folder) => decodeKey(field(folder, "Prefix"))),
    versions: [...xml.querySelectorAll("Version, DeleteMarker")].map((element): Version => ({
      ...storedObject(bucket, element),
      versionId: field(element, "VersionId"),
      isLatest: field(element, "IsLatest") === "true",
      isMarker: element.localName === "DeleteMarker",
    })),
    next: field(xml, "IsTruncated") === "true" ? next : null,
  };
}

/** The storage class, encryption and the like that a copy of the version must ask for. */
export async function copyOptions(version: Version) {
  const { headers } = await s3("HEAD", version, { query: { versionId: version.versionId } });
  return Object.entries(NOT_COPIED).flatMap(([flag, header]) => {
    const value = headers.get(header);
    return value ? [{ flag, header, value }] : [];
  });
}

export async function restoreVersion(version: Version) {
  const { bucket, key, versionId } = version;
  const headers = Object.fromEntries((await copyOptions(version)).map(({ header, value }) => [header, value]));
  headers["x-amz-copy-source"] = `${bucket}/${encodeURIComponent(key)}?versionId=${versionId}`;
  const reply = await s3("PUT", version, { headers });
  // A long copy answers 200 early, and reports a failure in its body.
  if (!reply.text.includes("<CopyObjectResult")) throw errorOf(reply);
}

export async function deleteVersion(version: Version) {
  await s3("DELETE", version, { query: { versionId: version.versionId } });
}
