// S3's documents as trees that can be changed in one place and written back with everything else intact.
//
// A path such as `Expiration/Days` follows the first element of each name.

import { parseXml } from "./http";

export interface Tree {
  name: string;
  text: string;
  children: Tree[];
}

export function tree(name: string, content: string | Tree[] = []): Tree {
  return typeof content === "string" ? { name, text: content, children: [] } : { name, text: "", children: content };
}

export function fromXml(text: string): Tree {
  const convert = ({ localName, children, textContent }: Element): Tree =>
    tree(localName, children.length ? [...children].map(convert) : textContent);
  return convert(parseXml(text).documentElement);
}

export function toXml({ name, text, children }: Tree): string {
  const escaped = text.replace(/[<>&\r]/g, (character) => `&#${character.charCodeAt(0)};`);
  return `<${name}>${children.map(toXml).join("") || escaped}</${name}>`;
}

/** All elements at the end of a path. */
export function find(parent: Tree | undefined, path: string): Tree[] {
  const [name, ...rest] = path.split("/");
  const found = parent?.children.filter((child) => child.name === name) ?? [];
  return rest.length ? find(found[0], rest.join("/")) : found;
}

export function textAt(parent: Tree | undefined, path: string): string {
  return find(parent, path)[0]?.text ?? "";
}

/** Replaces the elements at the end of a path. Those on the way are made as needed, and go when they become empty. */
export function replace(parent: Tree, path: string, contents: (string | Tree[])[]) {
  const [name = "", ...rest] = path.split("/");
  if (!rest.length) {
    const others = parent.children.filter((child) => child.name !== name);
    parent.children = [...others, ...contents.map((content) => tree(name, content))];
    return;
  }
  const next = find(parent, name)[0] ?? tree(name);
  if (!parent.children.includes(next)) parent.children.push(next);
  replace(next, rest.join("/"), contents);
  if (!next.children.length) parent.children = parent.children.filter((child) => child !== next);
}

/** The path and text of each element below `parent` that has text. */
export function leaves(parent: Tree, above = ""): [path: string, text: string][] {
  return parent.children.flatMap((child): [string, string][] =>
    child.text ? [[above + child.name, child.text]] : leaves(child, `${above}${child.name}/`),
  );
}
