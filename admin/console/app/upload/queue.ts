// The files that are being uploaded, one after the other. The queue runs on while the user visits other pages.

import { signal } from "@preact/signals";
import { ApiError } from "../api/http";
import type { ObjectName } from "../api/s3";
import { announce } from "../components/Toast";
import { refresh } from "../state/query";
import { t } from "../text/sentences";
import type { ChosenFile } from "./choose";
import { Transfer } from "./transfer";

export const uploads = signal<Upload[]>([]);
let isRunning = false;

addEventListener("beforeunload", (event) => isRunning && event.preventDefault());

export function enqueue(bucket: string, prefix: string, files: ChosenFile[]) {
  uploads.value = [
    ...uploads.value,
    ...files.map(({ file, path }) => new Upload(file, { bucket, key: prefix + path })),
  ];
  void runQueue();
}

export class Upload {
  readonly state = signal<"waiting" | "sending" | "exists" | ApiError>("waiting");
  readonly sentBytes = signal(0);
  private mayReplace = false;
  private transfer?: Transfer;

  constructor(
    readonly file: File,
    readonly target: ObjectName,
  ) {}

  /** Returns whether the file was stored. */
  async send(): Promise<boolean> {
    this.state.value = "sending";
    this.sentBytes.value = 0;
    this.transfer = new Transfer(this.file, this.target, (bytes) => (this.sentBytes.value += bytes));
    try {
      if (!this.mayReplace && (await this.transfer.targetExists())) {
        this.state.value = "exists";
        return false;
      }
      await this.transfer.run();
      this.leaveQueue();
      return true;
    } catch (error) {
      this.state.value = ApiError.of(error);
      return false;
    }
  }

  /** Tries again after an error, or replaces the object that exists. */
  proceed() {
    this.mayReplace ||= this.state.value === "exists";
    this.state.value = "waiting";
    void runQueue();
  }

  async cancel() {
    this.leaveQueue();
    await this.transfer?.cancel();
  }

  private leaveQueue() {
    uploads.value = uploads.value.filter((upload) => upload !== this);
  }
}

async function runQueue() {
  if (isRunning) return;
  isRunning = true;
  let files = 0;
  const next = () => uploads.value.find((upload) => upload.state.value === "waiting");
  for (let upload = next(); upload; upload = next()) {
    if (await upload.send()) files++;
  }
  isRunning = false;
  refresh();
  if (files) announce(t("upload.stored", { files }));
}
