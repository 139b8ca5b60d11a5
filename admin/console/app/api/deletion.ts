// Deletes several objects, and folders with all that is in them.

import { listObjects, s3, type ObjectName } from "./s3";

const AT_ONCE = 6;

/** One request for each, because the XML of DeleteObjects cannot carry every key. */
export async function deleteObjects(objects: ObjectName[], signal: AbortSignal) {
  for (let start = 0; start < objects.length; start += AT_ONCE) {
    await Promise.all(objects.slice(start, start + AT_ONCE).map((object) => s3("DELETE", object, { signal })));
  }
}

export async function deleteFolder(bucket: string, prefix: string, signal: AbortSignal) {
  let cursor: string | undefined;
  do {
    const { folders, objects, next } = await listObjects(bucket, prefix, cursor);
    await deleteObjects(objects, signal);
    for (const folder of folders) await deleteFolder(bucket, folder, signal);
    cursor = next ?? undefined;
  } while (cursor);
  // A shared folder lists a directory as an object only once it is empty.
  const { objects } = await listObjects(bucket, prefix);
  await deleteObjects(
    objects.filter(({ key }) => key === prefix),
    signal,
  );
}
