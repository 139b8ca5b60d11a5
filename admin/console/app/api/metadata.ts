// The metadata of an object, which travels in headers.

import { copyOntoItself } from "./copy";
import type { ObjectName } from "./s3";

export type MetadataEntry = [name: string, value: string];

export const USER_PREFIX = "x-amz-meta-";
/** The names that a user can set, as the pattern of an input. */
export const SETTABLE = `content-(type|disposition|encoding|language)|cache-control|expires|${USER_PREFIX}[\\w!#$%&'*+.^~\\-]+`;

/** The headers that describe the object. The server puts `x-bixi-` before those that a browser would act on. */
const DESCRIBING =
  /^(?:x-bixi-(?=content-|cache-)|(?=etag|expires|content-language|x-amz-(?:meta|storage|server-side|object-lock|version|expir|website)))(.*)/;

export function metadataOf(headers: Headers): MetadataEntry[] {
  return [...headers].flatMap(([header, value]): MetadataEntry[] => {
    const name = DESCRIBING.exec(header)?.[1];
    return name ? [[name, name.startsWith(USER_PREFIX) ? fromWord(value) : fromBytes(value)]] : [];
  });
}

export function isSettable([name]: MetadataEntry): boolean {
  return name.startsWith(USER_PREFIX) || new RegExp(`^(?:${SETTABLE})$`).test(name);
}

/** Replaces all that can be set, unless the content has changed since `source` was read. */
export async function replaceMetadata(object: ObjectName, source: Headers, entries: MetadataEntry[]) {
  const headers = {
    ...Object.fromEntries(entries.map(([name, value]) => [name, toBytes(value)])),
    "x-amz-metadata-directive": "REPLACE",
    "x-amz-copy-source-if-match": source.get("etag") ?? "",
  };
  await copyOntoItself(object, { source, headers });
}

/** A browser takes the bytes of a header for Latin-1. */
function fromBytes(value: string): string {
  return new TextDecoder().decode(Uint8Array.from(value, (character) => character.charCodeAt(0)));
}

function toBytes(text: string): string {
  return String.fromCharCode(...new TextEncoder().encode(text));
}

/** S3 sends a user's value that is not ASCII as one word of RFC 2047. */
function fromWord(value: string): string {
  const encoded = /^=\?UTF-8\?B\?((?:[\w+/]{4})*(?:[\w+/]{2}==|[\w+/]{3}=)?)\?=$/.exec(value)?.[1];
  return encoded && !encoded.includes("_") ? fromBytes(atob(encoded)) : value;
}
