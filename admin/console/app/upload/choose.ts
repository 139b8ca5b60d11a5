// Files from the system's dialog, and files and folders that are dropped on the page.

import { useLayoutEffect } from "preact/hooks";

export interface ChosenFile {
  file: File;
  /** Its name, after those of the dropped folders that contain it. */
  path: string;
}

export function chooseFiles(): Promise<ChosenFile[]> {
  const input = Object.assign(document.createElement("input"), { type: "file", multiple: true });
  return new Promise((resolve) => {
    input.onchange = input.oncancel = () => resolve([...(input.files ?? [])].map(named));
    input.click();
  });
}

/** Makes the whole page a target for dropping, as long as the calling component is shown. */
export function useDrop(receive: (files: Promise<ChosenFile[]>) => void) {
  useLayoutEffect(() => {
    const listener = (event: DragEvent) => {
      if (!event.dataTransfer?.types.includes("Files")) return;
      event.preventDefault();
      document.body.classList.toggle("dropping", event.type === "dragover");
      if (event.type === "drop") receive(dropped(event.dataTransfer));
    };
    const types = ["dragover", "dragleave", "drop"] as const;
    types.forEach((type) => addEventListener(type, listener));
    return () => types.forEach((type) => removeEventListener(type, listener));
  }, [receive]);
}

function named(file: File): ChosenFile {
  return { file, path: file.name };
}

async function dropped({ items, files }: DataTransfer): Promise<ChosenFile[]> {
  const entries = [...items].flatMap((item) => item.webkitGetAsEntry() ?? []);
  return entries.some((entry) => entry.isDirectory) ? filesBelow(entries) : [...files].map(named);
}

async function filesBelow(entries: FileSystemEntry[]): Promise<ChosenFile[]> {
  const found = entries.map(async (entry) => {
    if (entry.isDirectory) return filesBelow(await children((entry as FileSystemDirectoryEntry).createReader()));
    const file = await new Promise<File>((resolve, reject) => (entry as FileSystemFileEntry).file(resolve, reject));
    return [{ file, path: entry.fullPath.slice(1) }];
  });
  return (await Promise.all(found)).flat();
}

async function children(reader: FileSystemDirectoryReader): Promise<FileSystemEntry[]> {
  const batch = await new Promise<FileSystemEntry[]>((resolve, reject) => reader.readEntries(resolve, reject));
  return batch.length ? batch.concat(await children(reader)) : [];
}
