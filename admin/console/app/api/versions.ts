// The versions of objects: listing them, and making an old one the current one again.

import { copyOntoItself } from "./copy";
import { field } from "./http";
import { decodeKey, PAGE_SIZE, s3, s3Document, storedObject, type StoredObject } from "./s3";

export interface Version extends StoredObject {
  versionId: string;
  isLatest: boolean;
  /** It records that the object was deleted. */
  isMarker: boolean;
}

export type VersionCursor = Record<"key-marker" | "version-id-marker", string>;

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

export async function versionHeaders(version: Version): Promise<Headers> {
  return (await s3("HEAD", version, { query: { versionId: version.versionId } })).headers;
}

export async function restoreVersion(version: Version) {
  await copyOntoItself(version, { source: await versionHeaders(version), versionId: version.versionId });
}

export async function deleteVersion(version: Version) {
  await s3("DELETE", version, { query: { versionId: version.versionId } });
}
