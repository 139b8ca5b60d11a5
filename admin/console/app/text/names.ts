// Rules and suggestions for names. The server has the last word on what is valid.

export const BUCKET_PATTERN = "[a-z0-9][a-z0-9.\\-]{1,61}[a-z0-9]";
/** Volumes and users. A leading hyphen would look like a flag on the command line. */
export const NAME_PATTERN = "[A-Za-z0-9][\\w.@\\-]*";
/** The operator may put an account before a volume's name. */
export const VOLUME_PATTERN = `(${NAME_PATTERN}\\/)?${NAME_PATTERN}`;

/** The next free name of the form `snap-N`. */
export function nextSnapshotName(snapshots: { name: string }[]): string {
  const numbers = snapshots.map(({ name }) => Number(/\bsnap-(\d{1,9})$/.exec(name)?.[1] ?? 0));
  return `snap-${Math.max(0, ...numbers) + 1}`;
}
