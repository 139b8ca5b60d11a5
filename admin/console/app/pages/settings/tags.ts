// The tags of an object.

import { replace, textAt, tree } from "../../api/xml";
import { at, type Setting } from "./form";

export const TAGS: Setting = {
  name: "tagging",
  blank: tree("Tagging", [tree("TagSet")]),
  command: ["put-object-tagging", "tagging", "delete-object-tagging"],
  rules: { blank: tree("Tag"), inside: "TagSet" },
  fields: [
    { label: "name", ...at("Key"), isRequired: true },
    { label: "tagging.value", ...at("Value") },
  ],
  // A value may be empty, but not absent.
  finish: (tag) => replace(tag, "Value", [textAt(tag, "Value")]),
};
