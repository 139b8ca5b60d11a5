// Lifecycle rules. Tags, sizes, dates and further transitions of a rule are not in the form.

import { find, replace, textAt, tree } from "../../api/xml";
import { at, type Place, type Setting } from "./form";

const CLASSES = "REDUCED_REDUNDANCY STANDARD_IA INTELLIGENT_TIERING ONEZONE_IA GLACIER_IR GLACIER DEEP_ARCHIVE";

/** A prefix stands in the rule, in its filter, or with other terms in the filter's `And`. */
export const PREFIX: Place = {
  get: (rule) => textAt(rule, "Filter/And/Prefix") || textAt(rule, "Filter/Prefix") || textAt(rule, "Prefix"),
  set(rule, prefix) {
    const terms = find(rule, "Filter/And")[0] ?? find(rule, "Filter")[0] ?? tree("Filter");
    replace(terms, "Prefix", prefix ? [prefix] : []);
    replace(rule, "Prefix", []);
    replace(rule, "Filter", [terms.children.length > 1 ? [tree("And", terms.children)] : terms.children]);
  },
};

export const LIFECYCLE: Setting = {
  name: "lifecycle",
  blank: tree("LifecycleConfiguration"),
  command: ["put-bucket-lifecycle-configuration", "lifecycle-configuration", "delete-bucket-lifecycle"],
  rules: { blank: tree("Rule", [tree("Status", "Enabled"), tree("Filter")]) },
  fields: [
    { label: "name", ...at("ID"), isRequired: true },
    { label: "rule.active", ...at("Status"), options: ["Enabled", "Disabled"], isRequired: true },
    { label: "rule.prefix", ...PREFIX },
    { label: "lifecycle.expire", ...at("Expiration/Days"), kind: "number" },
    { label: "lifecycle.expire_old", ...at("NoncurrentVersionExpiration/NoncurrentDays"), kind: "number" },
    { label: "lifecycle.abort", ...at("AbortIncompleteMultipartUpload/DaysAfterInitiation"), kind: "number" },
    { label: "lifecycle.class", ...at("Transition/StorageClass"), options: CLASSES.split(" ") },
    { label: "lifecycle.move", ...at("Transition/Days"), kind: "number", after: /./ },
  ],
  finish(rule) {
    rule.children = rule.children.filter((child) => child.name !== "Transition" || textAt(child, "StorageClass"));
  },
};
