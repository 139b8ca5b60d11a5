// The text of a policy: how it is laid out, and where in it the server's refusal points.

/** A policy with one statement that allows something. */
export function allowing(statement: object): string {
  return JSON.stringify({ Version: "2012-10-17", Statement: [{ Effect: "Allow", ...statement }] });
}

/** Indents a policy that is one long line, unless that would change more than its spaces. */
export function readable(text: string): string {
  if (text.trim().includes("\n")) return text;
  try {
    const indented = JSON.stringify(JSON.parse(text), null, 2);
    return indented.replace(/\s/g, "") === text.replace(/\s/g, "") ? indented : text;
  } catch {
    return text;
  }
}

/** The lines, from 1, that a refusal may be about, and a place for the cursor in the first of them. */
export function locate(text: string, message: string): { lines: number[]; offset: number } {
  const rows = text.split("\n");
  const [, line, column = 1] = /line (\d+),? column (\d+)/.exec(message) ?? [];
  const having = (word?: string) =>
    rows.flatMap((row, index) => (word && row.toLowerCase().includes(`${word.toLowerCase()}"`) ? [index + 1] : []));
  // The refusal quotes what is wrong, or else only names the kind of field.
  const quoted = having(/(?:: |(?:Unknown|prohibited) field )(\S+)/.exec(message)?.[1]);
  const named = message.startsWith("Missing")
    ? []
    : having(/action|resource|principal|condition|version|sid/i.exec(message)?.[0]);
  const lines = line ? [Number(line)] : quoted.length ? quoted : named;
  const before = rows.slice(0, (lines[0] ?? 1) - 1).reduce((length, row) => length + row.length + 1, 0);
  return { lines, offset: before + Math.max(0, Number(column) - 1) };
}
