// Sends one file. It waits out a restart of the server and an ended session. The browser remembers the id of a
// multipart upload, so choosing the same file after a reload sends only the parts that the server lacks.

import { ApiError, field, NO_ANSWER, parseXml, type Reply } from "../api/http";
import { s3, type ObjectName, type S3Options } from "../api/s3";
import { sessionEnd } from "../state/connection";
import { crc32 } from "./crc32";

const PART_BYTES_MIN = 8 * 2 ** 20;
const PARTS_MAX = 10_000;
/** Browsers open six connections to a host; the pages need some of them. */
const PARTS_AT_ONCE = 3;
const SERVER_ERRORS_MAX = 8;
const RETRY_MS = 1000;

interface Part {
  etag: string;
  checksum: string;
}

export class Transfer {
  private readonly stopped = new AbortController();
  private readonly storageKey: string;
  private readonly partBytes: number;
  /** The parts that the server has, by number. */
  private readonly parts = new Map<number, Part>();

  constructor(
    private readonly file: File,
    private readonly target: ObjectName,
    private readonly onSent: (bytes: number) => void,
  ) {
    this.storageKey = `upload ${JSON.stringify([target.bucket, target.key, file.size, file.lastModified])}`;
    this.partBytes = Math.max(PART_BYTES_MIN, Math.ceil(file.size / PARTS_MAX));
  }

  /** Whether the target is known to exist. A key that may only write cannot tell; any other failure is thrown. */
  async targetExists(): Promise<boolean> {
    try {
      await this.call("HEAD", {});
      return true;
    } catch (error) {
      if (![403, 404].includes(ApiError.of(error).status)) throw error;
      return false;
    }
  }

  async run() {
    const headers = { "content-type": this.file.type || "application/octet-stream" };
    try {
      if (this.file.size > this.partBytes) await this.sendInParts((await this.resume()) ?? (await this.begin(headers)));
      else
        await this.call("PUT", {
          body: this.file,
          headers: { ...headers, "x-amz-checksum-crc32": await checksumOf(this.file) },
        });
    } finally {
      // If one part has failed, this ends the others.
      this.stopped.abort();
    }
  }

  /** Stops, and frees the parts on the server. */
  async cancel() {
    this.stopped.abort();
    const uploadId = localStorage.getItem(this.storageKey);
    localStorage.removeItem(this.storageKey);
    if (uploadId) await s3("DELETE", this.target, { query: { uploadId } });
  }

  private async begin(headers: Record<string, string>): Promise<string> {
    const reply = await this.call("POST", {
      query: { uploads: "" },
      headers: { ...headers, "x-amz-checksum-algorithm": "CRC32" },
    });
    const uploadId = field(parseXml(reply.text), "UploadId");
    localStorage.setItem(this.storageKey, uploadId);
    return uploadId;
  }

  /** The id of an earlier upload of this file, if the server still has it. */
  private async resume(): Promise<string | undefined> {
    const uploadId = localStorage.getItem(this.storageKey) ?? undefined;
    try {
      if (uploadId) await this.listParts(uploadId, "0");
      return uploadId;
    } catch (error) {
      if (![403, 404].includes(ApiError.of(error).status)) throw error;
      this.parts.clear();
    }
  }

  private async listParts(uploadId: string, marker: string) {
    const page = parseXml((await this.call("GET", { query: { uploadId, "part-number-marker": marker } })).text);
    for (const part of page.querySelectorAll("Part")) {
      this.parts.set(Number(field(part, "PartNumber")), {
        etag: field(part, "ETag"),
        checksum: field(part, "ChecksumCRC32"),
      });
    }
    if (field(page, "IsTruncated") === "true") await this.listParts(uploadId, field(page, "NextPartNumberMarker"));
  }

  private async sendInParts(uploadId: string) {
    const count = Math.ceil(this.file.size / this.partBytes);
    let next = 1;
    const sender = async () => {
      while (next <= count) await this.sendPart(uploadId, next++);
    };
    await Promise.all(Array.from({ length: PARTS_AT_ONCE }, sender));
    const parts = [...this.parts]
      .sort(([a], [b]) => a - b)
      .map(
        ([number, { etag, checksum }]) =>
          `<Part><PartNumber>${number}</PartNumber><ETag>${etag}</ETag><ChecksumCRC32>${checksum}</ChecksumCRC32></Part>`,
      );
    await this.call("POST", {
      query: { uploadId },
      body: `<CompleteMultipartUpload>${parts.join("")}</CompleteMultipartUpload>`,
    });
    localStorage.removeItem(this.storageKey);
  }

  private async sendPart(uploadId: string, number: number) {
    const body = this.file.slice((number - 1) * this.partBytes, number * this.partBytes);
    const checksum = await checksumOf(body);
    if (this.parts.get(number)?.checksum !== checksum) {
      const query = { uploadId, partNumber: String(number) };
      const reply = await this.call("PUT", { query, body, headers: { "x-amz-checksum-crc32": checksum } });
      this.parts.set(number, { etag: reply.headers.get("etag") ?? "", checksum });
    }
    this.onSent(body.size);
  }

  private async call(method: string, options: S3Options): Promise<Reply> {
    const { signal } = this.stopped;
    let serverErrors = 0;
    for (;;) {
      try {
        if (!sessionEnd.value) return await s3(method, this.target, { ...options, signal });
      } catch (cause) {
        const error = ApiError.of(cause);
        if (!error.isTransient || (error.status >= 500 && ++serverErrors > SERVER_ERRORS_MAX)) throw error;
        // A file that was changed or removed fails like the network. Reading it tells the two apart.
        if (error.code === NO_ANSWER) await this.file.slice(0, 1).arrayBuffer();
      }
      await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
    }
  }
}

async function checksumOf(blob: Blob): Promise<string> {
  return crc32(new Uint8Array(await blob.arrayBuffer()));
}
